"""The token that authenticates a server's owner (see `net.locality`), and the files that store it.

    owner-token   the bare token, for scripts
    owner-link    the web UI's URL with the token in it, if the server has an HTTP port

Both files are in the data directory. Each start generates a new token, so neither file has to survive a crash.
"""

import logging
import os
import secrets
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.net.local_sockets import is_loopback
from zkstore.storage.durable_files import owner_only_opener

logger = logging.getLogger(__name__)

TOKEN_FILE: Final = "owner-token"
LINK_FILE: Final = "owner-link"
IN_IMAGE: Final = "IN_ZKSTORE_IMAGE"
"""The container image sets this variable. Checking for PID 1 would miss a server that an init process started."""
_BYTES_MAX: Final = 1000


def new() -> str:
    """Generate a random token. It is hexadecimal, so that a double click selects all of it."""
    return secrets.token_hex(24)


def link(host: str, port: int, token: str, *, is_secure: bool = False) -> str:
    """Return the web UI's URL for a listener, with the token in it.

    The token works only over loopback, so return "" for a listener that cannot be reached that way.
    """
    host = "127.0.0.1" if host in ("0.0.0.0", "::") else host
    where = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    scheme = "https" if is_secure else "http"
    return f"{scheme}://{where}/?token={token}" if is_loopback(host) else ""


def is_in_container() -> bool:
    """Return whether this is a container's main program, whose output is logged even with a terminal (`-t`)."""
    return os.getpid() == 1 or IN_IMAGE in os.environ


def show_at_terminal(line: str) -> bool:
    """Print a line that contains the token, but only to a terminal that is not logged. Return whether it printed."""
    terminals = [stream for stream in (sys.stderr, sys.stdout) if stream is not None and stream.isatty()]
    if is_in_container():
        return False
    for stream in terminals:
        with suppress(OSError):
            print(line, file=stream, flush=True)
            return True
    return False


def write_files(data_dir: Path, token: str, link: str) -> None:
    """Replace both files. The caller must hold the directory's lock. A failure is only logged."""
    try:
        for name in (TOKEN_FILE, LINK_FILE):
            (data_dir / name).unlink(missing_ok=True)
        for name, text in ((TOKEN_FILE, token), (LINK_FILE, link)):
            if text:
                with open(data_dir / name, "x", opener=owner_only_opener) as file:
                    file.write(f"{text}\n")
    except OSError as error:
        logger.warning("%s: cannot write the owner's token for `zkstore link`: %s", data_dir, error.strerror)


def read(path: Path, *, user: int | None = None) -> str:
    """Return the content of one of the files, or "" if `user` does not own it. Raises OSError.

    Without `user`, any owner is accepted. A command that runs as root sends the token to a server that runs as `user`.
    So that user must not be able to make root read another file, by a symbolic or a hard link.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        is_theirs = user in (None, os.fstat(descriptor).st_uid)
        return os.read(descriptor, _BYTES_MAX).decode(errors="replace").strip() if is_theirs else ""
    finally:
        os.close(descriptor)
