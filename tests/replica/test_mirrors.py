"""Mirror streams on a replica without sockets. The test decides when segments end and when the client reads."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.replica.client import Client, Ops, Reply
from tests.replica.flow.turn_taking import TURN_NS, Frames, plant, turn
from tests.replica.mirror_follower import TOP, Follower
from tests.replica.world import World
from tests.trials import trials
from zkstore import limits
from zkstore.client.recipes.mirror_copy import ChangeKind, Znode, znode_of
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl
from zkstore.model.apply import apply
from zkstore.model.paths import is_at_or_below, parent_of
from zkstore.model.record import image_end
from zkstore.model.tree import Tree
from zkstore.model.txns import SetAclTxn, parts_of, paths_of
from zkstore.protocol import mirror as wire
from zkstore.protocol import segment
from zkstore.protocol.jute import Reader
from zkstore.protocol.mirror import ALL_LEVELS, HEAD, MIRROR, XID_MIRROR, MirrorRequest, Status, Verb
from zkstore.replica import mirror_entries, mirrors

CLOSED = (Acl(ALL & ~READ, "world", "anyone"), Acl(ALL, "ip", "10.0.0.1"))


def is_within(path: bytes, depth: int) -> bool:
    return is_at_or_below(path, TOP) and path.count(b"/") - 1 <= depth


def readable(tree: Tree, host: str, depth: int = ALL_LEVELS) -> dict[str, Znode]:
    found: dict[bytes, bytes] = {}
    for path in sorted(path for path in tree.records if is_within(path, depth)):
        if (path == TOP or parent_of(path) in found) and (tree.acl(path) == OPEN_ACL or host == "10.0.0.1"):
            found[path] = tree.records[path]
    return {path.decode(): znode_of(record[: image_end(record)]) for path, record in found.items()}


@pytest.fixture(params=[1, 100])
def narrow(request: pytest.FixtureRequest) -> Iterator[None]:
    """Each frame fills the window, and has one row or two."""
    sizes = {"_ROWS_BYTES": request.param, "_SLICE": 1, "_SHARED_CHILDREN_MIN": 1}
    with patch.object(wire, "WINDOW_BYTES", 1), patch.multiple(mirror_entries, **sizes):
        yield


PATHS = st.sampled_from([b"/m", b"/m/a", b"/m/b", b"/m/a/x", b"/m/a/y", b"/m/a/x/z", b"/mx"])
DATA = st.sampled_from([None, b"", b"one", b"two"])
ACLS = st.sampled_from([OPEN_ACL, OPEN_ACL, CLOSED])
PARTS = st.one_of(
    st.builds(Ops.create, PATHS, DATA), st.builds(Ops.set_data, PATHS, DATA), st.builds(Ops.delete, PATHS)
)
STEPS = st.one_of(
    st.tuples(st.just("create"), PATHS, DATA, st.sampled_from([0, 0, 1, 2]), ACLS),
    st.tuples(st.just("set_data"), PATHS, DATA),
    st.tuples(st.just("delete"), PATHS),
    st.tuples(st.just("set_acl"), PATHS, ACLS),
    st.tuples(st.just("multi"), PARTS, PARTS),
    st.tuples(st.sampled_from(["commit", "read", "turn", "leave"])),
)


@pytest.mark.usefixtures("narrow")
@settings(max_examples=trials(80), suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
@given(st.lists(STEPS, min_size=15, max_size=40), st.booleans(), st.integers(0, 2))
def test_each_state_of_a_copy_is_the_tree_at_its_zxid_and_its_changes_are_the_log(
    steps: list[Any], is_stepped: bool, limit: int
) -> None:
    world = World(is_stepped=is_stepped, turn_ns=10**9)
    writer = world.client("10.0.0.1")
    for path in (b"/m", b"/m/a", b"/m/b", b"/m/a/x"):
        writer.create(path)
    followers = {
        (host, depth, asks): Follower(world.client(host), depth=depth, asks=asks)
        for host in ("10.0.0.1", "10.0.0.2")
        for depth, asks in ((limit, True), (limit, False), (ALL_LEVELS, True))
    }
    for verb, *arguments in steps:
        if verb == "commit":
            world.run_disk()
        elif verb == "read":
            for follower in followers.values():
                follower.read()
        elif verb == "turn":
            world.replica.serve_queue()
        elif verb == "leave":
            writer.send.close()
            writer = world.client("10.0.0.1")
        else:
            getattr(writer.send, verb)(*arguments)
    world.run_disk()

    tree, trees, logged = Tree.new(), {}, []
    for each in world.segments:
        for zxid, txn in enumerate(segment.txns(each), each.first_zxid):
            apply(tree, zxid, txn)
            trees[zxid] = {(host, depth): readable(tree, host, depth) for host, depth, _ in followers}
            paths = [path for part in parts_of(txn) if not isinstance(part, SetAclTxn) for path in paths_of(part)]
            logged += [(zxid, path) for path in paths]
    for (host, depth, asks), follower in followers.items():
        follower.read_all()
        assert follower.copy.znodes == readable(world.tree, host, depth)
        assert follower.copy.is_exact
        assert [(zxid, trees[zxid][host, depth]) for zxid, _ in follower.moments] == follower.moments
        if asks:
            assert not [path for _, path in logged if path in follower.received and path.count(b"/") - 1 > depth]
        if host == "10.0.0.1":
            start_zxid = follower.moments[0][0]
            expected = [(zxid, path) for zxid, path in logged if zxid > start_zxid and is_within(path, depth)]
            assert [(each.zxid, each.path.encode()) for each in follower.changes] == expected


def test_a_request_that_ends_before_the_depth_asks_for_all_levels() -> None:
    request = MirrorRequest(Verb.OPEN, 1, path=TOP, ticket=b"ticket", depth=3)
    assert MirrorRequest.decode(Reader(request.encode())) == request
    assert MirrorRequest.decode(Reader(request.encode()[:-4])) == request._replace(depth=ALL_LEVELS)


@pytest.mark.parametrize(("depth", "paths"), [(0, ["/"]), (1, ["/", "/m", "/zookeeper"])])
def test_the_levels_of_the_root_count_like_any_others(depth: int, paths: list[str]) -> None:
    world = World()
    writer = world.client()
    follower = Follower(world.client(), b"/", depth)
    writer.create(TOP)
    writer.create(b"/m/deep")
    follower.read_all()
    assert {path: stat for path, (_, stat) in follower.copy.znodes.items()} == {
        path: writer.stat(path.encode()) for path in paths
    }


def test_a_client_that_does_not_read_costs_bounded_memory_and_is_told_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirrors, "QUEUED_BYTES_MAX", 100_000)
    world = World()
    writer = world.client()
    writer.create(TOP)
    follower = Follower(world.client())
    for _ in range(100):
        writer.set_data(TOP, bytes(20_000))
    (feed,) = world.replica.mirrors.streams[TOP]
    assert feed.queued_bytes + follower.client.connection.out_bytes < 150_000 + wire.WINDOW_BYTES
    follower.read_all()
    assert follower.status is Status.OVERRUN
    assert [change.znode.stat.version for change in follower.changes] == list(range(1, len(follower.changes) + 1))
    assert not world.replica.mirrors.streams

    follower.open()  # This replica has no log to read.
    follower.read_all()
    assert (follower.changes[-1].znode.stat.version, follower.changes[-1].is_exact) == (100, False)


@pytest.mark.usefixtures("narrow")
def test_a_first_copy_lacks_a_znode_that_came_and_was_made_anew_while_it_was_read() -> None:
    world = World()
    writer = world.client()
    for path in (b"/m", b"/m/a", b"/m/b"):
        writer.create(path)
    follower, at_first = Follower(world.client()), readable(world.tree, "")
    writer.create(b"/m/b/late")
    writer.multi(Ops.delete(b"/m/b/late"), Ops.create(b"/m/b/late"))
    follower.read_all()
    assert follower.moments[0][1] == at_first
    assert follower.copy.znodes == readable(world.tree, "")


def test_nothing_of_a_closed_znode_is_sent() -> None:
    world = World()
    writer = world.client("10.0.0.1")
    writer.create(TOP)
    writer.create(b"/m/secret1", b"secret", acl=CLOSED)
    follower = Follower(world.client())
    writer.create(b"/m/secret2", b"secret", acl=CLOSED)
    writer.create(b"/m/secret2/open", b"secret")
    writer.set_data(b"/m/secret1", b"secret")
    writer.delete(b"/m/secret1")
    follower.read_all()
    assert b"secret" not in follower.received
    assert follower.copy.znodes == {"/m": Znode(b"", writer.stat(TOP))}

    refused = Follower(world.client(), b"/m/secret2")
    refused.read_all()
    assert refused.status is Status.CLOSED


def test_a_server_that_is_behind_the_copy_says_so() -> None:
    follower = Follower(World().client())
    follower.read_all()
    follower.copy.zxid += 1
    follower.open()
    follower.read_all()
    assert follower.status is Status.TOO_EARLY


def test_the_root_and_containers_are_mirrored_with_their_stats() -> None:
    world = World()
    writer, follower = world.client(), Follower(world.client(), b"/")
    writer.create_container(b"/box")
    writer.set_data(b"/", b"root")
    follower.read_all()
    assert [(each.kind, each.path) for each in follower.changes] == [
        (ChangeKind.CREATED, "/box"),
        (ChangeKind.CHANGED, "/"),
    ]
    assert {path: each.stat for path, each in follower.copy.znodes.items()} == {
        path.decode(): world.tree.stat(path) for path in world.tree.records
    }


@pytest.mark.parametrize("end", ["close", "disconnect", "nonsense", "cut short"])
def test_a_stream_that_ends_leaves_nothing_behind(end: str) -> None:
    world = World()
    follower = Follower(world.client())
    assert world.replica.mirrors.streams
    if end == "close":
        follower.say(Verb.CLOSE)
    elif end == "disconnect":
        follower.client.disconnect()
    else:
        follower.client.request(MIRROR, MirrorRequest(99, 1).encode()[: 5 if end == "cut short" else None])
    assert follower.client.is_ended == (end != "close")
    assert not world.replica.mirrors.streams


@pytest.mark.usefixtures("narrow")
def test_many_unread_first_copies_do_not_each_keep_the_old_tree(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirrors, "SAVED_RECORDS_SLACK", 0)
    world = World()
    writer, paths = world.client(), [TOP, *(b"/m/%d" % number for number in range(20))]
    for path in paths:
        writer.create(path)
    greedy, modest = world.client(), Follower(world.client())
    for number in range(10):
        greedy.request(MIRROR, MirrorRequest(Verb.OPEN, number, path=TOP).encode())
    for path in paths:
        writer.set_data(path, b"new")
    world.pass_time(3_000)
    assert sum(feed.connection is greedy.connection for feed in world.replica.mirrors.streams[TOP]) == 2
    frames = [each for each in greedy.take() if isinstance(each, Reply) and each.xid == XID_MIRROR]
    assert [HEAD.unpack_from(frame.body)[1] for frame in frames].count(Status.OVERRUN) == 8
    modest.read_all()
    assert modest.copy.znodes == readable(world.tree, "")


# --- in slices ------------------------------------------------------------------------------------


def read_in_turns(world: World, followers: list[Follower]) -> int:
    """Take turns until the followers have read everything. Return their number."""
    count, is_busy = 0, True
    while is_busy:
        turn(world)
        count += 1
        is_busy = sum(follower.read() for follower in followers) > 0 or world.replica.turns.is_busy
    return count


def test_many_first_copies_are_read_in_slices_and_share_the_list_of_children() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    plant(world, [TOP, *(b"/m/%d" % number for number in range(3_000))])
    world.clock.step_ns = TURN_NS
    writer, at_first = world.client(), readable(world.tree, "")
    followers = [Follower(world.client()) for _ in range(10)]
    assert not any(follower.read() and follower.moments for follower in followers)
    for number in range(len(followers)):
        turn(world, (writer, Frames().multi(Ops.delete(b"/m/%d" % (2_999 - number)), Ops.create(b"/m/new%d" % number))))
    walks = [rows for stream in world.replica.mirrors.streams[TOP] for rows in stream.rows]
    assert len(walks) == len(followers)
    assert len({id(rows._siblings) for rows in walks if len(rows._siblings.paths) > 1}) == 1

    assert read_in_turns(world, followers) > len(followers)
    for follower in followers:
        assert follower.moments[0][1] == at_first
        assert follower.copy.znodes == readable(world.tree, "")


def test_a_change_reaches_many_mirrors_in_slices_but_its_writer_before_the_reply(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(mirrors, "_SENDS_AT_ONCE", 2)
    world = World(is_stepped=True, turn_ns=TURN_NS)
    plant(world, [TOP])
    followers = [Follower(world.client()) for _ in range(6)]
    read_in_turns(world, followers)
    turn(world, (followers[-1].client, Frames().set_data(TOP, b"new")))
    assert [reply.xid for reply in followers[-1].client.replies()][-2:] == [XID_MIRROR, 1]
    assert [follower.read() for follower in followers[:-1]] == [True, True, False, False, False]
    read_in_turns(world, followers[:-1])
    assert {follower.copy.znodes["/m"].data for follower in followers[:-1]} == {b"new"}


def test_walks_wait_while_their_connection_has_much_unsent_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OUTPUT_BYTES_MAX", 1_000)
    world = World(is_stepped=True, turn_ns=10**9)
    plant(world, [TOP, *(b"/m/%d" % number for number in range(100))])
    client = world.client()
    for number in range(5):
        client.request(MIRROR, MirrorRequest(Verb.OPEN, number, path=TOP).encode())
    statuses = []
    for _ in range(6):
        world.replica.serve_queue()
        assert not world.replica.turns.is_busy
        assert client.connection.out_bytes < 15_000, "that is one copy"
        statuses += [HEAD.unpack_from(each.body)[1] for each in client.replies() if each.xid == XID_MIRROR]
    assert statuses.count(Status.CURRENT) == 5


@pytest.mark.parametrize(("host", "is_sent_again"), [("10.0.0.1", False), ("10.0.0.2", True)])
def test_a_current_copy_is_sent_again_only_to_other_identities(client: Client, host: str, is_sent_again: bool) -> None:
    client.create(TOP, b"the value")
    follower = Follower(client.world.client("10.0.0.1"))
    successor = client.world.client(host)
    follower.say(Verb.MARK)
    follower.read_all()
    follower.client, follower.received = successor, b""
    follower.open()
    follower.read_all()
    assert follower.status is Status.CURRENT
    assert (b"the value" in follower.received) == is_sent_again


@pytest.mark.parametrize(("later_key", "is_trusted"), [(b"key", True), (b"another key", False), (None, True)])
def test_a_server_with_a_key_trusts_only_its_own_tickets(
    client: Client, later_key: bytes | None, is_trusted: bool
) -> None:
    served = client.world.replica.mirrors
    gaps: list[Any] = []
    served.read_gap = lambda stream: gaps.append(stream.gap)
    served.key = b"key"
    follower = Follower(client)
    follower.read_all()
    served.key = later_key
    follower.client = client.world.client()
    follower.open()
    follower.read_all()
    assert [gap.is_trusted for gap in gaps] == [is_trusted]


def test_a_change_is_encoded_once_for_all_mirrors_with_the_same_rights(client: Client) -> None:
    client.create(TOP)
    followers = [Follower(client.world.client(host)) for host in ("10.0.0.1", "10.0.0.2") * 3]
    builder = mirror_entries.EntryBuilder
    with patch.object(builder, "entries", autospec=True, side_effect=builder.entries) as entries:
        client.create(b"/m/closed", acl=CLOSED)
    assert entries.call_count == 2
    for follower in followers:
        follower.read_all()
    assert ["/m/closed" in follower.copy.znodes for follower in followers] == [True, False] * 3
