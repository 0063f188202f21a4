"""Keeps compiled units in the user's cache directory, so that no install builds what an earlier one has built.

An entry is a checksum and an object file. If the cache is damaged, read-only or writable by other users, the build does
without it.
"""

import os
import tempfile
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Final

BYTES_MAX: Final = 64 << 20


def directory() -> Path | None:
    """Return the cache's directory, which is created if need be, or None if this user has no private one."""
    with suppress(OSError, RuntimeError):  # RuntimeError means a user without a home.
        base = Path(os.environ.get("XDG_CACHE_HOME", ""))
        if not base.is_absolute():
            base = Path.home() / ".cache"
        path = base / "zkstore" / "native"
        # Under sudo, the home directory can belong to another user, who could not use directories that root creates.
        nearest_existing = next(filter(Path.exists, path.absolute().parents))
        if nearest_existing.stat().st_uid in (0, os.geteuid()):
            path.mkdir(0o700, parents=True, exist_ok=True)
            return path if _is_private(path.lstat()) else None
    return None


def read(entry: Path) -> bytes | None:
    """Return what was stored in this entry, or None if it is missing or cannot be trusted."""
    with suppress(OSError), entry.open("rb") as file:
        checksum = file.read(sha256().digest_size)
        content = file.read(BYTES_MAX)
        if _is_private(os.fstat(file.fileno())) and checksum == _checksum(entry, content):
            with suppress(OSError):
                os.utime(entry)  # `write` treats the modification time as the time of the last use.
            return content
    return None


def write(entry: Path, content: bytes) -> None:
    """Store an entry if that is possible, and remove the least recently used ones beyond BYTES_MAX."""
    with suppress(OSError):
        with tempfile.NamedTemporaryFile(dir=entry.parent, delete=False) as file:
            file.write(_checksum(entry, content) + content)
        Path(file.name).replace(entry)
        kept_bytes = 0
        for each in sorted(entry.parent.iterdir(), key=lambda each: -each.lstat().st_mtime_ns):
            kept_bytes += each.lstat().st_size
            if kept_bytes > BYTES_MAX:
                each.unlink()


def _checksum(entry: Path, content: bytes) -> bytes:
    return sha256(entry.name.encode() + content).digest()


def _is_private(status: os.stat_result) -> bool:
    """Return whether this user owns the file, and neither its group nor others may write to it."""
    return status.st_uid == os.geteuid() and not status.st_mode & 0o022
