"""The audit events of a replica's writes, in ZooKeeper's format."""

import time
from collections.abc import Sequence

import pytest

from tests.replica.ensemble import Ensemble
from tests.replica.keeper import frames
from tests.replica.world import World
from zkstore.model.acl import OPEN_ACL
from zkstore.model.txns import CREATE_OVERFLOWING, MultiTxn
from zkstore.protocol.versions import DEFAULT_SUPPORT
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.server.audit import events
from zkstore.server.audit.log import lines

HEAD = "2026-12-20 10:15:30,123 INFO audit.Slf4jAuditLogger: "


class Log:
    """Collects a replica's audit events, as lines without their prefix."""

    def __init__(self, replica: ReplicaState) -> None:
        self._done: list[events.AuditEvent] = []
        self.proposals: list[Proposal] = []
        replica.audit = self

    def __call__(self, proposals: Sequence[Proposal], *, has_failed: bool = False) -> None:
        self.proposals += proposals
        self._done += events.events(proposals, has_failed=has_failed)

    def lines(self) -> list[str]:
        """Return the lines since the last call."""
        done, self._done = self._done, []
        return [line.partition(": ")[2] for line in lines(done, 0, "server")]


def fields(text: str) -> dict[str, str]:
    return dict(field.split("=", 1) for field in text.split("\t"))


@pytest.fixture
def world() -> World:
    return World()


def test_a_line_is_as_zookeepers_to_the_byte(monkeypatch: pytest.MonkeyPatch, world: World) -> None:
    monkeypatch.setenv("TZ", "UTC")
    time.tzset()
    client = world.client("10.0.0.7")
    log = Log(world.replica)
    client.create(b"/a")
    [line] = lines(log._done, 1_797_761_730.123, "server")
    assert line == (
        f"{HEAD}session=0x{client.session_id:x}\tuser=10.0.0.7\tip=10.0.0.7\toperation=create\tznode=/a"
        "\tznode_type=persistent\tresult=success"
    )


def test_each_kind_of_write_has_its_line(world: World) -> None:
    log, client = Log(world.replica), world.client()
    client.create(b"/a")
    client.create(b"/a/n-", flags=3)
    client.create_container(b"/c")
    client.create_ttl(b"/t", 1000)
    client.set_data(b"/a")
    client.set_acl(b"/a", OPEN_ACL)
    client.delete(b"/c")
    client.get_data(b"/a")
    seen = [fields(each) for each in log.lines()]
    assert [(each["operation"], each["znode"], each.get("znode_type")) for each in seen] == [
        ("create", "/a", "persistent"),
        ("create", "/a/n-0000000000", "ephemeral_sequential"),
        ("create", "/c", "container"),
        ("create", "/t", "persistent_with_ttl"),
        ("setData", "/a", None),
        ("setAcl", "/a", None),
        ("delete", "/c", None),
    ]
    assert {each["result"] for each in seen} == {"success"}
    assert seen[5]["acl"] == "world:anyone:cdrwa"


def test_a_refused_write_names_what_was_asked_for(world: World) -> None:
    log, client = Log(world.replica), world.client()
    client.delete(b"/none")
    client.create(b"/none/below", flags=1)
    [first, second] = [fields(each) for each in log.lines()]
    assert (first["operation"], first["znode"], first["result"]) == ("delete", "/none", "failure")
    assert (second["znode"], second["znode_type"], second["result"]) == ("/none/below", "ephemeral", "failure")


def test_a_multi_is_logged_change_by_change_and_as_one_where_it_failed(world: World) -> None:
    log, client = Log(world.replica), world.client()
    client.multi(
        world.ops.create(b"/a", flags=1), world.ops.check(b"/a"), world.ops.create(b"/b"), world.ops.delete(b"/b")
    )
    client.multi(world.ops.create(b"/c"), world.ops.delete(b"/none"))
    seen = [fields(each) for each in log.lines()]
    assert [(each["operation"], each.get("znode"), each.get("znode_type")) for each in seen] == [
        ("create", "/a", "ephemeral"),
        ("create", "/b", "persistent"),
        ("delete", "/b", None),
        ("multiOperation", None, None),
    ]
    assert seen[-1]["result"] == "failure"


