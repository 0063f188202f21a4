"""The file `log-end`: a second record of where the log ends, so that a start notices a log that has lost its end.

A chain of segments shows every gap, but not that its end is missing. After a partial restore or a lost write, the log's
files may be sound and yet lack the newest txns.

The marker is overwritten after each append, and is not synced. So it may be behind the log, but it is never ahead. A
marker that is missing, blank or from another log is ignored. `zkstore manual formats` has the layout.

For example, an operator puts yesterday's copy of `log/` back. That log ends at zxid 500 and passes all its own checks.
The marker says 800, so recovery reports damage instead of silently dropping 300 acknowledged txns.
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple, Protocol

from zkstore.common import system
from zkstore.common.checksum import crc32
from zkstore.errors import DamageError, StorageError
from zkstore.native import compiled, use_compiled
from zkstore.storage.durable_files import owner_only_opener, replace_file, storage_errors, unreadable
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.marker_writer import MarkerWriter
from zkstore.storage.segment_chain import ADVICE, RewrittenRange, SegmentEnd

NAME: Final = "log-end"

_MAGIC: Final = b"zkE1"
_FIELDS: Final = Struct(">4s16sqqqI")  # the magic number, then the fields of `LogEnd`
_BLANK: Final = bytes(_FIELDS.size + 4)  # A CRC of 4 bytes follows the fields.


class LogEnd(NamedTuple):
    """The content of the marker: the log's id, a member's epochs, and the end of the newest segment."""

    store_id: bytes
    accepted_epoch: int
    current_epoch: int
    zxid: int
    crc: int

    def is_ahead_of(self, store_id: bytes | None, zxid: int) -> bool:
        """Return whether this marker belongs to the log `store_id`, and is beyond `zxid`.

        A `store_id` of None matches any log.
        """
        return store_id in (None, self.store_id) and zxid < self.zxid


class MarkedLog(Protocol):
    """What `check` reads of a log."""

    path: Path
    start: SegmentEnd
    end: SegmentEnd
    rewritten: RewrittenRange | None

    @property
    def store_id(self) -> bytes | None: ...
    @property
    def ensemble_id(self) -> bytes | None: ...
    @property
    def epochs(self) -> Epochs: ...


def read(root: Path) -> LogEnd | None:
    """Return the marker of a data directory, if it has one.

    Raises DamageError, or StorageError if the file cannot be accessed.
    """
    try:
        content = (root / NAME).read_bytes()[: len(_BLANK)]
    except FileNotFoundError:
        return None
    except OSError as error:
        raise unreadable(error, DamageError(f"cannot be read ({error.strerror})", where=root / NAME)) from error
    if not any(content):
        return None
    if not content.startswith(_MAGIC) or content[_FIELDS.size :] != crc32(content[: _FIELDS.size]).to_bytes(4):
        raise DamageError("this marker of the log's end does not match its checksum", where=root / NAME)
    _magic, *fields = _FIELDS.unpack_from(content)
    return LogEnd(*fields)


def check(marked: LogEnd | None, log: MarkedLog, crc_at: Callable[[int], int | None]) -> DamageError | None:
    """Return the damage if the log lacks something that it had when the marker was written."""
    if marked is None or marked.store_id != log.store_id:
        return None
    problem = ""
    is_rewritten = log.rewritten is not None and log.rewritten.contains(marked.zxid)
    if marked.is_ahead_of(log.store_id, log.end.zxid):
        problem = f"ends at {log.end.zxid:#x}, but had reached {marked.zxid:#x}, so acknowledged writes are missing"
    elif log.epochs.accepted < marked.accepted_epoch or log.epochs.current < marked.current_epoch:
        problem = f"has forgotten this member's part in the election of epoch {marked.accepted_epoch:#x}"
    # An older release does not update the marker when it truncates a member's log, or when `zkstore forget` rewrites
    # segments. The marker's CRC is then outdated, although the log is sound. So CRCs are compared only on a standalone
    # server, outside a rewritten range, and if the marked segment has not been purged.
    elif log.ensemble_id is None and marked.zxid > log.start.zxid and not is_rewritten:
        with suppress(DamageError):  # A replay finds the damage that matters.
            if crc_at(marked.zxid) != marked.crc:
                problem = f"does not have the txn {marked.zxid:#x} that this server wrote"
    text = f"the log {problem}. One of its files was replaced by an older or a foreign one, or the disk lost a write"
    return DamageError(text, where=log.path, advice=ADVICE) if problem else None


@compiled
class EndMarker:
    """Writes the marker in `root` for the log in `log_path`, once it is opened by `reopen`.

    Once it is open, only `clear` raises, because a marker that lags does no harm.
    """

    __slots__ = ("_content", "_descriptor", "_lock", "_path", "_store_id", "_writer")

    def __init__(self, root: Path, log_path: Path, store_id: bytes) -> None:
        self._path = root / NAME
        self._store_id = store_id
        self._content = _BLANK
        self._descriptor = -1
        self._lock = threading.Lock()
        self._writer: MarkerWriter | None = None
        # If the log has a disk of its own, appends must not wait for the data disk. So a thread writes the marker.
        if root.stat().st_dev != log_path.stat().st_dev:
            self._writer = MarkerWriter(self._path, self._store_in_background, pauses_max=1)

    @compiled
    def write(self, epochs: Epochs, end: SegmentEnd) -> None:
        """Record what the log durably holds."""
        fields = _FIELDS.pack(_MAGIC, self._store_id, epochs.accepted, epochs.current, end.zxid, end.crc)
        self._content = fields + crc32(fields).to_bytes(4)
        if self._writer is None:
            self._store()
        else:
            self._writer.set(self._writer.value + 1)  # Any new value makes the thread write `_content`.

    def clear(self) -> None:
        """Blank the marker durably, before the log's end or its epochs are lowered. Raises StorageError."""
        with self._lock, storage_errors(self._path), suppress(FileNotFoundError):
            self._content = _BLANK
            with self._path.open("r+b", buffering=0) as file:
                file.write(_BLANK)
                system.sync_data(file.fileno())

    def reopen(self) -> None:
        """Open the file, and create it if it is gone. Ignore errors, so that a server can start on a full disk."""
        with self._lock, suppress(OSError, StorageError):
            if not os.path.lexists(self._path):  # After a power cut, a file that was never synced may hold stale bytes.
                replace_file(self._path, _BLANK)
            descriptor = owner_only_opener(str(self._path), os.O_WRONLY | os.O_CREAT)
            self._close_file()
            self._descriptor = descriptor

    def close(self) -> None:
        """Write what is pending, and close the file. Closing twice is harmless."""
        if self._writer is not None:
            self._writer.close()
        with self._lock:
            self._close_file()

    def _store_in_background(self, count: int) -> None:
        with self._lock:
            self._store()

    @compiled
    def _store(self) -> None:
        try:
            os.pwrite(self._descriptor, self._content, 0)
        except OSError:
            return

    def _close_file(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1


use_compiled(__name__)
