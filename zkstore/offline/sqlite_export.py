"""Writes a source's znodes, sessions and changes to an SQLite database; see `zkstore manual analyse-files`."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

from zkstore.common import file_status
from zkstore.common.progress import CountReport, Progress, Stage
from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.model.identity_names import shown_id
from zkstore.model.integers import hex_text
from zkstore.model.paths import ROOT, parent_of, text_of
from zkstore.model.sessions import without_tombstones
from zkstore.model.txns import CloseSessionTxn, MultiTxn, parts_of, paths_of
from zkstore.offline.archives import head_of
from zkstore.offline.backup.atomic_files import atomic_write
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.placeholders import ForgottenZnodes
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.txn_listing import TXN_TYPE_NAMES
from zkstore.offline.inspection.view import View
from zkstore.offline.inspection.znode_versions import SessionLifetime, SessionTracker

_SCHEMA: Final = """
PRAGMA journal_mode = OFF;
PRAGMA synchronous = OFF;
CREATE TABLE znodes (
    path TEXT, parent TEXT, data, acl TEXT, czxid INTEGER, mzxid INTEGER, ctime_ms INTEGER, mtime_ms INTEGER,
    version INTEGER, cversion INTEGER, aversion INTEGER, ephemeral_owner TEXT, data_length INTEGER,
    num_children INTEGER, pzxid INTEGER
);
CREATE TABLE sessions (
    session TEXT PRIMARY KEY, address TEXT, timeout_ms INTEGER, opened_zxid INTEGER, opened_ms INTEGER,
    closed_zxid INTEGER, closed_ms INTEGER, state TEXT
);
CREATE TABLE changes (
    zxid INTEGER, part INTEGER, time_ms INTEGER, session TEXT, address TEXT, cxid INTEGER, type TEXT, path TEXT, data,
    data_length INTEGER, version INTEGER, acl TEXT, error INTEGER
);
"""
_INDEX: Final = "CREATE INDEX znodes_by_path ON znodes (path)"
_INSERT_ZNODE: Final = "INSERT INTO znodes VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_INSERT_CHANGE: Final = "INSERT INTO changes VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_INSERT_SESSION: Final = "REPLACE INTO sessions VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
_PROGRESS_TXNS: Final = 8192


def write(source: Source, zxid: int, out: Path, progress: Progress) -> dict[str, int]:
    """Write the tree at `zxid` and the log up to it. Return the number of rows by table. Raises StorageError."""
    if file_status.is_file(out) and head_of(out) and not _is_export(out):
        raise StorageError(
            "this file is there already, and is no earlier export, or has been added to",
            where=out,
            advice="Name a new file, or remove this one",
        )
    view = source.view(zxid) if source.info.has_whole_tree else None
    try:
        with (
            atomic_write(out) as file,  # This locks the file, so SQLite need not.
            closing(sqlite3.connect(f"{Path(file.name).absolute().as_uri()}?nolock=1", uri=True)) as database,
        ):
            database.executescript(_SCHEMA)
            if view is not None:
                forgotten = ForgottenZnodes()
                database.executemany(_INSERT_ZNODE, _znodes(view, forgotten, progress))
                forgotten.add_to(source.report, is_failure=False)
            _write_history(database, source, zxid, view, progress)
            progress("indexing the paths")
            database.execute(_INDEX)
            database.commit()
            names = ("znodes", "sessions", "changes")
            return {name: database.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for name in names}
    except sqlite3.Error as error:
        raise StorageError(f"cannot be written: {error}", where=out) from error


def _is_export(file: Path) -> bool:
    """Return whether a database has the tables of an export, and nothing else. This changes no file."""
    if any(file_status.exists(file.with_name(file.name + suffix)) for suffix in ("-wal", "-journal")):
        return False  # Another program has changes in it.
    query = "SELECT sql FROM sqlite_master ORDER BY name"
    with (
        suppress(sqlite3.Error),
        closing(sqlite3.connect(":memory:")) as new,
        closing(sqlite3.connect(f"{file.absolute().as_uri()}?immutable=1", uri=True)) as old,
    ):
        new.executescript(_SCHEMA + _INDEX)
        return old.execute(query).fetchall() == new.execute(query).fetchall()
    return False


def _znodes(view: View, forgotten: ForgottenZnodes, progress: Progress) -> Iterator[tuple[Any, ...]]:
    count = 0
    for rows in view.slices():
        for path, record in forgotten.noting(rows):
            stat = records_.stat_of(record)
            parent = None if path == ROOT else text_of(parent_of(path))
            owner = hex_text(stat.ephemeral_owner) if stat.ephemeral_owner else None
            data = _data(records_.data_of(record))
            acl = _acl(records_.acl_of(record))
            yield (
                text_of(path), parent, data, acl, stat.czxid, stat.mzxid, stat.ctime_ms, stat.mtime_ms,
                stat.version, stat.cversion, stat.aversion, owner, stat.data_length, stat.num_children, stat.pzxid,
            )  # fmt: skip
        count += len(rows)
        progress(CountReport(count, view.znodes_expected, "znodes written", Stage.WRITE_ZNODES))


def _write_history(
    database: sqlite3.Connection, source: Source, up_to_zxid: int, view: View | None, progress: Progress
) -> None:
    origins = OriginNotes()
    tracker = SessionTracker()

    def address(session_id: int, zxid: int) -> str | None:
        origin = origins.at(session_id, zxid)
        return None if origin is None else origin.address

    def add_session(life: SessionLifetime, state: str | None) -> None:
        who = hex_text(life.session_id), address(life.session_id, life.closed_zxid or up_to_zxid)
        span = life.opened_zxid or None, life.opened_ms, life.closed_zxid or None, life.closed_ms
        database.execute(_INSERT_SESSION, (*who, life.timeout_ms, *span, state))

    def changes() -> Iterator[tuple[Any, ...]]:
        for count, (zxid, txn) in enumerate(source.txns(0, up_to_zxid, origins=origins), 1):
            if ended := tracker.follow(zxid, txn):
                add_session(ended, ended.ending)
            who = txn.time_ms, hex_text(txn.session_id), address(txn.session_id, zxid), txn.cxid
            # The column `part` counts a multi's operations from 1, and is 0 for a txn of its own.
            first_number = 1 if isinstance(txn, MultiTxn) else 0
            for number, part in enumerate(parts_of(txn) or (txn,), first_number):
                paths = list(map(text_of, paths_of(part)))
                data = getattr(part, "data", None)
                is_close = isinstance(part, CloseSessionTxn)
                yield (
                    zxid, number, *who, TXN_TYPE_NAMES[part.kind], paths[0] if paths and not is_close else None,
                    _data(data), len(data or b""), getattr(part, "version", None), _acl(getattr(part, "acl", None)),
                    getattr(part, "code", None),
                )  # fmt: skip
                if is_close:  # Each ephemeral of the session gets a row of its own.
                    for place, path in enumerate(paths, 1):
                        yield zxid, place, *who, "delete", path, None, 0, None, None, None
            if count % _PROGRESS_TXNS == 0:
                progress(f"{count:,} txns written")

    database.executemany(_INSERT_CHANGE, changes())
    for session_id, session in without_tombstones({} if view is None else view.sessions).items():
        life = tracker.open.pop(session_id, SessionLifetime(session_id))
        add_session(life._replace(timeout_ms=session.timeout_ms), "open")
    for life in tracker.open.values():  # If the tree lacks a session, it was closed within a gap in the log.
        add_session(life, "open" if view is None else None)


def _data(data: bytes | None) -> str | bytes | None:
    """Return text where possible, so that LIKE and the JSON functions work on it."""
    with suppress(UnicodeDecodeError):
        if data is not None and b"\0" not in data:
            return data.decode()
    return data


def _acl(acl: tuple[tuple[int, str, str], ...] | None) -> str | None:
    if acl is None:
        return None
    return ",".join(f"{scheme}:{shown_id(scheme, name)}:{perms}" for perms, scheme, name in acl)
