"""One peer connection: its send queue, and errors, which only `receive` reports."""

import select
import socket
import tracemalloc
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.waiting import DEADLINE_S
from zkstore import limits
from zkstore.errors import ProtocolError
from zkstore.net.peers.connection import IN, OUT, ConnectionStage, Outbox, PeerConnection, PeerGoneError, tune
from zkstore.net.peers.frames import FrameReader, frames_of, urgent_frame
from zkstore.protocol import message_codec
from zkstore.protocol.messages import ACK, PROPOSE, Ack, Propose

_PART = limits.PEER_PART_BYTES_MAX


@pytest.fixture
def pair() -> Iterator[tuple[PeerConnection, socket.socket]]:
    """A connection, and the plain socket at its other end."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        ours = socket.create_connection(listening.getsockname())
        theirs, where = listening.accept()
    tune(ours, limits.PEER_SILENCE_TIMEOUT_MS)
    with ours, theirs:
        yield PeerConnection(ours, where, is_dialled=True, tls=None), theirs


def test_all_that_was_queued_goes_out_in_one_piece(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, theirs = pair
    sent = [Ack(ACK, zxid) for zxid in range(100)]
    for message in sent:
        connection.queue(message)
    assert connection.unsent_bytes > 0
    assert (connection.flush(), connection.unsent_bytes) == (IN, 0)
    assert list(FrameReader(100).read(theirs.recv(1 << 16))) == [message_codec.encode(message) for message in sent]


def test_short_messages_arrive_without_a_large_allocation(pair: tuple[PeerConnection, socket.socket]) -> None:
    """A large block that is shrunk for each message makes the C heap grow for weeks."""
    connection, theirs = pair

    def receive(body: bytes) -> list[bytes]:
        theirs.sendall(frames_of(body)[0])
        assert select.select([connection.socket], [], [], DEADLINE_S)[0]
        return list(connection.receive())

    first = receive(b"first")
    tracemalloc.start()
    try:
        second = receive(b"second")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (first, second) == ([b"first"], [b"second"])
    assert peak_bytes < 1 << 17


def test_what_the_kernel_does_not_accept_stays_queued(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, theirs = pair
    large = Propose(PROPOSE, bytes(8_000_000), 0, ())
    for _ in range(2):
        connection.queue(large)
    reader, found = FrameReader(1 << 30), 0
    while found < 2:
        wanted = connection.flush()
        if found == 0:
            assert wanted == IN | OUT
        found += len(list(reader.read(theirs.recv(1 << 20))))
    assert wanted == IN


def test_receive_returns_nothing_when_no_data_has_arrived(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, _ = pair
    assert list(connection.receive()) == []


def test_a_reset_shows_in_receive_and_not_in_flush(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, theirs = pair
    connection.queue(Ack(ACK, 1))
    connection.flush()
    select.select([theirs], [], [], DEADLINE_S)
    theirs.close()  # Closing with unread data sends a reset.
    select.select([connection.socket], [], [], DEADLINE_S)
    for _ in range(3):
        connection.queue(Ack(ACK, 2))
        connection.flush()
    assert connection.unsent_bytes == 0
    with pytest.raises(PeerGoneError):
        list(connection.receive())


def test_a_failed_connection_sends_and_receives_nothing(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, theirs = pair
    theirs.sendall(b"\0\0\0\1x")
    connection.queue(Ack(ACK, 1))
    connection.fail("it lies")
    connection.fail("it lies again")
    connection.queue(Ack(ACK, 2))
    connection.flush()
    assert connection.is_over
    assert theirs.recv(100) == b""
    with pytest.raises(PeerGoneError, match=r"^it lies$"):
        list(connection.receive())


def test_final_messages_are_sent_and_later_input_is_discarded(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, theirs = pair
    connection.queue(Ack(ACK, 1))
    connection.end(5.0)
    assert (connection.stage, connection.deadline_s) == (ConnectionStage.ENDING, 5.0)
    assert len(list(FrameReader(100).read(theirs.recv(100)))) == 1
    assert theirs.recv(100) == b""
    theirs.sendall(b"any bytes")
    select.select([connection.socket], [], [], DEADLINE_S)
    assert list(connection.receive()) == []
    theirs.close()
    select.select([connection.socket], [], [], DEADLINE_S)
    with pytest.raises(PeerGoneError, match="the other side has closed it"):
        list(connection.receive())


def test_votes_are_counted_by_the_second(pair: tuple[PeerConnection, socket.socket]) -> None:
    connection, _ = pair
    for now_s in (7.0, 8.5):
        for _ in range(limits.PEER_VOTES_PER_SECOND_MAX):
            connection.count_vote(now_s)
    with pytest.raises(ProtocolError, match="more than 1000 votes"):
        connection.count_vote(9.4)


def test_a_dead_machine_is_noticed_without_heartbeats(pair: tuple[PeerConnection, socket.socket]) -> None:
    ours = pair[0].socket
    assert ours.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == limits.PEER_SILENCE_TIMEOUT_MS
    assert ours.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
    idle_s, interval_s, probes = (
        ours.getsockopt(socket.IPPROTO_TCP, option)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
    )
    assert (idle_s + interval_s * probes) * 1000 <= limits.PEER_SILENCE_TIMEOUT_MS
    assert ours.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) == 1


@given(st.lists(st.tuples(st.booleans(), st.integers(1, 3 * _PART)), max_size=10), st.integers(1, 4 * _PART))
def test_everything_goes_out_once_and_each_lane_in_order(puts: list[tuple[bool, int]], wanted: int) -> None:
    outbox = Outbox()
    ordered, urgent = [], []
    for number, (is_urgent, size) in enumerate(puts):
        if is_urgent:
            urgent.append(bytes([number]) * 20)
            outbox.put_first(urgent[-1])
        else:
            ordered.append(bytes([number]) * size)
            outbox.put(ordered[-1])
    reader, found = FrameReader(1 << 30), []
    while data := outbox.take(wanted):
        found += reader.read(data)
    assert found == urgent + ordered
    assert outbox.unsent_bytes == 0


def test_no_more_is_taken_at_a_time_than_is_wanted_and_the_rest_of_a_frame() -> None:
    outbox = Outbox()
    outbox.put(bytes(10 * _PART))
    assert len(outbox.take(3 * _PART)) == 3 * (_PART + 4)


def test_a_priority_message_waits_for_one_part_only() -> None:
    outbox = Outbox()
    outbox.put(bytes(3 * _PART))
    outbox.take(1)
    outbox.put_first(b"ping")
    assert outbox.take(1) == urgent_frame(b"ping")
    assert outbox.unsent_bytes == 2 * (_PART + 4)


def test_queued_bytes_are_counted() -> None:
    outbox = Outbox()
    outbox.put(b"x" * 10)
    outbox.put_first(b"y" * 5)
    assert outbox.unsent_bytes == 14 + 9
    outbox.clear()
    assert outbox.unsent_bytes == 0
    assert outbox.take(100) == b""
    outbox.put(b"z")
    assert outbox.take(100) == frames_of(b"z")[0]
