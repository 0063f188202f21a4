"""A context that never resumes a TLS session."""

import ssl


class FullHandshakeContext(ssl.SSLContext):
    """A context that answers a client's offer of an earlier TLS session with a full handshake.

    In a resumed session, nobody checks the certificate, which may have expired or been revoked since. Clients stay
    connected for hours, so resumption would save little.
    """

    def __init__(self, protocol: int) -> None:
        self.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
        if protocol == ssl.PROTOCOL_TLS_SERVER:
            self.num_tickets = 0

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Return a new connection. A server's connection gets an empty session cache of its own."""
        if not server_side:
            return super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)

        # Even without tickets, TLS 1.2 resumes the sessions in the server's cache, and Python cannot switch that off.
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
