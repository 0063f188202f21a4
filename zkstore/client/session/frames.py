"""How sessions talk to a server, whether they wait in an event loop (`session`) or block (`one_shot`)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Protocol

from zkstore.errors import AuthFailedError, ConnectionLossError, ProtocolError
from zkstore.limits import FIRST_ANSWER_BYTES_MAX, FRAME_BYTES_MAX
from zkstore.model.integers import unpack_int32
from zkstore.wire import jute
from zkstore.wire.jute import Reader
from zkstore.wire.opcodes import XID_PING, Opcode
from zkstore.wire.records import ConnectRequest, ConnectResponse, RequestHeader

PING: Final = jute.buffer(RequestHeader(XID_PING, Opcode.PING).encode())
PING_S_MAX: Final = 10.0

_LENGTH_MAX: Final = 0x7FFFFFFF

CLOSE_S_MAX: Final = 2.0
"""How long closing may wait for the server, even when cancelled: long enough to have one's ephemerals removed."""


class Heartbeat(NamedTuple):
    """What the session timeout means for one connection.

    Attributes:
        silence_s_max: silence for two thirds of the timeout means that the connection is dead; the rest is for another.
        ping_s: after so long without a request the server is asked for a sign of life.
    """

    silence_s_max: float
    ping_s: float

    @classmethod
    def of(cls, timeout_ms: float) -> Heartbeat:
        """For the timeout that the server granted."""
        silence_s_max = timeout_ms / 1000 * 2 / 3
        return cls(silence_s_max, min(silence_s_max / 2, PING_S_MAX))

    def too_silent(self) -> str:
        """Why a connection was given up."""
        return f"nothing was heard from it for {self.silence_s_max:.1f} s"


def loss_of(frame: bytes, lost: str) -> ConnectionLossError:
    """What became of a request whose connection was lost while it was under way.

    A server that is sent too much hangs up without a word, so the client has to supply the reason.
    """
    size = len(frame) - 4  # its prefix
    if size > FRAME_BYTES_MAX:
        lost += f". It was sent {size:,} bytes at once, and takes {FRAME_BYTES_MAX:,} unless jute.maxbuffer is larger"
    return ConnectionLossError(lost)


def refused_identity() -> AuthFailedError:
    """The error for an auth packet that the server has refused. A wrong digest password is no reason for that."""
    return AuthFailedError(reason="the server does not take this kind of log-in; the usual schemes are digest and sasl")


class Reply:
    """An answer: `code` 0 comes with a `body`, any other code without one."""

    __slots__ = ("body", "code")

    def __init__(self, code: int, body: Reader) -> None:
        self.code = code
        self.body = body


class PlannedRequest(NamedTuple):
    """A request to come; `on_reply` as `Carrier.request` has it."""

    opcode: int
    body: bytes
    on_reply: Callable[[int], None] | None = None


class Carrier(Protocol):
    """A session, as requests see it."""

    @property
    def host(self) -> str:
        """The host of the current server, as it was given."""

    async def request(self, opcode: int, body: bytes = b"", on_reply: Callable[[int], None] | None = None) -> Reply:
        """Ask, and wait for the answer.

        `on_reply(code)` runs when the answer has arrived and before anything after it is looked at. Raises
        ConnectionLossError, SessionLostError or AuthFailedError when there will be no answer.
        """

    async def request_all(self, requests: Sequence[PlannedRequest]) -> list[Reply]:
        """Ask all of these without waiting for an answer between them. Raises where one of them gets none."""


class FrameConnection(Protocol):
    """Frames in both directions. Whatever ends the connection is a `ConnectionLossError` that says what happened."""

    async def send(self, data: bytes) -> None:
        """Send bytes that are whole frames."""

    async def receive(self) -> list[bytes]:
        """Wait for bytes; return the payloads of all frames that they complete, which may be none."""


class ReceivedFrames:
    """Bytes as they come, until they are whole frames."""

    def __init__(self) -> None:
        self._received = bytearray()
        self._length_max = FIRST_ANSWER_BYTES_MAX

    def add(self, data: bytes | bytearray) -> list[bytes]:
        """The payloads of all frames that `data` completes. Raises ProtocolError for what cannot be one."""
        self._received += data
        received, frames, offset, size = self._received, [], 0, len(self._received)
        while size - offset >= 4:
            (length,) = unpack_int32(received, offset)
            if not 0 <= length <= self._length_max:
                raise ProtocolError(f"the server sent a frame of {length} bytes; is it a ZooKeeper client port?")
            end = offset + 4 + length
            if size < end:
                break
            frames.append(bytes(received[offset + 4 : end]))
            offset = end
            self._length_max = _LENGTH_MAX
        del received[:offset]
        return frames


class Handshake(NamedTuple):
    """What a server answered to a ConnectRequest, and the frames that came right after."""

    response: ConnectResponse
    rest: list[bytes]


async def shake_hands(connection: FrameConnection, request: ConnectRequest) -> Handshake:
    """Ask for a session; whether it was granted is in the response. Raises ConnectionLossError or ProtocolError."""
    await connection.send(jute.buffer(request.encode()))
    frames: list[bytes] = []
    while not frames:
        frames = await connection.receive()
    return Handshake(ConnectResponse.decode(Reader(frames[0])), frames[1:])
