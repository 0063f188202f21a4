"""SASL authentication on Apache's quorum port (quorum.auth.enableSasl), which precedes all other traffic.

Each packet is a long magic, an int status and a buffer token. The learner starts, with an empty token.
"""

from struct import Struct
from typing import Final

from zkstore.errors import AuthFailedError, PeerMessageError
from zkstore.protocol import digest_md5

_HEAD: Final = Struct(">Qii")
_MAGIC: Final = 0x5F2435013501EDCC
_IN_PROGRESS: Final = 0
_SUCCESS: Final = 1
_TOKEN_BYTES_MAX: Final = 4096
_DIGEST_URI: Final = "zookeeper-quorum/zk-quorum-sasl-md5"


class MechanismError(PeerMessageError):
    """The other server does not offer DIGEST-MD5."""


class QuorumAuth:
    """The learner's side of one DIGEST-MD5 exchange.

    Attributes:
        outgoing: The bytes to send.
        is_done: Whether both sides are authenticated.
        rest: The bytes received after the exchange.
    """

    def __init__(self, user: str, password: str, nonce: str) -> None:
        """`nonce` is a fresh random string of letters and digits."""
        self.outgoing = _packet(b"")
        self.is_done = False
        self.rest = b""
        self._credentials = user, password
        self._nonce = nonce
        self._expected: bytes | None = None  # the token by which the leader proves that it knows the password too
        self._data = b""

    def feed(self, data: bytes) -> None:
        """Process bytes from the leader. Raises PeerMessageError if authentication fails."""
        self._data += data
        while not self.is_done and len(self._data) >= _HEAD.size:
            magic, status, length = _HEAD.unpack_from(self._data)
            if magic != _MAGIC or length > _TOKEN_BYTES_MAX:
                raise PeerMessageError("the leader asks for no login: leave zkstore.observeUser out")
            end = _HEAD.size + max(length, 0)
            if len(self._data) < end:
                return
            token = self._data[_HEAD.size : end]
            self._data = self._data[end:]
            self._step(status, token)
        if self.is_done:
            self.rest, self._data = self._data, b""

    def _step(self, status: int, token: bytes) -> None:
        if status == _IN_PROGRESS:
            try:
                response, self._expected = digest_md5.respond(*self._credentials, token, _DIGEST_URI, self._nonce)
            except AuthFailedError as error:
                raise MechanismError(
                    "the leader's challenge is not DIGEST-MD5, the only mechanism that an observer speaks"
                ) from error
            self.outgoing += _packet(response)
        elif status == _SUCCESS and token == self._expected:
            self.is_done = True
        else:
            user, _ = self._credentials
            raise PeerMessageError(f"the leader does not let {user!r} in: check zkstore.observeUser and its password")


def _packet(token: bytes) -> bytes:
    return _HEAD.pack(_MAGIC, _IN_PROGRESS, len(token)) + token
