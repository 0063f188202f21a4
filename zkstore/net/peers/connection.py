"""One connection between two servers: bytes from its socket to messages, messages to bytes, TLS between them if spoken.

It never blocks, and never ends itself: the next `receive` reports any failure. So the owner handles every end in one
place, whichever call ran into it.
"""

from __future__ import annotations

import socket
import ssl
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from enum import Enum
from typing import Final

import trio

from zkstore import failpoints, limits, system
from zkstore.errors import ProtocolError
from zkstore.net.peers.frames import FrameReader, frames_of, urgent_frame
from zkstore.net.peers.introduction import Answering, Calling
from zkstore.net.peers.tls import CertificateNames, PeerTls
from zkstore.net.tls_channel import HELLO
from zkstore.wire import message_codec
from zkstore.wire.messages import COMMIT, Commit, LinkMessage, Ping, Pong
from zkstore.zab.membership import ClientAddress

IN: Final = system.READABLE
OUT: Final = system.WRITABLE

_SEND_BYTES: Final = 1 << 18  # in one call; the system is asked whether it has sent most of it before there is more
_PROBES: Final = 3
_RTO_MS_MAX: Final = 1_000
_TOUCHED_MAX: Final = limits.PEER_PART_BYTES_MAX // 16  # sessions, of 9 bytes each: what overtakes has to be short
_CONGESTED_BYTES: Final = limits.PEER_PART_BYTES_MAX  # once this much waits, heartbeats overtake


class Outbox:
    """The frames that wait to be sent to one server.

    Only Ping and Pong overtake, because they say nothing about other messages. The rest keep their order: a Commit
    before its Propose, or a NewLeader before the end of the history, would be false.
    """

    __slots__ = ("_ordered", "_urgent", "unsent_bytes")

    def __init__(self) -> None:
        self.unsent_bytes = 0
        self._ordered: deque[bytes] = deque()
        self._urgent: deque[bytes] = deque()

    def put(self, body: bytes) -> None:
        """Queue a message after all others."""
        for frame in frames_of(body):
            self._ordered.append(frame)
            self.unsent_bytes += len(frame)

    def put_first(self, body: bytes) -> None:
        """Queue a short message ahead of the ordinary ones."""
        frame = urgent_frame(body)
        self._urgent.append(frame)
        self.unsent_bytes += len(frame)

    def take(self, bytes_wanted: int) -> bytes:
        """What goes next: whole frames until they are `bytes_wanted` or more; b"" if nothing waits."""
        if self.unsent_bytes <= bytes_wanted:
            taken = [*self._urgent, *self._ordered]
            self._urgent.clear()
            self._ordered.clear()
            self.unsent_bytes = 0
            return taken[0] if len(taken) == 1 else b"".join(taken)
        taken, size = [], 0
        for lane in (self._urgent, self._ordered):
            while lane and size < bytes_wanted:
                frame = lane.popleft()
                taken.append(frame)
                size += len(frame)
        self.unsent_bytes -= size
        return b"".join(taken)

    def clear(self) -> None:
        """Drop all messages that have not been sent."""
        self._urgent.clear()
        self._ordered.clear()
        self.unsent_bytes = 0


class ConnectionStage(Enum):
    """How far a connection has come."""

    GREETING = "greeting"  # the other side's introduction or proof has not arrived yet
    OPEN = "open"
    ENDING = "ending"  # the last messages are on their way; further input is discarded


_ENDING: Final = ConnectionStage.ENDING  # Python 3.11 is slow to find an enum's members.


class PeerGoneError(Exception):
    """The other side has closed, or the connection was lost; the text says which. Never leaves the room."""


