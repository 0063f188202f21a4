"""Finds the pushes that were offered to their hosts, but never written, and what the hosts had against them.

No format says that a push has stopped. It has if its trial's record was deleted before any txn made its changes.
A push that stops before its offer, as for want of hosts, leaves neither its label nor a reason in the log.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

from zkstore.deploy.formats import listing, trials
from zkstore.deploy.formats.reports import Kind, Report, Verdict
from zkstore.deploy.formats.trials import Record, TrialStep, TrialTurn
from zkstore.errors import StorageError
from zkstore.history import deploys
from zkstore.history.access import HistoryAccess, Visibility
from zkstore.history.trees import TreeHistory
from zkstore.model import acl as acls
from zkstore.model import zxid as zxids
from zkstore.model.acl import Acl
from zkstore.model.paths import ancestors, is_at_or_below, join, name_of, parent_of
from zkstore.model.record import acl_of, data_of, stat_of
from zkstore.model.text_paths import overlap
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, Txn, parts_of, paths_of
from zkstore.offline.inspection.txn_listing import acl_set_by
from zkstore.protocol import segment as segments_

_SEGMENTS_MAX: Final = 1_000_000  # Bounds how much log one query searches for offers.


class Offer(NamedTuple):
    """The txn with which a trial begins.

    Attributes:
        path: that of its record.
        top: the pushed path, or the folder in which the push would create it.
    """

    zxid: int
    path: bytes
    record: Record
    top: bytes

    @property
    def group(self) -> bytes:
        return parent_of(parent_of(self.path))

    def changes_below(self, top: bytes) -> bool:
        return any(is_at_or_below(path.encode(), top) for path in self.record.changes)


class Objection(NamedTuple):
    host: str
    reason: str


class StoppedPush(NamedTuple):
    """A push that has written nothing.

    Attributes:
        time_ms: when its trial ended.
        has_failed: without it, the `objections` only name the hosts that had yet to answer. The log does not say
            whether their time had run out, or the pusher was interrupted.
        is_aborted: another session has deleted its record, as `push --at-once` does.
        sources: the records of the znodes that all this is taken from, as they were in the trial.
        later_acls: the ACLs that these got during the trial.
    """

    offer: Offer
    time_ms: int
    objections: list[Objection]
    has_failed: bool
    is_aborted: bool
    sources: dict[bytes, bytes | None]
    later_acls: list[tuple[Acl, ...]]

    def is_visible(self, access: HistoryAccess, current_of: Callable[[bytes], bytes | None]) -> bool:
        """Return whether a caller could read all sources then, and may still read the path and the group."""
        lasting = (self.offer.top, self.offer.group)
        return access.is_super or (
            all(
                access.visibility(self.offer.zxid, self.sources[path], current_of(path)) is Visibility.VISIBLE
                for path in lasting
            )
            and all(
                past is not None and access.may_see_deploys_znode(path, [acl_of(past)], current_of)
                for path, past in self.sources.items()
            )
            and access.has_permission(acls.READ, *self.later_acls)
        )


def ended_records(txn: Txn) -> Iterator[bytes]:
    """Yield the paths of the trials' records that a txn deletes."""
    for part in parts_of(txn):
        if isinstance(part, DeleteTxn | CloseSessionTxn):
            yield from filter(deploys.is_record_path, paths_of(part))


def offer_at(trees: TreeHistory, zxid: int) -> Offer | None:
    """Return the offer that the txn `zxid` makes, if it is one, and the log still has it."""
    source = trees.source()
    found = source.txns(zxid - 1, zxid) if zxid > source.info.start.zxid else ()
    return next((_offer_in(zxid, txn) for _, txn in found), None)


def has_later_push(trees: TreeHistory, offer: Offer, top: bytes) -> bool:
    """Return whether a push that concerns `top` has queued since this offer, even if it never got to its own."""
    place = trees.current_record(parent_of(offer.path))
    last_zxid = stat_of(place).pzxid if place else offer.zxid
    for _, txn in trees.source().txns(offer.zxid, last_zxid, containing=deploys.RECORD_PATH_PART):
        for part in parts_of(txn):
            if isinstance(part, CreateTxn) and parent_of(part.path) == parent_of(offer.path):
                with suppress(ValueError):
                    if deploys.is_record_path(part.path) and overlap(Record.decode(part.data).path, top.decode()):
                        return True
    return False


class OfferSearch:
    """Looks back from the ends of trials to their offers. It counts what it reads, so use it for one query."""

    def __init__(self, trees: TreeHistory) -> None:
        self._source = trees.source()
        self._segment_count = 0

    @property
    def has_read_much(self) -> bool:
        """Whether the query should end here, so that the next one can look back far enough."""
        return self._segment_count > _SEGMENTS_MAX // 10

    def offer_before(self, path: bytes, end_zxid: int) -> Offer | None:
        """Return the offer of the trial whose record at `path` the txn `end_zxid` deletes, if it got that far."""
        for segment in islice(self._source.segments_back(end_zxid), _SEGMENTS_MAX - self._segment_count):
            self._segment_count += 1
            if path not in segment.data:
                continue
            for zxid, txn in reversed(list(enumerate(segments_.txns(segment), segment.first_zxid))):
                if zxid >= end_zxid:
                    continue
                if (offer := _offer_in(zxid, txn)) and offer.path == path:
                    return offer
                if any(isinstance(part, CreateTxn) and part.path == path for part in parts_of(txn)):
                    return None
        return None


