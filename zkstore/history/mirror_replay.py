"""Replays from the log the changes that a mirror missed while it was disconnected (`protocol.mirror`).

Either the client receives exactly what it would have received had it stayed connected, or the replay is refused.
`HistoryAccess.may_resume` decides whether the client may receive the changes.

A mirror is a client's live copy of the subtree at `top`. The txns that it missed are its `Gap`, which is replayed one
`Piece` at a time. Its ticket is a token from a server, which ties the copy to a position in the log and to the client's
identities. `current_of` returns a znode's record in the current tree.
"""

from bisect import bisect_right
from collections.abc import Sequence
from functools import cache, partial
from hmac import compare_digest
from operator import itemgetter
from typing import Any, Final

import msgpack

from zkstore.errors import MovedOnError, StorageError
from zkstore.history.access import HistoryAccess, has_existed_since
from zkstore.history.files import HistoryFiles
from zkstore.history.partial_tree import base_zxid_for
from zkstore.history.tree_at import RecordOf
from zkstore.model import acl as acls
from zkstore.model import roles
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.forgetting import placeholder
from zkstore.model.path_trie import PathTrie
from zkstore.model.paths import CONFIG, is_at_or_below, parent_of
from zkstore.model.record import acl_of, stat_of
from zkstore.model.txns import MULTI, SET_ACL, CreateTxn, MultiTxn
from zkstore.protocol import mirror
from zkstore.protocol import segment as segments_
from zkstore.protocol.mirror import Entry, Levels
from zkstore.protocol.segment import Segment
from zkstore.replica import mirror_entries
from zkstore.replica.mirror_entries import CREATES, EntryBuilder, MayRead, Step
from zkstore.replica.mirrors import Gap, Piece

_PIECE_BYTES: Final = 1 << 20  # A piece ends after this many bytes of segments that concern the mirror.
_SCAN_BYTES_MAX: Final = 16 << 20  # It also ends after this many bytes of log, to bound the time it takes.
_RECORDED_ACLS_MAX: Final = 250_000  # Bounds the memory for recorded ACLs.

# An entry begins with these fields (`protocol.mirror`). Only CREATED and SET have data.
_ENTRY_KIND: Final = 0
_ENTRY_ZXID: Final = 1
_ENTRY_PATH: Final = 2
_ENTRY_DATA: Final = 3

# Indexes into a txn as a plain tuple. Scanning plain tuples is faster than building `Txn` objects.
_TXN_KIND: Final = 0
_TXN_PATH: Final = CreateTxn._fields.index("path")
_MULTI_CHANGES: Final = MultiTxn._fields.index("changes")


def next_piece(
    files: HistoryFiles, past_acls: AclHistory, gap: Gap, access: HistoryAccess, current_of: RecordOf
) -> Piece:
    """Return the first part of a gap, up to the end of a segment. Raise StorageError if it cannot be replayed."""
    steps: list[Step] = []
    last: Segment | None = None
    size = scanned = 0
    for segment in files.segments(gap.after_zxid, gap.end_zxid):
        if last is None:
            _check_ticket(gap, segment)
        last = segment
        _check_roles(gap, segment)
        if found := _steps(segment, gap.top):
            steps += found
            size += len(segment.data)
        scanned += len(segment.data)
        if size > _PIECE_BYTES or scanned > _SCAN_BYTES_MAX:
            break
    if last is None or last.last_zxid > gap.end_zxid:
        raise StorageError(f"the log does not lead from {gap.after_zxid:#x} to {gap.end_zxid:#x}")

    may_read = cache(partial(access.has_permission, acls.READ))
    acl_before = partial(past_acls.acl_before, gap, current_of, may_read)
    builder = EntryBuilder(Levels(gap.top, gap.depth), acl_before, may_read, parent=cache(parent_of))
    entries = builder.entries(steps)
    # These znodes have become readable. The client needs their whole content, and a piece holds only changes.
    if builder.opened:
        raise StorageError("a new ACL has opened znodes to the client")
    _check_entries(entries, gap, access, current_of)
    return Piece(msgpack.packb(entries), last.last_zxid, last.crc)


def _check_entries(entries: Sequence[Entry], gap: Gap, access: HistoryAccess, current_of: RecordOf) -> None:
    """Raise StorageError if a value has been forgotten, or if the client may not receive all entries."""
    values = [entry for entry in entries if entry[_ENTRY_KIND] in (mirror.CREATED, mirror.SET)]
    all_data = (entry[_ENTRY_DATA] for entry in values)
    # `zkstore forget` replaces each erased value by a placeholder of the same length.
    if any(data and data == placeholder(data) for data in all_data):
        raise StorageError("values were forgotten")
    # Only a trusted ticket proves that the client was connected, and so lets it see deleted znodes (`history.access`).
    checked = values if gap.is_trusted else entries
    if not (gap.is_trusted or access.is_super or all(_znode_still_exists(entry, current_of) for entry in checked)):
        raise StorageError("znodes are gone since, and with history enabled only this server's own tickets show those")
    if not access.may_resume((entry[_ENTRY_PATH] for entry in checked), gap.top, current_of):
        raise StorageError("znodes were closed to the client since")


