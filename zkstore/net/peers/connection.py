"""One connection between two servers: framing, optional TLS, and a send queue.

A connection never blocks and never closes itself. The next `receive` reports any failure, so the owner handles all
failures in one place, whichever call hit them.
"""

import socket
import ssl
import threading
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from typing import Final, final

import trio

from zkstore import limits
from zkstore.common import failpoints, system
from zkstore.consensus.dialling.race import Target
from zkstore.consensus.membership import ClientAddress
from zkstore.errors import ProtocolError
from zkstore.native import compiled, i64, use_compiled
from zkstore.net.peers.frames import Frame, FrameReader, split, urgent_frame
from zkstore.net.peers.handshake import IncomingHandshake, OutgoingHandshake
from zkstore.net.peers.tls import CertificateNames, PeerTls
from zkstore.net.tls.channel import REVOKED, TLS_FIRST_BYTE
from zkstore.net.tls.revocations import Revocations
from zkstore.protocol import message_codec
from zkstore.protocol.messages import COMMIT, Commit, LinkMessage, Ping, Pong

IN: Final[i64] = system.READABLE
OUT: Final[i64] = system.WRITABLE

_SEND_BYTES: Final = 1 << 18  # bytes per send; the next send waits until the kernel has transmitted most of them
_PROBES: Final = 3  # unanswered TCP keepalive probes, after which the connection fails
_RTO_MS_MAX: Final = 1_000  # the longest pause between two TCP retransmissions
# sessions per Pong, at 9 bytes each; an urgent message must be short
_TOUCHED_MAX: Final = limits.PEER_PART_BYTES_MAX // 16
_CONGESTED_BYTES: Final[i64] = limits.PEER_PART_BYTES_MAX  # with more than this queued, heartbeats skip the queue


class _ReceiveBuffer(threading.local):
    """A reusable buffer for `recv_into`, from which the received bytes are copied.

    A plain `recv` would allocate the full size and shrink it, which fragments the C heap.
    """

    def __init__(self) -> None:
        self.view = memoryview(bytearray(_SEND_BYTES))


_buffer: Final = _ReceiveBuffer()


@compiled
@final
class Outbox:
    """The queue of frames to send to one server.

    Only Ping and Pong may skip the queue, because they do not depend on other messages. The rest must stay in order: a
    Commit before its Propose, or a NewLeader before the end of the history, would be wrong.
    """

    __slots__ = ("_ordered", "_urgent", "unsent_bytes")

    def __init__(self) -> None:
        self.unsent_bytes: i64 = 0
        self._ordered: deque[Frame] = deque()
        self._urgent: deque[Frame] = deque()

    @compiled
    def put(self, body: bytes) -> None:
        """Append a message to the queue."""
        frame: tuple[bytes, bytes | memoryview]
        for frame in split(body):
            self._ordered.append(frame)
            header, part = frame
            self.unsent_bytes += len(header) + len(part)

    def put_first(self, body: bytes) -> None:
        """Queue a short message ahead of the ordinary ones."""
        frame = urgent_frame(body)
        self._urgent.append((frame, b""))
        self.unsent_bytes += len(frame)

    @compiled
    def take(self, bytes_wanted: i64) -> bytes:
        """Dequeue whole frames until they total at least `bytes_wanted`. Return b"" if the queue is empty."""
        taken: list[bytes | memoryview] = []
        size: i64 = 0
        while size < bytes_wanted and size < self.unsent_bytes:
            queue = self._urgent or self._ordered
            header, part = queue.popleft()
            taken.append(header)
            taken.append(part)
            size += len(header) + len(part)
        self.unsent_bytes -= size
        return b"".join(taken)

    def clear(self) -> None:
        """Drop all messages that have not been sent."""
        self._urgent.clear()
        self._ordered.clear()
        self.unsent_bytes = 0


class ConnectionStage(Enum):
    """The lifecycle of a peer connection."""

    HANDSHAKE = "handshake"  # the other side's first frame or proof has not arrived yet
    OPEN = "open"
    ENDING = "ending"  # the last messages are being sent; further input is discarded


class PeerGoneError(Exception):
    """The other side closed the connection, or it was lost. This error never leaves the package."""