def _offer_in(zxid: int, txn: Txn) -> Offer | None:
    """Return the offer that a txn makes for a trial, if it makes one.

    Hosts may be able to write a record too, so only a txn that also sets a folder above each change counts.
    """
    if not deploys.is_offer(txn):
        return None
    written = {part.path: part.data for part in parts_of(txn) if isinstance(part, CreateTxn | SetDataTxn)}
    for path in filter(deploys.is_record_path, written):
        with suppress(ValueError):
            record = Record.decode(written[path])
            changed = [each.encode() for each in record.changes]
            if changed and all(any(folder in written for folder in ancestors(each)) for each in changed):
                top = record.path.encode()
                return Offer(zxid, path, record, next((each for each in ancestors(top) if each in written), top))
    return None


def stop_of(trees: TreeHistory, offer: Offer) -> StoppedPush | None:
    """Return how a trial has stopped. Return None if it still runs, has passed, or is older than the oldest tree."""
    if trees.current_record(offer.path) is not None:
        return None
    source, events = trees.source(), _Events(offer)
    for zxid, txn in source.txns(offer.zxid, trees.end_zxid, containing=offer.group):
        if offer.path in ended_records(txn):
            break
        events.note(zxid, txn)
    else:
        return None
    changed = {path.encode() for path in offer.record.changes}
    if any(_is_commit(each, changed) for _, each in source.txns(offer.zxid, zxid, containing=min(changed))):
        return None
    with suppress(StorageError):
        return _stopped_push(trees, offer, events, txn)
    return None


def _is_commit(txn: Txn, changed: set[bytes]) -> bool:
    parts = parts_of(txn)
    has_listing = any(isinstance(part, CreateTxn | SetDataTxn) and listing.is_listing(part.data) for part in parts)
    return has_listing and changed <= {path for part in parts for path in paths_of(part)}


class _Events:
    """What has happened in a group during one trial.

    Attributes:
        turns: the zxid and the step of each target's last turn, by the turn's path.
        checked_zxid: when the last target was asked to check. All that take part were in the group then.
        answers: the last report with an answer, by its path.
    """

    def __init__(self, offer: Offer) -> None:
        self._offer = offer
        self.turns: dict[bytes, tuple[int, TrialStep]] = {}
        self.checked_zxid = offer.zxid
        self.answers: dict[bytes, Report] = {}
        self.deleted: set[bytes] = set()
        self.acls: list[tuple[bytes, tuple[Acl, ...]]] = []

    def note(self, zxid: int, txn: Txn) -> None:
        for part in parts_of(txn):
            if isinstance(part, DeleteTxn | CloseSessionTxn):
                self.deleted.update(path for path in paths_of(part) if parent_of(path) == self._offer.group)
            elif isinstance(part, SetAclTxn) and part.acl is not None:
                self.acls.append((part.path, acl_set_by(part)))
            elif isinstance(part, CreateTxn | SetDataTxn):
                self._note_write(zxid, part.path, part.data)

    def _note_write(self, zxid: int, path: bytes, data: bytes | None) -> None:
        if parent_of(path) == self._offer.group:
            if (report := deploys.report_in(path, data)) and report.answer:
                self.answers[path] = report
        elif parent_of(path) == parent_of(self._offer.path):
            with suppress(ValueError):
                turn = TrialTurn.decode(data)
                if turn.trial.encode() == name_of(self._offer.path):
                    self.turns[path] = zxid, turn.step
                    if turn.step is TrialStep.CHECK:
                        self.checked_zxid = zxid


def _stopped_push(trees: TreeHistory, offer: Offer, events: _Events, end: Txn) -> StoppedPush:
    tree = trees.partial_at(zxids.text(events.checked_zxid))
    members = tree.get_many([join(offer.group, name) for name in tree.names(offer.group)])
    failed, silent = {}, {}
    for path, record in members.items():
        report = deploys.report_in(path, data_of(record)) if record else None
        turn = report and events.turns.get(trials.turn_path(offer.group.decode(), report.id).encode())
        if report is None or turn is None:
            continue
        turn_zxid, step = turn
        answer = events.answers.get(path, report).answer
        if answer and answer.turn_zxid != turn_zxid:
            answer = None
        if answer and answer.verdict is Verdict.FAILED:
            before = " (it was failing before, too)" if answer.was_failing else ""
            failed[path] = Objection(report.name, answer.reason + before)
        elif path in events.deleted:
            if step is TrialStep.SWITCH:
                failed[path] = Objection(report.name, "it has left the group in its trial")
        elif answer is None and report.kind is Kind.FOLLOWER:
            silent[path] = Objection(report.name, "it had not answered when the trial ended")

    # A pusher stops at the first failure, so the other hosts' silence means nothing then.
    objections = failed or silent
    sources = tree.get_many([offer.top, offer.group, offer.path, *objections])
    own = sources[offer.path]
    is_aborted = own is not None and stat_of(own).ephemeral_owner != end.session_id
    later_acls = [acl for path, acl in events.acls if path in sources]
    distinct = list(dict.fromkeys(objections.values()))
    return StoppedPush(offer, end.time_ms, distinct, bool(failed), is_aborted, sources, later_acls)
