"""Fair turns: heavy clients and jobs share the server, and light clients do not wait for them."""

from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import _HEAD, TURN_NS, Frames, finish, plant, turn
from tests.replica.world import World
from zkstore import limits
from zkstore.model.acl import CREATE, OPEN_ACL, Acl
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import ListWithDataRequest, PathRequest
from zkstore.replica.flow.turns import SLICE_NS
from zkstore.replica.settings import SliceLimits


@pytest.fixture
def world() -> World:
    return World(is_stepped=True, turn_ns=TURN_NS, window_ns=4 * TURN_NS)


def test_a_light_client_is_served_at_once_while_heavy_ones_wait(world: World) -> None:
    *heavy, light = [world.client() for _ in range(4)]
    flood = Frames().get_data(b"/") * 2_000
    work_ns = turn(world, *((client, flood) for client in heavy), (light, Frames().exists(b"/")))
    assert len(light.replies()) == 1
    assert work_ns < 3 * TURN_NS
    assert all(client.is_blocked for client in heavy)
    assert [len(replies) for replies in finish(world, *heavy)] == [2_000] * 3


def test_heavy_clients_get_equal_shares_of_time_whatever_their_requests_take(world: World) -> None:
    slow, quick = world.client(), world.client()
    world.replica.turns.clock = lambda: (
        20_000 * slow.connection.stats.received + 2_000 * quick.connection.stats.received
    )
    turn(world, *((client, Frames().get_data(b"/") * 5_000) for client in (slow, quick)))
    for _ in range(50):
        turn(world)
    assert slow.connection.stats.work_ns == pytest.approx(quick.connection.stats.work_ns, rel=0.1)
    assert len(quick.replies()) == pytest.approx(10 * len(slow.replies()), rel=0.1)


