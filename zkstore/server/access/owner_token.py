"""The token that proves a server's owner (`net.locality`), and where the server leaves it for those who may read it.

    owner-token   the token alone, for scripts
    owner-link    the address of the page with the token in it, if the server has an HTTP port

Both lie in the data directory. Each start makes a new token, so neither file has to outlive a crash.
"""

from __future__ import annotations

import logging
import os
import secrets
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.net.local_sockets import is_loopback
from zkstore.storage.durable_files import private

logger = logging.getLogger(__name__)

TOKEN_FILE: Final = "owner-token"
LINK_FILE: Final = "owner-link"
IN_IMAGE: Final = "IN_ZKSTORE_IMAGE"
"""The container image sets this variable for its server, which an init process may have started."""
_BYTES_MAX: Final = 1000


def new() -> str:
    """A token that nobody can guess, and that a double click selects whole."""
    return secrets.token_hex(24)


def link(host: str, port: int, token: str, *, is_secure: bool = False) -> str:
    """The link to the page at a listener; "" where it has no loopback address, from which alone the token counts."""
    host = "127.0.0.1" if host in ("0.0.0.0", "::") else host
    where = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return f"http{'s' if is_secure else ''}://{where}/?token={token}" if is_loopback(host) else ""


def is_in_container() -> bool:
    """Whether this is a container's main program. All that it prints goes to a log, even at a terminal (`-t`)."""
    return os.getpid() == 1 or IN_IMAGE in os.environ


def show_at_terminal(line: str) -> bool:
    """Print a line with the token in it, if this process has a terminal that no log reads. Returns whether it has."""
    terminals = [stream for stream in (sys.stderr, sys.stdout) if stream is not None and stream.isatty()]
    for stream in () if is_in_container() else terminals:
        with suppress(OSError):
            print(line, file=stream, flush=True)
            return True
    return False


def leave(data_dir: Path, token: str, link: str) -> None:
    """Replace the files. The server must hold the directory's lock; it goes on where they cannot be written."""
    try:
        for name in (TOKEN_FILE, LINK_FILE):
            (data_dir / name).unlink(missing_ok=True)
        for name, text in ((TOKEN_FILE, token), (LINK_FILE, link)):
            if text:
                with open(data_dir / name, "x", opener=private) as file:
                    file.write(f"{text}\n")
    except OSError as error:
        logger.warning("%s: cannot write the owner's token for `zkstore link`: %s", data_dir, error.strerror)


def read(path: Path, *, user: int | None = None) -> str:
    """The content of one of the files; "" if it does not belong to `user`. Raises OSError.

    Root sends what it reads here to another user's process, so that user must not be able to point it elsewhere.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        is_theirs = user in (None, os.fstat(descriptor).st_uid)
        return os.read(descriptor, _BYTES_MAX).decode(errors="replace").strip() if is_theirs else ""
    finally:
        os.close(descriptor)
