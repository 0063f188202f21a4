"""The slow log names each slow request, and where its time went."""

import pytest

from tests.replica.client import Ops
from tests.replica.ensemble import Ensemble, Host
from tests.replica.flow.turn_taking import TURN_NS, Frames, finish, plant, turn
from tests.replica.world import World
from zkstore.replica.load.slow_log import PER_CLIENT_MAX, SlowLog
from zkstore.replica.replica import Replica


def enabled(replica: Replica, *, has_peers: bool = True) -> SlowLog:
    replica.load.slow.enable(100, has_peers=has_peers)
    return replica.load.slow


def entries(log: SlowLog) -> list[tuple[str, bytes, str]]:
    return [(entry.operation, entry.path, entry.cause) for entry in log.latest]


def hold_disks(ensemble: Ensemble, hosts: list[Host], duration_ms: int) -> None:
    for host in hosts:
        host.is_slow = True
    ensemble.pass_time(duration_ms)
    for host in hosts:
        host.is_slow = False
        ensemble.take(host)
        host.step_disk(len(host.pending_disk))
    ensemble.settle()


def test_quick_requests_leave_no_entry() -> None:
    leader = Ensemble(1, 2, 3).leader()
    log = enabled(leader.replica)
    leader.client().create(b"/a")
    assert (log.count, entries(log)) == (0, [])


def test_a_write_that_waits_for_slow_disks_blames_the_disk() -> None:
    ensemble = Ensemble(1, 2, 3)
    leader = ensemble.leader()
    log, client = enabled(leader.replica), leader.client()
    client.send.multi(Ops.create(b"/a", b"x" * 1000), Ops.create(b"/b"))
    hold_disks(ensemble, [*ensemble.followers(), leader], 400)
    assert entries(log) == [("multi", b"/a", "disk")]
    assert (log.latest[0].client.session_id, 1000 < log.latest[0].size < 1200) == (client.session_id, True)


def test_a_write_that_waits_for_slow_followers_blames_the_quorum() -> None:
    ensemble = Ensemble(1, 2, 3)
    log, client = enabled(ensemble.leader().replica), ensemble.leader().client()
    client.send.create(b"/a")
    hold_disks(ensemble, ensemble.followers(), 400)
    assert entries(log) == [("create", b"/a", "quorum")]


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_write_that_fails_is_listed_with_its_path(is_leader: bool) -> None:
    ensemble = Ensemble(1, 2, 3)
    host = ensemble.leader() if is_leader else ensemble.followers()[0]
    log, client = enabled(host.replica), host.client()
    client.send.set_data(b"/missing", b"x" * 1000)
    client.send.delete(b"/gone")
    client.send.multi(Ops.create(b"/no/parent", b"x" * 1000))
    hold_disks(ensemble, [*ensemble.followers(), ensemble.leader()], 400)
    assert [entry.path for entry in log.latest] == [b"/missing", b"/gone", b"/no/parent"]


def test_a_sync_that_waits_for_the_leader_blames_the_quorum() -> None:
    ensemble = Ensemble(1, 2, 3)
    follower = ensemble.followers()[0]
    log, client = enabled(follower.replica), follower.client()
    client.send.sync(b"/a")
    ensemble.now_ms += 200
    ensemble.settle()
    assert entries(log) == [("sync", b"/a", "quorum")]


def test_a_server_that_stands_still_blames_neither_disk_nor_quorum(world: World) -> None:
    log, client, replica = enabled(world.replica), world.client(), world.replica
    log.tick(replica.now_ms, replica.time_ms)
    client.send.create(b"/a")
    world.seal()
    replica.now_ms += 2_000
    world.finish()
    assert entries(log) == [("create", b"/a", "turn")]


def test_requests_that_wait_in_the_queue_blame_their_turn() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    log, reader, writer, frames = enabled(world.replica), world.client(), world.client(), Frames()
    world.replica.turns.begin()
    reader.receive(frames.exists(b"/read") * 300)
    writer.receive(frames.create(b"/written", b"x" * 100_000))
    world.replica.now_ms += 300
    finish(world, reader, writer)
    assert sorted(set(entries(log))) == [("create", b"/written", "turn"), ("exists", b"/read", "turn")]
    assert {entry.duration_ms for entry in log.latest} == {300}


def test_a_read_that_runs_in_slices_blames_its_turn() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    plant(world, [b"/big", *(b"/big/%d%b" % (number, below) for number in range(3000) for below in (b"", b"/x"))])
    log, client = enabled(world.replica), world.client()
    client.send.get_all_children_number(b"/big")
    world.replica.now_ms += 300
    turn(world)
    finish(world, client)
    assert entries(log) == [("getAllChildrenNumber", b"/big", "turn")]


def test_one_client_cannot_fill_the_log_and_all_its_requests_are_counted(world: World) -> None:
    log, flooder, other = enabled(world.replica, has_peers=False), world.client(), world.client()
    for number in range(500):
        flooder.send.create(b"/%d" % number)
    other.send.create(b"/other")
    world.seal()
    world.replica.now_ms += 200
    world.run_disk()
    assert (log.count, len(log.latest), entries(log)[-1]) == (501, PER_CLIENT_MAX + 1, ("create", b"/other", "disk"))
