"""The client port's reactor, turn by turn: receiving, sending, backpressure and closing."""

import errno
import itertools
import logging
import socket
import struct
import tracemalloc
from types import SimpleNamespace
from typing import Any

import pytest

from tests.net.conftest import Caller, MakeWorld, World
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.raw_client import connect_request, create, get_data, request, set_data
from tools.harness.turns import has_outstanding
from zkstore import limits
from zkstore.common import system
from zkstore.model import record
from zkstore.net import tcp_state
from zkstore.protocol.multi import MultiRequest, Op
from zkstore.protocol.opcodes import XID_NOTIFICATION, XID_PING, Opcode
from zkstore.protocol.records import PathWatchRequest

pytestmark = pytest.mark.request_path

# --- requests and replies -------------------------------------------------------------------------


def test_a_request_is_answered_in_the_turn_in_which_it_comes(world: World) -> None:
    caller = world.join()
    caller.socket.sendall(get_data(7, b"/"))
    assert world.port.turn(may_wait=False)
    [reply] = caller.replies()
    assert (reply.xid, reply.code) == (7, 0)
    assert not world.port.turn(may_wait=False)


def test_the_port_polls_less_and_less_for_a_slow_client(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def poll(wait_s: float, most: int) -> list[tuple[int, int]]:
        if not wait_s:
            awake_in.add(turn)
            return []
        caller.socket.sendall(get_data(turn, b"/"))
        return epoll.poll(10, most)

    caller, epoll, awake_in = world.join(), world.port._epoll, set()
    with monkeypatch.context() as patch:
        patch.setattr(world.port, "_epoll", SimpleNamespace(poll=poll))
        patch.setattr(system, "quick_clock_ns", itertools.count(step=20_000).__next__)
        for turn in range(100):
            assert world.port.turn(may_wait=True), turn
    assert sorted(awake_in) == [1, 3, 7, 15, 31, 63]
    assert [reply.xid for reply in caller.replies()] == list(range(100))


def test_a_write_costs_one_poll(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def poll(wait_s: float, most: int) -> list[tuple[int, int]]:
        caller.socket.sendall(create(next(xids), b"/a"))
        waits_s.append(wait_s)
        return epoll.poll(10, most)

    caller, epoll, xids, waits_s = world.join(), world.port._epoll, itertools.count(), []
    with monkeypatch.context() as patch:
        patch.setattr(world.port, "_epoll", SimpleNamespace(poll=poll))
        for _ in range(4):
            assert world.port.turn(may_wait=True)
    assert waits_s == [0.001] * 4
    assert [reply.xid for reply in caller.replies()] == [0, 1, 2, 3]


def open_a_batch(world: World) -> Caller:
    """Return a client whose write waits for company, because the last batch had two writes."""
    caller = world.join()
    caller.say(create(1, b"/a") + create(2, b"/b"))
    assert len(caller.replies()) == 2
    world.segment_sizes.clear()
    caller.socket.sendall(create(3, b"/c"))
    assert world.port.turn(may_wait=False)
    assert world.segment_sizes == []
    return caller


def test_the_port_does_not_sleep_on_a_batch_that_time_makes_due(world: World) -> None:
    assert not world.port.turn(may_wait=True)
    open_a_batch(world)
    world.batch_timer.step_ns = 0
    assert world.port.turn(may_wait=False)
    assert world.segment_sizes == []
    world.batch_timer.step_ns = 10**9
    assert world.port.turn(may_wait=True)
    assert world.segment_sizes == [1]


def test_replies_that_become_ready_just_before_the_port_waits_are_sent_first(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    def poll(wait_s: float, events_max: int) -> list[tuple[int, int]]:
        assert not wait_s
        return []

    caller = open_a_batch(world)
    with monkeypatch.context() as patch:
        patch.setattr(world.port, "_epoll", SimpleNamespace(poll=poll))
        world.port.turn(may_wait=True)
    assert not world.replica.ready
    assert [(reply.xid, reply.code) for reply in caller.replies()] == [(3, 0)]


def test_a_single_reply_is_sent_before_the_digest_is_updated(world: World) -> None:
    def send_early() -> None:
        world.port.send_early()
        seen.append((world.replica.tree.digest, struct.unpack_from(">i", caller.socket.recv(1_000), 4)[0]))

    caller = world.join()
    seen: list[tuple[int, int]] = []
    before = world.replica.tree.digest
    world.replica.send_early = send_early
    caller.say(create(5, b"/a"))
    assert seen == [(before, 5)]
    assert world.replica.tree.digest != before
    assert caller.replies() == []


def test_an_early_reply_defers_the_closing_of_its_connection(world: World) -> None:
    caller = world.join()
    world.replica.send_early = world.port.send_early
    caller.say(request(1, Opcode.CLOSE_SESSION))
    assert [(reply.xid, reply.code) for reply in caller.replies()] == [(1, 0)]
    assert [each.draining_until_ms is not None for each in world.port.clients.values()] == [True]


def test_more_clients_than_a_cohort_are_all_answered_in_one_turn(world: World) -> None:
    callers = [world.join() for _ in range(100)]
    for number, caller in enumerate(callers):
        caller.socket.sendall(get_data(number, b"/"))
    assert world.port.turn(may_wait=False)
    assert [reply.xid for caller in callers for reply in caller.replies()] == list(range(100))
    assert not world.port.turn(may_wait=False)


def test_a_request_in_pieces_is_answered_when_it_is_whole(world: World) -> None:
    caller = world.join()
    for byte in get_data(7, b"/"):
        assert caller.replies() == []
        caller.say(bytes([byte]))
    assert [reply.xid for reply in caller.replies()] == [7]


def test_writes_of_all_clients_in_one_turn_share_a_segment(world: World) -> None:
    callers = [world.join() for _ in range(5)]
    world.segment_sizes.clear()
    for number, caller in enumerate(callers):
        caller.socket.sendall(create(1, b"/n%d" % number))
    world.turn()
    assert world.segment_sizes == [5]
    assert [reply.code for caller in callers for reply in caller.replies()] == [0] * 5


def test_a_write_is_answered_when_the_disk_has_it_and_others_are_served_meanwhile(world: World) -> None:
    writer, reader = world.join(), world.join()
    world.holds_disk = True
    writer.say(create(1, b"/n") + get_data(2, b"/n"))
    reader.say(get_data(1, b"/n"))
    assert writer.replies() == []
    assert [reply.code for reply in reader.replies()] == [-101]
    world.finish_disk()
    assert [(reply.xid, reply.code) for reply in writer.replies()] == [(1, 0), (2, 0)]


def test_requests_beyond_the_queue_limit_are_all_executed_without_a_tick(world: World) -> None:
    world.replica.window.count_max = 16
    caller = world.join()
    world.holds_disk = True
    caller.say(b"".join(create(number, b"/n%d" % number) for number in range(35)))
    sizes = []
    while has_outstanding(world.replica):
        sizes.append(world.replica.role.outstanding_count)
        world.finish_disk()
        world.turn()
    assert sizes == [16, 16, 3]
    assert [reply.xid for reply in caller.replies()] == list(range(35))


def test_the_queue_limit_also_holds_for_requests_that_arrive_one_by_one(world: World) -> None:
    world.replica.window.count_max = 16
    caller = world.join()
    world.holds_disk = True
    for number in range(35):
        caller.say(create(number, b"/n%d" % number))
    assert world.replica.role.outstanding_count == 16
    while has_outstanding(world.replica):
        world.finish_disk()
        world.turn()
    assert [reply.xid for reply in caller.replies()] == list(range(35))


def test_clients_with_large_writes_in_flight_are_paused_at_the_shared_limit(world: World) -> None:
    world.replica.window.bytes_max = 100_000
    callers = [world.join() for _ in range(3)]
    world.holds_disk = True
    for number in range(6):
        for caller in callers:
            caller.say(create(number, b"/%d-%d" % (number, caller.session_id), bytes(40_000)))
    assert world.replica.role.outstanding_count == 3, "the third one has passed the limit"
    while has_outstanding(world.replica):
        world.finish_disk()
        world.turn()
    assert [[reply.xid for reply in caller.replies()] for caller in callers] == [list(range(6))] * 3


def test_a_large_write_waits_for_memory_while_small_writes_and_reads_pass(world: World) -> None:
    world.replica.window.bytes_max = 10_000
    first, large, small, reader = (world.join() for _ in range(4))
    world.holds_disk = True
    first.say(create(1, b"/first", bytes(20_000)))
    large.say(create(1, b"/large", bytes(20_000)))
    small.say(create(1, b"/small"))
    reader.say(get_data(1, b"/"))
    assert world.replica.role.outstanding_count == 2
    assert [reply.code for reply in reader.replies()] == [0]
    while has_outstanding(world.replica):
        world.finish_disk()
        world.turn()
    assert [reply.code for caller in (first, large, small) for reply in caller.replies()] == [0, 0, 0]


def test_pings_are_answered_while_one_write_is_too_much_by_itself(world: World) -> None:
    world.replica.window.bytes_max = 10_000
    caller = world.join()
    world.holds_disk = True
    caller.say(create(1, b"/large", bytes(50_000)))
    caller.say(request(XID_PING, Opcode.PING))
    assert [reply.xid for reply in caller.replies()] == [XID_PING]


# --- clients that are slow to read ----------------------------------------------------------------


def test_a_reply_that_does_not_fit_is_sent_as_the_client_reads(world: World) -> None:
    data = bytes(range(256)) * 1500
    world.make(b"/large", data)
    caller = world.join(receive_buffer=8192)
    caller.say(b"".join(get_data(number, b"/large") for number in range(12)))
    [sock] = world.port.clients.values()
    assert sock.connection.out_bytes > 0
    replies = caller.replies()
    assert [reply.xid for reply in replies] == list(range(12))
    assert all(reply.body[4 : 4 + len(data)] == data for reply in replies)
    assert sock.connection.out_bytes == 0


def stop_acknowledging(monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel's delayed ACKs come in real time, so at any point of the test's clock, and would count as reading."""
    monkeypatch.setattr(tcp_state, "unacknowledged_bytes", lambda _: 1)


def test_a_client_that_reads_too_slowly_for_the_poller_keeps_its_session_until_it_stops(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.make(b"/large", bytes(400_000))
    caller = world.join(receive_buffer=8192)
    caller.say(get_data(1, b"/large") * 30)
    [client] = world.port.clients.values()
    for _ in range(8):
        world.pass_time(5_000)
        unread = tcp_state.unacknowledged_bytes(client.socket)
        wait_until(lambda before=unread: caller.read() and tcp_state.unacknowledged_bytes(client.socket) < before)
    assert caller.session_id in world.replica.tree.sessions
    stop_acknowledging(monkeypatch)
    world.pass_time(45_000)
    assert caller.session_id not in world.replica.tree.sessions


@pytest.mark.own_process
def test_a_long_reply_is_not_copied_for_each_part_that_a_slow_client_reads(world: World) -> None:
    reply = bytes(8 << 20)
    world.replica.words[b"dump"] = lambda connection, following: reply
    caller = world.call(receive_buffer=8192)
    caller.say(b"dump")
    [sock] = world.port.clients.values()
    waiting_bytes = sock.connection.out_bytes
    tracemalloc.start()
    while sock.connection.out_bytes == waiting_bytes:
        caller.read(1 << 16)
        world.turn()
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert 0 < sock.connection.out_bytes < waiting_bytes
    assert peak < 1 << 20


@pytest.fixture
def reader(world: World, monkeypatch: pytest.MonkeyPatch) -> Caller:
    """Return a client and a znode with much data and many children, while the disk holds back all writes."""
    monkeypatch.setattr(limits, "UNSENT_BYTES_MAX", 2_000_000)
    world.replica.gate._deferred_bytes_max = 500_000
    world.make(b"/large", bytes(100_000))
    caller = world.join()
    caller.say(b"".join(create(number, b"/large/%0100d" % number) for number in range(1_000)))
    caller.frames()
    world.holds_disk = True
    return caller


@pytest.mark.parametrize("opcode", [Opcode.GET_DATA, Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2])
def test_reads_after_a_write_get_all_replies_whatever_their_total_size(
    world: World, reader: Caller, opcode: int
) -> None:
    read = struct.pack(">i6s?", 6, b"/large", False)
    reader.say(create(0, b"/n") + b"".join(request(xid, opcode, read) for xid in range(1, 100)))
    world.finish_disk()
    world.turn()
    assert [(reply.xid, reply.code) for reply in reader.replies()] == [(xid, 0) for xid in range(100)]


@pytest.mark.parametrize("opcode", [Opcode.GET_DATA, Opcode.GET_CHILDREN])
def test_a_burst_of_reads_after_a_write_gets_all_replies(world: World, reader: Caller, opcode: Opcode) -> None:
    reads = MultiRequest((Op(opcode, PathWatchRequest(b"/large", False)),) * 5).encode()
    reader.say(create(0, b"/n") + b"".join(request(xid, Opcode.MULTI_READ, reads) for xid in range(1, 20)))
    world.finish_disk()
    world.turn()
    assert [(reply.xid, reply.code) for reply in reader.replies()] == [(xid, 0) for xid in range(20)]


def test_reads_of_a_znode_that_is_being_written_get_all_replies(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "UNSENT_BYTES_MAX", 2_000_000)
    world.replica.gate._deferred_bytes_max = 500_000
    caller = world.join()
    world.holds_disk = True
    paths = [b"/%d" % number for number in range(30)]
    created = b"".join(create(xid, path, bytes(50_000)) for xid, path in enumerate(paths))
    caller.say(created + b"".join(get_data(xid, path) for xid, path in enumerate(paths * 3, 30)))
    while has_outstanding(world.replica):
        world.finish_disk()
        world.turn()
    assert [(reply.xid, reply.code) for reply in caller.replies()] == [(xid, 0) for xid in range(120)]


def test_a_client_that_does_not_read_is_not_read_either(world: World) -> None:
    world.make(b"/large", bytes(500_000))
    caller, other = world.join(receive_buffer=8192), world.join()
    caller.say(b"".join(get_data(number, b"/large") for number in range(1000)))
    waiting = max(sock.connection.out_bytes for sock in world.port.clients.values())
    assert waiting < 3 << 20
    other.say(request(XID_PING, Opcode.PING))
    assert [reply.xid for reply in other.replies()] == [XID_PING]
    assert not world.port.turn(may_wait=False), "the port is busy with a client that it can do nothing for"


def test_a_client_that_does_not_read_its_watch_events_is_cut_off(
    world: World, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(limits, "UNSENT_BYTES_MAX", 200_000)
    watcher, writer = world.join(receive_buffer=4096), world.join()
    add_watch = struct.pack(">i", 1) + b"/" + struct.pack(">i", 1)  # persistent, recursive
    watcher.say(request(1, Opcode.ADD_WATCH, add_watch))
    name = b"/" + b"n" * 1000
    writer.say(create(1, name))
    for xid in range(20_000):
        if len(world.replica.connections) == 1:
            break
        writer.say(set_data(xid, name, b""))
        writer.replies()
    else:
        pytest.fail("20 MB of events were kept")
    assert world.replica.watches.watch_count == 0
    watcher.frames()
    world.turn()
    assert sum("wait for a client that does not read them" in record.message for record in caplog.records) == 1
    writer.say(request(XID_PING, Opcode.PING))
    assert [reply.xid for reply in writer.replies()] == [XID_PING]


def test_an_ended_connection_whose_last_replies_are_not_read_is_dropped(
    world: World, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO)
    world.make(b"/large", bytes(500_000))
    caller = world.join(receive_buffer=8192)
    caller.say(b"".join(get_data(number, b"/large") for number in range(100)))
    stop_acknowledging(monkeypatch)
    world.pass_time(25_000)  # its session expires
    assert world.replica.tree.sessions == {} or caller.session_id not in world.replica.tree.sessions
    world.pass_time(3_000)
    assert world.port.clients == {}
    assert sum("bytes of replies" in record.message for record in caplog.records) == 1


def test_a_slow_reader_keeps_its_session_as_long_as_it_reads(world: World) -> None:
    world.make(b"/large", bytes(500_000))
    caller = world.join(receive_buffer=8192)
    caller.say(b"".join(get_data(number, b"/large") for number in range(200)))
    for _ in range(6):
        world.pass_time(8_000)
        for _ in range(200):
            caller.read(1 << 16)
            world.turn()
    assert caller.session_id in world.replica.tree.sessions


# --- accepting ------------------------------------------------------------------------------------


def test_all_pending_connections_are_accepted(world: World) -> None:
    sockets = [socket.create_connection(world.address) for _ in range(150)]
    world.turn()
    assert len(world.port.clients) == 150
    for one in sockets:
        one.close()
    world.turn()
    assert world.port.clients == {}
    assert not world.replica.connections


@pytest.mark.parametrize(
    ("bounds", "reason"),
    [
        ({"connections_per_address_max": 2}, "there are already 2 connections from this address (maxClientCnxns)"),
        ({"connections_max": 2}, "there are already 2 connections in all (maxCnxns)"),
        ({"descriptors_max": 2}, "there are already 2 connections in all; raise the limit on open files (ulimit -n)"),
    ],
)
def test_one_too_many_is_refused_until_another_leaves(
    make_world: MakeWorld, caplog: pytest.LogCaptureFixture, bounds: dict[str, int], reason: str
) -> None:
    world = make_world(**bounds)
    first, second = world.join(), world.join()
    refused = world.call()
    assert refused.is_hung_up_on
    host, port = refused.socket.getsockname()
    assert caplog.messages == [f"connection from {host}:{port} refused: {reason}"]
    assert world.replica.stats.connections_rejected == 1
    first.hang_up()
    world.join()
    second.say(request(XID_PING, Opcode.PING))
    assert len(second.replies()) == 1


def test_of_many_refusals_one_is_logged_and_the_others_are_counted(
    make_world: MakeWorld, caplog: pytest.LogCaptureFixture
) -> None:
    world = make_world(connections_max=1)
    world.join()
    for _ in range(5):
        assert world.call().is_hung_up_on
    assert len(caplog.messages) == 1
    world.pass_time(10_000)
    lines = world.replica.client_log.take_lines()
    assert "4 more connections refused: there are already 1 connections in all (maxCnxns)" in lines
    assert world.replica.stats.connections_rejected == 5
    world.pass_time(2_000)
    assert world.call().is_hung_up_on
    assert len(caplog.messages) == 2


def test_repeated_handshake_failures_are_logged_once_a_second(
    make_world: MakeWorld, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    world = make_world()
    for _ in range(3):
        world.call().say(connect_request(last_zxid=99))
    joined = world.join()
    joined.say(b"\0\0\0\1")
    assert [message.partition("closed: ")[2] for message in caplog.messages] == [
        "the client has seen zxid 0x63, this server only 0x0: it must look for another server",
        "a frame of 1 bytes is too short for a request",
    ]
    world.pass_time(1_500)
    (summary,) = world.replica.client_log.take_lines()
    assert summary.startswith("2 more connections without a session closed: the client has seen zxid 0x63")


class ExhaustedListener(socket.socket):
    """A listener on a system that has no descriptors left."""

    is_exhausted = True

    def accept(self) -> tuple[socket.socket, Any]:
        if self.is_exhausted:
            raise OSError(errno.EMFILE, "Too many open files")
        return super().accept()


def test_without_descriptors_accepting_pauses_and_existing_clients_are_served(
    make_world: MakeWorld, caplog: pytest.LogCaptureFixture
) -> None:
    listener = ExhaustedListener()
    listener.bind(("127.0.0.1", 0))
    listener.listen()
    world = make_world(listener)
    listener.is_exhausted = False
    inside = world.join()
    listener.is_exhausted = True
    waiting = world.call()
    waiting.say(connect_request())
    assert "raise the limit on open files (ulimit -n)" in caplog.text
    inside.say(request(XID_PING, Opcode.PING))
    assert len(inside.replies()) == 1
    assert waiting.frames() == []
    for _ in range(5):
        world.pass_time(1_000)
        world.turn()
    assert caplog.text.count("cannot accept connections") == 1, "it is told again and again"
    assert not world.port.turn(may_wait=False), "the port spins over a client that it cannot accept"
    listener.is_exhausted = False
    world.pass_time(1_000)
    world.turn()
    assert len(waiting.frames()) == 1


# --- the end of connections -----------------------------------------------------------------------


def test_a_client_that_sends_no_connect_request_in_time_is_disconnected(
    make_world: MakeWorld, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    world = make_world(handshake_timeout_ms=3_000)
    silent, joined = world.call(), world.join()
    silent.say(b"\x00\x00")
    world.pass_time(2_900)
    assert not silent.is_hung_up_on
    world.pass_time(700)
    assert silent.is_hung_up_on
    assert not joined.is_hung_up_on
    host, port = silent.socket.getsockname()
    late = "no ConnectRequest within 3000 ms of connecting (nio.sessionlessCnxnTimeout)"
    assert caplog.messages == [f"connection from {host}:{port} closed: {late}"]


def test_a_client_that_hangs_up_leaves_its_session_and_takes_its_watches(world: World) -> None:
    caller = world.join()
    caller.say(get_data(1, b"/", watch=True))
    assert world.replica.watches.watch_count == 1
    caller.hang_up()
    assert world.port.clients == {}
    assert world.replica.watches.watch_count == 0
    assert caller.session_id in world.replica.tree.sessions


@pytest.mark.parametrize(("later_ms", "count"), [(0, 1), (11_000, 0)])
def test_a_client_that_hangs_up_on_a_large_reply_is_logged_with_the_znode(
    world: World, later_ms: int, count: int
) -> None:
    caller = world.join()
    caller.say(create(1, b"/big"))
    world.replica.tree.records[b"/big"] = record.new(bytes(1 << 20), 1, 0, None, 0)
    caller.say(get_data(2, b"/big") + get_data(3, b"/"))
    while later_ms and any(each.connection.out for each in world.port.clients.values()):
        caller.socket.recv(1 << 20)
        world.port.turn(may_wait=False)
    world.pass_time(later_ms)
    caller.hang_up()
    lines = "".join(world.replica.client_log.take_lines())
    assert lines.count("hung up on the reply to getData /big, which has 1048664 bytes. A Java client") == count


def test_a_reset_connection_is_logged_and_forgotten(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    caller = world.join()
    caller.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    caller.hang_up()
    assert world.port.clients == {}
    assert "connection lost: Connection reset by peer" in caplog.text


def test_a_client_that_vanished_before_its_write_was_durable_does_no_harm(world: World) -> None:
    caller = world.join()
    world.holds_disk = True
    caller.say(create(1, b"/n"))
    caller.hang_up()
    world.finish_disk()
    assert b"/n" in world.replica.tree.records


def test_the_last_reply_is_followed_by_a_shutdown_and_the_socket_stays_until_the_client_has_read(
    world: World,
) -> None:
    world.replica.words[b"ruok"] = lambda connection, following: b"imok"
    caller = world.call()
    caller.say(b"ruok")
    assert caller.read() == b"imok"
    assert caller.is_hung_up_on
    assert len(world.port.clients) == 1
    caller.say(b"whatever still comes is thrown away")
    caller.hang_up()
    assert world.port.clients == {}


def test_a_client_that_never_closes_after_the_last_reply_is_dropped(world: World) -> None:
    world.replica.words[b"ruok"] = lambda connection, following: b"imok"
    caller = world.call()
    caller.say(b"ruok")
    world.pass_time(1_900)
    assert len(world.port.clients) == 1
    world.pass_time(700)
    assert world.port.clients == {}


def test_a_half_closed_client_gets_the_reply_to_its_word(world: World) -> None:
    world.replica.words[b"ruok"] = lambda connection, following: b"imok"
    caller = world.call()
    caller.socket.sendall(b"ruok")
    caller.socket.shutdown(socket.SHUT_WR)
    world.turn()
    assert caller.read() == b"imok"
    assert world.port.clients == {}


def test_a_half_closed_client_gets_all_of_a_long_reply_however_slowly_it_reads(world: World) -> None:
    reply = bytes(range(256)) * 40_000
    world.replica.words[b"dump"] = lambda connection, following: reply
    caller = world.call(receive_buffer=8192)
    caller.say(b"dump")
    caller.socket.shutdown(socket.SHUT_WR)
    received = bytearray()
    while world.port.clients:
        world.pass_time(100)
        world.turn()
        received += caller.read(1 << 17)
    caller.socket.setblocking(True)
    received += b"".join(iter(caller.read, b""))
    assert received == reply


def test_a_half_closed_client_gets_the_replies_to_all_its_requests(world: World) -> None:
    caller = world.call()
    world.holds_disk = True
    caller.socket.sendall(
        connect_request() + create(1, b"/n", b"data") + get_data(2, b"/n") + request(3, Opcode.CLOSE_SESSION)
    )
    caller.socket.shutdown(socket.SHUT_WR)
    for _ in range(3):
        world.turn()
        world.finish_disk()
    _, *replies = caller.frames()
    assert [struct.unpack_from(">i", reply) for reply in replies] == [(1,), (2,), (3,)]
    assert world.port.clients == {}
    assert not world.replica.tree.sessions


def test_a_connect_that_was_given_up_before_it_was_accepted_closes_no_other_connection(world: World) -> None:
    caller = world.join()
    (session_id, session), *_ = world.replica.tree.sessions.items()
    with socket.create_connection(caller.socket.getpeername()) as abandoned:
        abandoned.sendall(connect_request(session_id=session_id, password=session.password))
    for _ in range(3):
        world.turn()
    assert len(world.port.clients) == 1 and not caller.is_hung_up_on


def test_a_half_closed_client_costs_no_turns_while_its_write_waits(world: World) -> None:
    caller = world.join()
    world.holds_disk = True
    caller.say(create(1, b"/n"))
    caller.socket.shutdown(socket.SHUT_WR)
    world.turn()
    assert not world.port.turn(may_wait=False)
    assert len(world.port.clients) == 1
    caller.socket.close()
    world.finish_disk()
    world.turn()
    assert world.port.clients == {}


def test_a_broken_frame_ends_the_connection_with_one_line(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    caller = world.join()
    caller.say(struct.pack(">i", -5))
    assert caller.is_hung_up_on
    host, port = caller.socket.getsockname()
    assert caplog.messages == [
        f"connection from {host}:{port} (session {caller.session_id:#x}) closed:"
        " a frame of -5 bytes: this is not the ZooKeeper protocol"
    ]


def test_a_session_that_comes_back_closes_the_older_connection(world: World) -> None:
    old, new = world.join(), world.call()
    new.say(connect_request(session_id=old.session_id, password=b"p" * 16))
    assert old.is_hung_up_on
    assert len(new.frames()) == 1


def test_a_session_that_moves_with_requests_outstanding_continues_on_the_new_connection(world: World) -> None:
    old, new, bystander = world.join(), world.call(), world.join()
    new.socket.sendall(connect_request(session_id=old.session_id, password=b"p" * 16))
    old.socket.sendall(create(1, b"/late"))
    bystander.socket.sendall(get_data(2, b"/"))
    world.turn()
    assert old.is_hung_up_on
    assert len(new.frames()) == 1
    assert [reply.xid for reply in bystander.replies()] == [2]
    new.say(get_data(3, b"/"))
    assert [reply.xid for reply in new.replies()] == [3]


def test_an_event_reaches_an_idle_client(world: World) -> None:
    watcher, writer = world.join(), world.join()
    watcher.say(get_data(1, b"/", watch=True))
    watcher.replies()
    writer.say(set_data(1, b"/", b"new"))
    assert [reply.xid for reply in watcher.replies()] == [XID_NOTIFICATION]


def test_no_connection_is_accepted_after_accepting_stops_and_all_are_closed_at_the_end(world: World) -> None:
    caller = world.join()
    world.port.stop_accepting()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(world.address)
    caller.say(request(XID_PING, Opcode.PING))
    assert len(caller.replies()) == 1
    world.port.close()
    assert caller.socket.recv(1) == b""


def test_only_clients_that_leave_a_session_open_count_as_lost(world: World) -> None:
    world.replica.words[b"ruok"] = lambda connection, following: b"imok"
    asking = world.call()
    asking.say(b"ruok")
    asking.hang_up()
    leaving = world.join()
    leaving.say(request(1, Opcode.CLOSE_SESSION))
    assert [reply.code for reply in leaving.replies()] == [0]
    leaving.hang_up()
    assert world.replica.stats.connections_lost == 0
    world.join().hang_up()
    assert world.replica.stats.connections_lost == 1


def test_a_report_in_pieces_reaches_a_client_that_has_shut_down_its_side(world: World) -> None:
    world.replica.words[b"wchp"] = lambda connection, following: iter([b"piece\n"] * 20)
    caller = world.call()
    caller.socket.sendall(b"wchp\n")
    caller.socket.shutdown(socket.SHUT_WR)
    world.turn()
    caller.socket.settimeout(DEADLINE_S)
    assert b"".join(iter(lambda: caller.socket.recv(1000), b"")) == b"piece\n" * 20
    assert world.replica.stats.connections_lost == 0
