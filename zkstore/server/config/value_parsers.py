"""The parsers for paths, addresses, TLS and other values that only a server has. `settings.plain` has the rest."""

from __future__ import annotations

import re
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.common import file_status
from zkstore.net.listeners import ClientAuth
from zkstore.server.config.value_cleanup import QUOTES
from zkstore.settings.plain import (
    UNSET,
    Adjusted,
    boolean,
    whole_number,
    words,
)
lazy from zkstore.model import kerberos_names

_PROVIDERS: Final = {
    "DigestAuthenticationProvider": "digest",
    "EnsembleAuthenticationProvider": "ensemble",
    "IPAuthenticationProvider": "ip",
    "SASLAuthenticationProvider": "sasl",
    "X509AuthenticationProvider": "x509",
}
_PROVIDERS_PACKAGE: Final = "org.apache.zookeeper.server.auth."

FOUR_LETTER_WORDS: Final = frozenset(
    {"conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro"}
    | {"mntr", "ruok", "srst", "srvr", "stat", "stmk", "wchc", "wchp", "wchs"}
)
"""The words that the whitelist may contain. The package `admin` implements them."""

TLS_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
"""The supported TLS versions, by their Java names."""

_OLD_TLS: Final = frozenset({"sslv2hello", "sslv3", "tlsv1", "tlsv1.1"})

_JAVA_LEVELS: Final = {
    "all": "debug",
    "trace": "debug",
    "warn": "warning",
    "fatal": "error",
    "critical": "error",
    "off": "error",
}
_PROMETHEUS: Final = "PrometheusMetricsProvider"
_PROVIDERS_WITHOUT_PORT: Final = ("DefaultMetricsProvider", "NullMetricsProvider", "")
_SECRET_LENGTH_MIN: Final = 16

_PLACEHOLDER: Final = (
    # ${X}, $(X), $X, {{x}}, %X%, @x@ and <x>
    r"\$\{[^}]*\}?|\$\([^)]*\)?|\$[A-Za-z_]\w*|\{\{.*?\}\}|%[A-Za-z_]\w*%|@[A-Za-z_][\w.]*@|<[^<>/]+>"
    # %(x)s, {x}, %{x}, #{x}, [[x]], [%x%], __X__, and a systemd specifier such as %h as a whole part of a path
    r"|%\(\w+\)s|[%#]?\{[\w. -]+\}|\[\[.*?\]\]|\[%.*?%\]|__[A-Z][A-Z0-9_]*__|(?<![^/])%[A-Za-z](?![^/])"
)
# The start of a Windows path: a drive such as C:, or a backslash before any slash.
_DRIVE: Final = r"[A-Za-z]:|[^/]*\\"
# The start of a URL, such as file:/ or s3:/.
_URL: Final = r"[A-Za-z][A-Za-z0-9+.-]+:/"
# Whitespace, and then the start of a comment in one of the common syntaxes.
_COMMENT: Final = r"\s(?:#|//|;|/\*|<!--)"
_NULL_WORDS: Final = r"(?i)null|nil|none|undefined"
"""Matches what templates and scripts write for a missing value."""

# A list such as "/a,/b" or "/a:/b", or a glob.
_SEVERAL_PATHS: Final = r"[,;:|]\s*[/~]|[*?]"
_BRACKETS: Final = r"\[.*\]|\(.*\)"
# Another setting on the same line, as in "/data clientPort=2181". The group is its key.
_SECOND_SETTING: Final = r"[\s,;]([A-Za-z][\w.]*)\s*="


def find_placeholder(text: str) -> str:
    """Return the first unexpanded variable or template placeholder in `text`, or ""."""
    found = re.search(_PLACEHOLDER, text)
    return "" if found is None else found[0]


