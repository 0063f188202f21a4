"""Zxids, which number the txns: the epoch is in the high 32 bits, and a counter in the low 32."""

from typing import Final

from zkstore.native import compiled, use_compiled

COUNTER_MAX: Final = 0xFFFFFFFF


def make(epoch: int, counter: int) -> int:
    """Return the zxid of txn number `counter` in `epoch`."""
    return epoch << 32 | counter


@compiled
def epoch_of(zxid: int) -> int:
    """Return the epoch in which the txn was proposed."""
    return zxid >> 32


@compiled
def counter_of(zxid: int) -> int:
    """Return the txn's number within its epoch. 0 is the start of the epoch, before its first txn."""
    return zxid & COUNTER_MAX


def lag_text(logged_zxid: int, committed_zxid: int) -> str:
    """Say how far a log is behind. Across epochs the count is a lower bound, because zxids lack an epoch's length."""
    is_exact = epoch_of(logged_zxid) == epoch_of(committed_zxid)
    count = committed_zxid - logged_zxid if is_exact else counter_of(committed_zxid)
    at_least = "" if is_exact else "at least "
    txns = "txn" if count == 1 else "txns"
    return f"{at_least}{count:,} {txns} behind: it ends at {logged_zxid:#x}, and {committed_zxid:#x} is committed"


def text(zxid: int) -> str:
    """Format a zxid as ZooKeeper does, in lower-case hex with 0x."""
    return f"{zxid:#x}"


def txns_between(zxid: int, later_zxid: int) -> int:
    """Return a lower bound on the txns between two zxids. The lengths of earlier epochs are not known here."""
    return later_zxid - zxid if epoch_of(zxid) == epoch_of(later_zxid) else counter_of(later_zxid)


use_compiled(__name__)
