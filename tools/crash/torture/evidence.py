"""The input of the checks: the workers' journal, and the changes in a server's log.

All workers append to one journal, a line at a time. Its order is therefore the order of their writes, so it can also
stand in for a shared external storage. Times come from the machine's monotonic clock, which no fault changes.
"""

import json
import os
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.apache import txns as apache_txns
from zkstore.model import txns
from zkstore.model.acl import Acl
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import layout
from zkstore.offline.apache.log_index import LogIndex
from zkstore.protocol import segment as segments
from zkstore.storage.directory import locate
from zkstore.storage.log import Log

CREATED: Final = "created"
SET: Final = "set"
DELETED: Final = "deleted"


class JournalEntry(NamedTuple):
    """One line of the journal. `turn` is a unique name that starts with the worker's number."""

    time_s: float
    place: str
    worker: int
    turn: str
    what: str
    facts: dict[str, Any]


class LoggedChange(NamedTuple):
    """A znode was CREATED, SET or DELETED by a session's request, or because that session ended."""

    zxid: int
    session_id: int
    what: str
    path: str
    data: bytes = b""
    is_ephemeral: bool = False


class Violation(NamedTuple):
    """A violated guarantee. Reports count violations by `kind`, and show the first few texts."""

    kind: str
    text: str


class Evidence(NamedTuple):
    """All journal entries and changes at and below one place, oldest first."""

    place: str
    notes: Sequence[JournalEntry]
    changes: Sequence[LoggedChange]

    def noted(self, what: str) -> list[JournalEntry]:
        """Return the journal entries of one kind."""
        return [note for note in self.notes if note.what == what]


class Journal:
    """One process's handle on the shared journal file.

    Attributes:
        notes: the entries of all processes, as of the last `follow`.
    """

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        self._read_bytes = 0
        self.notes: list[JournalEntry] = []

    def write(self, place: str, worker: int, turn: str, what: str, facts: dict[str, Any]) -> None:
        """Append an entry. This takes no lock, because a paused process would keep it."""
        # A killed process may leave half a line, so each entry starts a new one.
        line = json.dumps([time.monotonic(), place, worker, turn, what, facts])
        os.write(self._descriptor, f"\n{line}\n".encode())

    def follow(self) -> list[JournalEntry]:
        """Read and return the new entries."""
        unread = os.pread(self._descriptor, os.fstat(self._descriptor).st_size - self._read_bytes, self._read_bytes)
        whole = unread[: unread.rfind(b"\n") + 1]
        self._read_bytes += len(whole)
        new = [JournalEntry(*json.loads(line)) for line in whole.splitlines() if line.endswith(b"}]")]
        self.notes += new
        return new

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)


class ServerLog:
    """The changes in one server's log. It implements the callbacks that `apache_txns.apply` calls.

    Attributes:
        has_gap: txns are missing, because the server received a snapshot instead.
    """

    def __init__(self) -> None:
        self.changes: list[LoggedChange] = []
        self.has_gap = False
        self._zxid = self._session_id = 0
        self._ephemerals: dict[bytes, int] = {}

    def read_zkstore(self, directory: Path) -> None:
        """Read the log of a stopped zkstore server."""
        log = Log(locate(directory).log, read_only=True)
        try:
            self.has_gap = log.start.zxid > 0
            for segment in log.read(log.start.zxid):
                for zxid, txn in enumerate(segments.txns(segment), segment.first_zxid):
                    self._zxid, self._session_id = zxid, txn.session_id
                    for part in txns.parts_of(txn):
                        self._take(part)
        finally:
            log.close()

    def _take(self, txn: txns.Txn) -> None:
        match txn:
            case txns.CreateTxn():
                self.create(self._zxid, txn.time_ms, txn.path, txn.data, (), txn.owner, -1)
            case txns.SetDataTxn():
                self.set_data(self._zxid, txn.time_ms, txn.path, txn.data, txn.version)
            case txns.DeleteTxn():
                self.delete(self._zxid, txn.path)
            case txns.CloseSessionTxn():
                self.close_session(self._zxid, txn.session_id, txn.paths)

    def read_apache(self, directory: Path) -> None:
        """Read the logs of a stopped Apache server."""
        index = LogIndex(layout.find(directory).logs, lambda _: None)
        index.report.require()
        for zxid, body in index.bodies(0, index.last_zxid()):
            header = apache_txns.header_of(body)
            self.has_gap |= zxid not in (self._zxid + 1, (epoch_of(zxid) << 32) + 1)
            self._zxid, self._session_id = zxid, header.session_id
            apache_txns.apply(self, header, body)

    def create(
        self,
        zxid: int,
        time_ms: int,
        path: bytes,
        data: bytes | None,
        acl: tuple[Acl, ...],
        owner: int,
        parent_cversion: int,
    ) -> None:
        is_ephemeral = owner == self._session_id != 0
        if is_ephemeral:
            self._ephemerals[path] = owner
        self.changes.append(LoggedChange(zxid, self._session_id, CREATED, path.decode(), data or b"", is_ephemeral))

    def delete(self, zxid: int, path: bytes) -> None:
        self._ephemerals.pop(path, None)
        self.changes.append(LoggedChange(zxid, self._session_id, DELETED, path.decode()))

    def set_data(self, zxid: int, time_ms: int, path: bytes, data: bytes | None, version: int) -> None:
        self.changes.append(LoggedChange(zxid, self._session_id, SET, path.decode(), data or b""))

    def close_session(self, zxid: int, session_id: int, paths: Iterable[bytes] | None) -> None:
        for path in [path for path, owner in self._ephemerals.items() if owner == session_id]:
            self.delete(zxid, path)

    def set_acl(self, path: bytes, acl: tuple[Acl, ...], aversion: int) -> None:
        """Do nothing, as no check uses ACLs."""

    def open_session(self, session_id: int, timeout_ms: int) -> None:
        """Do nothing, as no znode changes."""

    def refuse(self, code: int) -> None:
        """Do nothing, as no znode changes."""
