"""Formats audit events, and writes them to a rotating file or to the server's log.

The event loop formats the lines, so that clients cannot write faster than their lines are produced. A thread writes
the lines, so that a slow disk does not delay clients. No line may be dropped, so clients do wait once a thousand
batches are queued. If the file's disk hangs or fails, further lines go to the server's log instead.
"""

import getpass
import logging
import os
import sys
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from functools import lru_cache
from logging.handlers import RotatingFileHandler
from pathlib import Path
from queue import Empty, Full, Queue
from typing import Final

from zkstore.common.slicing import batches
from zkstore.errors import StorageError
from zkstore.model.acl import Identity
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, escape_line, shorten
from zkstore.model.identity_names import shown_name
from zkstore.model.integers import hex_text
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.server.audit.events import AuditEvent, events
from zkstore.server.config.config import Config
from zkstore.server.runtime.logs import Lines
from zkstore.storage.durable_files import make_directory, owner_only_opener

logger = logging.getLogger(__name__)
logger.setLevel(logging.INFO)  # A higher zkstore.logLevel must not drop audit lines.

FILE_BYTES_MAX: Final = 10 << 20
FILES_KEPT: Final = 10

_QUEUE_MAX: Final = 1000
_LINES_AT_ONCE: Final = 2048  # Each write waits for the GIL several times, so queued batches are written together.
_CLOSE_STALL_S: Final = 3.0
_STALL_S: Final = 0.25
_FIELD_CHARACTERS_MAX: Final = MESSAGE_CHARACTERS_MAX // 4  # Three such fields fit into one log message.
_PATHS_AT: Final = AuditEvent._fields.index("paths")
_SOURCE: Final = "audit.Slf4jAuditLogger"


def opened(config: Config) -> closing[AuditLog]:
    """Open a server's audit log for the duration of the context."""
    return closing(AuditLog(None if config.audit_file is None else config.data_dir / config.audit_file))


class AuditLog:
    """Writes clients' changes to `path`, or to the server's log if `path` is None."""

    def __init__(self, path: Path | None) -> None:
        self._file = None if path is None else _RotatingFile(path)
        self._user = _process_user()
        self._has_server_started = False
        self._is_stalled = False
        self._queue: Queue[list[str] | None] = Queue(_QUEUE_MAX)
        self._writing: list[str] = []  # the lines that the thread has taken, and not yet written
        self._thread = threading.Thread(target=self._run, name="audit log", daemon=True)
        self._thread.start()

    def begin(self, replica: ReplicaState) -> None:
        """Log the server's start, and subscribe to the replica's writes.

        The data directory exists by now, so this also creates the log file's directory.
        """
        self._has_server_started = True
        if self._file is not None:
            with suppress(StorageError):  # Writing the first line will report the error.
                make_directory(Path(self._file.baseFilename).parent)
        self.record(AuditEvent("serverStart"))
        replica.audit = self

    def __call__(self, proposals: Sequence[Proposal], *, has_failed: bool = False) -> None:
        """Queue the lines for these finished writes."""
        self._put(events(proposals, has_failed=has_failed))

    def record(self, event: AuditEvent) -> None:
        """Queue the line for an operator's command."""
        self._put([event])

    def _put(self, found: Iterable[AuditEvent]) -> None:
        batch = lines(found, time.time(), self._user)
        if not batch:
            return
        try:
            self._queue.put(batch, timeout=0 if self._is_stalled else _STALL_S)
            self._is_stalled = False
        except Full:
            if not self._is_stalled:
                logger.warning("the audit log does not keep up, so its next lines follow here")
            self._is_stalled = True
            _log_lines(batch)

    def close(self) -> None:
        """Flush the queue, after logging that the server stops or that it failed to start."""
        if self._has_server_started:
            last = AuditEvent("serverStop", result="invoked")
        else:
            last = AuditEvent("serverStart", result="failure")

        if not self._finish_writing(lines([last], time.time(), self._user)):
            self._move_rest_to_log()
        elif self._file is not None:
            with suppress(OSError):  # Only a failed write leaves lines to flush, and the server's log has those.
                self._file.close()

    def _finish_writing(self, last: list[str]) -> bool:
        """Have the thread write the `last` lines and then exit. Return False if the thread hangs."""
        self._queue.maxsize = 0  # Lift the queue's limit, so that these last entries need not wait for room.
        self._queue.put(last)
        self._queue.put(None)

        # The thread replaces `_writing` after each write. If the list is still the same after a timeout, the thread
        # hangs.
        writing = None
        while self._thread.is_alive() and writing is not self._writing:
            writing = self._writing
            self._thread.join(_CLOSE_STALL_S)
        return not self._thread.is_alive()

    def _move_rest_to_log(self) -> None:
        logger.warning("the audit log stands still, so its last lines follow here")
        if self._file is not None:
            self._file.abandon()
        _log_lines(self._writing)
        with suppress(Empty):
            while batch := self._queue.get_nowait():
                _log_lines(batch)
        self._queue.put(None)  # The loop above may have taken the None that ends the thread.

    def _run(self) -> None:
        while (batch := self._queue.get()) is not None:
            self._writing += batch
            if self._queue.empty() or len(self._writing) >= _LINES_AT_ONCE:
                self._write(self._writing)
                self._writing = []
        self._write(self._writing)

    def _write(self, batch: list[str]) -> None:
        if not batch:
            return
        if self._file is not None:
            self._file.write("\n".join(batch))
        if self._file is None or self._file.has_failed:
            _log_lines(batch)