def _znode_still_exists(entry: Entry, current_of: RecordOf) -> bool:
    # Deletions never pass: a multi can re-create a znode, and then the czxid cannot distinguish old from new.
    return entry[_ENTRY_KIND] != mirror.DELETED and has_existed_since(
        entry[_ENTRY_ZXID], current_of(entry[_ENTRY_PATH])
    )


def _check_ticket(gap: Gap, first: Segment) -> None:
    """Raise StorageError unless the ticket fits the mirror, and the position in the log right before `first`."""
    right = mirror_entries.ticket(mirror_entries.viewpoint(gap.top, gap.identities), first.prev_zxid, first.prev_crc)
    # If the log starts without a CRC, anybody could compute the ticket.
    if not first.prev_crc or first.prev_zxid != gap.after_zxid or not compare_digest(gap.ticket, right):
        raise StorageError("its copy is of another history, or was made with other identities")


def _check_roles(gap: Gap, segment: Segment) -> None:
    """Raise StorageError if the client has left one of its roles in this segment. It has joined that again since.

    Had it stayed connected, it would not have received the changes in between, such as a secret that was deleted again.
    """
    if roles.ROLES not in segment.data:
        return
    own_paths = {roles.path_of(each.id) for each in gap.identities if each.scheme == acls.ROLE}
    for txn in segments_.txns(segment):
        for path, acl in roles.acls_set_by(txn):
            if path in own_paths and roles.members_of(acl).isdisjoint(gap.identities):
                raise StorageError("the client has left one of its roles since")


def _steps(segment: Segment, top: bytes) -> list[Step]:
    """Return the changes in a segment that concern the subtree at `top`."""
    # A txn contains the paths that it changes, except that a reconfig does not name /zookeeper/config.
    if top not in segment.data and not is_at_or_below(CONFIG, top):
        return []
    return mirror_entries.steps_by_top(segment.first_zxid, segments_.fields(segment), PathTrie([top])).get(top, [])


class AclHistory:
    """Finds a znode's past ACL without rebuilding the whole past tree, which takes seconds.

    It reads the log once for all mirrors, starting at a checkpoint or snapshot, and records each ACL that is set. It
    skips znodes that are created with the open ACL, which nearly all are.
    """

    def __init__(self, files: HistoryFiles) -> None:
        self._files = files
        self._base_zxid = self._read_to = -1
        self._recorded: dict[bytes, list[tuple[int, tuple[Acl, ...]]]] = {}
        self._count = 0

    def acl_before(self, gap: Gap, current_of: RecordOf, may_read: MayRead, path: bytes) -> tuple[Acl, ...]:
        """Return an ACL that lets the client read a znode if and only if it could at the start of the gap.

        Raises StorageError.
        """
        zxid = gap.after_zxid
        record = current_of(path)
        if record is not None:
            stat = stat_of(record)
            if stat.czxid <= zxid and not stat.aversion:
                return acl_of(record)

        if not self._base_zxid <= zxid <= self._read_to:
            self._scan_log(gap)
        recorded = self._recorded.get(path, ())
        if at := bisect_right(recorded, zxid, key=itemgetter(0)):
            _, acl = recorded[at - 1]
            return acl

        try:
            record = self._files.view(self._base_zxid).get(path)
        except StorageError as error:
            raise MovedOnError(f"the tree as of {self._base_zxid:#x} is not kept any more") from error
        if record is None or may_read(acl_of(record)):
            return OPEN_ACL
        # The znode was unreadable in the checkpoint or snapshot, but it may have been re-created with the open ACL
        # since.
        record = self._files.view(zxid).get(path)
        if record is None:
            raise StorageError(f"the tree as of {zxid:#x} does not fit the log")
        return acl_of(record)

    def _scan_log(self, gap: Gap) -> None:
        base_zxid = base_zxid_for(self._files.source_up_to(gap.end_zxid).info, gap.after_zxid)
        if base_zxid is None:
            raise StorageError(f"the tree as of {gap.after_zxid:#x} is not kept")
        if not self._base_zxid <= base_zxid <= self._read_to or self._count > _RECORDED_ACLS_MAX:
            self._base_zxid = self._read_to = base_zxid
            self._recorded = {}
            self._count = 0
        for segment in self._files.segments(self._read_to, gap.after_zxid):
            for zxid, txn in enumerate(segments_.fields(segment), segment.first_zxid):
                parts = txn[_MULTI_CHANGES] if txn[_TXN_KIND] == MULTI else (txn,)
                for part in parts:
                    kind = part[_TXN_KIND]
                    if kind == SET_ACL or (kind in CREATES and self._affects_acls(CreateTxn._make(part))):
                        self._record(zxid, part)
            self._read_to = segment.last_zxid
            if self._count > _RECORDED_ACLS_MAX:
                raise StorageError("too many ACLs were set since the last snapshot")

    def _affects_acls(self, create: CreateTxn) -> bool:
        """Return whether a create must be recorded: its ACL is not the open one (None), or replaces a recorded one."""
        return create.acl is not None or create.path in self._recorded

    def _record(self, zxid: int, part: Sequence[Any]) -> None:
        self._recorded.setdefault(part[_TXN_PATH], []).append((zxid, mirror_entries.acl_set_by(part)))
        self._count += 1
