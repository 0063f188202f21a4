"""History as JSON: the retained range, a znode's versions, txns, and the differences between two points in time."""

from collections import deque
from functools import lru_cache, partial
from typing import Any, Final

from zkstore.common.slicing import sorted_in_steps
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing_comparison import is_only_rewritten
from zkstore.errors import NoNodeError, StorageError
from zkstore.history import deploys, stopped_pushes, walk
from zkstore.history.past import in_both
from zkstore.history.tree_at import TreeAt
from zkstore.history.trees import CachedHistory
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.acl import Acl
from zkstore.model.integers import hex_text
from zkstore.model.paths import parent_of
from zkstore.model.txns import MultiTxn, Txn
from zkstore.offline.inspection import txn_listing, znode_versions
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.znode_versions import ChangeKind, ZnodeVersion
from zkstore.restoring import sending
from zkstore.web import deploy_history, differences, txn_notes, values
from zkstore.web.reading import UserView

_VERSIONS_MAX: Final = 500
_VERSION_BYTES_MAX: Final = 16 << 10
_TICKS: Final = 160  # The web UI's time slider has up to about this many marks.
_EPOCHS_MAX: Final = 100
_TXNS_SCANNED_MAX: Final = 50_000
_CHANGES_LISTED_MAX: Final = 5_000
_CHANGES_MAX: Final = 1000
_PATHS_PER_TXN_MAX: Final = 20
_UNDOS_SOUGHT_MAX: Final = 50  # Among a znode's versions, only so many of the newest txns are examined.


def reach(reader: UserView) -> dict[str, Any]:
    """Return the retained range of history, and the ticks (marks) of the time slider.

    The ticks are spread evenly over the txns, so ticks that are close in time show a busy period.
    """
    trees = reader.trees
    source = trees.source()
    end = trees.end_zxid
    facts = source.info
    ticks = []
    if facts.has_segments or facts.first_time_ms is not None:
        # Keep only the cached times of the ticks that are still in use.
        known, trees.times_ms = trees.times_ms, {}
        spread = _spread(source, trees.first_zxid, end)
        for zxid in spread:
            if zxid in (spread[0], spread[-1]):
                time_ms = source.time_ms_at(zxid)
            else:
                time_ms = known[zxid] if zxid in known else _tick_ms(source, zxid)
                trees.times_ms[zxid] = time_ms
            if time_ms:
                ticks.append([zxids.text(zxid), time_ms])

    times_ms = [each for _, each in ticks]
    return {
        "first_zxid": zxids.text(trees.first_zxid),
        "end_zxid": zxids.text(end),
        "first_ms": times_ms[0] if times_ms else None,
        "last_ms": times_ms[-1] if times_ms else source.time_ms_at(end),
        "ticks": ticks,
    }


def moment(reader: UserView, at: str) -> dict[str, Any]:
    """Return the last zxid at or before `at`, and when its txn was proposed (null if the txn is not in the log)."""
    zxid = reader.trees.resolve(at)
    return {"zxid": zxids.text(zxid), "time_ms": reader.trees.source().time_ms_at(zxid)}


