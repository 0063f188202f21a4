"""The TLS flags that commands share. `tls_options`, which interprets them, is imported only if TLS may be in use."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
lazy import ssl

from zkstore.cli.common.credentials import JAVA_OPTIONS
lazy from zkstore.cli.common import tls_options
lazy from zkstore.client.session.connection import StreamDialler, dial_tcp, dial_tls


def add_arguments(parser: argparse._ActionsContainer) -> None:
    """Add the flags that `tls_options.from_arguments` reads."""
    parser.add_argument("--tls", action="store_true", help="connect by TLS; --ca, --cert and --key imply it")
    parser.add_argument("--ca", metavar="FILE", type=Path, help="authorities to trust: PEM, PKCS12 or JKS")
    parser.add_argument("--cert", metavar="FILE", type=Path, help="your certificate and its key: PEM, PKCS12 or JKS")
    parser.add_argument("--key", metavar="FILE", type=Path, help="PEM file of your key, if --cert does not contain it")
    parser.add_argument(
        "-client-configuration",
        "--client-configuration",
        metavar="FILE",
        dest="properties",
        type=Path,
        help="a properties file with zookeeper.client.secure, zookeeper.ssl.*",
    )


def are_given(options: argparse.Namespace) -> bool:
    """Return whether any TLS flag was given."""
    return any((options.tls, options.ca, options.cert, options.key, options.properties))


def may_request_tls(options: argparse.Namespace) -> bool:
    """Return whether a flag, or a variable with JVM options, may request TLS."""
    return are_given(options) or any(map(os.environ.get, JAVA_OPTIONS))


def has_certificate(options: argparse.Namespace) -> bool:
    """Return whether the client will present a certificate. Raises ConfigError."""
    if not may_request_tls(options):
        return False
    tls = tls_options.from_arguments(options)
    return tls.is_on and tls.given.key_store is not None


def tls_context(options: argparse.Namespace) -> ssl.SSLContext | None:
    """Return the SSL context for the flags of `add_arguments`, or None for plain TCP. Raises ConfigError."""
    if not may_request_tls(options):
        return None
    return tls_options.make_context(tls_options.from_arguments(options))


def dialler(options: argparse.Namespace) -> StreamDialler:
    """Return the `dial` argument for `client.connect`. Raises ConfigError."""
    context = tls_context(options)
    return dial_tcp if context is None else dial_tls(context)
