"""Recognises the txns of a deploy: the push itself, and the writes of its trial, which change no file.

Undo looks through a trial's writes, and the web UI hides them. So a name alone proves nothing here: a value must fit
too, and whatever the history cannot tell counts as an ordinary write. `deploy.formats.trials` describes a trial's
znodes.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial
from typing import Final

from zkstore.deploy.formats import listing, trial_listing, trials
from zkstore.deploy.formats.listing import Header
from zkstore.deploy.formats.reports import Report
from zkstore.errors import StorageError
from zkstore.history.past import History, PastTree
from zkstore.model import offer_names
from zkstore.model.paths import name_of, parent_of
from zkstore.model.record import data_of, stat_of
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, MultiTxn, SetDataTxn, Txn, parts_of

RECORD_PATH_PART: Final = b"/trials/trial-"
"""A segment of the log without these bytes has no offer."""

_NEARBY_TXNS: Final = 2048  # A report's previous value is looked for at least this far back.

type Write = tuple[Txn, bytes]
"""A part of a txn, and one of the paths that it changes."""


def pushed_header(part: Txn) -> Header | None:
    """Return the listing's header if this is a push's write of one. An undo's or a trial's is not."""
    if isinstance(part, SetDataTxn):
        header = listing.header_in(part.data)
        if header is not None and header.zxid is None and header.version == part.version:
            return header
    return None


def _named_fleet(txn: Txn) -> tuple[str, int] | None:
    """Return the group and the number of hosts, if this can be the write that names them before a trial."""
    if isinstance(txn, SetDataTxn) and pushed_header(txn) is None:
        header = listing.header_in(txn.data)
        if header is not None and header.group and header.wait is not None:
            return header.group, header.wait
    return None


def is_offer(txn: Txn) -> bool:
    """Return whether a txn writes its session's record together with other znodes, as the one with the offers does."""
    return isinstance(txn, MultiTxn) and any(
        isinstance(part, CreateTxn | SetDataTxn)
        and _is_record(part.path, txn.session_id)
        and is_trial_znode(part.path, part.data, txn.session_id)
        for part in txn.changes
    )


def is_trial_znode(path: bytes, data: bytes | None, owner: int) -> bool:
    """Return whether an ephemeral of the session `owner` is the record, an offer or a turn of that session's trial."""
    if not owner or not _is_trial_path(path):
        return False
    trial = trials.record_name(owner)
    with suppress(ValueError):
        if _is_record(path, owner):
            return bool(trials.Record.decode(data))
        if offer_names.offered_file(path) is not None:
            return name_of(path).startswith(f"{trial}.".encode())
        return trials.TrialTurn.decode(data).trial == trial
    return False


def _is_trial_path(path: bytes) -> bool:
    return trials.is_trial_path(path.decode(errors="replace"))


def is_record_path(path: bytes) -> bool:
    """Return whether a path is that of any trial's record."""
    return RECORD_PATH_PART in path and trials.is_record_name(name_of(path).decode()) and _is_trial_path(path)


def _is_record(path: bytes, session_id: int) -> bool:
    return name_of(path) == trials.record_name(session_id).encode() and _is_trial_path(path)


def may_be_trials(txn: Txn, writes: list[Write]) -> bool:
    """Return False if `without_trials` would keep some of the writes. This reads no tree."""
    return is_offer(txn) or _named_fleet(txn) is not None or all(_is_trial_path(path) for _, path in writes)


