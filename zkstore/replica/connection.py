"""The protocol state of one client connection: its identities, its queued requests and its output.

The state decides what `clients.requests` does with incoming bytes:

    HANDSHAKE        the first four bytes are a four-letter word or the length of a ConnectRequest
    REPORTING        the long reply to a four-letter word is being produced, and bytes are dropped
    CONNECTING       the session is being created or resumed, and bytes are buffered
    AUTHENTICATING   the server requires a login, and accepts only auth and sasl packets
    SERVING          requests are served
    CLOSING          a closeSession is in flight or a login has failed, and bytes are dropped
    ENDED            `out` is still to be sent, and then the socket is closed

Replies are sent in request order. Requests that cannot be replied to yet are queued in `waiting` (`clients.replies`).
"""

from collections import deque
from collections.abc import Callable, Iterator
from struct import Struct
from typing import Final, Protocol, final

from zkstore.errors import ClientLimitError, ProtocolError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.integers import hex_text
from zkstore.model.watches import EventType, WatchKind
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int32_at, int64_at, reply_frame
from zkstore.protocol.opcodes import XID_PING
from zkstore.replica.long_requests import LongRequest
from zkstore.replica.proposal import Proposal
from zkstore.replica.sasl import SaslLogin
from zkstore.replica.waiting import NEVER_MS, ConnectionState, Deferred, HistoryRead, Hold, PendingSync

REPLY: Final = Struct(">iiqi")
"""The start of every reply: the frame length, and a ReplyHeader of xid, zxid and error code."""
_REPLY_XID_64: Final = Struct(">iqqi")
_EVENT_XID_64: Final = Struct(">ii")  # the frame length, and the upper half of a negative xid


_QUEUED_REQUEST_BYTES: Final = 256  # The estimated memory of a queued request, excluding its body.
_COPIED_BYTES_MAX: Final = 64 << 10  # A longer reply body is queued by reference instead of being copied.
# This lower limit applies if the connection has a backlog of output, because the backlog may hold the same body
# already.
_COPIED_IN_BACKLOG_BYTES_MAX: Final = 4 << 10
_BACKLOG_BYTES: Final = 1 << 20


class MemoryCounter(Protocol):
    """The part of `connection_memory.ConnectionMemory` that a connection needs."""

    @property
    def unsent_bytes_max(self) -> int:
        """The hard limit on a connection's unsent output."""

    def update(self, connection: ClientConnection) -> None:
        """Measure a connection that has grown."""

    def grant(self, connection: ClientConnection, size: int, *, is_lasting: bool) -> bool:
        """Return whether a connection may take `size` more bytes."""

    def remove(self, connection: ClientConnection) -> None:
        """Stop tracking a connection."""


@compiled
@final
class ConnectionStats:
    """What one connection has done, for the four-letter words and for `load`.

    Attributes:
        work_ns: the work that the connection has caused.
        transferred_bytes, events: the bytes that its socket has received and sent, and its watch events.
        counted, usage: its counters when `load` last read them, and their growth in that period.
        last_request: for the slow log, the first bytes of a recent request that blocks the connection or has produced
            much output.
        large_reply: the request, size and time of the last reply that exceeded a Java client's default limit.
        received, sent: frame counts. These, `established_ms`, `last_*` and `latency_*` serve the four-letter words.
    """

    __slots__ = (
        "counted",
        "established_ms",
        "events",
        "large_reply",
        "last_latency_ms",
        "last_opcode",
        "last_request",
        "last_response_ms",
        "last_xid",
        "last_zxid",
        "latency_max_ms",
        "latency_total_ms",
        "received",
        "sent",
        "transferred_bytes",
        "usage",
        "work_ns",
    )

    @compiled
    def __init__(self, established_ms: int) -> None:
        self.work_ns: i64 = 0
        self.transferred_bytes: i64 = 0
        self.events: i64 = 0
        self.counted: tuple[int, int, int, int] | None = None
        self.usage: tuple[float, ...] | None = None
        self.last_request: bytes = b""
        self.large_reply: tuple[str, int, int] | None = None
        self.established_ms = established_ms
        self.reset()

    @compiled
    def reset(self) -> None:
        """Reset the figures that `cons` shows, for the four-letter word crst."""
        self.received: i64 = 0
        self.sent: i64 = 0
        self.last_opcode: i64 = 0
        self.last_xid: i64 = -1
        self.last_zxid: i64 = -1
        self.last_response_ms: i64 = 0
        self.last_latency_ms: i64 = 0
        self.latency_total_ms: i64 = 0
        self.latency_max_ms: i64 = 0

    @compiled
    def note_reply(self, zxid: i64, now_ms: i64, latency_ms: i64) -> None:
        """Record the latest reply."""
        self.last_zxid = zxid
        self.last_response_ms = now_ms
        self.last_latency_ms = latency_ms
        self.latency_total_ms += latency_ms
        self.latency_max_ms = max(self.latency_max_ms, latency_ms)


