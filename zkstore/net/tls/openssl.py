"""Adds what Python's `ssl` lacks: calls into OpenSSL, and a context that never resumes a TLS session."""

import ssl
import sys
from typing import Final

_SET_SESSION_CACHE_MODE: Final = 44  # SSL_CTRL_SET_SESS_CACHE_MODE
_CACHE_OFF: Final = 0  # SSL_SESS_CACHE_OFF


def call(function: str, context: ssl.SSLContext, *arguments: int | bytes | None) -> bool:
    """Call one of OpenSSL's functions on the context's SSL_CTX. Return False if this Python cannot do that."""
    if sys.implementation.name != "cpython" or sys.version_info >= (3, 15):
        return False
    try:
        import ctypes

        found = ctypes.CDLL(str(sys.modules["_ssl"].__file__))[function]
    except ImportError, AttributeError, OSError:  # This Python lacks ctypes, or has OpenSSL built in.
        return False
    # In these releases of CPython, OpenSSL's SSL_CTX is the first field after the object's header.
    found(ctypes.c_void_p.from_address(id(context) + object.__basicsize__), *arguments)
    return True


class FullHandshakeContext(ssl.SSLContext):
    """A context that answers a client's offer of an earlier TLS session with a full handshake.

    In a resumed session, nobody checks the certificate, which may have expired or been revoked since. Clients stay
    connected for hours, so resumption would save little.
    """

    def __init__(self, protocol: int) -> None:
        self.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
        if protocol == ssl.PROTOCOL_TLS_SERVER:
            self.num_tickets = 0
        # Even without tickets, TLS 1.2 resumes the sessions in the server's cache.
        self._is_cache_off = call("SSL_CTX_ctrl", self, _SET_SESSION_CACHE_MODE, _CACHE_OFF, None)

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Return a new connection. If the cache could not be switched off, the connection gets an empty one."""
        if self._is_cache_off or not server_side:
            return super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)

        # A connection keeps the cache and these settings of the context that made it. It takes its keys, authorities
        # and ciphers from its current context. The extra context costs about 0.5 ms and 13 KB.
        maker = ssl.SSLContext(self.protocol)
        maker.sslobject_class = self.sslobject_class
        maker.options = self.options
        maker.num_tickets = self.num_tickets
        maker.minimum_version = self.minimum_version
        maker.maximum_version = self.maximum_version
        maker.verify_mode = self.verify_mode
        maker.verify_flags = self.verify_flags
        connection = maker.wrap_bio(incoming, outgoing, server_side=True)
        connection.context = self
        return connection