def test_the_time_of_a_commit_is_charged_to_its_writers(world: World) -> None:
    one, three = clients = world.client(), world.client()
    world.replica.turns.clock = lambda: SLICE_NS * world.tree.zxid
    turn(world, (one, Frames().set_data(b"/")), (three, Frames().set_data(b"/") * 3))
    assert [client.connection.stats.work_ns // SLICE_NS for client in clients] == [1, 3]


def test_a_client_with_a_little_work_overtakes_those_with_much(world: World) -> None:
    *heavy, modest = [world.client() for _ in range(21)]
    world.clock.step_ns = TURN_NS
    large = Frames().multi_read(*[Ops.get_data(b"/")] * 2_000)
    turn(world, *((client, large) for client in heavy))
    turn(world, (modest, Frames().multi_read(*[Ops.get_data(b"/")] * 200)))
    assert len(modest.replies()) == 1
    assert sum(client.is_blocked for client in heavy) >= 16


def test_the_window_is_bounded_and_a_light_writer_passes_it(world: World) -> None:
    heavy, light = world.client(), world.client()
    turn(world, (heavy, Frames().set_data(b"/", b"x") * 5_000), has_disk=False)
    while world.replica.turns.is_busy:
        turn(world, has_disk=False)
    waiting = world.leading.outstanding_count
    assert 100 < waiting < 300
    turn(world, (light, Frames().set_data(b"/", b"y")), has_disk=False)
    assert world.leading.outstanding_count == waiting + 1
    assert [len(replies) for replies in finish(world, heavy, light)] == [5_000, 1]
    assert world.replica.window.work_ns == 0


def test_the_window_grows_with_a_lasting_latency_and_shrinks_at_once() -> None:
    world = World()
    client, limits_ms = world.client(), []
    for latency_ms, count in ((10, 20), (5_000, 1), (100, 20), (1_000, 20), (1, 1)):
        for _ in range(count):
            client.send.set_data(b"/")
            world.replica.now_ms += latency_ms
            world.run_disk()
        limits_ms.append(world.replica.window.work_ns_max // 1_000_000)
    assert limits_ms == [14, 16, 65, 180, 9]


def test_the_queue_in_a_window_that_never_empties_does_not_count_as_distance() -> None:
    world = World()
    window, connection = world.replica.window, world.client().connection
    window.add(connection, 1, 1)
    for latency_ms in (0, *[30] * 50):
        window.add(connection, 1, 1)
        window.note_commit(latency_ms)
        window.free(connection, 1, 1)
    assert window.work_ns_max == limits.WINDOW_NS


def test_what_a_client_did_alone_does_not_lower_its_share_later(world: World) -> None:
    old, new, *watchers = [world.client() for _ in range(32)]
    plant(world, [b"/watched"])
    for watcher in watchers:
        watcher.add_watch(b"/watched", 0)
    turn(world, (old, Frames().set_data(b"/watched") * 2_000))
    finish(world, old)
    turn(world, *((client, Frames().set_data(b"/") * 2_000) for client in (old, new)))
    for _ in range(40):
        turn(world)
    assert len(old.replies()) == pytest.approx(len(new.replies()), rel=0.2)


def test_a_herd_of_light_writers_keeps_to_the_window_and_a_lighter_one_goes_first() -> None:
    world = World(window_ns=4 * SLICE_NS)
    *herd, light = [world.client() for _ in range(301)]
    turn(world, *((client, Frames().set_data(b"/", bytes(8_000))) for client in herd), has_disk=False)
    assert 6 * SLICE_NS < world.replica.window.work_ns < 6.2 * SLICE_NS
    in_flight = world.replica.window.count
    assert light.set_data(b"/").stat.version == in_flight + 1
    assert [len(client.replies()) for client in herd] == [1] * 300


@pytest.mark.parametrize("requests_max", [0, 1])
def test_long_requests_of_many_clients_count_as_memory_and_are_executed_in_turns(
    requests_max: int,
) -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS, requests_max=requests_max)
    frames = Frames()
    sent = frames.set_data(b"/", bytes(400_000)) + frames.exists(b"/")
    clients = [world.client() for _ in range(20)]
    turn(world, *((client, sent[:100]) for client in clients))
    for piece, xids in ((sent[100:399_000], []), (sent[399_000:], [1, 2])):
        turn(world, *((client, piece) for client in clients))
        assert sum(client.is_blocked for client in clients) >= (18 if xids else 0)
        assert clients[-1].connection.queued_bytes() >= 399_000
        for _ in range(100):
            turn(world)
        got = [[(reply.xid, reply.code) for reply in client.replies()] for client in clients]
        assert got == [[(xid, 0) for xid in xids]] * 20
        assert not any(client.is_blocked or client.connection.flow.is_paused for client in clients)


def test_new_input_is_read_between_a_long_commit_and_the_next_long_write(world: World) -> None:
    heavy, replica = world.client(), world.replica
    turn(world, (heavy, Frames().multi(*[Ops.set_data(b"/", b"x")] * 2_000) * 2), has_disk=False)
    while replica.turns.is_busy:
        turn(world, has_disk=False)
    world.port.loop.turn(callbacks=[world.run_disk])
    assert (len(heavy.replies()), world.leading.outstanding_count) == (1, 0)
    turn(world, has_disk=False)
    assert world.leading.outstanding_count == 1


def test_a_long_request_waits_for_the_light_ones_that_arrive_with_it(world: World) -> None:
    heavy, light = world.client(), world.client()
    world.replica.turns.begin()
    heavy.receive(Frames().multi_read(*[Ops.get_data(b"/")] * 4_000))
    light.receive(Frames().exists(b"/"))
    assert (len(heavy.replies()), len(light.replies())) == (0, 1)
    world.replica.serve_queue()
    assert len(heavy.replies()) == 1


def test_a_reply_is_sent_before_a_long_write_of_the_same_segment_is_applied() -> None:
    world = World()
    light, heavy, seen = world.client(), world.client(), []
    world.replica.send_early = lambda: seen.append((len(light.replies()), b"/0" in world.tree.records))
    light.receive(Frames().set_data(b"/", b"y"))
    heavy.receive(Frames().multi(*[Ops.create(b"/%d" % number) for number in range(300)]))
    world.run_disk()
    assert seen[0] == (1, False)


def test_a_client_that_leaves_takes_its_part_of_the_window_and_its_place_along(world: World) -> None:
    heavy = world.client()
    turn(world, (heavy, Frames().set_data(b"/", b"x") * 5_000), has_disk=False)
    heavy.disconnect()
    finish(world)
    assert (world.replica.window.work_ns, world.replica.gate.held) == (0, {})


def test_a_long_read_sees_the_writes_before_it_and_none_after_it(world: World) -> None:
    plant(world, [b"/q", *(b"/q/%0200d" % number for number in range(12_000))])
    client, frames = world.client(), Frames()
    turn(world, (client, frames.create(b"/q/a") + frames.get_children(b"/q") + frames.create(b"/q/b")))
    assert b"/q/b" not in world.tree.records
    ((_, listed, _),) = finish(world, client)
    assert listed.children[-1] == b"a"


def test_a_large_count_runs_in_slices_and_is_exact_for_the_moment_of_its_request(world: World) -> None:
    parents = [b"/t/%d" % number for number in range(5_000)]
    plant(world, [b"/t", b"/tt", b"/tt/x", *parents, *(parent + b"/x" for parent in parents)])
    plant(world, [b"/t/closed"], (Acl(CREATE, "world", "anyone"),))
    plant(world, [b"/t/closed/a", b"/t/closed/a/b"])
    counter, other = world.client(), world.client()
    world.clock.step_ns = TURN_NS
    turn(world, (counter, Frames().get_all_children_number(b"/t")))
    turn(world, (other, Frames().delete(b"/t/4999/x")))
    assert (len(other.replies()), counter.replies()) == (1, [])
    assert [reply.number for reply in finish(world, counter)[0]] == [10_001]


@given(st.lists(st.tuples(st.integers(0, 30), st.booleans()), max_size=30), st.integers(0, 30))
def test_counting_in_slices_gives_what_walking_gives(znodes: list[tuple[int, bool]], top: int) -> None:
    world, paths = World(), [b""]
    for number, (parent, is_closed) in enumerate(znodes):
        paths.append(paths[parent % len(paths)] + b"/" + b"n" * (number + 1))
        plant(world, paths[-1:], (Acl(CREATE, "world", "anyone"),) if is_closed else OPEN_ACL)
    client, path = world.client(), paths[top % len(paths)] or b"/"
    walked = client.get_all_children_number(path)
    sliced = World(world.tree, slices=SliceLimits(items=1))
    sliced.replica.next_session_id = world.replica.next_session_id
    assert sliced.client().get_all_children_number(path)[2:] == walked[2:]


_REQUESTS = st.sampled_from(["create", "delete", "set_data", "get_data", "get_children", "get_all_children_number"])


@settings(max_examples=40)
@given(st.lists(st.tuples(_REQUESTS, st.sampled_from([b"/a", b"/a/b", b"/c"])), max_size=60), st.integers(1, 30_000))
def test_taking_turns_changes_no_reply(requests: list[tuple[str, bytes]], turn_ns: int) -> None:
    frames = Frames()
    data = b"".join(getattr(frames, verb)(path) for verb, path in requests)
    outcomes = []
    for world in (World(is_stepped=True, turn_ns=turn_ns), World()):
        client = world.client()
        turn(world, (client, data))
        outcomes.append(finish(world, client))
        assert world.replica.window.work_ns == 0
    assert outcomes[0] == outcomes[1]
    assert len(outcomes[0][0]) == len(requests)


def test_jobs_take_turns_slice_by_slice() -> None:
    replica, done = World(turn_ns=SLICE_NS).replica, []
    turns = replica.turns

    def job(name: str) -> Iterator[None]:
        for _ in range(3):
            done.append(name)
            replica.turns.clock.now_ns += SLICE_NS
            yield

    turns.start(job("a"))
    turns.start(job("b"))
    replica.serve_queue()
    assert done == ["a"]
    while turns.is_busy:
        replica.serve_queue()
    assert "".join(done) == "ababab"


def test_a_long_step_does_not_begin_late_in_a_turn() -> None:
    replica, done = World().replica, []
    turns = replica.turns

    def job(step_ns: int, count: int) -> Iterator[None]:
        for _ in range(count):
            done[-1].append(step_ns // SLICE_NS)
            replica.turns.clock.now_ns += step_ns
            yield

    turns.start(job(SLICE_NS, 4))
    turns.start(job(5 * SLICE_NS, 1), first_ns=5 * SLICE_NS)
    for _ in range(3):
        done.append([])
        replica.serve_queue()
    assert done == [[1, 1, 1], [1], [5]]


def test_a_ping_is_not_held_up_by_the_window(world: World) -> None:
    heavy, other = world.client(), world.client()
    turn(world, (heavy, Frames().set_data(b"/", b"x") * 5_000), has_disk=False)
    for _ in range(10):
        turn(world, has_disk=False)
    turn(world, (other, Frames().set_data(b"/", b"x") * 3 + _HEAD.pack(8, XID_PING, Opcode.PING)), has_disk=False)
    assert [reply.xid for reply in other.replies()] == [XID_PING]


def test_a_request_throttle_takes_turns_too() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS, requests_max=10)
    heavy, frames = world.client(), Frames()
    assert turn(world, (heavy, b"".join(frames.get_data(b"/") for _ in range(2_000)))) < 3 * TURN_NS
    assert [reply.xid for reply in finish(world, heavy)[0]] == list(range(1, 2_001))


def test_a_large_write_gets_its_turn_although_light_writers_keep_the_window_full(world: World) -> None:
    *light, heavy = [world.client() for _ in range(91)]
    writes = Frames().set_data(b"/", b"x") * 8
    for number in range(150):
        turn(world, *((client, writes) for client in light[number % 3 :: 3] if not client.is_blocked), has_disk=False)
        world.seal()
        if number == 2:
            turn(world, (heavy, Frames().set_data(b"/", bytes(12_000))), has_disk=False)
            assert heavy.connection.flow.hold
        if number >= 2 and world.sealed:
            world.finish()
    assert [reply.code for reply in heavy.replies()] == [0]


@pytest.mark.parametrize(
    ("opcode", "body"),
    [
        (Opcode.GET_ALL_CHILDREN_NUMBER, PathRequest(b"/t").encode()),
        (Opcode.LIST_WITH_STAT_AND_DATA, ListWithDataRequest(b"/t", False, 0, False, True).encode()),
    ],
    ids=["count", "list"],
)
def test_the_copies_that_sliced_reads_work_on_count_towards_the_memory_limit(
    world: World, opcode: int, body: bytes
) -> None:
    parents = [b"/t/%d" % number for number in range(5_000)]
    plant(world, [b"/t", *parents, *(parent + b"/x" for parent in parents)])
    clients = [world.client() for _ in range(40)]
    world.clock.step_ns = SLICE_NS // 4
    world.replica.memory.set_limit(limits.CONNECTIONS_PARTS_MIN * (2 << 20), room_bytes=1 << 30)
    for client in clients:
        world.replica.turns.begin()
        world.replica.turns.end_ns += 1 << 40
        world.replica.receive_all([(client.connection, _HEAD.pack(8 + len(body), 1, opcode) + body)])
    assert 0 < sum(client.is_blocked for client in clients) < 30
    finish(world)
    assert {client.connection.deferred_bytes for client in clients} == {0}


def test_a_client_that_pipelines_gets_a_share_of_the_window_while_a_light_one_writes() -> None:
    world, frames = World(is_stepped=True), Frames()
    bulk, light = world.client(), world.client()

    def count_taken(*others: tuple[Client, bytes]) -> int:
        turn(world, *others, (bulk, b"".join(frames.set_data(b"/") for _ in range(600))), has_disk=False)
        while world.replica.turns.is_busy:
            turn(world, has_disk=False)
        count = bulk.connection.flow.in_flight_count
        assert world.replica.window.holds_writers() == (count < 600)
        assert len(finish(world, bulk, light)[0]) == 600
        return count

    assert [count_taken(), count_taken(), count_taken((light, Frames().create(b"/light")))] == [600] * 3
    assert 100 < count_taken() < 500
    for _ in range(100):
        bulk.set_data(b"/")
    assert count_taken() == 600


def test_the_reply_to_a_large_write_does_not_wait_for_the_bookkeeping_even_at_an_ensembles_leader() -> None:
    world, seen = World(), []
    client = world.client()
    client.multi(*(Ops.create(b"/%d" % number, flags=1) for number in range(2_500)))
    world.replica._replies_early = False
    world.replica.send_early = lambda: seen.append((len(client.connection.out), len(world.tree.touched)))
    client.close()
    assert seen == [(1, 2_501)]
