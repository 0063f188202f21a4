"""A file of logins, with one on each line: `digest:user:password` or `sasl:user:password`.

Everything after the first colon is the credential, including trailing spaces. Lines that begin with # are comments.
Messages never contain a credential.
"""

import logging
import os
import re
import stat
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import BinaryIO, Final

from zkstore.common import decoding
from zkstore.errors import ConfigError

FORM: Final = "SCHEME:CREDENTIAL, as digest:user:password is"
_LINE: Final = re.compile(r"([\w.+-]+):(.*)", re.DOTALL)  # "digest:bob:secret" gives "digest" and "bob:secret".
_BYTES_MAX: Final = 1 << 20

type Warn = Callable[[str], object]


def read_auth_file(path: str | os.PathLike[str]) -> list[tuple[str, bytes]]:
    """Read a file of logins, as the commands' `--auth-file` does. Returns the argument `auth` for `connect`.

        with connect_blocking("zk1:2181", auth=read_auth_file("web.auth")) as client:
            data, stat = client.get("/shop")

    Raises ConfigError if the file cannot be read or is invalid.
    """
    return from_path(os.fspath(path), logging.getLogger(__name__).warning)


def from_path(name: str, warn: Warn) -> list[tuple[str, bytes]]:
    """Return the logins in a file. Raises ConfigError, as do the functions below."""
    try:
        with Path(name).open("rb") as file:
            return from_stream(file, name, warn)
    except OSError as error:
        raise ConfigError(f"{name}: cannot be read ({error.strerror})") from None


def from_stream(file: BinaryIO, name: str, warn: Warn) -> list[tuple[str, bytes]]:
    content = file.read(_BYTES_MAX + 1)
    if len(content) > _BYTES_MAX:
        raise ConfigError(f"{name}: too long for a file of credentials; each line is {FORM}")
    logins = from_lines(decoding.lines(decoding.decode(content, name)), name, warn)
    if not logins:
        raise ConfigError(f"{name}: there is no credential in it; give lines of {FORM}")
    warn_if_readable_by_others(os.fstat(file.fileno()), name, warn)
    return logins


def from_lines(lines: Sequence[str], name: str, warn: Warn) -> list[tuple[str, bytes]]:
    logins = []
    for number, line in enumerate(lines, 1):
        text = line.lstrip(" \t\ufeff")  # Concatenated files can have a byte-order mark on any line.
        if not text or text.startswith("#"):
            continue
        if not decoding.is_valid(text):
            raise ConfigError(f"{name}, line {number}: this is not UTF-8; save the file as UTF-8 text")
        match = _LINE.fullmatch(text)
        if match is None:
            raise ConfigError(f"{name}, line {number}: this is not {FORM}")
        if text.endswith((" ", "\t")):
            warn(f"{name}, line {number} ends with whitespace, which is part of the password")
        scheme, credential = match.groups()
        logins.append((scheme, credential.encode()))
    return logins


def warn_if_readable_by_others(status: os.stat_result, name: str, warn: Warn) -> None:
    """Warn if other users may read a file that holds a password."""
    if stat.S_ISREG(status.st_mode) and status.st_mode & (stat.S_IRGRP | stat.S_IROTH):
        warn(f"{name} can be read by other users; run chmod 600 on it")
