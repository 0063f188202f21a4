"""Lists every version of one znode that is still in a source's log, and the lifetimes of the sessions that wrote them.

The scan starts at the oldest readable tree, and skips segments whose bytes do not contain the path. A znode that was
deleted and created again is a different znode, with a different czxid.
"""

from collections.abc import Collection, Iterable, Iterator
from enum import Enum
from typing import Final, NamedTuple, Protocol

import msgpack

from zkstore.deploy.formats.listing_comparison import is_rewrite
from zkstore.errors import DamageError, StorageError
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import CONFIG, ROOT, name_of, parent_of
from zkstore.model.sessions import closing_session_id
from zkstore.model.txns import (
    CLOSE_SESSION,
    CREATE_SESSION,
    CloseSessionTxn,
    CreateSessionTxn,
    CreateTxn,
    DeleteTxn,
    MultiTxn,
    ReconfigTxn,
    SetAclTxn,
    SetDataTxn,
    Txn,
    parts_of,
    paths_of,
)
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.txn_listing import acl_set_by, ending_of
from zkstore.protocol import segment as segments_

# The log stores each txn as a msgpack array of its kind, its session id and its other fields. These constants help to
# search segments without decoding them.
_BIN8: Final = 255  # the longest bytes value whose length fits in one byte
_ARRAY_OF_5: Final = 0x95  # the first byte of an array of five fields, such as a closeSession
_ARRAY_OF_6: Final = 0x96  # the same for six fields, such as a createSession


class ChangeKind(Enum):
    """The kind of change to a znode."""

    FOUND = "found"  # The znode already existed at the start of the history.
    CREATED = "created"
    DATA = "data"
    ACL = "acl"
    DELETED = "deleted"
    CHILD_CREATED = "child created"
    CHILD_DELETED = "child deleted"


class ZnodeVersion(NamedTuple):
    """One change to a znode.

    Attributes:
        zxid: the txn that made the change.
        time_ms: the txn's time by the leader's clock, or None for a FOUND znode that no txn wrote.
        session_id: the session that made the request, or 0 for the server itself.
        what: the kind of change.
        czxid: the czxid of the znode that was changed.
        version: the data version after the change.
        data, was: the data after and before the change.
        acl, acl_was: the ACL after and before the change.
        owner: the session that owns an ephemeral znode, or 0.
        part, parts: the position in a multi, counted from 1, and the multi's size. Both are 0 for other txns.
        child: the child's name, if a child was created or deleted.
        ending: "closed" or "expired" if the end of its session has deleted the znode or the child, and otherwise None.
    """

    zxid: int
    time_ms: int | None
    session_id: int
    what: ChangeKind
    czxid: int
    version: int
    data: bytes | None = None
    was: bytes | None = None
    acl: tuple[Acl, ...] = OPEN_ACL
    acl_was: tuple[Acl, ...] = OPEN_ACL
    owner: int = 0
    part: int = 0
    parts: int = 0
    child: bytes = b""
    ending: str | None = None

    @property
    def ends_session(self) -> bool:
        return self.ending is not None

    @property
    def is_trials_rewrite(self) -> bool:
        """Whether a trial has rewritten a listing. Equal bytes prove nothing, since anybody may write those."""
        return self.what is ChangeKind.DATA and self.was != self.data and is_rewrite(self.was, self.data)


class SessionLifetime(NamedTuple):
    """When a session was opened and closed. A field is 0 or None if the log does not have that event."""

    session_id: int
    opened_zxid: int = 0
    opened_ms: int | None = None
    closed_zxid: int = 0
    closed_ms: int | None = None
    timeout_ms: int | None = None
    is_alive: bool = False
    ending: str | None = None


class SessionTracker:
    """Follows all sessions through the log, and keeps those that have not ended in `open`."""

    def __init__(self) -> None:
        self.open: dict[int, SessionLifetime] = {}
        # A tombstone marks another session as closing. It is logged like a session, but has no client
        # (`model.sessions`).
        self._tombstones: set[int] = set()

    def follow(self, zxid: int, txn: Txn) -> SessionLifetime | None:
        """Take the next txn, and return the lifetime of the session that it ends, if any."""
        session_id = txn.session_id
        if isinstance(txn, CreateSessionTxn) and closing_session_id(txn.timeout_ms, txn.password) is not None:
            self._tombstones.add(session_id)
        if txn.kind not in (CREATE_SESSION, CLOSE_SESSION) or session_id in self._tombstones:
            return None
        self.open.setdefault(session_id, SessionLifetime(session_id))
        _track_lifetimes(self.open, [(zxid, txn)])
        return self.open.pop(session_id) if txn.kind == CLOSE_SESSION else None