@compiled
@final
class FlowState:
    """What flow control (`flow`) knows about one connection.

    Attributes:
        hold: why the connection's next request waits, or None if it does not (`flow.gate`).
        held_bytes: the memory of the requests that the gate holds.
        is_paused: whether the gate holds so many requests that the socket is not read.
        has_long_read: whether the last entry of `waiting` is a read that blocks the connection
            (`clients.blocking_reads`).
        has_late_reads: whether the reads in `waiting` wait until the client has read its earlier replies.
        in_flight_count, in_flight_ns: the connection's part of the write window (`flow.window`).
        written_bytes: the size of the connection's largest write since `waiting` was last empty.
        events_ns: the work of sending the events of one change, as a moving average over the connection's writes.
        queued_ms: how long the connection has waited for its current turn. It is 0 between its turns.
        finish_ns: the connection's position in the fair queue. It grows with the work done for the connection there.
    """

    __slots__ = (
        "events_ns",
        "finish_ns",
        "has_late_reads",
        "has_long_read",
        "held_bytes",
        "hold",
        "in_flight_count",
        "in_flight_ns",
        "is_paused",
        "queued_ms",
        "written_bytes",
    )

    @compiled
    def __init__(self) -> None:
        self.has_late_reads: bool = False
        self.is_paused: bool = False
        self.has_long_read: bool = False
        self.hold: Hold | None = None
        self.in_flight_ns: i64 = 0
        self.events_ns: i64 = 0
        self.finish_ns: i64 = 0
        self.written_bytes: i64 = 0
        self.queued_ms: i64 = 0
        self.in_flight_count: i64 = 0
        self.held_bytes: i64 = 0


