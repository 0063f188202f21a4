"""The options that ClickHouse requests through the protocol version of its ConnectRequest.

    10   compression
    11   xids of 64 bits in all headers. One flag follows the version: compression.
    12   a trace context after each request. Two flags follow the version: xids of 64 bits, and compression.

Other clients send version 0. Each flag is a byte that the frame's length does not count. The server accepts an option
by echoing the version.
"""

from typing import Final, NamedTuple

from zkstore.model.integers import unpack_int32

XID_64: Final = 11

_COMPRESSION: Final = 10
_TRACING: Final = 12
_FLAGS_AT: Final = 8  # after the frame's length and the version
_NO_COMPRESSION: Final = "ClickHouse asks for compression (use_compression), and will connect again without it"
_NO_TRACING: Final = (
    "ClickHouse asks for trace contexts, which zkstore does not support; remove pass_opentelemetry_tracing_context"
    " from its configuration"
)


class HandshakeOptions(NamedTuple):
    """What a ConnectRequest asks for.

    Attributes:
        flag_bytes: by how much the frame is longer than its length says.
        xid_bytes: the size of an xid.
        refusal: why the request cannot be accepted, or "" if it can.
    """

    flag_bytes: int = 0
    xid_bytes: int = 4
    refusal: str = ""

    def record_of(self, frame: bytes) -> bytes:
        """Return the ConnectRequest in a complete frame, as ZooKeeper lays it out."""
        # Leave out the frame's length, and the flags after the version.
        return frame[4:_FLAGS_AT] + frame[_FLAGS_AT + self.flag_bytes :]


_PLAIN: Final = HandshakeOptions()


def options_of(frame: bytes) -> HandshakeOptions:
    """Return the options of a connection's first frame. The bytes that the frame's length counts must have arrived."""
    (length,) = unpack_int32(frame)
    if length <= 4:  # Nothing follows the version, so there is no flag to read.
        return _PLAIN
    (version,) = unpack_int32(frame, 4)
    if version == _COMPRESSION:
        return HandshakeOptions(refusal=_NO_COMPRESSION)
    if version == XID_64:
        wants_compression = frame[_FLAGS_AT] != 0
        return HandshakeOptions(flag_bytes=1, xid_bytes=8, refusal=_NO_COMPRESSION if wants_compression else "")
    if version == _TRACING:
        return HandshakeOptions(flag_bytes=2, refusal=_NO_TRACING)
    return _PLAIN