class _Operation(NamedTuple):
    """One operation of a txn, with its position in a multi."""

    txn: Txn
    part: int
    parts: int


class _Znodes(Protocol):
    def get(self, path: bytes, /) -> bytes | None: ...


class VersionSource(Protocol):
    """The part of `Source` that `versions` needs."""

    info: SourceInfo

    def view(self, zxid: int, /) -> _Znodes:
        """Return the tree at `zxid`."""

    def txns(
        self, after_zxid: int, up_to_zxid: int, *, containing: bytes | None, origins: OriginNotes | None
    ) -> Iterator[tuple[int, Txn]]:
        """See `Source.txns`."""


def versions(
    source: VersionSource,
    path: bytes,
    up_to_zxid: int | None = None,
    *,
    has_children: bool = False,
    origins: OriginNotes | None = None,
) -> Iterator[ZnodeVersion]:
    """Yield all changes to a znode, oldest first. With `has_children`, include created and deleted children.

    `origins` must already have read the log up to `history_start`, and is updated along the way. Yields nothing if the
    znode never existed. Raises StorageError if no tree can be read.
    """
    end = source.info.end.zxid if up_to_zxid is None else up_to_zxid
    begin = history_start(source, end)
    if end < begin:
        raise StorageError(f"history begins at {zxids.text(begin)} here; {zxids.text(end)} is before that")
    znode = None  # its latest version, while it exists
    record = source.view(begin).get(path)
    if record is not None:
        stat = records_.stat_of(record)
        znode = ZnodeVersion(
            zxid=stat.mzxid,
            time_ms=stat.mtime_ms if stat.mzxid else None,
            session_id=0,
            what=ChangeKind.FOUND,
            czxid=stat.czxid,
            version=stat.version,
            data=records_.data_of(record),
            acl=records_.acl_of(record),
            owner=stat.ephemeral_owner,
        )
        yield znode

    needle = _needle(path, has_children=has_children)
    for zxid, txn in source.txns(begin, end, containing=needle, origins=origins):
        for operation in _operations(txn, path):
            if version := _version(zxid, txn, operation, znode):
                znode = None if version.what is ChangeKind.DELETED else version
                yield version
        if has_children and znode is not None:
            yield from _children(zxid, txn, path, znode)


def history_start(source: VersionSource, up_to_zxid: int | None = None) -> int:
    """Return the oldest zxid from which the log can be replayed up to `up_to_zxid`, or else up to the log's end.

    Raises StorageError if no tree can be read.
    """
    if not source.info.reach:
        raise StorageError("nothing can be seen here", where=source.info.path)
    for first_zxid, last_zxid in source.info.reach:
        if up_to_zxid is not None and first_zxid < up_to_zxid <= last_zxid:
            return first_zxid
    return source.info.reach[-1].first_zxid


def session_lifetimes(
    source: Source, session_ids: Collection[int], origins: OriginNotes | None = None
) -> dict[int, SessionLifetime]:
    """Return what the log says about these sessions. `origins` must be new, and is fed all segments."""
    by_session = {session_id: SessionLifetime(session_id) for session_id in session_ids if session_id}
    needles = [
        bytes((array, kind)) + msgpack.packb(session_id)
        for session_id in by_session
        for array, kind in ((_ARRAY_OF_6, CREATE_SESSION), (_ARRAY_OF_5, CLOSE_SESSION))
    ]
    segments = source.segments() if needles else ()
    for segment in segments:
        if origins is not None:
            source.follow(origins, segment)
        if not any(needle in segment.data for needle in needles):
            continue
        try:
            _track_lifetimes(by_session, enumerate(segments_.txns(segment), segment.first_zxid))
        except DamageError as error:
            source.damage.append(error)

    begin = history_start(source)
    first_sessions = source.view(begin).sessions  # The newest tree would take a replay of the log.
    for session_id, life in by_session.items():
        if life.opened_zxid > max(begin, life.closed_zxid):
            by_session[session_id] = life._replace(is_alive=True)
        elif session_id in first_sessions and life.closed_zxid <= begin:
            by_session[session_id] = life._replace(timeout_ms=first_sessions[session_id].timeout_ms, is_alive=True)
    return by_session


# --- internals ----------------------------------------------------------------------------------------


def _track_lifetimes(by_session: dict[int, SessionLifetime], txns: Iterable[tuple[int, Txn]]) -> None:
    for zxid, txn in txns:
        life = by_session.get(txn.session_id)
        if life is None:
            continue
        if isinstance(txn, CreateSessionTxn):
            life = life._replace(opened_zxid=zxid, opened_ms=txn.time_ms, timeout_ms=txn.timeout_ms)
        elif isinstance(txn, CloseSessionTxn):
            life = life._replace(closed_zxid=zxid, closed_ms=txn.time_ms, ending=ending_of(txn))
        by_session[txn.session_id] = life