class PeerConnection:
    """A connected, non-blocking socket with its queue.

    Attributes:
        purpose: GOSSIP or LINK of `frames`; "" until the dialling side has said so.
        server_id: the server that was dialled; on an accepted connection the caller, or -1 until it has proved its id.
        introduction: how far that has come, until it is open.
        link: the number that the owner knows it by, if it is a link.
        where: the other end's address, for the log.
        deadline_s: when it is closed unless it got further; None for no end.
        reason: why it is about to end; None if nothing is known of that.
        interest: the events that the socket is registered for.
        is_paused: nothing is received.
        has_room: set when the queue has shrunk, if a task waits for that.
    """

    __slots__ = (
        "_longest_bytes",
        "_tls",
        "_unsent",
        "_votes",
        "_votes_since_s",
        "deadline_s",
        "has_room",
        "host",
        "interest",
        "introduction",
        "is_dialled",
        "is_paused",
        "link",
        "may_be_plain",
        "outbox",
        "purpose",
        "reader",
        "reason",
        "server_id",
        "socket",
        "stage",
        "where",
    )

    def __init__(
        self, connected: socket.socket, where: tuple[str, int], *, is_dialled: bool, tls: PeerTls | None
    ) -> None:
        self.socket = connected
        self.host = where[0]
        self.where = str(ClientAddress(where[0], where[1]))
        self.is_dialled = is_dialled
        self.may_be_plain = False
        self.stage = ConnectionStage.GREETING
        self.purpose = ""
        self.server_id = -1
        self.introduction: Calling | Answering | None = None
        self.link: int | None = None
        self.deadline_s: float | None = None
        self.reason: str | None = None
        self.interest = IN
        self.is_paused = False
        self.has_room: trio.Event | None = None
        self.outbox = Outbox()
        self.reader = FrameReader(limits.PEER_HELLO_BYTES_MAX)
        self._tls = tls
        self._unsent: bytes | memoryview = b""
        self._longest_bytes = 0
        self._votes = 0
        self._votes_since_s = 0.0

    def start(self) -> None:
        """Begin TLS, if the connection has it; the side that has dialled speaks first."""
        if self._tls is not None:
            self._tls.start()

    @property
    def certificate_names(self) -> CertificateNames | None:
        """What the other side's certificate is for; None where no TLS is spoken."""
        return None if self._tls is None else self._tls.names

    # --- receiving ------------------------------------------------------------------------------

    def receive(self) -> Iterable[bytes]:
        """The messages that one read completes. Raises PeerGoneError and ProtocolError, also between two of them."""
        if self.reason is not None:
            raise PeerGoneError(self.reason)
        try:
            failpoints.hit("peer.receive")
            data = self.socket.recv(_SEND_BYTES)
        except BlockingIOError:
            return ()
        except OSError as error:
            raise PeerGoneError(f"it was lost: {error.strerror or error}") from None
        if not data:
            raise PeerGoneError("the other side has closed it")
        if self.stage is _ENDING:
            return ()
        if self.may_be_plain:
            self.may_be_plain = False
            if data[0] != HELLO:
                self._tls = None
        return self.reader.read(data) if self._tls is None else self._unseal(self._tls, data)

    def _unseal(self, tls: PeerTls, data: bytes) -> Iterator[bytes]:
        yield from self.reader.read(tls.unseal(data))
        if tls.is_closed:
            raise PeerGoneError("the other side has closed it")

    def discard(self) -> None:
        """Read what has arrived, and throw it away."""
        with suppress(OSError):
            self.socket.recv(_SEND_BYTES)

    def count_vote(self, now_s: float) -> None:
        """Count a vote. Raises ProtocolError if votes come too fast."""
        if now_s - self._votes_since_s >= 1:
            self._votes, self._votes_since_s = 0, now_s
        self._votes += 1
        if self._votes > limits.PEER_VOTES_PER_SECOND_MAX:
            raise ProtocolError(f"it has sent more than {limits.PEER_VOTES_PER_SECOND_MAX} votes in a second")

    # --- sending --------------------------------------------------------------------------------

    def queue(self, message: LinkMessage) -> None:
        """Queue a message for `flush`. A Ping or Pong goes before what waits, if much waits.

        Such a Ping cannot say how far to commit, for the learner may not have got there: it says 0, and a Commit says
        the rest at the place that it left.
        """
        if self.reason is not None:
            return
        if type(message) not in (Ping, Pong) or self.outbox.unsent_bytes <= _CONGESTED_BYTES:
            if self.unsent_bytes > limits.PEER_UNSENT_BYTES_MAX + self._longest_bytes:
                self.fail(f"{self.unsent_bytes} bytes wait to be sent, and the other side does not read")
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
            assert isinstance(message, Pong), "nothing else overtakes"
            for at in range(0, len(message.touched) or 1, _TOUCHED_MAX):
                part = message._replace(touched=message.touched[at : at + _TOUCHED_MAX])
                self.outbox.put_first(message_codec.encode(part))

    @property
    def unsent_bytes(self) -> int:
        """What waits here; the system may hold some more."""
        return self.outbox.unsent_bytes + len(self._unsent)

    def flush(self) -> int:
        """Send what the system takes, and return the events to wait for next. Errors show in `receive`."""
        outbox, tls = self.outbox, self._tls
        while self._unsent or outbox.unsent_bytes or tls is not None:
            unsent = self._unsent or (outbox.take(_SEND_BYTES) if tls is None else self._seal(tls))
            if not unsent:
                break
            try:
                failpoints.hit("peer.send")
                sent = self.socket.send(unsent)
            except BlockingIOError:
                sent = 0
            except OSError:
                # `receive` gets the same error from the system; here it only means that nothing more can be sent.
                outbox.clear()
                sent = len(unsent)
            self._unsent = memoryview(unsent)[sent:] if sent < len(unsent) else b""
            if self._unsent or outbox.unsent_bytes:
                break
        if self._unsent or outbox.unsent_bytes:
            can_send = self._unsent or tls is None or tls.is_established
            return (0 if self.is_paused else IN) | (OUT if can_send else 0)
        if self.stage is _ENDING:
            self._shut(socket.SHUT_WR)
        return 0 if self.is_paused else IN

    def _seal(self, tls: PeerTls) -> bytes:
        if not tls.is_established:
            return tls.outgoing()
        try:
            return tls.seal(self.outbox.take(_SEND_BYTES))
        except ssl.SSLError as error:
            self.fail(f"TLS: {error.reason or error}")
            return b""

    # --- ending ---------------------------------------------------------------------------------

    @property
    def is_over(self) -> bool:
        """Whether nothing more is to be taken from it."""
        return self.stage is _ENDING or self.reason is not None or self.socket.fileno() < 0

    def fail(self, reason: str) -> None:
        """Let it end at once, for that reason: the next `receive` finds it closed."""
        self.reason = self.reason or reason
        self.is_paused = False
        self.outbox.clear()
        self._unsent = b""
        self._shut(socket.SHUT_RDWR)

    def end(self, deadline_s: float) -> None:
        """Send what waits, then shut the sending side. Closing at once could destroy the last messages on their way."""
        self.stage = _ENDING
        self.is_paused = False
        self.deadline_s = deadline_s
        self.flush()

    def _shut(self, how: int) -> None:
        with suppress(OSError):  # It is lost already.
            self.socket.shutdown(how)


def tune(connected: socket.socket, silence_timeout_ms: int) -> None:
    """Send at once, buffer little, and find a dead machine without the help of heartbeats."""
    connected.setblocking(False)
    with suppress(OSError):  # It is lost already.
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    system.limit_unsent(connected, _SEND_BYTES)  # Nothing can overtake what waits in the system.
    # What a network lost while it was interrupted is sent again within a second of its coming back. Without this the
    # pauses double, and an election waits as long again as the interruption took.
    system.limit_retransmission(connected, pause_ms=_RTO_MS_MAX, timeout_ms=silence_timeout_ms)
    idle_s = silence_timeout_ms // 2000
    system.keep_alive(connected, idle_s=max(1, idle_s), interval_s=max(1, idle_s // _PROBES), probes=_PROBES)