def path(text: str, what: str) -> Path:
    """Parse a path. `what` describes the expected path in error messages.

    Raises ValueError for a stray quote, an unexpanded variable, a Windows drive and the like. Otherwise the server
    would create a directory with that odd name, and the data would seem lost.
    """
    quotes = {*QUOTES, *QUOTES.values()}
    # A template may have lost the path. Without the setting, the server would then lack its data or a protection.
    if not text or re.fullmatch(_NULL_WORDS, text):
        raise ValueError(f"{what}; leave the setting out only if the server has never had one")
    if "\0" in text:
        raise ValueError(what)
    if text[0] in "=>":
        raise ValueError(f"{what} after one =")
    if variable := find_placeholder(text):
        raise ValueError(f"{what} as it is; {variable} is not replaced here")
    if re.match(_URL, text):
        raise ValueError(f"{what} on this machine, such as /var/lib/zkstore, not a URL")
    if re.match(_DRIVE, text):
        raise ValueError(f"{what} on this machine, such as /var/lib/zkstore; this looks like a Windows path")
    if re.search(_COMMENT, text):
        raise ValueError(f"{what} alone; a comment has a line of its own, which begins with #")
    if second := re.search(_SECOND_SETTING, text):
        raise ValueError(f"{what} alone; {second[1]} has a line of its own")
    if re.search(_SEVERAL_PATHS, text):
        raise ValueError(f"{what}, and no more than one")
    if re.fullmatch(_BRACKETS, text):
        raise ValueError(f"{what} without brackets")
    if text[0] in quotes or text[-1] in quotes:
        raise ValueError(f"{what} without quotes; one quote is not closed")

    if not text.startswith("~"):
        return Path(text)
    try:
        return Path(text).expanduser()
    except RuntimeError:
        raise ValueError(f"{what} without ~; the home directory of {text.split('/')[0]} is unknown") from None


def existing_data_dir(written: str) -> Path | None:
    """Return `written` as a path if a data directory with exactly that name exists, or else None.

    Older releases did not remove quotes or comments from the value, so they may be part of the directory's name.
    """
    try:
        directory = Path(written)
        return directory if written and file_status.is_file(directory / "format") else None
    except OSError, ValueError:
        return None


def directory(text: str) -> Path:
    """Parse a directory's path. The storage layer checks whether it is usable."""
    return path(text, "the path of a directory")


def file(text: str) -> Path:
    """Parse a file's path. The code that opens the file checks whether it is readable."""
    return path(text, "the path of a file")


def audit_file(text: str) -> Path | None:
    """Parse the audit log's path. `log` selects the server's own log, and is returned as None."""
    return None if text == "log" else file(text)


def store(text: str) -> Path | Adjusted:
    """Parse the path of a key store or trust store. Empty means unset."""
    if text.lower().endswith(".bcfks"):  # Apache ZooKeeper also detects the type by the suffix.
        raise ValueError("a store in PEM, PKCS12 or JKS; BCFKS is not read here")
    return file(text) if text else Adjusted(UNSET, "the path is empty, so no store is used")


def password(text: str) -> str:
    """Accept any password that is not empty."""
    if not text:
        raise ValueError("a password")
    return text


def passwords(text: str) -> tuple[tuple[str, str], ...]:
    """Parse comma-separated `user=password` pairs. A password cannot contain a comma."""
    pairs = [item.partition("=") for item in text.split(",")]
    if not all(user.strip() and word for user, _, word in pairs):
        raise ValueError("user=password items with commas between them")
    return tuple((user.strip(), word) for user, _, word in pairs)


def host(text: str) -> str:
    """Parse a host name or an address, and drop the brackets around an IPv6 address."""
    bare = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    if variable := find_placeholder(text):
        raise ValueError(f"a host name or an address as it is; {variable} is not replaced here")
    # A single colon means host:port, because an IPv6 address has at least two.
    if not bare or re.search(r"[\s\[\]/,;*]", bare) or bare.count(":") == 1:
        raise ValueError("a host name or an address, such as 127.0.0.1, or 0.0.0.0 for all interfaces")
    return bare


def port(text: str) -> int | None:
    """Parse a port. -1 means none, as in the output of `conf`, and is returned as None."""
    if text == "-1":
        return None
    try:
        return int(whole_number(0, 65535)(text))
    except ValueError as error:
        raise ValueError(f"{error}, or -1 for none") from None


def listening_host(text: str) -> str | Adjusted:
    """Parse an address to listen on. Empty means loopback, as in Java."""
    if not text:
        return Adjusted("127.0.0.1", "the address is empty, so only this machine can connect; 0.0.0.0 allows all")
    return host(text)


def server_ids(text: str) -> frozenset[int]:
    """Parse a list of server ids, or `none`."""
    if text.lower() == "none":
        return frozenset()
    if not words(text) or not all(word.isdecimal() for word in words(text)):
        raise ValueError("server ids such as 1,2,3, or none")
    return frozenset(map(int, words(text)))


def four_letter_words(text: str) -> frozenset[str] | Adjusted:
    """Parse the whitelist of four-letter words. An unknown word is dropped with a warning."""
    found = frozenset(word.lower() for word in words(text))
    unknown = found - FOUR_LETTER_WORDS - {"*"}
    if not unknown:
        return found
    known = ", ".join(sorted(FOUR_LETTER_WORDS))
    return Adjusted(
        found - unknown, f"the server does not know {', '.join(sorted(unknown))}; choose from {known}, or * for all"
    )


