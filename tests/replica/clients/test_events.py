"""A client learns nothing of znodes that it may not read, and a reader loses no event when it logs in late."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from puresasl.client import SASLClient

from tests.replica.client import Client, Ops, Reply, WatchEvent
from tests.replica.world import World
from zkstore.model.acl import ALL, OPEN_ACL, Acl, digest_id
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol import jute
from zkstore.protocol.digest_md5 import REALM
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_AUTH, Opcode
from zkstore.protocol.records import AuthPacket, SetWatches, SetWatches2
from zkstore.replica.sasl import SaslSettings

CREATED, DELETED, DATA_CHANGED, CHILDREN_CHANGED = list(EventType)[:4]
CREDENTIAL = b"owner:secret"
CLOSED = (Acl(ALL, "digest", digest_id(CREDENTIAL)),)
SECRET = b"/secret"
NO_WATCHER = -121
EVERY_KIND = SetWatches(0, (SECRET,), (b"/born",), (SECRET,))
MISSED = [(DATA_CHANGED, SECRET), (CREATED, b"/born"), (CHILDREN_CHANGED, SECRET)]


def owner_of(world: World, acl: tuple[Acl, ...] = CLOSED) -> Client:
    """Return a client that has created two znodes with a restrictive ACL."""
    owner = world.client()
    owner.add_auth("digest", CREDENTIAL)
    assert owner.create(SECRET, acl=acl).code == owner.create(b"/born", acl=acl).code == 0
    return owner


@pytest.fixture
def owner(world: World) -> Client:
    return owner_of(world)


@pytest.mark.parametrize("asked", [EVERY_KIND, SetWatches2(*EVERY_KIND, (SECRET,), (b"/",))])
def test_missed_events_go_to_readers_only(world: World, owner: Client, asked: SetWatches | SetWatches2) -> None:
    anonymous = world.client()
    assert anonymous.set_watches(asked).code == owner.set_watches(asked).code == 0
    assert owner.events() == MISSED
    owner.set_data(SECRET, b"new")
    owner.create(SECRET + b"/child", acl=CLOSED)
    owner.delete(b"/born")
    assert anonymous.events() == []


def test_without_acl_checks_everybody_is_told() -> None:
    world = World(skip_acl=True)
    owner_of(world)
    anonymous = world.client()
    anonymous.set_watches(EVERY_KIND)
    assert anonymous.events() == MISSED


def test_a_closed_znode_that_is_gone_is_told_like_one_that_never_was(world: World, owner: Client) -> None:
    owner.delete(SECRET)
    for client in (owner, world.client()):
        client.set_watches(SetWatches(world.tree.zxid, (SECRET, b"/never"), (), ()))
        assert client.events() == [(DELETED, SECRET), (DELETED, b"/never")]


def test_a_late_log_in_brings_the_missed_events_once_and_after_its_reply(world: World, owner: Client) -> None:
    late = world.client()
    late.set_watches(EVERY_KIND)
    late.add_auth("digest", b"somebody:else")
    assert late.events() == []
    late.request(Opcode.AUTH, AuthPacket(0, "digest", CREDENTIAL).encode(), xid=XID_AUTH)
    assert late.take() == [Reply(XID_AUTH, 0, 0, b""), *(WatchEvent(kind, path, -1) for kind, path in MISSED)]
    late.add_auth("digest", CREDENTIAL)
    owner.set_data(SECRET, b"new")
    assert late.events() == []
    assert late.check_watches(SECRET, WatchKind.ANY).code == NO_WATCHER


def test_a_late_log_in_by_sasl_brings_them_too() -> None:
    world = World(sasl=SaslSettings({"bob": "builder"}), acl_schemes=frozenset({"digest", "sasl"}))
    owner_of(world, (Acl(ALL, "sasl", "bob"),))
    late = world.client()
    late.set_watches(EVERY_KIND)
    sasl = SASLClient(REALM, "zookeeper", "DIGEST-MD5", username="bob", password="builder")
    late.request(Opcode.SASL, jute.buffer(b""))
    (challenge,) = late.replies()
    assert late.events() == []
    late.request(Opcode.SASL, jute.buffer(sasl.process(Reader(challenge.body).buffer())))
    assert late.events() == MISSED


def test_a_log_in_that_overtakes_a_waiting_request_brings_them_too(world: World, owner: Client) -> None:
    late = world.client()
    late.send.create(b"/first")
    late.send.set_watches(EVERY_KIND)
    late.add_auth("digest", CREDENTIAL)
    world.run_disk()
    assert late.events() == MISSED


def test_what_happens_before_the_log_in_is_not_lost(world: World, owner: Client) -> None:
    late = world.client()
    late.set_watches(SetWatches(world.tree.zxid, (SECRET, b"/born"), (b"/new",), (SECRET, b"/born")))
    owner.set_data(SECRET, b"new")
    owner.create(SECRET + b"/child")
    owner.delete(b"/born")
    owner.create(b"/new", acl=CLOSED)
    assert late.events() == []
    late.add_auth("digest", CREDENTIAL)
    assert late.events() == [
        (DATA_CHANGED, SECRET),
        (CHILDREN_CHANGED, SECRET),
        (DELETED, b"/born"),
        (CREATED, b"/new"),
    ]


def test_a_watch_that_was_removed_brings_no_event(world: World, owner: Client) -> None:
    late = world.client()
    late.set_watches(EVERY_KIND)
    assert [late.remove_watches(SECRET, WatchKind.DATA).code for _ in range(2)] == [0, NO_WATCHER]
    late.add_auth("digest", CREDENTIAL)
    assert late.events() == MISSED[1:]


def test_nothing_is_kept_for_persistent_watches(world: World, owner: Client) -> None:
    anonymous = world.client()
    anonymous.set_watches(SetWatches2(0, (), (), (), (SECRET,), (SECRET,)))
    owner.set_data(SECRET, b"new")
    owner.create(SECRET + b"/child", acl=CLOSED)
    assert anonymous.connection.withheld == {}


def test_a_watch_that_is_set_again_fires_once_the_znode_is_open(world: World, owner: Client) -> None:
    client = world.client()
    client.set_watches(SetWatches(world.tree.zxid, (SECRET,), (), ()))
    owner.set_acl(SECRET, OPEN_ACL)
    owner.set_data(SECRET, b"new")
    assert client.events() == [(DATA_CHANGED, SECRET)]


def test_a_count_leaves_out_what_lies_below_a_closed_znode(world: World, owner: Client) -> None:
    anonymous = world.client()
    before = anonymous.get_all_children_number(b"/").number
    for path, acl in (
        (b"/a", OPEN_ACL),
        (b"/a/closed", CLOSED),
        (b"/a/closed/b", OPEN_ACL),
        (b"/a/closed/b/c", OPEN_ACL),
    ):
        owner.create(path, acl=acl)
    for client, counts in ((anonymous, [before + 2, 1, 1]), (owner, [before + 4, 3, 1])):
        assert [client.get_all_children_number(path).number for path in (b"/", b"/a", b"/a/closed/b")] == counts


# --- non-interference -----------------------------------------------------------------------------


def calls(verb: str, *arguments: st.SearchStrategy[Any]) -> st.SearchStrategy[tuple[Any, ...]]:
    return st.tuples(st.just(verb), *arguments)


# ZooKeeper's protocol reveals whether a named path exists, so these requests name none below the closed znode.
paths = st.sampled_from((SECRET, SECRET, SECRET, b"/", b"/absent"))
secret, below = st.just(SECRET), st.sampled_from((SECRET + b"/a", SECRET + b"/b", SECRET + b"/a/a"))
versions, zxids, lists = st.integers(-1, 2), st.integers(0, 12), st.lists(paths, max_size=2).map(tuple)
hidden_changes = st.one_of(
    calls("set_data", secret, st.binary(max_size=3)),
    calls("set_data", below),
    calls("create", below, st.binary(max_size=3), st.just(0), st.just(CLOSED)),
    calls("delete", below),
    calls("set_acl", secret, st.just(CLOSED)),
)
questions = st.one_of(
    *(calls(verb, paths, st.booleans()) for verb in ("exists", "get_data", "get_children", "get_children2")),
    *(calls(verb, paths) for verb in ("get_acl", "get_all_children_number", "get_ephemerals", "sync")),
    *(calls(verb, paths, st.sampled_from(WatchKind)) for verb in ("check_watches", "remove_watches")),
    calls("add_watch", paths, st.integers(0, 1)),
    calls("who_am_i"),
    calls("set_watches", st.builds(SetWatches, zxids, lists, lists, lists)),
    calls("set_watches", st.builds(SetWatches2, zxids, lists, lists, lists, lists, lists)),
    calls("multi_read", st.builds(Ops.get_data, paths), st.builds(Ops.get_children, paths)),
    calls("multi", st.builds(Ops.check, secret, versions) | st.builds(Ops.delete, st.just(SECRET + b"/a"), versions)),
    calls("set_data", secret, st.just(b""), versions),
    calls("set_acl", secret, st.just(OPEN_ACL), versions),
    calls("create", st.just(SECRET + b"/a")),
    calls("delete", st.just(SECRET + b"/a"), versions),
)


@given(st.lists(st.tuples(hidden_changes, hidden_changes, st.lists(questions, max_size=4)), max_size=8))
def test_servers_that_differ_only_in_a_closed_znode_look_the_same_to_an_unauthenticated_client(
    rounds: list[Any],
) -> None:
    """Each change takes one zxid whether it succeeds or not, so even the zxids of the replies must be equal."""
    heard = []
    for side in range(2):
        world = World()
        owner, anonymous = owner_of(world), world.client()
        log: list[Any] = []
        for *changes, asked in rounds:
            verb, *arguments = changes[side]
            world.pass_time(1)
            getattr(owner, verb)(*arguments)
            log.append(anonymous.take())
            for verb, *arguments in asked:
                getattr(anonymous.send, verb)(*arguments)
                world.run_disk()
                log.append(anonymous.take())
                for kind in (WatchKind.DATA, WatchKind.CHILDREN):
                    log.append(anonymous.check_watches(SECRET, kind))
        heard.append(log)
    assert heard[0] == heard[1]
