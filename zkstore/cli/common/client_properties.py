"""Reads the TLS settings of a zkCli.sh `-client-configuration` file, under ZooKeeper's or Kafka's names.

A request for security is never ignored silently. A boolean that is neither true nor false, a misspelt key, and a check
that zkstore does not implement are all errors that name the line.
"""

import difflib
import re
import ssl
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.cli.common.credentials import JAVA_OPTIONS
from zkstore.common import decoding, file_status
from zkstore.errors import ConfigError
from zkstore.key_files.key_stores import read_password
from zkstore.server.config import properties
from zkstore.server.config.properties import Property
from zkstore.server.config.value_parsers import ciphers, tls_version, tls_versions
from zkstore.settings.plain import Adjusted

_COMMENT: Final = re.compile(r"\s+(?:[#!]|//).*")
"""Matches what a user meant as a comment after a value, such as ` # on` or ` // on`."""
_MENTIONS_TLS: Final = re.compile("ssl|tls|secure")
_KAFKA_ALIASES: Final = {
    "ssl.client.enable": "client.secure",
    "ssl.enabled.protocols": "ssl.enabledprotocols",
    "ssl.cipher.suites": "ssl.ciphersuites",
    "ssl.crl.enable": "ssl.crl",
    "ssl.ocsp.enable": "ssl.ocsp",
}

_KNOWN: Final = (
    *("client.secure", "ssl.hostnameVerification", "ssl.endpoint.identification.algorithm", "ssl.crl", "ssl.ocsp"),
    *("ssl.keyStore.location", "ssl.keyStore.password", "ssl.keyStore.passwordPath"),
    *("ssl.client.keyStore.location", "ssl.client.keyStore.password", "ssl.client.keyStore.passwordPath"),
    *("ssl.trustStore.location", "ssl.trustStore.password", "ssl.trustStore.passwordPath"),
    *("ssl.protocol", "ssl.enabledProtocols", "ssl.ciphersuites"),
)
_IGNORED: Final = re.compile(
    r"ssl\.((key|trust)store\.type|(key|trust)manager\.algorithm|(ssl)?provider|secure\.random\.implementation"
    r"|key\.password|client\.?auth|authprovider|clienthostnameverification|allowreversednslookup"
    r"|handshakedetectiontimeoutmillis|principal\.mapping\.rules|quorum\..*"
    r"|client\.keystore\.type|server\.truststore\.(location|password|passwordpath|type))"
)
"""Keys that are accepted and ignored: store types (detected from the file), Java internals, and server settings."""

_MAY_PROTECT: Final = "correct its name. Remove it only if you can do without the protection that it may give"


class NamedFile(NamedTuple):
    """A path, and the place that specified it, such as `client.properties:3: zookeeper.ssl.trustStore.location`."""

    path: Path
    named_by: str


class ClientProperties(NamedTuple):
    """A client's TLS settings. A field is None if it was not specified."""

    secure: bool | None = None
    key_store: NamedFile | None = None
    key_password: str | None = None
    trust_store: NamedFile | None = None
    trust_password: str | None = None
    checks_host: bool | None = None
    versions: frozenset[ssl.TLSVersion] | None = None
    ciphers: tuple[str, ...] | None = None


def from_variables(environ: Mapping[str, str]) -> ClientProperties:
    """Return the TLS settings from the JVM options in zkCli.sh's environment variables, if they enable TLS.

    These variables may also name a server's own certificate, which alone does not enable TLS. Raises ConfigError.
    """
    options = [option for name in JAVA_OPTIONS for option in properties.from_options(environ.get(name, ""))]
    if dict(options).get("zookeeper.client.secure", "").lower() != "true":
        return ClientProperties()
    last = {key: Property(key, value, line=0) for key, value in options if key.startswith("zookeeper.")}
    return _interpret(_PropertyTable(list(last.values()), JAVA_OPTIONS[0]))


def read(path: Path) -> ClientProperties:
    """Read the TLS settings from a properties file, ignoring all others. Raises ConfigError."""
    try:
        text = decoding.read(path)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be read ({error.strerror}); give the path of a file of properties") from None
    return _interpret(_PropertyTable(properties.parse(text, str(path)), str(path)))


def _interpret(given: _PropertyTable) -> ClientProperties:
    for check in ("ssl.crl", "ssl.ocsp"):
        if given.value(check, _boolean):
            raise ConfigError(
                f"{given.location(check)}: zkstore does not check for revoked certificates; set it to false only if you"
                " can do without that check"
            )
    # Since ZooKeeper 3.10, a client may have its own store. The other one is then a server's.
    key_store = "ssl.client.keystore" if given.has("ssl.client.keystore.location") else "ssl.keystore"
    properties_read = ClientProperties(
        secure=given.value("client.secure", _boolean),
        key_store=given.file(f"{key_store}.location"),
        key_password=given.password(key_store),
        trust_store=given.file("ssl.truststore.location"),
        trust_password=given.password("ssl.truststore"),
        checks_host=given.value("ssl.endpoint.identification.algorithm", _https)
        or given.value("ssl.hostnameverification", _boolean),
        versions=given.value("ssl.enabledprotocols", tls_versions) or given.value("ssl.protocol", tls_version),
        ciphers=given.value("ssl.ciphersuites", ciphers),
    )
    given.reject_unknown_tls_settings(is_silent=properties_read == ClientProperties())
    return properties_read


