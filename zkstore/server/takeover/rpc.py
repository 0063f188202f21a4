"""The protocol between the takeover command and a new server: a four-letter word with a JSON argument.

    "tkov", int length, JSON   ->      {"verb": ..., the verb's fields, "auth": [[scheme, credential], ...],
                                        "tokens": [the owner's token, see `locality`]}
                              <-      the server's report, as JSON; then the server closes the connection

A call needs no session, so it works while there is no leader. Every verb except `STATUS` needs authentication.
"""

import json
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import trio

from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.errors import ProtocolError
from zkstore.model.integers import INT32, pack_int32, unpack_int32

WORD: Final = b"tkov"
STATUS: Final = "status"
REHEARSE: Final = "rehearse"
NOT_AUTHORISED: Final = (
    "only the user super may do that: give --auth-file, or run the command on this server's machine as its user or root"
)

_BYTES_MAX: Final = 1 << 16
_RESPONSE_BYTES_MAX: Final = 1 << 20
_LISTS_MAX: Final = 500
"""The maximum number of lists and objects in a message. It keeps deep nesting from overflowing the parser's stack.

A valid message needs only about one list for each server that it names.
"""


def encode(message: Mapping[str, Any]) -> bytes:
    """Encode a request, including the four-letter word."""
    text = json.dumps(message).encode()
    return WORD + pack_int32(len(text)) + text


def decode(following: bytes) -> Mapping[str, Any] | None:
    """Decode the bytes after the word. Return None if they are incomplete. Raises ProtocolError."""
    if len(following) < INT32.size:
        return None
    (length,) = unpack_int32(following)
    if not 0 < length <= _BYTES_MAX:
        raise ProtocolError(f"a takeover request cannot have {length} bytes")
    if len(following) < INT32.size + length:
        return None
    return _as_object(following[INT32.size : INT32.size + length])


def encode_report(report: Mapping[str, Any]) -> bytes:
    """Encode a server's report."""
    return json.dumps(report).encode()


async def call(
    host: str, port: int, message: Mapping[str, Any], tls: ssl.SSLContext | None = None
) -> Mapping[str, Any]:
    """Call a server, and return its report. Raises OSError if it is unreachable, and ProtocolError on a bad reply."""
    stream: trio.abc.Stream = await trio.open_tcp_stream(with_numeric_zone(host), port)
    if tls is not None:
        stream = trio.SSLStream(stream, tls, server_hostname=host, https_compatible=True)
    received = bytearray()
    try:
        await stream.send_all(encode(message))
        while chunk := await stream.receive_some():
            received += chunk
            if len(received) > _RESPONSE_BYTES_MAX:
                break
    except trio.BrokenResourceError as error:
        raise ConnectionResetError("the connection broke") from error
    finally:
        await trio.aclose_forcefully(stream)
    if not received:
        raise ProtocolError("it cannot take part in a takeover: it does not observe an Apache ZooKeeper ensemble")
    return _as_object(bytes(received))


def _as_object(text: bytes) -> Mapping[str, Any]:
    parsed = None
    if text.count(b"[") + text.count(b"{") <= _LISTS_MAX:
        with suppress(ValueError):
            parsed = json.loads(text)
    if not isinstance(parsed, dict):
        raise ProtocolError(f"{text[:40]!r} is not a takeover message")
    return parsed
