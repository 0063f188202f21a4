"""Reads the shell's credentials from a JAAS login configuration, which is located as zkCli.sh locates it:

    CLIENT_JVMFLAGS="-Djava.security.auth.login.config=/etc/zookeeper/client.conf"

    Client {
        org.apache.zookeeper.server.auth.DigestLoginModule required username="bob" password="secret";
    };

Kerberos works too, with a ticket from `kinit` or from a keytab:

    Client {
        com.sun.security.auth.module.Krb5LoginModule required
        useKeyTab=true keyTab="/etc/hbase.keytab" principal="hbase/n1.example.org@EXAMPLE.ORG";
    };

As in zkCli.sh, an unusable file is reported and the shell continues unauthenticated. A file without a client section is
ignored silently, because the environment variables with the JVM options are often set for a server.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.credentials import JAVA_OPTIONS, Identities
from zkstore.errors import ConfigError
lazy from zkstore.common import decoding, gssapi
lazy from zkstore.server.access import jaas
lazy from zkstore.server.config import properties

_FILE: Final = "java.security.auth.login.config"
_SECTION: Final = "zookeeper.sasl.clientconfig"
_SWITCH: Final = "zookeeper.sasl.client"
_KRB5_CONF: Final = "java.security.krb5.conf"
_SERVER: Final = "zookeeper.server.principal"


def from_variables(environ: Mapping[str, str]) -> Identities:
    """Return the identity from the JAAS file that the JVM options name, if there is one."""
    if not any(_FILE in environ.get(name, "") for name in JAVA_OPTIONS):
        return Identities()
    options = dict(option for name in JAVA_OPTIONS for option in properties.from_options(environ.get(name, "")))
    if _FILE not in options or options.get(_SWITCH, "").lower() == "false":
        return Identities()
    try:
        credential = _read(Path(options[_FILE]), options.get(_SECTION, "Client"), options)
    except ConfigError as error:
        terminal.print_error(f"{error}. Continuing without a login")
        return Identities()
    return Identities([] if credential is None else [("sasl", credential)], is_from_flag=False)


def _read(path: Path, name: str, jvm_options: Mapping[str, str]) -> bytes | None:
    """Return the credential of the section `name` for `client.sasl_login`, or None if there is no such section.

    Raises ConfigError.
    """
    try:
        text = decoding.read(path)
    except OSError as error:
        raise ConfigError(f"{_FILE}={path}: cannot be read ({error.strerror})") from None
    modules = [module for section in jaas.parse(text, str(path)) if section.name == name for module in section.modules]
    for module in modules:
        options = module.values
        if module.is_kerberos:
            _configure_kerberos(options, jvm_options, f"{path}:{module.line}")
            # For Kerberos, the credential is the server's principal, or empty for the default one.
            return jvm_options.get(_SERVER, "").encode()
        if "username" in options and "password" in options:
            return f"{options['username']}:{options['password']}".encode("utf-8", "surrogateescape")
    if modules:
        raise ConfigError(f'{path}:{modules[0].line}: the section {name} has no username="..." and password="..."')
    return None


def _configure_kerberos(options: Mapping[str, str], jvm_options: Mapping[str, str], place: str) -> None:
    """Configure GSSAPI with the krb5.conf and the module's keytab, if they are given. Raises ConfigError."""
    if _KRB5_CONF in jvm_options:
        gssapi.use_configuration(Path(jvm_options[_KRB5_CONF]))
    if "keyTab" not in options:
        return
    if "principal" not in options:
        raise ConfigError(f'{place}: keyTab without principal="NAME@REALM"')
    try:
        gssapi.use_keytab(options["keyTab"], options["principal"])
    except gssapi.GssError as error:
        raise ConfigError(f"{place}: {error}; correct principal or keyTab") from None