class _PropertyTable:
    """Properties by normalised key: in lower case, without `zookeeper.`, and with Kafka's names mapped to ZooKeeper's.

    Error messages name `where`, and the line number unless it is 0.
    """

    def __init__(self, lines: list[Property], where: str) -> None:
        self._where = where
        self._lines: dict[str, Property] = {}
        for line in lines:
            name = line.key.lower().removeprefix("zookeeper.")
            name = _KAFKA_ALIASES.get(name, name)
            before = self._lines.setdefault(name, line)
            if before.value != line.value and _MENTIONS_TLS.search(name):
                raise ConfigError(
                    f"{where}:{line.line}: {line.key}: line {before.line} says otherwise; keep one of them"
                )

    def has(self, name: str) -> bool:
        """Return whether a setting has a value that is not empty."""
        return name in self._lines and bool(self._lines[name].value)

    def location(self, name: str) -> str:
        """Return a setting's location and original key, for an error message."""
        line = self._lines[name]
        place = f"{self._where}:{line.line}" if line.line else self._where
        return f"{place}: {line.key}"

    def value(self, name: str, parse: Callable[[str], Any]) -> Any:
        """Return a setting's parsed value, or None if it is absent.

        If `parse` raises ValueError, its message completes a sentence that begins with "give".
        """
        if name not in self._lines:
            return None
        text = self._lines[name].value
        try:
            if not decoding.is_valid(text):
                raise ValueError("it in UTF-8, which this file is not")
            parsed = parse(text)
            # A parser returns `Adjusted` if it has had to change the value.
            return parsed.value if isinstance(parsed, Adjusted) else parsed
        except ValueError as error:
            raise ConfigError(f"{self.location(name)}: give {error}") from None

    def file(self, name: str) -> NamedFile | None:
        """Return the file that a setting names, or None if it is absent."""
        path = self.value(name, _path)
        return None if path is None else NamedFile(path, self.location(name))

    def password(self, store: str) -> str | None:
        """Return a store's password. As in Java, a password file takes precedence over an inline password."""
        file = self.file(f"{store}.passwordpath")
        if file is None:
            inline: str | None = self.value(f"{store}.password", str)
            return inline
        return read_password(file.path, file.named_by)

    def reject_unknown_tls_settings(self, *, is_silent: bool) -> None:
        """Raise ConfigError for an unknown setting that may have been meant to configure TLS.

        `is_silent` means that no known TLS setting was given. Then every unknown setting that mentions TLS is an error.
        """
        known = {name.lower(): name for name in _KNOWN}
        for name, line in self._lines.items():
            if name in known or _IGNORED.fullmatch(name):
                continue
            close = difflib.get_close_matches(name, known, n=1, cutoff=0.8)
            if name.startswith("ssl.") or close:
                hint = f"did you mean zookeeper.{known[close[0]]}?" if close else _MAY_PROTECT
                raise ConfigError(f"{self.location(name)}: no such setting; {hint}")
            options = " ".join(key for key, _ in properties.from_options(line.value)).lower()
            if is_silent and _MENTIONS_TLS.search(f"{name} {options}"):
                raise ConfigError(f"{self.location(name)}: no such setting; for TLS give zookeeper.client.secure=true")


def _boolean(text: str) -> bool:
    """Parse a boolean. `true` may have quotes or a comment, but `false` must be exact, so no typo disables TLS."""
    if _COMMENT.sub("", text).strip("\"'").lower() == "true":
        return True
    if text.lower() == "false":
        return False
    raise ValueError("true or false, and nothing else on the line")


def _https(text: str) -> bool:
    """Parse Kafka's setting for hostname verification, which must be `https`."""
    if _COMMENT.sub("", text).lower() == "https":
        return True
    raise ValueError("https, or zookeeper.ssl.hostnameVerification=false instead if no name is to be checked")


def _path(text: str) -> Path:
    path, bare = Path(text), Path(text.strip("\"'"))
    if not text or "\0" in text:
        raise ValueError("the path of a file")
    if not file_status.exists(path) and file_status.is_file(bare):
        return bare
    if not file_status.exists(path) and (text[0] in "\"'" or _COMMENT.search(text)):
        raise ValueError("the path alone, without quotes, and comments on lines of their own")
    return path