@compiled
@final
class ClientConnection:
    """The state of one client connection, like ZooKeeper's ServerCnxn but without I/O.

    The network layer passes incoming bytes to `Replica.receive_all`, sends `out`, and finally calls `on_socket_closed`.

    Attributes:
        out, out_bytes: the frames to send, in order, and their total length.
        unsent_bytes_max: the connection's memory is measured again when `out_bytes` or `queued_bytes` exceeds this.
        excused_bytes: the part of `out` that the client has not been given a chance to read (`clients.replies`).
        shared_bytes: the memory of the frames in `out` that are counted for another connection, or are queued twice.
        fixed_bytes: the memory that the connection takes while idle.
        state: see the module's docstring.
        wants_read_only_byte: whether the ConnectResponse ends with the flag readOnly, which old clients omit.
        end_reason: why the connection was ended, for the log, or None if that is not worth logging.
        has_hit_limit: it was ended because of one of the server's limits.
        peer: the client's host and port.
        xid_bytes: the size of the xid in every header: 4, or 8 if ClickHouse has asked for that in its handshake.
        identities: the client's authenticated identities. The first is its IP address.
        identities_bytes: their size. A learner forwards them with every write.
        withheld: for each one-shot watch, an event that the client may not see, and the ACL (`clients.events`).
        withheld_bytes: their estimated memory.
        frozen_zxid: the zxid that a read in slices shows (`clients.frozen_reads`), or -1 if none runs.
        postponed_events: new events that wait for a long reply, or until a setWatches has sent the missed events.
        postponed_frames: other output that waits while a long reply is partly sent (`clients.long_replies`).
        sasl: the SASL exchange, once one has started.
        inbox: the start of an incomplete frame, or all input while the session is being established.
        long_request: a large request that is still arriving. `inbox` holds its start.
        waiting: the queue of requests that await their reply, in order.
        deferred_bytes: the estimated size of the queued reads and syncs, including their replies.
        has_keeper_flags: whether the client has read Keeper's feature flags, and so gets its form of multiRead.
        has_size_limit: whether it has read `/keeper/max_request_size`, and so expects a reply to any request up to that
            size.
        lease_ms: until when the server may reply without asking a quorum (`leases.renewal`).
        left_ms: when the client has closed its side, or None. It may have given up, or still wait for its replies.
        resumed_zxid: the zxid of the txn that marks the session's move to this connection. It is 0 if there is no such
            txn, or once the txn is applied.
        is_local: whether the session is known only to this server.
        is_preauthenticated: whether the code that opened the connection has already authorized the client.
        http_address: the address of the HTTP caller that the connection acts for, or "". If that address may belong to
            a proxy, it is kept only here, and not in `peer`.
    """

    __slots__ = (
        "_leave",
        "_memory",
        "_ready",
        "_was_refused",
        "deferred_bytes",
        "end_reason",
        "excused_bytes",
        "fixed_bytes",
        "flow",
        "frozen_zxid",
        "has_hit_limit",
        "has_keeper_flags",
        "has_size_limit",
        "http_address",
        "identities",
        "identities_bytes",
        "inbox",
        "is_local",
        "is_preauthenticated",
        "lease_ms",
        "left_ms",
        "long_request",
        "out",
        "out_bytes",
        "peer",
        "postponed_events",
        "postponed_frames",
        "resumed_zxid",
        "sasl",
        "session_id",
        "shared_bytes",
        "state",
        "stats",
        "timeout_ms",
        "unsent_bytes_max",
        "waiting",
        "wants_read_only_byte",
        "withheld",
        "withheld_bytes",
        "xid_bytes",
    )

    @compiled
    def __init__(
        self,
        peer: tuple[str, int],
        ready: dict[ClientConnection, None],
        leave: Callable[[ClientConnection], None],
        established_ms: int,
        memory: MemoryCounter,
        fixed_bytes: int,
    ) -> None:
        """The connection adds itself to `ready` when it has output, and calls `leave` when it ends."""
        self._ready = ready
        self._leave = leave
        self._memory = memory
        # After a refusal, every allocation is checked. Otherwise the connection could keep growing, because each
        # measurement lets it take a little more memory unchecked.
        self._was_refused: bool = False
        self.fixed_bytes = fixed_bytes
        self.sasl: SaslLogin | None = None
        self.inbox: bytes = b""
        self.long_request: LongRequest | None = None
        self.wants_read_only_byte = True
        self.xid_bytes: i64 = 4
        self.peer = peer
        self.state = ConnectionState.HANDSHAKE
        self.end_reason: str | None = None
        self.has_hit_limit: bool = False
        self.out: list[bytes] = []
        self.out_bytes: i64 = 0
        self.unsent_bytes_max: i64 = 0
        self.excused_bytes: i64 = 0
        self.shared_bytes: i64 = 0
        self.has_keeper_flags: bool = False
        self.has_size_limit: bool = False
        self.waiting: deque[Proposal | Deferred | PendingSync | HistoryRead] = deque()
        self.deferred_bytes: i64 = 0
        self.session_id = 0
        self.is_local: bool = False
        self.is_preauthenticated = False
        self.http_address = ""
        self.timeout_ms = 0
        self.lease_ms: i64 = NEVER_MS
        self.left_ms: int | None = None
        self.resumed_zxid: i64 = 0
        self.identities: tuple[Identity, ...] = (acls.ip_identity(peer[0]),)
        self.identities_bytes: i64 = 0
        self.withheld: dict[tuple[WatchKind, bytes], tuple[EventType, tuple[Acl, ...]]] = {}
        self.withheld_bytes = 0
        self.frozen_zxid: i64 = -1
        self.postponed_events: list[bytes] | None = None
        self.postponed_frames: list[bytes] | None = None
        self.flow = FlowState()
        self.stats = ConnectionStats(established_ms)

    def __repr__(self) -> str:
        host, port = self.peer
        return f"<connection from {host}:{port}, session {hex_text(self.session_id)}, {self.state.name}>"

    @compiled
    def xid_at(self, data: bytes, offset: i64) -> i64:
        """Return the xid of the request whose frame starts at `offset`."""
        return int32_at(data, offset + 4) if self.xid_bytes == 4 else int64_at(data, offset + 4)

    @compiled
    def cxid_of(self, xid: i64) -> i64:
        """Return the 32 bits of an xid that a txn and a forwarded request have. Only the reply needs all 64."""
        return xid if self.xid_bytes == 4 else xid & 0x7FFFFFFF

    @compiled
    def opcode_at(self, data: bytes, offset: i64) -> i64:
        """Return the opcode of the request whose frame starts at `offset`."""
        return int32_at(data, offset + 4 + self.xid_bytes)

    @compiled
    def drop_long_request(self) -> None:
        """Release the large request that was arriving, because it is complete or never will be."""
        if self.long_request is not None:
            self.long_request.drop()
            self.long_request = None

    # --- memory accounting, which may close any connection, including this one ---------------------

    @compiled
    def queued_bytes(self) -> i64:
        """Return the estimated memory of the queued requests and unsent replies."""
        waiting_bytes = _QUEUED_REQUEST_BYTES * len(self.waiting)
        if self.long_request is not None:
            waiting_bytes += self.long_request.unreserved_bytes
        return self.out_bytes + self.deferred_bytes + self.flow.held_bytes + len(self.inbox) + waiting_bytes

    @compiled
    def account_memory(self, size: i64 = 0) -> None:
        """Account for what has been queued, and for `size` further bytes.

        `unsent_bytes_max` serves as an allowance: once it is used up, the whole connection is measured again.
        """
        self.unsent_bytes_max -= size
        if self.queued_bytes() > self.unsent_bytes_max:
            self._memory.update(self)

    @compiled
    def try_reserve(self, size: i64, *, is_lasting: bool = True) -> bool:
        """Try to reserve memory for something that can be refused. `is_lasting` is False for a reply."""
        self.unsent_bytes_max -= size
        if self.queued_bytes() > self.unsent_bytes_max or self._was_refused:
            self._was_refused = not self._memory.grant(self, size, is_lasting=is_lasting)
        return not self._was_refused

    # --- output -----------------------------------------------------------------------------------

    @compiled
    def reply(self, xid: i64, zxid: i64, code: i64, body: bytes) -> None:
        """Queue a reply: a ReplyHeader and the body, which is empty after an error."""
        if self._is_shared(len(body)):
            self.reply_in_parts(xid, zxid, code, (body,))
        elif self.xid_bytes == 4:
            self.send_frame(reply_frame(xid, zxid, code, body))
        else:
            self.send_frame(self._reply_start(xid, zxid, code, len(body)) + body)

    @compiled
    def reply_to_ping(self, zxid: i64) -> None:
        """Queue the reply to a ping.

        The reply overtakes a frozen read and its postponed events, so it must not carry a later zxid than that read.
        """
        self.reply(XID_PING, zxid if self.frozen_zxid < 0 else self.frozen_zxid, 0, b"")

    @compiled
    def reply_in_parts(self, xid: i64, zxid: i64, code: i64, parts: tuple[bytes, ...]) -> None:
        """Queue a reply without copying long parts, so that many connections can share them."""
        size: i64 = 0
        for part in parts:
            size += len(part)
        if not self._is_shared(size):
            self.reply(xid, zxid, code, b"".join(parts))
            return
        self.send_frame(self._reply_start(xid, zxid, code, size))
        if self.postponed_frames is not None:
            self.postponed_frames += parts
        elif self.state is not ConnectionState.ENDED:
            self.out += parts
            self.out_bytes += size
            self.account_memory()

    @compiled
    def _is_shared(self, size: i64) -> bool:
        """Return whether a body of this size is queued by reference instead of being copied."""
        return size > _COPIED_BYTES_MAX or (size > _COPIED_IN_BACKLOG_BYTES_MAX and self.out_bytes > _BACKLOG_BYTES)

    @compiled
    def begin_long_reply(self, xid: i64, zxid: i64, body_bytes: i64) -> None:
        """Queue the start of a reply whose body follows in pieces. All other output waits for its end."""
        self.send_frame(self._reply_start(xid, zxid, 0, body_bytes))
        self.postponed_frames = []

    @compiled
    def continue_long_reply(self, piece: bytes) -> None:
        """Queue the next piece of the body."""
        if piece and self.state is not ConnectionState.ENDED:
            self._ready[self] = None
            self.out.append(piece)
            self.out_bytes += len(piece)

    def end_long_reply(self) -> None:
        """Queue the output that has waited."""
        frames, self.postponed_frames = self.postponed_frames, None
        self.continue_long_reply(b"".join(frames or ()))
        self._ready[self] = None  # Even without new output, the network layer must report to `flow.gate`.

    @compiled
    def _reply_start(self, xid: i64, zxid: i64, code: i64, body_bytes: i64) -> bytes:
        layout = REPLY if self.xid_bytes == 4 else _REPLY_XID_64
        return layout.pack(layout.size - 4 + body_bytes, xid, zxid, code)

    @compiled
    def send_event(self, events: bytes) -> None:
        """Queue the frames of one or more watch events.

        All watchers may share the given frames, so these always have 32-bit xids. The xids are widened here if this
        connection needs 64 bits.
        """
        if self.postponed_events is not None:
            self.postponed_events.append(events)
            return
        self.send_frame(events if self.xid_bytes == 4 else _with_long_xids(events))
        if self.out_bytes > self.unsent_bytes_max:
            self.check_unsent_limit()

    def check_unsent_limit(self) -> None:
        """Close the connection if the client is not reading its replies. Otherwise account for the output."""
        most = self._memory.unsent_bytes_max
        if self.out_bytes - self.excused_bytes > most:
            self.abort(f"more than {most} bytes wait for a client that does not read them")
        else:
            self.account_memory()

    def abort(self, reason: str) -> None:
        """End the connection because of a limit, and discard its unsent output."""
        self.out = []
        self.out_bytes = 0
        self.end_at_limit(reason)
        self._ready[self] = None  # `end` does not do this if the connection had already ended.

    @compiled
    def send_frame(self, frame: bytes) -> None:
        """Queue one frame including its length prefix, or the output of a four-letter word."""
        if self.state is ConnectionState.ENDED:
            return  # If it was aborted, part of a frame may have been sent, and another frame would corrupt the stream.
        self.stats.sent += 1
        if self.postponed_frames is not None:
            self.postponed_frames.append(frame)
            return
        if not self.out:
            self.excused_bytes = self.shared_bytes = 0
            self._ready[self] = None
        elif self.flow.hold is not None:  # A reply may end the reason for a hold.
            self._ready[self] = None
        self.out.append(frame)
        self.out_bytes += len(frame)
        if self.out_bytes > self.unsent_bytes_max:
            self._memory.update(self)

    # --- closing ----------------------------------------------------------------------------------

    @compiled
    def end(self, reason: str | None) -> None:
        """Stop accepting input, and have the socket closed once `out` is sent."""
        if self.state is not ConnectionState.ENDED:
            self.state = ConnectionState.ENDED
            self.end_reason = reason
            self.inbox = b""
            self.withheld = {}
            self.withheld_bytes = 0
            self.deferred_bytes = 0
            self.drop_long_request()
            self._leave(self)
            self._ready[self] = None

    def end_at_limit(self, reason: str) -> None:
        """End the connection because its client has hit one of the server's limits."""
        if self.state is not ConnectionState.ENDED:
            self.has_hit_limit = True
            self.end(reason)

    def end_for(self, error: ProtocolError) -> None:
        """End the connection because of what its client has sent."""
        if isinstance(error, ClientLimitError):
            self.end_at_limit(str(error))
        else:
            self.end(str(error))

    @compiled
    def on_socket_closed(self) -> None:
        """End the connection because its socket is gone, and discard its unsent output."""
        self.end(None)
        self.out = []
        self.out_bytes = 0
        self._memory.remove(self)


@compiled
def _with_long_xids(events: bytes) -> bytes:
    """Widen the xid of each event's frame from 32 to 64 bits. An event's xid is always -1."""
    parts: list[bytes] = []
    start: i64 = 0
    while start < len(events):
        stop: i64 = start + 4 + int32_at(events, start)
        parts.append(_EVENT_XID_64.pack(stop - start, -1))
        parts.append(events[start + 4 : stop])
        start = stop
    return b"".join(parts)


FourLetterWordHandler = Callable[[ClientConnection, bytes], bytes | Iterator[bytes] | None]
"""The handler of a four-letter word. It takes the bytes after the word, and returns None if it needs more.

A long reply comes in pieces, each of which takes about one slice of work (`turns`).
"""


use_compiled(__name__)