@compiled
@final
class PeerConnection:
    """A connected, non-blocking socket and its send queue.

    Attributes:
        purpose: `frames.GOSSIP` or `frames.LINK`, or "" until the dialling side has announced it.
        server_id: the other server's id. On an accepted connection, it is -1 until the caller is admitted.
        run_id: what tells the caller's process from another with its id, or None; see `PeerAdmission`.
        handshake: the handshake in progress, or None once the connection is open.
        link: the number by which the owner knows this connection, if it is a link.
        where: the remote address, for the log.
        target: what was dialled, or None on an accepted connection.
        may_be_plain: the first byte will show whether the caller uses TLS.
        deadline_s: when the connection is closed unless it makes progress, or None for no deadline.
        reason: why the connection has failed, or None.
        interest: the poller events that the socket is registered for.
        is_paused: receiving is suspended.
        has_room: the event to set when the queue has shrunk, if a task is waiting for that.
    """

    __slots__ = (
        "_longest_bytes",
        "_tls",
        "_unsent",
        "_votes",
        "_votes_since_s",
        "deadline_s",
        "handshake",
        "has_room",
        "host",
        "interest",
        "is_dialled",
        "is_paused",
        "link",
        "may_be_plain",
        "outbox",
        "purpose",
        "reader",
        "reason",
        "run_id",
        "server_id",
        "socket",
        "stage",
        "target",
        "where",
    )

    def __init__(
        self, connected: socket.socket, where: tuple[str, int], *, is_dialled: bool, tls: PeerTls | None
    ) -> None:
        self.socket = connected
        host, port = where
        self.host = host
        self.where = str(ClientAddress(host, port))
        self.is_dialled = is_dialled
        self.target: Target | None = None
        self.may_be_plain: bool = False
        self.stage = ConnectionStage.HANDSHAKE
        self.purpose = ""
        self.server_id = -1
        self.run_id: object = None
        self.handshake: OutgoingHandshake | IncomingHandshake | None = None
        self.link: int | None = None
        self.deadline_s: float | None = None
        self.reason: str | None = None
        self.interest: i64 = IN
        self.is_paused: bool = False
        self.has_room: trio.Event | None = None
        self.outbox = Outbox()
        self.reader = FrameReader(limits.PEER_HANDSHAKE_BYTES_MAX)
        self._tls = tls
        self._unsent: bytes | memoryview = b""
        self._longest_bytes: i64 = 0
        self._votes = 0
        self._votes_since_s = 0.0

    def start(self) -> None:
        """Start the TLS handshake, if the connection uses TLS. The dialling side sends first."""
        if self._tls is not None:
            self._tls.start()

    @property
    def certificate_names(self) -> CertificateNames | None:
        """The names in the other side's certificate, or None without TLS."""
        return None if self._tls is None else self._tls.names

    # --- receiving ------------------------------------------------------------------------------

    @compiled
    def receive(self) -> Iterable[bytes]:
        """Read once, and return complete messages. Raises PeerGoneError or ProtocolError, even during iteration."""
        if self.reason is not None:
            raise PeerGoneError(self.reason)
        try:
            failpoints.hit("peer.receive")
            view = _buffer.view
            data = view[: self.socket.recv_into(view)].tobytes()
        except BlockingIOError:
            return ()
        except OSError as error:
            raise PeerGoneError(f"it was lost: {error.strerror or error}") from None
        if not data:
            raise PeerGoneError("the other side has closed it")
        if self.stage is ConnectionStage.ENDING:
            return ()
        if self.may_be_plain:
            self.may_be_plain = False
            if data[0] != TLS_FIRST_BYTE:
                self._tls = None
        return self.reader.read(data) if self._tls is None else self._decrypt(self._tls, data)

    def _decrypt(self, tls: PeerTls, data: bytes) -> Iterator[bytes]:
        yield from self.reader.read(tls.decrypt(data))
        if tls.is_closed:
            raise PeerGoneError("the other side has closed it")

    def discard(self) -> None:
        """Read and discard pending input."""
        with suppress(OSError):
            self.socket.recv(_SEND_BYTES)

    def count_vote(self, now_s: float) -> None:
        """Count a vote. Raises ProtocolError if votes exceed the rate limit."""
        if now_s - self._votes_since_s >= 1:
            self._votes = 0
            self._votes_since_s = now_s
        self._votes += 1
        if self._votes > limits.PEER_VOTES_PER_SECOND_MAX:
            raise ProtocolError(f"it has sent more than {limits.PEER_VOTES_PER_SECOND_MAX} votes in a second")

    # --- sending --------------------------------------------------------------------------------

    @compiled
    def queue(self, message: LinkMessage) -> None:
        """Queue a message for `flush`. A Ping or Pong skips the queue if the connection is congested.

        Such a Ping cannot carry the commit point, because the learner may not have those proposals yet. It carries 0
        instead, and a Commit takes its place in the queue.
        """
        if self.reason is not None:
            return
        if type(message) not in (Ping, Pong) or self.outbox.unsent_bytes <= _CONGESTED_BYTES:
            if self.unsent_bytes > limits.PEER_UNSENT_BYTES_MAX + self._longest_bytes:
                self.fail(f"{self.unsent_bytes} bytes are queued, and the other side is not reading")
                return
            body = message_codec.encode(message)
            if len(body) > self._longest_bytes:
                self._longest_bytes = len(body)
            self.outbox.put(body)
        elif isinstance(message, Ping):
            self.outbox.put_first(message_codec.encode(message._replace(committed_zxid=0)))
            if message.committed_zxid:
                self.outbox.put(message_codec.encode(Commit(COMMIT, message.committed_zxid)))
        else:
            assert isinstance(message, Pong), "only Ping and Pong skip the queue"
            for at in range(0, len(message.touched) or 1, _TOUCHED_MAX):  # A Pong without sessions is sent too.
                part = message._replace(touched=message.touched[at : at + _TOUCHED_MAX])
                self.outbox.put_first(message_codec.encode(part))

    @property
    @compiled
    def unsent_bytes(self) -> int:
        """The bytes queued here, excluding those in the kernel's buffer."""
        return self.outbox.unsent_bytes + len(self._unsent)

    @compiled
    def flush(self) -> i64:
        """Send as much as the socket accepts, and return the poller events to wait for. `receive` reports errors."""
        outbox = self.outbox
        tls = self._tls
        while self._unsent or outbox.unsent_bytes or tls is not None:
            unsent = self._unsent
            if not unsent:
                unsent = outbox.take(_SEND_BYTES) if tls is None else self._encrypt(tls)
            if not unsent:
                break
            try:
                failpoints.hit("peer.send")
                sent: i64 = self.socket.send(unsent)
            except BlockingIOError:
                sent = 0
            except OSError:
                # `receive` will get the same error and report it. Here it only means that nothing more can be sent.
                outbox.clear()
                sent = len(unsent)
            self._unsent = memoryview(unsent)[sent:] if sent < len(unsent) else b""
            if self._unsent or outbox.unsent_bytes:
                break

        if self._unsent or outbox.unsent_bytes:
            can_send = self._unsent or tls is None or tls.is_established
            return (0 if self.is_paused else IN) | (OUT if can_send else 0)
        if self.stage is ConnectionStage.ENDING:
            self._shut(socket.SHUT_WR)
        return 0 if self.is_paused else IN

    def _encrypt(self, tls: PeerTls) -> bytes:
        if not tls.is_established:
            return tls.outgoing()
        try:
            return tls.encrypt(self.outbox.take(_SEND_BYTES))
        except ssl.SSLError as error:
            self.fail(f"TLS: {error.reason or error}")
            return b""

    # --- ending ---------------------------------------------------------------------------------

    @property
    @compiled
    def is_over(self) -> bool:
        """Whether the connection will deliver no more messages."""
        return self.stage is ConnectionStage.ENDING or self.reason is not None or self.socket.fileno() < 0

    def fail(self, reason: str) -> None:
        """Fail the connection immediately. The next `receive` reports `reason`."""
        self.reason = self.reason or reason
        self.is_paused = False
        self.outbox.clear()
        self._unsent = b""
        self._shut(socket.SHUT_RDWR)

    def fail_if_revoked(self, revoked: Revocations) -> None:
        """Fail the connection if the other server's certificate is revoked."""
        if self._tls is not None and self._tls.is_revoked(revoked):
            self.fail(REVOKED if self._tls.is_established else "the revocation lists have changed during the handshake")

    def end(self, deadline_s: float) -> None:
        """Send what is queued, then shut down the sending side. Closing immediately could lose messages in flight."""
        self.stage = ConnectionStage.ENDING
        self.is_paused = False
        self.deadline_s = deadline_s
        self.flush()

    def _shut(self, how: int) -> None:
        with suppress(OSError):  # The connection is already lost.
            self.socket.shutdown(how)


def tune(connected: socket.socket, silence_timeout_ms: int) -> None:
    """Set the socket options for low latency, a small send buffer, and detecting a dead peer without heartbeats."""
    connected.setblocking(False)
    with suppress(OSError):  # The connection is already lost.
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    system.limit_unsent(connected, _SEND_BYTES)  # Urgent messages cannot overtake bytes in the kernel's buffer.
    # Retransmit within a second after the network recovers. Otherwise the retransmission timeout keeps doubling, and an
    # election is delayed for as long again as the outage lasted.
    system.limit_retransmission(connected, pause_ms=_RTO_MS_MAX, timeout_ms=silence_timeout_ms)
    system.delay_backoff(connected)
    idle_s = silence_timeout_ms // 2000  # Half of the timeout, in seconds. The probes take the other half.
    system.keep_alive(connected, idle_s=max(1, idle_s), interval_s=max(1, idle_s // _PROBES), probes=_PROBES)


use_compiled(__name__)
