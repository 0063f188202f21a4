"""The client port's own heavy work takes turns: long replies, and events for many sockets."""

import select
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest
import trio
import trio.testing

from tests.net.conftest import World
from tests.waiting import wait_until
from tools.harness.raw_client import connect_request, create, get_data, set_data
from zkstore import limits
from zkstore.common import system
from zkstore.net.clients.active_clients import ACTIVE_MS
from zkstore.net.clients.client_port import EVENTS_MAX, EVENTS_MIN
from zkstore.net.clients.client_socket import PortSettings
from zkstore.replica.flow.turns import SLICE_NS

pytestmark = pytest.mark.request_path

Join = Callable[[], socket.socket]


@pytest.fixture
def port() -> Iterator[tuple[World, Join]]:
    """A world, and a function that opens a session on a socket pair, which delivers bytes at once."""
    with closing(World(PortSettings(connections_per_address_max=0))) as world, ExitStack() as stack:

        def join() -> socket.socket:
            ours, theirs = socket.socketpair()
            stack.enter_context(ours).setblocking(False)
            world.adopt(theirs, 1)
            ask(world, ours, connect_request(timeout_ms=20_000))
            return ours

        yield world, join


def ask(world: World, client: socket.socket, frame: bytes) -> None:
    client.sendall(frame)
    world.turn()
    client.recv(1 << 10)


def count_readable(clients: list[socket.socket]) -> int:
    poller = select.poll()
    for client in clients:
        poller.register(client, select.POLLIN)
    return len(poller.poll(0))


@pytest.mark.python_alone
def test_events_for_many_sockets_go_out_over_several_turns_and_the_writer_is_answered_first(
    port: tuple[World, Join], monkeypatch: pytest.MonkeyPatch
) -> None:
    world, join = port
    monkeypatch.setattr("zkstore.net.clients.client_port._SENDS_AT_ONCE", 50)
    watchers, writer = [join() for _ in range(60)], join()
    for watcher in watchers:
        ask(world, watcher, get_data(1, b"/", watch=True))
    world.now_ms += 1
    writer.sendall(set_data(1, b"/", b"x"))
    world.port.turn(may_wait=False)
    assert (count_readable([writer]), count_readable(watchers)) == (1, 0)
    world.turn()
    assert count_readable(watchers) == 60


def test_many_connections_that_time_out_together_are_closed_over_several_turns(port: tuple[World, Join]) -> None:
    world, join = port
    for _ in range(120):
        join()
    world.replica.go_idle("a test")
    world.turn()
    world.now_ms = world.replica.now_ms = world.now_ms + 10_000
    world.port.tick()
    assert 60 < len(world.port.clients) < 120
    world.turn()
    assert not world.port.clients


def test_long_replies_to_many_clients_do_not_hold_up_a_short_one(port: tuple[World, Join]) -> None:
    world, join = port
    readers, light = [join() for _ in range(120)], join()
    ask(world, light, create(1, b"/long", bytes(150_000)))
    for reader in readers:
        reader.sendall(get_data(1, b"/long"))
    light.sendall(get_data(2, b"/"))
    world.timer.step_ns = 20_000
    world.port.turn(may_wait=False)
    assert count_readable([light]) == 1
    assert count_readable(readers) < 100
    world.turn()
    assert count_readable(readers) == 120


def test_the_disk_and_the_peers_are_heard_in_a_turn_that_many_clients_fill(
    port: tuple[World, Join], monkeypatch: pytest.MonkeyPatch
) -> None:
    world, join = port
    monkeypatch.setattr(world.port, "_events_max", 4)
    clients, heard = [join() for _ in range(10)], []
    with closing(system.Wakeup()) as disk:
        world.port.add_source(disk.descriptor, lambda: heard.append(disk))
        for client in clients:
            client.sendall(get_data(1, b"/"))
        disk.set()
        world.port.turn(may_wait=False)
    assert (count_readable(clients) <= 4, disk in heard) == (True, True)


@pytest.mark.parametrize(("work_ns_max", "handed_over"), [(0, 1), (limits.TURN_NS, 0)])
def test_a_new_write_goes_to_the_disk_before_a_commit_only_if_that_may_be_long(
    port: tuple[World, Join], work_ns_max: int, handed_over: int
) -> None:
    world, join = port
    writer, seen = join(), []
    world.segment_sizes.clear()
    world.replica.window.work_ns_max = work_ns_max
    with closing(system.Wakeup()) as disk:
        world.port.add_source(disk.descriptor, lambda: seen.append(len(world.segment_sizes)))
        writer.sendall(set_data(1, b"/", b"x"))
        disk.set()
        world.port.turn(may_wait=False)
    assert (seen, count_readable([writer])) == ([handed_over], 1)