def test_keepers_writes_are_logged_as_the_changes_that_they_make() -> None:
    follower = Ensemble(1, 2, 3, abilities=dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT)).followers()[0]
    log, client = Log(follower.replica), follower.client()
    for request in (
        *[frames.create_if_not_exists(b"/a")] * 2,
        frames.multi(frames.create_if_not_exists(b"/a"), frames.try_remove(b"/b"), frames.create(b"/a/b", flags=1)),
        *(frames.check_not_exists(b"/b"), frames.remove_recursive(b"/a", 1)),
        *[frames.remove_recursive(b"/a")] * 2,
    ):
        frames.call(client, request)
    seen = [fields(each) for each in log.lines()]
    assert [(each["operation"], each["znode"], each.get("znode_type"), each["result"]) for each in seen] == [
        ("create", "/a", "persistent", "success"),
        ("create", "/a/b", "ephemeral", "success"),
        ("delete", "/a", None, "failure"),
        ("delete", "/a/b", None, "success"),
        ("delete", "/a", None, "success"),
    ]


def test_a_create_in_a_multi_is_logged_even_if_it_overflows_its_parents_counter(world: World) -> None:
    client, log = world.client(), Log(world.replica)
    client.multi(world.ops.create(b"/a"), world.ops.create(b"/b"))
    [done] = log.proposals
    txn = done.txn
    assert isinstance(txn, MultiTxn)
    first, second = txn.changes
    done.txn = txn._replace(changes=(first._replace(kind=CREATE_OVERFLOWING), second))
    assert [(event.operation, path) for event in events.events([done]) for path in event.paths] == [
        ("create", b"/a"),
        ("create", b"/b"),
    ]


def test_a_write_that_a_full_disk_refused_is_logged_as_failed(world: World) -> None:
    client = world.client()
    log = Log(world.replica)
    client.send.create(b"/a")
    world.seal()
    world.lose()
    [told] = log.lines()
    assert fields(told)["result"] == "failure"


def test_every_server_logs_ephemerals_and_only_the_clients_server_logs_writes() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    logs = {server_id: Log(ensemble[server_id].replica) for server_id in (1, 2, 3)}
    follower = ensemble.followers()[0]
    client = follower.client()
    client.create(b"/e", flags=1)
    client.delete(b"/none")
    client.close()
    ensemble.settle()
    for server_id, log in logs.items():
        seen = [fields(each) for each in log.lines()]
        is_own = ensemble[server_id] is follower
        own = [(each["operation"], each["znode"]) for each in seen[:-1]]
        assert own == ([("create", "/e"), ("delete", "/none")] if is_own else [])
        assert seen[-1] == {
            "session": f"0x{client.session_id:x}",
            "user": "server",
            "operation": "ephemeralZNodeDeletionOnSessionCloseOrExpire",
            "znode": "/e",
            "result": "success",
        }


@pytest.mark.parametrize("name", ["a\u2028b", "a\u0085b", "a\u202eb", 'quotes " and = and 漢字'])
def test_a_name_stays_in_its_field(world: World, name: str) -> None:
    log, client = Log(world.replica), world.client()
    client.set_data(f"/{name}".encode())  # it is not there: only the request has the name
    [told] = log.lines()
    assert len(told.splitlines()) == 1
    assert len(told.split("\t")) == 6


def test_tabs_and_ends_of_lines_that_a_request_has_forge_nothing(world: World) -> None:
    log, client = Log(world.replica), world.client()
    client.delete(b"/a\tresult=success\n2026-12-20 forged")
    [told] = log.lines()
    assert fields(told)["znode"] == "/a\\tresult=success\\n2026-12-20 forged"
    assert fields(told)["result"] == "failure"


def test_each_change_of_a_mixed_multi_has_its_own_path_and_type(world: World) -> None:
    client, log, ops = world.client(), Log(world.replica), world.ops
    creates = [ops.create(b"/%d" % number, flags=flags) for number, flags in enumerate((0, 0, 1, 0, 1))]
    client.multi(*creates[:3], ops.delete(b"/0"), ops.delete(b"/1"), creates[3], ops.set_data(b"/3", b""), creates[4])
    assert [(each["znode"], each.get("znode_type", each["operation"])) for each in map(fields, log.lines())] == [
        ("/0", "persistent"),
        ("/1", "persistent"),
        ("/2", "ephemeral"),
        ("/0", "delete"),
        ("/1", "delete"),
        ("/3", "persistent"),
        ("/3", "setData"),
        ("/4", "ephemeral"),
    ]