def _log_lines(batch: list[str]) -> None:
    """Write lines to the server's log, without their time, level and source, which that log adds itself."""
    for some in batches(batch, _LINES_AT_ONCE):
        logger.info(Lines(each.partition(": ")[2] for each in some))


class _RotatingFile(RotatingFileHandler):
    """The audit log file. Full files are kept beside it, with the suffixes .1 to .10."""

    def __init__(self, path: Path) -> None:
        super().__init__(
            path, maxBytes=FILE_BYTES_MAX, backupCount=FILES_KEPT, encoding="utf-8", errors="replace", delay=True
        )
        self.has_failed = False
        self._previous_write_failed = False

    def _open(self):  # type: ignore[no-untyped-def]
        return open(self.baseFilename, self.mode, encoding=self.encoding, errors=self.errors, opener=owner_only_opener)

    def write(self, text: str) -> None:
        """Append `text`, which consists of whole lines, and set `has_failed`."""
        self._previous_write_failed, self.has_failed = self.has_failed, False
        self._close_if_moved()
        self.emit(logging.LogRecord(__name__, logging.INFO, "", 0, text, None, None))

    def _close_if_moved(self) -> None:
        """Close a file that a program such as logrotate has renamed or deleted, so that `emit` opens a new one."""
        stream = self.stream
        if stream is None:
            return
        with suppress(OSError):
            if os.path.samestat(os.fstat(stream.fileno()), Path(self.baseFilename).stat()):
                return
        self.stream = None
        with suppress(OSError):
            stream.close()

    def flush(self) -> None:
        """Flush without taking the handler's lock, because `logging` would wait for that lock at exit.

        This is safe, since only one thread writes.
        """
        if self.stream is not None:
            self.stream.flush()

    def abandon(self) -> None:
        """Forget a file on which the thread hangs, so that nothing flushes it at exit."""
        self.stream = None

    def handleError(self, _: logging.LogRecord) -> None:
        """Report a write error once per outage."""
        self.has_failed = True
        if not self._previous_write_failed:
            logger.error("%s cannot be written, so its lines follow here: %s", self.baseFilename, sys.exc_info()[1])


def lines(found: Iterable[AuditEvent], time_s: float, own_name: str) -> list[str]:
    """Format events as ZooKeeper's audit logger does.

    User-supplied text is escaped, so that it cannot leave its line or field. A long field is shortened in the middle;
    otherwise one request could rotate all other lines out of the files.
    """
    stamp = f"{_second(int(time_s))},{int(time_s * 1000) % 1000:03}"
    made: list[str] = []
    previous = None
    head = ""
    tail = ""
    for event in found:
        others = event[:_PATHS_AT], event[_PATHS_AT + 1 :]  # all fields but `paths`
        if others != previous:  # The lines of a busy client differ only in their paths, so the rest is reused.
            previous = others
            head = f"{stamp} {_before_path(event, own_name)}"
            tail = _after_path(event)
        for path in event.paths:
            made.append(f"{head}\tznode={_field(path.decode('utf-8', 'replace'))}{tail}")
        if not event.paths:
            made.append(head + tail)
    return made


def _before_path(event: AuditEvent, own_name: str) -> str:
    level = "ERROR" if event.result == "failure" else "INFO"
    session = "" if event.session_id is None else f"session={hex_text(event.session_id)}\t"
    user = _users(event.identities) if event.identities else own_name
    if event.user is not None:
        user = _field(event.user)
    address = "" if event.address is None else f"\tip={event.address}"
    return f"{level} {_SOURCE}: {session}user={user}{address}\toperation={event.operation}"


def _after_path(event: AuditEvent) -> str:
    znode_type = "" if event.znode_type is None else f"\tznode_type={event.znode_type}"
    acl = "" if event.acl is None else f"\tacl={_field(event.acl)}"
    target = "" if event.target is None else f"\ttarget={_field(event.target)}"
    behind = "" if event.forwarded_for is None else f"\tforwarded_for={event.forwarded_for}"
    return f"{znode_type}{acl}{target}{behind}\tresult={event.result}"


@lru_cache(maxsize=1)
def _second(time_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time_s))


@lru_cache(maxsize=8)  # Small, because one key can take megabytes.
def _users(identities: tuple[Identity, ...]) -> str:
    return _field(",".join(shorten(shown_name(identity)) for identity in identities))


def _field(text: str) -> str:
    return escape_line(shorten(text, _FIELD_CHARACTERS_MAX))


def _process_user() -> str:
    """Return the name of this process's user, or its uid if it has no name, as in some containers."""
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())
