"""Numbers the changes of the servers' folders, so that a host can refuse an older copy of them.

Each folder has the log. A line is `NUMBER CHECKSUM CAUSE`, with the checksum of all servers' folders after that change.
A host demands its own last line, because two copies may reach the same number by different changes.

deploy.sh records the operator's edits in the same way. Such a line has no time, so a copy with those edits gets it too.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from zkstore.provisioning.changes import Changes

NAME: Final = "key-changes"
"""The install.sh of 0.6.0 checks a file of this name, so a copy from that release is refused too."""


def record_edits(files: Changes, folders: Sequence[str]) -> None:
    """Add a line if the operator has edited these folders since the last one."""
    logs = {folder: lines for folder in folders if (lines := _lines(files, folder))}
    checksum = _checksum(files, folders)
    if any(f" {checksum} " not in lines[-1] for lines in logs.values()):
        _append(files, list(logs), f"{checksum} edits")


def record_run(files: Changes, folders: Sequence[str]) -> None:
    """Add a line for this run, if it changes anything. A new client counts, because no older copy could revoke it."""
    if any(not name.endswith(f"/{NAME}") for name in files.pending):
        _append(files, folders, f"{_checksum(files, folders)} init at {datetime.now(UTC).isoformat()}")


def _append(files: Changes, folders: Sequence[str], text: str) -> None:
    logs = {folder: _lines(files, folder) for folder in folders}
    longest = max(logs.values(), key=len)
    for folder, lines in logs.items():
        files.put(f"{folder}/{NAME}", "\n".join([*(lines or longest), f"{len(longest) + 1} {text}\n"]))


def _lines(files: Changes, folder: str) -> list[str]:
    return files.text(f"{folder}/{NAME}", "").splitlines()


def _checksum(files: Changes, folders: Sequence[str]) -> str:
    digest = hashlib.sha256()
    names = (f"{folder}/{name}" for folder in folders for name in files.names_in(folder) if name != NAME)
    for name in sorted(names, key=os.fsencode):
        # A link may lead to another user's file, which `files.read` would refuse.
        content = files.pending[name] if name in files.pending else (files.path / name).read_bytes()
        digest.update(os.fsencode(f"{name}\n") + (content or b""))
    return digest.hexdigest()[:16]
