"""A profile: a TOML file that names an ensemble's servers, and how to log in there. `zkstore init` writes them."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any, Final, NamedTuple
lazy import tomllib

from zkstore.client import connect_string
from zkstore.common import decoding, file_status
from zkstore.errors import ConfigError
lazy from zkstore.client.auth_file import read_auth_file
lazy from zkstore.client.session.connection import TlsDialler, dial_tcp
lazy from zkstore.client.session.tls_files import TlsFiles

VARIABLE: Final = "ZKSTORE_PROFILE"
FILE_NAME: Final = "profile.toml"
TLS_PORT: Final = 2281

_BYTES_MAX: Final = 1 << 20
_EXAMPLES: Final = {
    "server": '"zk1:2281,zk2:2281"',
    "auth": '"digest:user:password"',
    "tls": "true",
    "ca": '"ca.pem"',
    "cert": '"client.pem"',
    "key": '"client.key"',
    "admin_port": "8080",
}


class Profile(NamedTuple):
    """The content of the profile at `path`. The other fields are named after the commands' options."""

    path: Path
    server: str | None = None
    auth: tuple[tuple[str, bytes], ...] = ()
    tls: bool = False
    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    admin_port: int | None = None

    @property
    def local_server(self) -> str:
        """The address to use if nothing names a server."""
        return f"localhost:{TLS_PORT if self.tls else connect_string.PORT}"


def read_profile(
    path: str | os.PathLike[str] | None = None, *, auth_file: str | os.PathLike[str] | None = None
) -> dict[str, Any]:
    """Read a profile, the file of connection settings that `zkstore init` writes for a client.

    Returns a dict with the arguments `servers`, `auth` and `dial` for `connect`.

        with connect_blocking(**read_profile("client-shop")) as client:
            data, stat = client.get("/shop")

    `path` is the profile's file, or the folder that contains it. The default comes from the environment variable
    ZKSTORE_PROFILE. The logins in `auth_file` replace the profile's own, as with the commands' `--auth-file`.
    Raises ConfigError if a file cannot be read or is invalid.
    """
    path = path or os.environ.get(VARIABLE)
    if not path:
        raise ConfigError(f"no profile is named; pass its path, or set {VARIABLE}")
    profile = load(path)
    dial = TlsDialler(TlsFiles(profile.ca, profile.cert, profile.key).context) if profile.tls else dial_tcp
    auth = profile.auth if auth_file is None else tuple(read_auth_file(auth_file))
    return {"servers": profile.server or profile.local_server, "auth": auth, "dial": dial}


def load(name: str | os.PathLike[str]) -> Profile:
    """Read a profile, given its file or its folder. Raises ConfigError, whose message never contains a password."""
    path = Path(os.path.expanduser(name))  # noqa: PTH111 - pathlib raises if it does not know the user
    try:
        path = path / FILE_NAME if file_status.is_dir(path) else path
        with path.open("rb") as file:
            content = file.read(_BYTES_MAX + 1)
    except OSError as error:
        advice = "name a client's folder that `zkstore init` wrote, or its profile"
        # Do not advise loosening the parent folder's permissions: it may be /etc, or hold the ensemble's keys.
        if isinstance(error, PermissionError):
            advice = "run this as its owner, or give this user a copy of the profile and the files that it names"
        raise ConfigError(f"{path.absolute()}: cannot be read ({error.strerror}); {advice}") from None

    fields = {}
    for written, value in _table(content, path).items():
        key = written.replace("-", "_")
        if key not in _EXAMPLES:
            raise ConfigError(f"{path}: there is no setting {written[:40]!r}; a profile has {', '.join(_EXAMPLES)}")
        try:
            fields[key] = _value(key, value, path.parent)
        except ConfigError as error:
            raise ConfigError(f"{path}: {written}: {error}") from None

    if "key" in fields and "cert" not in fields:
        raise ConfigError(f"{path}: a key needs its certificate; add cert = {_EXAMPLES['cert']}")
    if "ca" in fields or "cert" in fields:
        fields.setdefault("tls", True)
        if not fields["tls"]:
            raise ConfigError(f"{path}: tls = false contradicts ca and cert; to use them, remove tls = false")
    return Profile(path, **fields)


def _table(content: bytes, path: Path) -> dict[str, Any]:
    why = "it has no settings"
    try:
        if len(content) > _BYTES_MAX:
            why = "it is too long"
        elif table := tomllib.loads("\n".join(decoding.lines(decoding.decode(content, path)))):
            return table
    except (ValueError, RecursionError) as error:
        why = str(error)
    raise ConfigError(f"{path}: not a profile: {why}; write TOML, with lines such as server = {_EXAMPLES['server']}")


def _value(key: str, value: object, folder: Path) -> Any:
    """Validate one setting, and return it as its field in `Profile`. File names are relative to `folder`."""
    items = value if isinstance(value, list) else [value]
    texts = [each for each in items if isinstance(each, str) and each and "\0" not in each]
    if not all(map(decoding.is_valid, texts)):
        raise ConfigError("this is not UTF-8; save the file as UTF-8 text")
    is_all_text = texts == items
    match key, value:
        case "server", _ if is_all_text:
            return str(connect_string.parse(",".join(texts)))
        case "auth", _ if is_all_text and all(re.match(r"[\w.+-]+:", each) for each in texts):  # such as "digest:"
            return tuple((scheme, rest.encode()) for scheme, _, rest in (each.partition(":") for each in texts))
        case "ca" | "cert" | "key", str() if texts:
            file = folder / os.path.expanduser(texts[0])  # noqa: PTH111
            if not os.access(file, os.R_OK):
                raise ConfigError(f"{file.absolute()} is missing, or this user may not read it; copy the whole folder")
            return file
        case "tls", bool():
            return value
        case "admin_port", int(port) if port is not True and 0 < port < 1 << 16:  # A bool is an int, too.
            return port
    raise ConfigError(f"give a value such as {_EXAMPLES[key]}")