def _spread(source: Source, first_zxid: int, end_zxid: int) -> list[int]:
    """Return both ends of a range, and zxids evenly spaced between them. Each epoch is counted from its own start.

    The inner zxids are multiples of a power of two, so most of them stay the same as history grows.
    """
    spans: list[tuple[int, int]] = []  # the range of zxids in each epoch, newest first
    upper = end_zxid
    while upper > first_zxid and len(spans) < _EPOCHS_MAX:
        lower = max(first_zxid, zxids.epoch_of(upper) << 32)
        spans.append((lower, upper))
        segment = next(source.segments_back(lower), None) if lower > first_zxid else None
        if segment is None:
            break
        upper = min(segment.last_zxid, lower - 1)
    if not spans:
        return [end_zxid]

    # The smallest power of two that is larger than the number of txns per tick.
    step = 1 << (sum(last - first for first, last in spans) // _TICKS).bit_length()
    inner = (zxid for first, last in spans for zxid in range(first + step - first % step, last, step))
    oldest_zxid, _ = spans[-1]
    return sorted({min(oldest_zxid + 1, end_zxid), *inner, end_zxid})


def _tick_ms(source: Source, zxid: int) -> int:
    """Return when a txn was proposed, or 0 for no tick if the txn is not in the log or is an empty multi.

    Lock holders keep sending empty multis, which would make an idle period look busy.
    """
    for _, txn in source.txns(zxid - 1, zxid):
        return 0 if isinstance(txn, MultiTxn) and not txn.changes else txn.time_ms
    return 0


def versions(reader: UserView, path: bytes) -> dict[str, Any]:
    """Return a znode's versions, newest first. Raises NoAuthError.

    Raises NoNodeError if the znode does not exist now, and has no earlier version that the reader may see.
    """
    trees = reader.trees
    access = reader.access
    current = trees.current_record(path)
    access.check_readable(path, current)

    source = trees.source()
    begin = znode_versions.history_start(source)
    origins = source.origins(up_to_zxid=begin)
    newest: deque[ZnodeVersion | dict[str, Any]] = deque(maxlen=_VERSIONS_MAX)
    multi_zxids: deque[int] = deque(maxlen=_VERSIONS_MAX)
    has_held_listing = False
    may_see = lru_cache(1)(access.may_see_version)  # Most versions have the ACL of the one before.
    for version in znode_versions.versions(source, path, trees.end_zxid, origins=origins):
        acls_then = (version.acl, version.acl_was) if version.what is ChangeKind.ACL else (version.acl,)
        if may_see(version.czxid, current, *acls_then):
            # Most versions are dropped again, so only those are formatted now whose values are too long to keep.
            is_long = len(version.data or b"") + len(version.was or b"") > 2 * _VERSION_BYTES_MAX
            newest.appendleft(_version_value(reader, path, version, origins) if is_long else version)
            if version.parts:
                multi_zxids.append(version.zxid)
                has_held_listing |= listing.is_listing(version.data)
    found = [each if isinstance(each, dict) else _version_value(reader, path, each, origins) for each in newest]
    if not found and current is None:
        raise NoNodeError(path)
    if found and found[-1]["what"] == ChangeKind.FOUND.value:  # The tree of its own txn is gone.
        found[-1]["found_at"] = zxids.text(begin)
    # The notes take a second scan of the log, and only pushed files and folders have any.
    needs_notes = multi_zxids and (has_held_listing or _may_be_in_pushed_folder(reader, path))
    notes = _notes_of_multis(reader, path, set(multi_zxids)) if needs_notes else {}
    return {
        "path": values.text(path),
        "versions": [each | notes.get(each["zxid"], {}) for each in found],
        "is_cut": len(found) == _VERSIONS_MAX,
        "is_damaged": bool(source.damage),
    }


def _may_be_in_pushed_folder(reader: UserView, path: bytes) -> bool:
    """Return whether the parent has a listing, or has been deleted and so may have had one."""
    parent = reader.trees.current_record(parent_of(path))
    return parent is None or listing.is_listing(records_.data_of(parent))


def _notes_of_multis(reader: UserView, path: bytes, wanted: set[int]) -> dict[str, dict[str, Any]]:
    """Return the `txn_notes` of these txns by their zxids. There is at least one, and each has written `path`."""
    is_visible = partial(_may_see_version, reader)
    newest = set(sorted(wanted)[-_UNDOS_SOUGHT_MAX:])
    notes = {}
    for zxid, txn in reader.trees.source().txns(min(wanted) - 1, max(wanted), containing=path):
        if zxid in newest:
            notes[zxids.text(zxid)] = txn_notes.of(reader.trees, zxid, txn, is_visible)
        elif zxid in wanted:
            notes[zxids.text(zxid)] = txn_notes.of_deploy(zxid, txn, is_visible)
    return notes


def _may_see_version(reader: UserView, zxid: int, path: bytes) -> bool:
    def past_acl(_: bytes) -> tuple[Acl, ...]:
        record = reader.trees.partial_at(zxids.text(zxid)).get(path)
        assert record is not None, "the znode has existed since"
        return records_.acl_of(record)

    try:
        return reader.access.may_see_event(zxid, path, path, reader.trees.current_record, past_acl)
    except StorageError:  # The log may reach further back than the oldest tree.
        return False


def _version_value(reader: UserView, path: bytes, version: ZnodeVersion, origins: OriginNotes) -> dict[str, Any]:
    value = {
        "zxid": zxids.text(version.zxid),
        "time_ms": version.time_ms,
        "what": version.what.value,
        "czxid": zxids.text(version.czxid),
        "version": version.version,
        "acl": values.acl_value(acls.redact(version.acl)),
        "ends_session": version.ends_session,
        "is_trial": version.is_trials_rewrite,
        "is_undoable": txn_notes.is_version_undoable(reader, path, version),
        **values.data_value(version.data, _VERSION_BYTES_MAX),
    }
    if version.what is ChangeKind.ACL:
        value["acl_was"] = values.acl_value(acls.redact(version.acl_was))
    if version.what is ChangeKind.FOUND:
        return value | {"session": ""}  # This version is older than the history, so its txn is unknown.
    return value | who(reader, version.zxid, version.session_id, origins)


def who(reader: UserView, zxid: int, session_id: int, origins: OriginNotes) -> dict[str, Any]:
    """Return the session and origin of a txn, as far as the reader may see them."""
    if not session_id:
        return {"session": "server"}
    if not reader.sees_sessions:
        return {"session": ""}
    origin = values.origin_value(origins.at(session_id, zxid))
    return {"session": hex_text(session_id), "origin": origin}


# --- txns ---------------------------------------------------------------------------------------------


def txns(
    reader: UserView,
    below: bytes,
    before: str,
    count: int,
    after: str = "",
    *,
    has_trials: bool = False,
    has_stopped_pushes: bool = False,
) -> dict[str, Any]:
    """Return the newest visible txns at or below a path, between the zxids `after` and `before` (both exclusive).

    `until` in the result is the newest zxid that was scanned. Fewer than `count` txns are returned if they contain very
    many changes, because each change needs a permission check. Without `has_trials`, what `history.deploys` recognises
    as a trial's writes or as routine reports is left out.
    With `has_stopped_pushes`, the txn that ends a stopped push has `stopped`, and is listed even without changes.
    A txn whose changes are cut short has `more`, the query with which `changes_of_txn` goes on.
    """
    source = reader.trees.source()
    back = walk.BackwardScan(reader.trees, before, _TXNS_SCANNED_MAX)
    until = back.last - 1
    after_zxid = reader.trees.resolve(after) if after else 0
    # The filter decides which changes the reader may see. It must step back over every txn, even a hidden one.
    event_filter = _event_filter(reader, below, until)

    wanted: list[tuple[int, Txn, list[deploys.Write], dict[str, Any]]] = []
    reports = deploys.RoutineReports(CachedHistory(reader.trees))
    offers = stopped_pushes.OfferSearch(reader.trees)
    is_all = has_hidden = False
    left = _CHANGES_LISTED_MAX
    for zxid, txn in back:
        if zxid <= after_zxid:
            is_all = True
            break
        visible = _visible_changes(zxid, txn, below, event_filter)
        left -= len({path for _, path in visible})
        shown = visible if has_trials else _without_trials(reader, reports, zxid, txn, visible)
        has_hidden |= len(shown) < len(visible)
        notes = txn_notes.of(reader.trees, zxid, txn, partial(_may_see_version, reader)) if shown else {}
        if has_stopped_pushes and (stopped := _stopped_push(reader, offers, below, zxid, txn, event_filter)):
            notes["stopped"] = stopped
        if shown or notes:
            wanted.append((zxid, txn, shown, notes))
        if event_filter is not None:
            event_filter.step_back(txn)
        if len(wanted) >= count or left <= 0 or offers.has_read_much:
            break

    origins = back.origins({txn.session_id for _, txn, *_ in wanted})
    found = [
        {
            "zxid": zxids.text(zxid),
            "time_ms": txn.time_ms,
            **_page_of(changes, below, zxid, range(_PATHS_PER_TXN_MAX), has_trials=has_trials),
            "count": len(changes),
            "is_undoable": txn_notes.is_undoable(reader, changes),
            **notes,
            **who(reader, zxid, txn.session_id, origins),
        }
        for zxid, txn, changes, notes in wanted
    ]
    return {
        "txns": found,
        "before": zxids.text(back.last),
        "until": zxids.text(until),
        "is_all": is_all or back.is_exhausted,
        "has_hidden": has_hidden,
        "is_damaged": bool(source.damage),
    }


def changes_of_txn(reader: UserView, below: bytes, at: str, first: int, *, has_trials: bool = False) -> dict[str, Any]:
    """Return some of the changes that `txns` counts for one txn, from the index `first` on. Raises StorageError."""
    trees = reader.trees
    zxid = trees.resolve(at)
    txn = next((txn for _, txn in trees.source().txns(zxid - 1, zxid)), None)
    if txn is None:
        raise StorageError(f"the log does not have the txn {zxids.text(zxid)}")
    shown = _visible_changes(zxid, txn, below, _event_filter(reader, below, zxid))
    if not has_trials:
        shown = _without_trials(reader, deploys.RoutineReports(CachedHistory(trees)), zxid, txn, shown)
    return _page_of(shown, below, zxid, range(first, first + _CHANGES_MAX), has_trials=has_trials)


def _event_filter(reader: UserView, below: bytes, end_zxid: int) -> walk.BackwardEventFilter | None:
    return None if reader.access.is_super else walk.BackwardEventFilter(reader.access, below, reader.trees, end_zxid)


def _page_of(writes: list[deploys.Write], below: bytes, zxid: int, page: range, *, has_trials: bool) -> dict[str, Any]:
    listed = writes[page.start : page.stop]
    found: dict[str, Any] = {
        "changes": [[txn_listing.TXN_TYPE_NAMES[part.kind], values.text(path)] for part, path in listed]
    }
    if len(writes) > page.stop:
        found["more"] = {"path": values.text(below), "at": zxids.text(zxid), "first": page.stop, "all": has_trials}
    return found


def _visible_changes(
    zxid: int, txn: Txn, below: bytes, event_filter: walk.BackwardEventFilter | None
) -> list[deploys.Write]:
    """No client has ever seen the znodes with which a restore advances a sequence counter, so they are left out."""
    writes = walk.touched(txn, below)
    fillers = sending.fillers_in(txn) if writes else ()
    return walk.visible_changes(zxid, [(part, path) for part, path in writes if path not in fillers], event_filter)


def _without_trials(
    reader: UserView, reports: deploys.RoutineReports, zxid: int, txn: Txn, writes: list[deploys.Write]
) -> list[deploys.Write]:
    if not writes:
        return []
    kept = deploys.without_trials(zxid, txn, writes, lambda at: reader.trees.partial_at(zxids.text(at)))
    return [(part, path) for part, path in kept if not reports.is_routine_write(zxid, part)]


def _stopped_push(
    reader: UserView,
    offers: stopped_pushes.OfferSearch,
    below: bytes,
    zxid: int,
    txn: Txn,
    event_filter: walk.BackwardEventFilter | None,
) -> dict[str, Any] | None:
    """Describe the push whose trial this txn ends, if it has stopped."""
    for path in stopped_pushes.ended_records(txn):
        offer = offers.offer_before(path, zxid)
        is_named = offer and (not event_filter or event_filter.is_visible(zxid, offer.top))
        if is_named and (found := deploy_history.stopped_push(reader, below, offer)):
            return found
    return None


# --- differences --------------------------------------------------------------------------------------


def changes(reader: UserView, below: bytes, since: str, until: str, *, has_trials: bool = False) -> dict[str, Any]:
    """Return the znodes at or below a path that differ between two points in time, found from the txns in between.

    `own` in the result shows how the znode at the path itself differs, or is null.
    """
    trees = reader.trees
    access = reader.access
    before, after = trees.at(since), trees.at(until)
    if before.zxid > after.zxid:
        before, after = after, before
    source = trees.source()
    if before.zxid < source.info.start.zxid:
        raise StorageError("the log does not reach back that far; choose a later moment")

    found: list[dict[str, Any]] = []
    parents: dict[bytes, bool] = {}  # the cache of `may_discover`, which tests whether listing would reveal a path
    has_hidden, is_undoable = False, True
    is_cut = False  # whether a limit has cut the list of changes short
    paths = sorted_in_steps(walk.touched_paths(source, below, before.zxid, after.zxid))
    for path, old, new in in_both(before, after, paths):
        what = _difference(old, new)
        if what is None or not access.may_see_change(old, new, trees.current_record(path)):
            continue
        if not access.is_super and not access.may_discover(after, path, trees.current_record, parents, below):
            continue
        if not has_trials and _is_by_deploys(path, old, new):
            has_hidden = True
            continue
        if len(found) == _CHANGES_MAX:
            is_cut = True
            break
        is_undoable &= txn_notes.may_undo(reader, path, what)
        zxid = None if new is None else zxids.text(records_.stat_of(new).mzxid)
        found.append({"path": values.text(path), "what": what, "was": _size(old), "size": _size(new), "zxid": zxid})
    ends = {"since": zxids.text(before.zxid), "until": zxids.text(after.zxid)}
    own = _own_change(reader, below, before, after) if paths[:1] == [below] else None
    gaps = {"is_cut": is_cut, "has_hidden": has_hidden, "is_damaged": bool(source.damage)}
    return {**ends, "changes": found, "own": own, "is_undoable": is_undoable and bool(found), **gaps}


def _own_change(reader: UserView, path: bytes, before: TreeAt, after: TreeAt) -> dict[str, Any] | None:
    """Return how one znode's data and ACL differ between two trees, or None if the reader may not see that."""
    old, new = before.get(path), after.get(path)
    if _difference(old, new) == "made anew" and not reader.access.is_super:
        old = None  # Only super sees a deleted znode.
    if old == new or not reader.access.may_see_change(old, new, reader.trees.current_record(path)):
        return None
    own: dict[str, Any] = {"difference": differences.rows(old and records_.data_of(old), new and records_.data_of(new))}
    if old and new and records_.acl_of(old) != records_.acl_of(new):
        own["acls"] = [values.acl_value(acls.redact(records_.acl_of(each))) for each in (old, new)]
    return own


def _is_by_deploys(path: bytes, old: bytes | None, new: bytes | None) -> bool:
    """Return whether two records differ only by what `txns` leaves out."""
    sides = [(records_.data_of(each), records_.stat_of(each).ephemeral_owner) for each in (old, new) if each]
    if all(deploys.is_trial_znode(path, data, owner) for data, owner in sides):
        return True
    if not old or not new or _difference(old, new) != "data" or records_.acl_of(old) != records_.acl_of(new):
        return False
    first, last = (deploys.report_in(path, data) if owner else None for data, owner in sides)
    return deploys.is_routine_report(first, last) if first and last else is_only_rewritten(old, new)


def _difference(old: bytes | None, new: bytes | None) -> str | None:
    if old is None:
        return None if new is None else "created"
    if new is None:
        return "deleted"
    if records_.stat_of(old).czxid != records_.stat_of(new).czxid:
        return "made anew"
    if records_.data_of(old) != records_.data_of(new):
        return "data"
    return "acl" if records_.acl_of(old) != records_.acl_of(new) else None


def _size(record: bytes | None) -> int | None:
    return None if record is None else len(records_.data_of(record) or b"")
