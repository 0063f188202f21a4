"""TLS at the client port. It seals the frames that wait in a queue, some of which are sealed already."""

from __future__ import annotations

import ssl
from bisect import bisect_right
from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate
from struct import Struct
from typing import Final

from zkstore.net.tls_channel import TlsChannel

_LENGTH: Final = Struct(">I")
_SEALED_BYTES_MAX: Final = 32 << 10
_SEALED_FRAMES_MAX: Final = 512

_COMPLAINTS: Final = {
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
    """The server's side of one client's TLS connection.

    `on_client` is called once, when the handshake is done, with the client's certificate in DER if it has shown one;
    it may raise ProtocolError.
    """

    _other = "the client"
    _complaints = _COMPLAINTS

    __slots__ = ("_holds_sealed", "_on_client")

    def __init__(self, context: ssl.SSLContext, on_client: Callable[[bytes], None]) -> None:
        super().__init__(context, None)
        self._on_client = on_client
        self._holds_sealed = False

    def _take_certificate(self, certificate: bytes | None) -> None:
        if certificate is not None:
            self._on_client(certificate)

    def speak(self, out: list[bytes]) -> int:
        """Put TLS's own pending bytes before the plain frames in `out`, and return their number."""
        words = self.outgoing()
        if not words:
            return 0
        if self._holds_sealed and out:
            out[0] += words
        else:
            out.insert(0, words)
            self._holds_sealed = True
        return len(words)

    def _seal_frames(self, out: list[bytes]) -> bytes:
        """All of `out` for the socket, the last frame in a record of its own.

        OpenSSL takes a whole record from the socket, and clients such as kazoo read one frame and then wait for the
        socket: others that came in the same record would lie there until the next answer, often that to a ping. As long
        as one more record waits in the socket, they read on. One for each frame would do, too, and cost twice the time.
        """
        sealed = b""
        if len(out) > 1:
            last = -1 if _is_frame(out[-1]) else -2  # The head of an answer may stand before its body.
            sealed += self.seal(b"".join(out[:last]))
            out = out[last:]
        return sealed + self.seal(b"".join(out))

    def seal_next(self, out: list[bytes]) -> int:
        """See that `out` begins with sealed bytes, and return by how much it has grown. Call `sent` once they are gone.

        It seals a little at a time, because OpenSSL's buffer never shrinks. Raises ssl.SSLError.
        """
        if self._holds_sealed:
            return 0
        if len(first := out[0]) > _SEALED_BYTES_MAX:
            out[:1] = [first[at : at + _SEALED_BYTES_MAX] for at in range(0, len(first), _SEALED_BYTES_MAX)]
        ends = list(accumulate(map(len, out[:_SEALED_FRAMES_MAX])))
        count = bisect_right(ends, _SEALED_BYTES_MAX)
        out[:count] = [self._seal_frames(out[:count])]
        self._holds_sealed = True
        return len(out[0]) - ends[count - 1]

    def sent(self) -> None:
        """The socket has taken all that was sealed."""
        self._holds_sealed = False

    def farewell(self) -> bytes:
        """TLS's closing alert, by which the client knows that the stream was not cut short."""
        with suppress(ssl.SSLError):  # Usually OpenSSL wants to wait for the client's alert; the server does not.
            self._tls.unwrap()
        return self.outgoing()


def _is_frame(data: bytes) -> bool:
    return len(data) >= _LENGTH.size and _LENGTH.unpack_from(data)[0] == len(data) - _LENGTH.size