def client_auth(text: str) -> ClientAuth:
    """Parse need, want or none, ignoring case."""
    try:
        return ClientAuth(text.lower())
    except ValueError:
        raise ValueError("need, want or none") from None


def tls_versions(text: str) -> frozenset[ssl.TLSVersion] | Adjusted:
    """Parse a list of TLS versions. Versions older than 1.2 are dropped with a warning."""
    found = {word.lower() for word in words(text)}
    by_name = {name.lower(): version for name, version in TLS_VERSIONS.items()}
    versions = frozenset(by_name[word] for word in found & by_name.keys())
    if not versions or found - by_name.keys() - _OLD_TLS:
        raise ValueError("TLSv1.2, TLSv1.3 or both with a comma between them")
    if found & _OLD_TLS:
        return Adjusted(versions, "versions older than TLSv1.2 stay off")
    return versions


def tls_version(text: str) -> frozenset[ssl.TLSVersion] | Adjusted:
    """Parse one TLS version, or `TLS` for all supported versions."""
    return frozenset(TLS_VERSIONS.values()) if text.upper() == "TLS" else tls_versions(text)


def ciphers(text: str) -> tuple[str, ...]:
    """Parse a list of standard cipher names, in order of preference."""
    return tuple(word for word in re.split(r"[\s,:]+", text) if word)


def kerberos_rules(text: str) -> str:
    """Validate auth_to_local rules, in the syntax of krb5.conf and Hadoop."""
    kerberos_names.parse_rules(text)
    return text


def auth_providers(text: str) -> frozenset[str]:
    """Parse a list of schemes, given by name or by Apache ZooKeeper's provider class."""
    found = words(text)
    if not found or not all(is_known_provider(word) for word in found):
        raise ValueError("digest, ensemble, ip, sasl or x509")
    return frozenset(_PROVIDERS.get(word.rpartition(".")[2], word) for word in found)


def is_known_provider(text: str) -> bool:
    """Whether `text` is a supported scheme, or the class that provides it in Apache ZooKeeper."""
    return text in _PROVIDERS.values() or text in {_PROVIDERS_PACKAGE + name for name in _PROVIDERS}


def peer_type(text: str) -> str:
    """Parse participant or observer, ignoring case."""
    if text.lower() not in ("participant", "observer"):
        raise ValueError("participant or observer")
    return text.lower()


def log_level(text: str) -> str:
    """Parse a log level by zkstore's or Java's name. In `INFO, CONSOLE`, only the first item is used."""
    level = text.partition(",")[0].strip().lower()
    level = _JAVA_LEVELS.get(level, level)
    if level not in ("debug", "info", "warning", "error"):
        raise ValueError("debug, info, warning or error")
    return level


def url_path(text: str) -> str:
    """Parse a URL path, and drop a trailing slash."""
    if re.fullmatch(r"(/[\w.~-]+)+/?", text, re.ASCII) is None:
        raise ValueError("a path such as /commands")
    return text.removesuffix("/")


def host_names(text: str) -> frozenset[str]:
    """Parse host names into lower case. A name may be given as a URL, as copied from a browser."""
    found = [
        # The group is "*" or the name, such as zk.example.org in https://zk.example.org:8443/.
        re.fullmatch(r"(?:https?://)?(\*|[\w-]+(?:\.[\w-]+)*)\.?(?::\d+)?/?", word, re.ASCII)
        for word in text.lower().replace(",", " ").split()
    ]
    if not all(found):
        raise ValueError("host names with commas between them, such as zk.example.org,zk")
    return frozenset(name[1] for name in found if name)


def metrics_provider(text: str) -> bool | Adjusted:
    """Return whether to open the metrics port. `text` is a boolean, or the class name of a metrics provider.

    `mntr` reports metrics either way.
    """
    with suppress(ValueError):
        return boolean(text)
    name = text.rpartition(".")[2]
    if name != _PROMETHEUS and name not in _PROVIDERS_WITHOUT_PORT:
        return Adjusted(
            False, f"zkstore does not know this class; a name that ends with {_PROMETHEUS} opens a port for Prometheus"
        )
    return name == _PROMETHEUS


def ensemble_secrets(text: str) -> tuple[str, ...]:
    """Parse one or more secrets, each long enough to be unguessable if it is random."""
    found = tuple(re.findall(r"[^,\s]+", text))
    if not found or min(map(len, found)) < _SECRET_LENGTH_MIN:
        raise ValueError(
            f"at least {_SECRET_LENGTH_MIN} characters without blanks and commas, such as `openssl rand -hex 32` "
            "prints; or several such secrets with commas between them"
        )
    return found
