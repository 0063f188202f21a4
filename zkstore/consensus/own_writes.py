"""Counts the clients' writes that only one side of a fork has. The counts come from the log, and are not stored.

A *fork* means that two servers' histories have diverged (see `forks`).
"""

from contextlib import suppress
from typing import Final

from zkstore.consensus import lineage
from zkstore.consensus.log_reader import SegmentChain
from zkstore.errors import DamageError, FormatTooNewError
from zkstore.model.acl import READ_ACL
from zkstore.model.paths import LAST_BACKUP, ROOT, parent_of
from zkstore.model.quota_paths import QUOTA_ROOT
from zkstore.model.txns import CLOSE_SESSION, CREATE_SESSION, DELETE, ERROR, RECONFIG, SetAclTxn, Txn
from zkstore.protocol import segment as segments
from zkstore.protocol.messages import Lineage, Writes

_SLICE_BYTES: Final = 256 << 10  # Decoding this much of the log holds up clients for a few milliseconds.


def is_write(txn: Txn) -> bool:
    """Return whether a client may have changed the tree with this txn.

    The txns that an idle ensemble also makes do not count: those for sessions, no-ops and the servers' own upkeep.
    """
    if txn.kind in (CREATE_SESSION, CLOSE_SESSION, ERROR) or (txn.kind in (DELETE, RECONFIG) and not txn.session_id):
        return False
    # With the setting closeRoot, the first leader makes three built-in znodes read-only. Those txns have no cxid, and
    # are the first change of each ACL.
    if isinstance(txn, SetAclTxn) and (txn.cxid, txn.acl, txn.aversion) == (0, READ_ACL, 1):
        return txn.path not in (ROOT, parent_of(QUOTA_ROOT), QUOTA_ROOT)

    return getattr(txn, "path", None) != LAST_BACKUP


class WriteCounter:
    """Counts the writes after a zxid, a slice at a time. Discard the counter if the log is truncated or replaced."""

    def __init__(self, after_zxid: int) -> None:
        self._after_zxid = self._zxid = after_zxid
        self._txns = self._writes = self._since_ms = 0
        self._has_session = False

    def advance(self, log: SegmentChain, own: Lineage, end_zxid: int) -> Writes | None:
        """Read the next slice, and return the count so far. Return None while txns are left and no write was found.

        `end_zxid` includes the txns that are on their way to the disk, because they may yet be acknowledged.
        """
        self._zxid = max(self._zxid, log.start.zxid)
        stored_zxid = min(own.last_zxid, log.end.zxid)
        if self._zxid < stored_zxid and log.prefetch(self._zxid, _SLICE_BYTES):
            self._read(log, stored_zxid)
        if self._zxid < end_zxid and not self._writes:
            return None
        unread = max(0, lineage.txns_after(own, self._after_zxid) - self._txns)
        return Writes(self._writes, unread, self._since_ms)

    def _counts(self, txn: Txn) -> bool:
        """Like `is_write`, but count every setACL once a session has been created.

        `is_write` ignores the setACL txns that the setting closeRoot causes, but a client could send identical ones.
        """
        self._has_session = self._has_session or txn.kind == CREATE_SESSION
        return is_write(txn) or (self._has_session and isinstance(txn, SetAclTxn))

    def _read(self, log: SegmentChain, stored_zxid: int) -> None:
        after_zxid = self._zxid
        self._zxid = stored_zxid  # If no segment can be read, the rest of the log is skipped, and counts as unread.
        with suppress(DamageError, FormatTooNewError):
            for segment in log.read(after_zxid, _SLICE_BYTES):
                if segment.last_zxid > stored_zxid:
                    break
                skipped = max(0, after_zxid + 1 - segment.first_zxid)  # the segment's txns up to `after_zxid`
                txns = segments.txns(segment)[skipped:]
                times_ms = [txn.time_ms for txn in txns if self._counts(txn)]
                if times_ms and not self._writes:
                    self._since_ms = times_ms[0]
                self._txns += len(txns)
                self._writes += len(times_ms)
                self._zxid = segment.last_zxid
