"""Numbers the changes of the servers' folders, so that a host can refuse an outdated copy of its folder.

Each server's folder has a log of the changes. A line is `NUMBER CHECKSUM CAUSE`, where the checksum covers all servers'
folders after that change. A host accepts a folder only if its log contains the last line that the host has installed.
Comparing only the number is not enough, because two copies of the operator's folder may reach the same number by
different changes.

deploy.sh records the operator's manual edits in the same way. Such a line has no timestamp, so two copies with the same
edits get the same line.
"""

import hashlib
import os
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from zkstore.provisioning.changes import Changes

NAME: Final = "key-changes"
"""The log's file name, which install.sh knows too."""


def record_edits(files: Changes, folders: Sequence[str]) -> None:
    """Add a line to the logs if the operator has edited these folders since the last line."""
    all_logs = {folder: _lines(files, folder) for folder in folders}
    logs = {folder: lines for folder, lines in all_logs.items() if lines}
    checksum = _checksum(files, folders)
    if any(f" {checksum} " not in lines[-1] for lines in logs.values()):
        _append(files, list(logs), f"{checksum} edits")


def record_run(files: Changes, folders: Sequence[str]) -> None:
    """Add a line for this run, if it changes any file.

    A new client also counts, because an older copy of the operator's folder could not revoke that client's certificate.
    """
    if any(not name.endswith(f"/{NAME}") for name in files.pending):
        _append(files, folders, f"{_checksum(files, folders)} init at {datetime.now(UTC).isoformat()}")


def _append(files: Changes, folders: Sequence[str], text: str) -> None:
    logs = {folder: _lines(files, folder) for folder in folders}
    longest = max(logs.values(), key=len)
    new_line = f"{len(longest) + 1} {text}\n"
    for folder, lines in logs.items():
        earlier_lines = lines or longest  # A folder without a log starts with a copy of the longest log.
        files.put(f"{folder}/{NAME}", "\n".join([*earlier_lines, new_line]))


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
