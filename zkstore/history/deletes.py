"""Reads from the log the deletes that can be reverted, and tells which of them are routine.

A znode counts as a job if its name is sequential, or if names like its own keep being created and deleted below its
parent. Deleting a job is routine, unless it is a step of a recursive delete: the session goes on to delete the parent,
or gets NotEmpty. The server's own deletes, of empty containers and TTL znodes, are routine too.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkstore.errors import NotEmptyError
from zkstore.history.past import History
from zkstore.model.paths import ROOT, is_at_or_below, is_reserved, name_of, parent_of, sequence_number_of
from zkstore.model.record import is_stored_only, stat_of
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, ErrorTxn, parts_of

PAUSE_MS: Final = 60_000
"""Two deletes that are further apart than this do not belong together."""

_ROUNDS_MIN: Final = 10
"""Names that differ only in a number or id count as jobs once they were deleted in this many rounds.

`recurring_names` defines a round.
"""

_ROUNDS_OF_ONE_NAME_MIN: Final = 50
"""A name without a number or id counts as a job once it was deleted in this many rounds.

This limit is higher, so that a setting which is replaced at each deployment does not count as a job.
"""

# A UUID, a long hex string or a number: the "42" in "job-42".
_ID: Final = re.compile(rb"[0-9a-fA-F-]{8,}|[0-9]+")


@dataclass(slots=True)
class Delete:
    """The delete of one znode that was not ephemeral.

    Attributes:
        czxid: when the znode was created, or 0 if that was before the txns that were read.
        is_own: the same session had created it, with data.
        precedes_not_empty: the session got NotEmpty before its next delete.
    """

    path: bytes
    zxid: int
    time_ms: int
    session_id: int
    czxid: int = 0
    is_own: bool = False
    precedes_not_empty: bool = False
    is_routine: bool = False


class _Creation(NamedTuple):
    zxid: int
    author: int | None  # the creating session, or None if the znode had no data
    is_ephemeral: bool


def read(history: History, below: bytes, after_zxid: int, up_to_zxid: int) -> list[Delete]:
    """Return the deletes at or below a path, oldest first. The log must have no gap between the two zxids."""
    found: list[Delete] = []
    created: dict[bytes, _Creation] = {}
    last_by_session: dict[int, Delete] = {}
    for zxid, txn in history.txns(after_zxid, up_to_zxid):
        for part in parts_of(txn):
            if isinstance(part, CreateTxn) and is_at_or_below(part.path, below):
                # Containers and TTL znodes have an owner too, but it is a marker and not a session.
                is_ephemeral = part.owner != 0 and not is_stored_only(part.owner)
                created[part.path] = _Creation(zxid, txn.session_id if part.data else None, is_ephemeral)
            elif isinstance(part, DeleteTxn):
                creation = created.pop(part.path, None)
                if is_reserved(part.path) or (creation and (creation.is_ephemeral or creation.zxid == zxid)):
                    continue
                delete = last_by_session[txn.session_id] = Delete(part.path, zxid, txn.time_ms, txn.session_id)
                if creation:
                    delete.czxid = creation.zxid
                    delete.is_own = creation.author == txn.session_id
                if is_at_or_below(part.path, below):
                    found.append(delete)
            elif isinstance(part, ErrorTxn) and part.code == NotEmptyError.code:
                last = last_by_session.get(txn.session_id)
                if last and txn.time_ms - last.time_ms <= PAUSE_MS:
                    last.precedes_not_empty = True
            elif isinstance(part, CloseSessionTxn):
                last_by_session.pop(txn.session_id, None)
                for path in part.paths:
                    created.pop(path, None)
    return _without_older_ephemerals(history, found)


def _without_older_ephemerals(history: History, deletes: list[Delete]) -> list[Delete]:
    """Drop the deletes of ephemerals that were created before the txns that were read.

    One past tree is enough to recognise them, because all such znodes exist until the first of them is deleted.
    """
    older = [each for each in deletes if not each.czxid]
    if not older:
        return deletes
    records = history.view(older[0].zxid - 1).get_many(sorted(each.path for each in older))
    ephemerals = {path for path, record in records.items() if record and stat_of(record).ephemeral_owner}

    kept: list[Delete] = []
    last_by_session: dict[int, Delete] = {}
    for each in deletes:
        if each.czxid or each.path not in ephemerals:
            kept.append(each)
            last_by_session[each.session_id] = each
        # The ephemeral's delete is dropped, so the session's previous delete takes over its NotEmpty.
        elif each.precedes_not_empty and (last := last_by_session.get(each.session_id)):
            last.precedes_not_empty |= each.time_ms - last.time_ms <= PAUSE_MS
    return kept


def recurring_names(deletes: Iterable[Delete]) -> set[bytes]:
    """Return the kinds of name (see `_kind_of`) that were deleted in many rounds.

    A delete begins a new round if its session has not deleted that kind before, or if its znode was created after the
    current round began.
    """
    recurring: set[bytes] = set()
    rounds = Counter[bytes]()
    began_zxids: dict[bytes, int] = {}
    sessions = defaultdict[bytes, set[int]](set)
    for each in deletes:
        kind = _kind_of(each.path)
        if kind not in recurring and (each.session_id not in sessions[kind] or each.czxid > began_zxids[kind]):
            rounds[kind] += 1
            began_zxids[kind] = each.zxid
            sessions[kind].add(each.session_id)
            has_id = kind != each.path
            if rounds[kind] >= (_ROUNDS_MIN if has_id else _ROUNDS_OF_ONE_NAME_MIN):
                recurring.add(kind)
    return {kind for kind in recurring if parent_of(kind) != ROOT}  # Top-level znodes are too important to hide.


def _kind_of(path: bytes) -> bytes:
    """Return the path with a star for each number or id in its last name."""
    name = name_of(path)
    return path.removesuffix(name) + _ID.sub(b"*", name)


def mark_routine(deletes: Sequence[Delete], recurring: set[bytes]) -> None:
    """Set `is_routine` for the deletes that one session made without a pause."""
    # The loop runs backwards in time. `later` has the deletes that it has passed, by path.
    later: dict[bytes, Delete] = {}
    newest_czxids: dict[bytes, int] = {}  # for each parent, the highest czxid of the children that were deleted later
    has_failed = False  # whether the session got NotEmpty after this delete
    for each in reversed(deletes):
        if each.precedes_not_empty:
            has_failed = True
            newest_czxids.clear()
        parent = parent_of(each.path)
        recurs = bool(recurring) and _kind_of(each.path) in recurring
        newest_czxid = newest_czxids.get(parent, 0)
        is_by_server = not each.session_id
        # A recursive delete lists the children first, so it began after the newest of them was created. A delete from
        # before that creation cannot be a step of it.
        precedes_new_sibling = each.zxid < newest_czxid
        if is_by_server or (recurs and precedes_new_sibling):
            each.is_routine = True
        elif parent in later:
            each.is_routine = later[parent].is_routine
        else:
            each.is_routine = not has_failed and (recurs or sequence_number_of(each.path) is not None)
        later[each.path] = each
        newest_czxids[parent] = max(newest_czxid, each.czxid)
        newest_czxids.pop(each.path, None)  # That entry was for the children of a later znode with this path.