def test_requests_that_wait_for_their_turn_are_executed_although_the_client_has_left(port: tuple[World, Join]) -> None:
    world, join = port
    client = join()
    client.sendall(set_data(1, b"/", b"") * 2_000)
    client.shutdown(socket.SHUT_WR)
    world.turn()
    assert world.replica.tree.stat(b"/").version == 2_000


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="needs Linux")
def test_a_client_that_is_not_read_must_acknowledge_within_its_session_timeout(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "READ_AHEAD_BYTES_MAX", 0)
    caller = world.join()
    (client,) = world.port.clients.values()
    world.holds_disk = True
    caller.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
    caller.say(set_data(1, b"/", b"") * 5_000)
    wait_until(lambda: world.turn() or client.connection.flow.is_paused)
    world.pass_time(1_000)
    assert client.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 20_000


@pytest.mark.trio
async def test_a_job_that_another_task_starts_wakes_the_port(port: tuple[World, Join]) -> None:
    world, _ = port
    done = trio.Event()

    def job() -> Iterator[None]:
        yield
        done.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.port.run)
        await trio.testing.wait_all_tasks_blocked()
        world.replica.turns.start(job())
        world.port.settle()
        await done.wait()
        nursery.cancel_scope.cancel()


def test_a_queued_request_is_executed_although_the_end_of_file_has_come_with_it(port: tuple[World, Join]) -> None:
    world, join = port
    heavy, leaving = join(), join()
    world.holds_disk = True
    heavy.sendall(set_data(1, b"/", b"") * 4_000)
    world.turn()
    leaving.sendall(create(1, b"/large", bytes(50_000)))
    world.turn()
    client = list(world.port.clients.values())[-1]
    assert client.connection.flow.hold
    world.port._handle_eof(client)  # TLS delivers its close_notify together with the last requests.
    world.holds_disk = False
    world.finish_disk()
    world.turn()
    assert b"/large" in world.replica.tree.records


@pytest.mark.parametrize(("pause_ms", "overtakes"), [(ACTIVE_MS - 1, True), (ACTIVE_MS, False)])
def test_an_active_client_overtakes_a_herd(port: tuple[World, Join], pause_ms: int, overtakes: bool) -> None:
    world, join = port
    system.raise_open_files_limit()
    *herd, active = [join() for _ in range(600)]
    world.now_ms += 1_000
    ask(world, active, get_data(1, b"/"))
    ask(world, active, get_data(2, b"/"))
    world.now_ms += pause_ms
    for client in (*herd, active):
        client.sendall(get_data(3, b"/"))
    world.port.turn(may_wait=False)
    assert (count_readable(herd), count_readable([active])) == (EVENTS_MIN, overtakes)
    world.turn()
    assert count_readable([*herd, active]) == 600


@pytest.mark.parametrize(("slice_ns", "count"), [(SLICE_NS, 3), (limits.TURN_NS // 2, 2), (10 * limits.TURN_NS, 1)])
def test_a_turn_has_fewer_slices_on_a_slow_core_but_at_least_one(world: World, slice_ns: int, count: int) -> None:
    done = []

    def job() -> Iterator[None]:
        for number in range(10):
            done.append(number)
            yield

    world.timer.step_ns = slice_ns
    world.replica.turns.start(job())
    world.port.turn(may_wait=False)
    assert len(done) == count
    world.turn()
    assert len(done) == 10


@pytest.mark.parametrize(("step_ns", "counts"), [(0, range(1_000, 1_001)), (limits.TURN_NS // 100, range(50, 200))])
def test_requests_that_take_long_end_the_turn(port: tuple[World, Join], step_ns: int, counts: range) -> None:
    world, join = port
    heavy, light = join(), join()
    first, _ = [client.connection for client in world.port.clients.values()]
    before = first.stats.received
    heavy.sendall(get_data(1, b"/") * 1_000)
    light.sendall(get_data(1, b"/"))
    world.timer.step_ns = step_ns
    world.port.turn(may_wait=False)
    assert first.stats.received - before in counts
    assert count_readable([light]) == 1
    world.turn()
    assert first.stats.received - before == 1_000


def test_a_turn_serves_as_many_sockets_as_fit_at_the_speed_of_the_one_before(port: tuple[World, Join]) -> None:
    world, join = port
    system.raise_open_files_limit()
    herd, served = [join() for _ in range(800)], [0]
    world.now_ms += 1_000
    for client in herd:
        client.sendall(get_data(1, b"/"))
    for request_ns in (0, 2 * limits.TURN_NS // EVENTS_MAX, limits.TURN_NS, 0, 0):
        world.replica.turns.clock = lambda each_ns=request_ns: each_ns * world.replica.stats.requests
        world.now_ms += ACTIVE_MS
        world.port.turn(may_wait=False)
        served.append(count_readable(herd) - sum(served))
    assert served[1:] == [EVENTS_MIN, EVENTS_MAX, EVENTS_MAX // 2, EVENTS_MIN, EVENTS_MAX]


def test_a_turn_accepts_fewer_connections_on_a_slow_core_and_loses_none() -> None:
    with closing(World(PortSettings(connections_per_address_max=0))) as world, ExitStack() as stack:
        for _ in range(20):
            stack.enter_context(socket.create_connection(world.address))
        world.timer.step_ns = limits.TURN_NS // 8
        wait_until(lambda: world.port.turn(may_wait=False))
        assert 1 <= len(world.port.clients) <= 4
        wait_until(lambda: world.turn() or len(world.port.clients) == 20)
