"""`PeerStream` receives in the loop that polls it, and pauses while the consumer is full."""

import select
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from zkstore.net.peer_stream import PeerStream

pytestmark = pytest.mark.trio


class Consumer:
    """Collects the received data, and is full at `most` bytes."""

    def __init__(self, most: int) -> None:
        self.heard = b""
        self.most = most

    def hear(self, data: bytes) -> None:
        self.heard += data

    def is_full(self) -> bool:
        return len(self.heard) >= self.most


@asynccontextmanager
async def listening(most: int = 100) -> AsyncIterator[tuple[PeerStream, Consumer, socket.socket, trio.Event]]:
    """Yield a receiving stream, its consumer, the remote socket, and an event that is set when it ends."""
    near, far = socket.socketpair()
    peer_stream, listener, has_ended = PeerStream(lambda event: event()), Consumer(most), trio.Event()

    async def listen() -> None:
        await peer_stream.listen(
            trio.SocketStream(trio.socket.from_stdlib_socket(near)), listener.hear, listener.is_full
        )
        has_ended.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(listen)
        await trio.testing.wait_all_tasks_blocked()
        yield peer_stream, listener, far, has_ended
        nursery.cancel_scope.cancel()
    far.close()
    near.close()
    peer_stream.close()


def is_readable(peer_stream: PeerStream) -> bool:
    return bool(select.select([peer_stream.descriptor], [], [], 0)[0])


async def test_it_is_readable_when_something_has_come_and_a_turn_takes_it() -> None:
    async with listening() as (peer_stream, listener, far, _):
        assert not is_readable(peer_stream)
        far.send(b"some")
        assert is_readable(peer_stream)
        peer_stream.turn()
        peer_stream.turn()
        assert (listener.heard, is_readable(peer_stream)) == (b"some", False)


async def test_nothing_is_read_while_the_consumer_is_full(autojump_clock: trio.testing.MockClock) -> None:
    async with listening(most=4) as (peer_stream, listener, far, _):
        far.send(b"some")
        peer_stream.turn()
        far.send(b"more")
        await trio.sleep(1)
        peer_stream.turn()
        assert (listener.heard, is_readable(peer_stream)) == (b"some", False)
        listener.most = 100
        await trio.sleep(1)
        peer_stream.turn()
        assert listener.heard == b"somemore"


async def test_what_the_kernel_accepts_is_sent_at_once_and_nothing_after_the_end() -> None:
    async with listening() as (peer_stream, _, far, has_ended):
        assert peer_stream.try_send(b"some") == 4
        assert far.recv(10) == b"some"
        while peer_stream.try_send(bytes(1 << 16)):
            pass
        far.recv(1 << 22)
        assert peer_stream.try_send(b"more") == 4
        far.shutdown(socket.SHUT_WR)
        peer_stream.turn()
        await has_ended.wait()
        assert peer_stream.try_send(b"some") == 0


async def test_it_ends_with_the_other_side() -> None:
    async with listening() as (peer_stream, _, far, has_ended):
        far.close()
        peer_stream.turn()
        await has_ended.wait()


async def test_a_broken_connection_is_reported_with_its_reason() -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    far = socket.create_connection(listener.getsockname())
    near, _ = listener.accept()
    peer_stream, heard = PeerStream(lambda event: event()), Consumer(100)

    async def listen() -> None:
        with pytest.raises(trio.BrokenResourceError) as broke:
            await peer_stream.listen(trio.SocketStream(trio.socket.from_stdlib_socket(near)), heard.hear, heard.is_full)
        assert isinstance(broke.value.__cause__, ConnectionResetError)

    far.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    far.close()
    with near, listener:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen)
            await trio.testing.wait_all_tasks_blocked()
            peer_stream.turn()
    peer_stream.close()


async def test_data_from_another_kind_of_stream_is_delivered_as_it_arrives() -> None:
    near, far = trio.testing.memory_stream_pair()
    told, heard = [], Consumer(100)
    peer_stream = PeerStream(lambda event: told.append(event()))
    await far.send_all(b"some")
    await far.aclose()
    await peer_stream.listen(near, heard.hear, heard.is_full)
    assert (heard.heard, len(told)) == (b"some", 1)
    peer_stream.close()
