"""Sends the reply to a `FrozenRead`: in slices, and with little memory whatever its length.

A frame begins with its length. So a long response is encoded twice: first to measure it, and then to send it as fast as
the client reads. While the client is behind, the job waits (`flow.gate`).

The reply shows the tree at the time of the request. So later events are postponed until it is sent, and none can
overtake the reply that tells the client of its watch.

A `FrozenRead` yields *steps*: a piece of the response (bytes), a number of znodes that it has examined (int), or None
to ask for a pause.
"""

from collections.abc import Callable, Generator, Iterator

from zkstore import limits
from zkstore.errors import AnswerTooLargeError, RequestError, SystemFailureError, TruncatedRecordError
from zkstore.model.paths import ROOT
from zkstore.replica.clients import blocking_reads
from zkstore.replica.clients.blocking_reads import BlockingRead
from zkstore.replica.clients.frozen_reads import FrozenRead
from zkstore.replica.clients.keeper_reads import PIECE_BYTES
from zkstore.replica.clients.reads import reserve_reply
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_Slices = Generator[None]


class LongReply:
    """The job that replies to one read. `fail` sends an error instead."""

    def __init__(
        self,
        replica: ReplicaState,
        connection: ClientConnection,
        xid: int,
        read: FrozenRead,
        fail: Callable[[Exception], None],
    ) -> None:
        self._replica = replica
        self._connection = connection
        self._xid = xid
        self._read = read
        self._fail = fail
        # A read that seemed short when it was queued may have later requests behind it. It cannot block them, so it
        # has to run to its end without a pause.
        self._is_one_step = bool(connection.waiting)
        self._blocking: BlockingRead | None = None
        self._buffer = bytearray()
        self._limits = replica.settings.slices
        self._size = self._znode_count = self._counted_bytes = 0
        self._began_ns = replica.turns.clock()

    def start(self) -> None:
        """Run the first slice, and block the connection if there are more."""
        slices = self._reply()

        def begin(blocking: BlockingRead) -> None:
            self._blocking = blocking
            self._replica.turns.start(self._run(slices), self._connection)

        is_done = next(slices, True)  # A slice yields None, so only the end gives True.
        if is_done:
            return
        if self._connection.state is ConnectionState.ENDED:
            slices.close()
        else:
            blocking_reads.enqueue(self._replica, self._connection, self._xid, b"", begin)

    def _run(self, slices: _Slices) -> Iterator[None]:
        while self._connection.state is not ConnectionState.ENDED:
            is_done = next(slices, True)
            if is_done:
                break
            yield
            if self._is_client_behind():
                self._replica.gate.start_when_sent(self._connection, self._run(slices))
                return
        slices.close()

    def _is_client_behind(self) -> bool:
        return self._connection.out_bytes > self._limits.reply_bytes

    def _reply(self) -> _Slices:
        connection = self._connection
        read = self._read
        try:
            with read.frozen, read.events:
                yield from self._measure()
                read.events.end_watching()
                if len(self._buffer) == self._size:  # The response was short, so the first pass has kept all of it.
                    connection.reply(self._xid, read.zxid, 0, bytes(self._buffer))
                else:
                    yield from self._stream()
        except (RequestError, TruncatedRecordError) as error:
            if read.is_first_pass:
                self._fail(error)
            else:
                connection.abort(f"a long reply cannot be completed: {error}")
        finally:
            blocking, self._blocking = self._blocking, None  # A reference cycle would keep the request in memory.
        self._count(0)
        if blocking is not None and blocking.is_wanted:
            blocking.unblock()
        read.events.send()

    def _measure(self) -> _Slices:
        """Find the response's size, and keep the response in the buffer if it is short."""
        for step in self._read.pieces():
            piece = self._take(step)
            self._size += len(piece)
            if self._is_one_step:
                if piece:
                    reserve_reply(self._replica, self._connection, ROOT, self._size)
                if self._znode_count > limits.ONE_STEP_ZNODES_MAX:
                    raise SystemFailureError
                self._buffer += piece
                continue
            if self._size > limits.LONG_REPLY_BYTES_MAX:
                raise AnswerTooLargeError(ROOT, self._size, limits.LONG_REPLY_BYTES_MAX)
            if self._size <= self._limits.reply_bytes:
                self._buffer += piece
            else:
                self._buffer.clear()
            if step is None or self._is_slice_over():
                yield from self._pause()

    def _stream(self) -> _Slices:
        """Encode the response again, and send it as fast as the client reads."""
        connection = self._connection
        left = self._size
        self._read.is_first_pass = False
        connection.begin_long_reply(self._xid, self._read.zxid, self._size)
        for step in self._read.pieces():
            piece = self._take(step)
            left -= len(piece)
            self._buffer += piece
            if len(self._buffer) >= min(PIECE_BYTES, self._limits.reply_bytes):
                self._send_buffer()
            if self._is_slice_over():
                yield from self._pause()
            while self._is_client_behind():
                yield from self._pause()
        assert not left, "a frozen read must have the same length in both passes"
        self._send_buffer()
        connection.end_long_reply()

    def _send_buffer(self) -> None:
        self._replica.role.touch(self._connection.session_id)  # The client reads, so it is alive.
        self._connection.continue_long_reply(bytes(self._buffer))
        self._buffer.clear()

    def _take(self, step: bytes | int | None) -> bytes:
        """Count the znodes of a step, and return its bytes."""
        if isinstance(step, int):
            self._znode_count += step
        return step if isinstance(step, bytes) else b""

    def _is_slice_over(self) -> bool:
        return self._replica.turns.clock() - self._began_ns >= self._limits.work_ns

    def _pause(self) -> _Slices:
        """End a slice. What the job holds counts as the connection's memory."""
        connection = self._connection
        if connection.postponed_frames and self._buffer and not connection.out:
            self._send_buffer()  # Replies to pings wait behind this reply, so the client needs this sign of life.
        postponed_bytes = self._read.events.unsent_bytes() + sum(map(len, connection.postponed_frames or ()))
        if postponed_bytes > self._replica.memory.unsent_bytes_max:
            connection.abort(f"{postponed_bytes} bytes of events wait behind a long reply")
        self._count(self._read.held_bytes + self._read.events.remembered_bytes + len(self._buffer) + postponed_bytes)
        yield from self._read.frozen.pause()
        self._began_ns = self._replica.turns.clock()

    def _count(self, size: int) -> None:
        """Count `size` bytes as the memory that this job holds, instead of the amount that was counted before."""
        if self._connection.state is not ConnectionState.ENDED:
            self._connection.deferred_bytes += size - self._counted_bytes
            self._counted_bytes = size
            self._connection.account_memory()