def _needle(path: bytes, *, has_children: bool) -> bytes | None:
    """Return bytes that every relevant segment contains, usually the path in msgpack, or None if there are none."""
    if path == CONFIG or (path == ROOT and has_children):
        return None  # A reconfig txn does not contain its znode's path, and every path starts with the root's.
    if has_children or len(path) > _BIN8:
        return path
    needle: bytes = msgpack.packb(path)
    return needle


def _operations(txn: Txn, path: bytes) -> Iterator[_Operation]:
    """Yield the operations of a txn that change this znode itself."""
    if isinstance(txn, MultiTxn):
        for number, part in enumerate(txn.changes, 1):
            if part.path == path:
                yield _Operation(part, number, len(txn.changes))
    elif path in paths_of(txn):
        yield _Operation(txn, 0, 0)


def _version(zxid: int, txn: Txn, operation: _Operation, before: ZnodeVersion | None) -> ZnodeVersion | None:
    """Return the version that an operation produces, or None if the znode is missing because of earlier damage."""
    change, part, parts = operation
    if isinstance(change, CreateTxn):
        owner = 0 if records_.is_stored_only(change.owner) else change.owner
        new = ZnodeVersion(zxid, txn.time_ms, txn.session_id, ChangeKind.CREATED, czxid=zxid, version=0)
        return new._replace(data=change.data, acl=acl_set_by(change), owner=owner, part=part, parts=parts)
    if before is None:
        return None
    base = _unchanged(zxid, txn, operation, before)
    if isinstance(change, SetDataTxn):
        return base._replace(what=ChangeKind.DATA, data=change.data, version=change.version)
    if isinstance(change, ReconfigTxn):
        return base._replace(what=ChangeKind.DATA, data=change.data, version=-1)  # the same as in `apply.reconfig`
    if isinstance(change, SetAclTxn):
        return base._replace(what=ChangeKind.ACL, acl=acl_set_by(change))
    return base._replace(what=ChangeKind.DELETED, data=None)


def _unchanged(zxid: int, txn: Txn, operation: _Operation, before: ZnodeVersion) -> ZnodeVersion:
    """Return a version of this operation in which the znode is as it was before."""
    return before._replace(
        zxid=zxid,
        time_ms=txn.time_ms,
        session_id=txn.session_id,
        was=before.data,
        acl_was=before.acl,
        part=operation.part,
        parts=operation.parts,
        ending=ending_of(txn) if isinstance(txn, CloseSessionTxn) else None,
    )


def _children(zxid: int, txn: Txn, path: bytes, znode: ZnodeVersion) -> Iterator[ZnodeVersion]:
    parts = parts_of(txn)
    for number, part in enumerate(parts, 1):
        if not isinstance(part, CreateTxn | DeleteTxn | CloseSessionTxn):
            continue
        what = ChangeKind.CHILD_CREATED if isinstance(part, CreateTxn) else ChangeKind.CHILD_DELETED
        for child in part.paths if isinstance(part, CloseSessionTxn) else (part.path,):
            if child != ROOT and parent_of(child) == path:
                operation = (
                    _Operation(part, number, len(parts)) if isinstance(txn, MultiTxn) else _Operation(part, 0, 0)
                )
                yield _unchanged(zxid, txn, operation, znode)._replace(what=what, child=name_of(child))


# --- blame --------------------------------------------------------------------------------------------


_ASPECTS: Final = {
    ChangeKind.DATA: "data",
    ChangeKind.ACL: "acl",
    ChangeKind.DELETED: "deleted",
    ChangeKind.CHILD_CREATED: "children",
    ChangeKind.CHILD_DELETED: "children",
}


def blame(versions: Iterable[ZnodeVersion]) -> dict[str, ZnodeVersion]:
    """Return the last change to each aspect of a znode: "created", "data", "acl", "children" and "deleted".

    A znode that predates the history has "found" instead of "created". Changes to an earlier znode at the same path are
    dropped once the path is created again.
    """
    by_aspect: dict[str, ZnodeVersion] = {}
    for version in versions:
        if version.what is ChangeKind.FOUND:
            by_aspect = {"found": version}
            continue
        if version.what is ChangeKind.CREATED:
            by_aspect = {"created": version, "data": version}
        else:
            by_aspect[_ASPECTS[version.what]] = version
    return by_aspect
