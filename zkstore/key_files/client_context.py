"""Builds a client's TLS context. The commands and `read_profile` share it, so that they accept the same files."""

import ssl

from zkstore.key_files.key_stores import KeyFile, load_identity, load_trust


def client_context(trust: KeyFile | None, certificate: KeyFile | None, key: KeyFile | None) -> ssl.SSLContext:
    """Return a context that trusts `trust`, or else the system's authorities. Raises ConfigError.

    `key` is needed only if the certificate's file lacks the private key.
    """
    # `ssl.create_default_context` rejects authorities that openssl makes by default.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # As in Java, any trusted certificate is a trust anchor, even if it is not a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if trust is None:
        context.load_default_certs()
    else:
        load_trust(context, trust)
    if certificate is not None:
        load_identity(context, certificate, key)
    return context