def without_trials(zxid: int, txn: Txn, writes: list[Write], tree_at: Callable[[int], PastTree]) -> list[Write]:
    """Return those of a txn's `writes` that are no pusher's writes for a trial."""
    if isinstance(txn, CloseSessionTxn):
        places = {parent_of(path) for path in txn.paths if _is_record(path, txn.session_id)}
        return [(part, path) for part, path in writes if parent_of(path) not in places or not _is_trial_path(path)]

    def is_trials(part: Txn, path: bytes, old: bytes | None) -> bool:
        if isinstance(part, CreateTxn):
            return is_trial_znode(path, part.data, part.owner)
        if isinstance(part, SetDataTxn) and is_trial_znode(path, part.data, txn.session_id):
            return True
        if old is None:
            return False
        if isinstance(part, DeleteTxn):
            return is_trial_znode(path, data_of(old), stat_of(old).ephemeral_owner)
        with suppress(listing.ListingVersionError):
            return isinstance(part, SetDataTxn) and part.data == rewritten(old)
        return False

    def rewritten(old: bytes) -> bytes | None:
        if named:
            return trial_listing.with_first_fleet("", data_of(old), stat_of(old), *named)
        return trial_listing.rewritten("", data_of(old), stat_of(old))

    named = _named_fleet(txn)
    has_rewrites = is_offer(txn) or named is not None
    doubtful = {
        path
        for part, path in writes
        if (isinstance(part, DeleteTxn) if _is_trial_path(path) else has_rewrites and isinstance(part, SetDataTxn))
    }
    before: dict[bytes, bytes | None] = {}
    with suppress(StorageError):  # The log may reach further back than the oldest tree.
        before = tree_at(zxid - 1).get_many(sorted(doubtful)) if doubtful else {}
    return [(part, path) for part, path in writes if not is_trials(part, path, before.get(path))]


def report_in(path: bytes, data: bytes | None) -> Report | None:
    """Return the report in a znode's value, or None if this is no host's report."""
    if b"member_" in name_of(path):
        with suppress(ValueError):
            return Report.decode(data)
    return None


def is_routine_report(old: Report, new: Report) -> bool:
    """Return whether a report begins or ends an answer, or only says that its host has seen a change.

    A host's first attempt is news, and so is a problem that comes or goes.
    """
    if new.answer is not None:
        return True
    if old.answer is not None:
        return new.problem in ("", old.problem)
    return new.problem == old.problem and old.zxid > 0


type _Replaced = dict[tuple[int, bytes], Report | None]


class RoutineReports:
    """Finds the routine reports in the log. It keeps what it has read, so use it for one query."""

    def __init__(self, history: History) -> None:
        self._is_deploy = cache(partial(_read_is_deploy, history))
        self._replaced = cache(partial(_read_replaced, history))
        self._first_replaced = cache(partial(_read_first_replaced, history, self._replaced))

    def is_routine_write(self, zxid: int, part: Txn) -> bool:
        """Apply `is_routine_report` to a part of the txn `zxid`."""
        if not isinstance(part, SetDataTxn) or (new := report_in(part.path, part.data)) is None:
            return False
        if new.answer is not None:
            return True
        group, block = parent_of(part.path), zxid // _NEARBY_TXNS
        old = self._replaced(group, block).get((zxid, part.path))
        if old is None and not new.problem and self._is_deploy(new.zxid):  # This spares most deploys a past tree.
            return True
        old = old or self._first_replaced(group, block).get((zxid, part.path))
        return old is not None and is_routine_report(old, new)


def _read_first_replaced(
    history: History, read_replaced: Callable[[bytes, int], _Replaced], group: bytes, block: int
) -> _Replaced:
    """Like `_read_replaced`, for the first write of each report, whose former value only a past tree has."""
    first_zxids = {path: zxid for zxid, path in reversed(read_replaced(group, block))}
    records: dict[bytes, bytes | None] = {}
    with suppress(StorageError):  # The log may reach further back than the oldest tree.
        if first_zxids:
            records = history.traced_view(min(first_zxids.values()) - 1).get_many(sorted(first_zxids))
    return {(first_zxids[path], path): report_in(path, data_of(each)) for path, each in records.items() if each}


def _read_is_deploy(history: History, zxid: int) -> bool:
    info = history.info
    found = history.txns(zxid - 1, zxid) if info.start.zxid < zxid <= info.end.zxid else ()
    return any(is_offer(txn) or any(map(pushed_header, parts_of(txn))) for _, txn in found)


def _read_replaced(history: History, group: bytes, block: int) -> _Replaced:
    """Map each write of a report in one block of zxids to the report that it replaced."""
    after_zxid = max(history.info.start.zxid, (block - 1) * _NEARBY_TXNS)
    last: dict[bytes, Report | None] = {}
    replaced = {}
    for zxid, txn in history.txns(after_zxid, (block + 1) * _NEARBY_TXNS, containing=group):
        for part in parts_of(txn):
            if isinstance(part, CreateTxn | SetDataTxn) and parent_of(part.path) == group:
                replaced[zxid, part.path] = last.get(part.path)
                last[part.path] = report_in(part.path, part.data)
    return replaced
