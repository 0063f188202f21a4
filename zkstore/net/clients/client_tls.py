"""TLS on the client port. Encrypts a connection's output queue in place, a few frames at a time."""

import ssl
from bisect import bisect_right
from collections.abc import Callable
from itertools import accumulate
from struct import Struct
from typing import Final

from zkstore.native import compiled, use_compiled
from zkstore.net.tls.channel import TlsChannel

_LENGTH: Final = Struct(">I")
_ENCRYPT_BYTES_MAX: Final = 32 << 10
_ENCRYPT_FRAMES_MAX: Final = 512

_ERROR_MESSAGES: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the client shows no certificate (ssl.clientAuth=want or none lets it in)",
    "WRONG_VERSION_NUMBER": "the client does not speak TLS; here it must (zookeeper.client.secure=true)",
    "HTTP_REQUEST": "the client speaks HTTP",
    "UNSUPPORTED_PROTOCOL": "the client's version of TLS is too old (ssl.enabledProtocols)",
    "NO_SHARED_CIPHER": "the client has no cipher in common with us (ssl.ciphersuites)",
    "TLSV1_ALERT_UNKNOWN_CA": "the client does not trust our certificate (ssl.keyStore.location)",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "the client does not trust our certificate (ssl.keyStore.location)",
    "SSLV3_ALERT_BAD_CERTIFICATE": "the client does not accept our certificate (ssl.keyStore.location)",
}


class ClientTls(TlsChannel):
    """The server side of one client's TLS connection.

    `on_client` is called once after the handshake with the client's DER certificate and its intermediates, if the
    client presented one. It may raise ProtocolError.

    Attributes:
        is_head_encrypted: the first item of the output queue is encrypted. The caller resets this once it is sent.
    """

    _other_side = "the client"
    _error_messages = _ERROR_MESSAGES

    __slots__ = ("_on_client", "is_head_encrypted")

    def __init__(self, context: ssl.SSLContext, on_client: Callable[[bytes, list[bytes]], None]) -> None:
        super().__init__(context, None)
        self._on_client = on_client
        self.is_head_encrypted = False

    def _check_certificate(self, certificate: bytes | None) -> None:
        if certificate is not None:
            self._on_client(certificate, self._intermediates())

    def _intermediates(self) -> list[bytes]:
        """Return the verified chain in DER, without its ends: the client's certificate and the trusted authority."""
        return self._tls.get_verified_chain()[1:-1]

    def queue_outgoing(self, out: list[bytes]) -> int:
        """Insert pending handshake messages and alerts before the plaintext frames in `out`, and return their size."""
        pending = self.outgoing()
        if not pending:
            return 0
        if self.is_head_encrypted and out:
            out[0] += pending
        else:
            out.insert(0, pending)
            self.is_head_encrypted = True
        return len(pending)


@compiled
def encrypt_next(channel: ClientTls, out: list[bytes]) -> int:
    """Ensure that `out` starts with encrypted bytes, and return how much it grew.

    Only a small amount is encrypted at a time, because OpenSSL's buffer never shrinks. Raises ssl.SSLError.
    This is no method, because a subclass cannot be compiled.
    """
    if channel.is_head_encrypted:
        return 0
    first = out[0]
    if len(first) > _ENCRYPT_BYTES_MAX:
        out[:1] = [first[at : at + _ENCRYPT_BYTES_MAX] for at in range(0, len(first), _ENCRYPT_BYTES_MAX)]

    count = 1
    size = len(out[0])
    if len(out) > 1:
        ends = list(accumulate(map(len, out[:_ENCRYPT_FRAMES_MAX])))
        count = bisect_right(ends, _ENCRYPT_BYTES_MAX)
        size = ends[count - 1]
    out[:count] = [channel.encrypt(out[0]) if count == 1 else _encrypt_frames(channel, out[:count])]
    channel.is_head_encrypted = True
    return len(out[0]) - size


def _encrypt_frames(channel: ClientTls, out: list[bytes]) -> bytes:
    """Encrypt several frames, putting the last frame in a TLS record of its own.

    OpenSSL reads a whole record from the socket, but clients such as kazoo consume one frame and then poll the
    socket. Other frames of that record would stay buffered until the next reply, often the reply to a ping. While
    one more record is waiting in the socket, such clients keep reading. A record per frame would work too, but
    takes twice as long.
    """
    last = -1 if _is_frame(out[-1]) else -2  # A reply's header and body may be separate items.
    return channel.encrypt(b"".join(out[:last])) + channel.encrypt(b"".join(out[last:]))


def _is_frame(data: bytes) -> bool:
    """Return whether `data` is exactly one frame: a length, followed by that many bytes."""
    return len(data) >= _LENGTH.size and _LENGTH.unpack_from(data)[0] == len(data) - _LENGTH.size


use_compiled(__name__)
