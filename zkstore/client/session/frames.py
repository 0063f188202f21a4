"""Framing, heartbeats and the handshake, shared by the async session (`session`) and the blocking one (`one_shot`)."""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Protocol

from zkstore.errors import AuthFailedError, ConnectionLossError, ProtocolError
from zkstore.limits import CONNECT_RESPONSE_BYTES_MAX, FRAME_BYTES_MAX
from zkstore.model.integers import unpack_int32
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.keeper import Feature
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, RequestHeader

PING: Final = jute.buffer(RequestHeader(XID_PING, Opcode.PING).encode())
PING_S_MAX: Final = 10.0

_LENGTH_MAX: Final = 0x7FFFFFFF

CLOSE_S_MAX: Final = 2.0
"""How long closing waits for the server, even when cancelled. It is enough for the ephemerals to be removed."""


class Heartbeat(NamedTuple):
    """The intervals that follow from the session timeout for one connection.

    Attributes:
        silence_s_max: after this silence, two thirds of the timeout, the connection counts as dead. The last third
            is left for reconnecting.
        ping_s: a ping is sent after this long without a request.
    """

    silence_s_max: float
    ping_s: float

    @classmethod
    def of(cls, timeout_ms: float) -> Heartbeat:
        """Return the intervals for the timeout that the server granted."""
        silence_s_max = timeout_ms / 1000 * 2 / 3
        return cls(silence_s_max, min(silence_s_max / 2, PING_S_MAX))

    def too_silent(self) -> str:
        """Return the message for a connection that is dropped because it was silent."""
        return f"the server was silent for {self.silence_s_max:.1f} s"


def connection_loss_error(frame: bytes, lost: str) -> ConnectionLossError:
    """Return the error for a request that was in flight when its connection was lost.

    A server closes the connection on an oversized request without a reply, so the client has to supply that reason.
    """
    size = len(frame) - 4  # without the length prefix
    if size > FRAME_BYTES_MAX:
        lost += f". It was sent {size:,} bytes at once, and takes {FRAME_BYTES_MAX:,} unless jute.maxbuffer is larger"
    return ConnectionLossError(lost)


def auth_rejected_error() -> AuthFailedError:
    """Return the error for a rejected auth packet. A wrong digest password does not cause such a rejection."""
    return AuthFailedError(
        reason="the server does not support this authentication scheme; the usual schemes are digest and sasl"
    )


class Reply:
    """A server's reply. It has a `body` only if `code` is 0."""

    __slots__ = ("body", "code")

    def __init__(self, code: int, body: Reader) -> None:
        self.code = code
        self.body = body


class PlannedRequest(NamedTuple):
    """A request to be sent by `request_all`. `on_reply` works as in `RequestSender.request`."""

    opcode: int
    body: bytes
    on_reply: Callable[[int], None] | None = None


class RequestSender(Protocol):
    """The interface through which operations send requests on a session."""

    features: frozenset[Feature] | None
    """The feature flags of the current connection's server, once `keeper_requests` has read them."""

    @property
    def host(self) -> str:
        """The host of the current server, as the connect string has it."""

    async def request(self, opcode: int, body: bytes = b"", on_reply: Callable[[int], None] | None = None) -> Reply:
        """Send a request, and wait for its reply.

        `on_reply(code)` runs when the reply arrives, before any later frame is processed. Raises ConnectionLossError,
        SessionLostError or AuthFailedError if there will be no reply.
        """

    async def request_all(self, requests: Sequence[PlannedRequest]) -> list[Reply]:
        """Send all requests pipelined, and return their replies. Raises if any of them gets no reply."""


class FrameConnection(Protocol):
    """A framed connection to a server. Any failure is raised as a `ConnectionLossError` that says what happened."""

    async def send(self, data: bytes) -> None:
        """Send one or more complete frames."""

    async def receive(self) -> list[bytes]:
        """Wait for bytes, and return the payloads of the frames that they complete, which may be none."""


class FrameBuffer:
    """Buffers received bytes, and splits them into frames."""

    def __init__(self) -> None:
        # The chunks are joined only once they complete a length or a payload, so that a large one is copied once.
        self._chunks: list[bytes | bytearray] = []
        self._missing_bytes = 4
        self._length: int | None = None  # that of the payload with which the chunks begin, if they do
        self._length_max = CONNECT_RESPONSE_BYTES_MAX  # The first frame is the handshake's. Later ones have no limit.

    def add(self, data: bytes | bytearray) -> list[bytes]:
        """Return the payloads of the frames that `data` completes. Raises ProtocolError for an invalid length."""
        self._chunks.append(data)
        self._missing_bytes -= len(data)
        if self._missing_bytes > 0:
            return []
        received = b"".join(self._chunks)
        size = len(received)
        length = self._length
        frames = []
        offset = 0
        while (end := offset + (4 if length is None else length)) <= size:
            if length is None:
                (length,) = unpack_int32(received, offset)
                if not 0 <= length <= self._length_max:
                    raise ProtocolError(f"the server sent a frame of {length} bytes; is it a ZooKeeper client port?")
                self._length_max = _LENGTH_MAX
            else:
                frames.append(received[offset:end])
                length = None
            offset = end
        self._chunks = [received[offset:]] if offset < size else []
        self._missing_bytes = end - size
        self._length = length
        return frames


class Handshake(NamedTuple):
    """A server's response to a ConnectRequest, and the frames that arrived with it."""

    response: ConnectResponse
    rest: list[bytes]


async def shake_hands(connection: FrameConnection, request: ConnectRequest) -> Handshake:
    """Request a session. The response says whether it was granted. Raises ConnectionLossError or ProtocolError."""
    await connection.send(jute.buffer(request.encode()))
    frames: list[bytes] = []
    while not frames:
        frames = await connection.receive()
    return Handshake(ConnectResponse.decode(Reader(frames[0])), frames[1:])
