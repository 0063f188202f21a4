"""Builds a command's SSL context from its TLS flags or from a zkCli.sh properties file."""

import argparse
import getpass
import os
import ssl
import sys
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.cli.common import client_properties
from zkstore.cli.common.client_properties import ClientProperties, NamedFile
from zkstore.errors import ConfigError
from zkstore.key_files.client_context import client_context
from zkstore.key_files.key_stores import KeyFile
from zkstore.net.tls.certificates import CLIENT_SETTING_NAMES, restrict_protocols
from zkstore.server.config.value_parsers import TLS_VERSIONS

_TERMINAL: Final = Path("/dev/tty")


class TlsOptions(NamedTuple):
    """A command's TLS configuration.

    Attributes:
        given: the settings from the properties, overridden by the flags.
        key_file: the private key's file, if it is separate from the certificate.
        silent_file: the properties file, if neither it nor a flag says whether to use TLS.
    """

    is_on: bool
    given: ClientProperties
    key_file: NamedFile | None
    silent_file: Path | None


def from_arguments(options: argparse.Namespace) -> TlsOptions:
    """Merge flags and properties. Naming a store enables TLS, unless the properties disable it. Raises ConfigError."""
    given = (
        client_properties.from_variables(os.environ)
        if options.properties is None
        else client_properties.read(options.properties)
    )
    has_option = bool(options.tls or options.ca or options.cert or options.key)
    names_store = given.key_store is not None or given.trust_store is not None
    if given.secure is None:
        is_on = has_option or names_store
        silent_file = None if is_on else options.properties
    else:
        is_on = has_option or given.secure
        silent_file = None
    if options.ca:
        given = given._replace(trust_store=NamedFile(options.ca, "--ca"))
    if options.cert:
        given = given._replace(key_store=NamedFile(options.cert, "--cert"))
    key_file = NamedFile(options.key, "--key") if options.key else None
    return TlsOptions(is_on, given, key_file, silent_file)


def make_context(options: TlsOptions) -> ssl.SSLContext | None:
    """Return the SSL context, or None if TLS is off. Raises ConfigError for an unusable file."""
    if not options.is_on:
        if options.silent_file is not None:
            print(
                f"zkstore: {options.silent_file} does not ask for TLS, so the connection is not encrypted; "
                "set zookeeper.client.secure=true for TLS, or =false to silence this warning",
                file=sys.stderr,
            )
        return None
    given = options.given
    if options.key_file is not None and given.key_store is None:
        raise ConfigError(f"{options.key_file.path}: a key needs its certificate; add --cert")
    context = client_context(
        trust=_key_file(given.trust_store, given.trust_password, "trustStore"),
        certificate=_key_file(given.key_store, given.key_password, "keyStore"),
        key=_key_file(options.key_file, given.key_password, "keyStore"),
    )
    restrict_protocols(
        context, given.versions or frozenset(TLS_VERSIONS.values()), given.ciphers or (), CLIENT_SETTING_NAMES
    )
    context.check_hostname = given.checks_host is not False
    return context


def _key_file(file: NamedFile | None, password: str | None, store: str) -> KeyFile | None:
    if file is None:
        return None
    setting = f"zookeeper.ssl.{store}.password"
    label = f"{file.named_by}={file.path}"

    def ask() -> str:
        """Return the configured password, or prompt for one at the terminal."""
        if password is not None:
            return password
        try:
            with _TERMINAL.open():
                return getpass.getpass(f"Password of {file.path}: ")
        except OSError, EOFError:
            raise ConfigError(f"{label}: encrypted; give {setting} in a file for -client-configuration") from None

    has_password = password is not None
    return KeyFile(file.path, label, ask, setting if has_password else "what you typed", has_password)
