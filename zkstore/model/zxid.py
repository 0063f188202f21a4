"""Zxids, which number the txns: the epoch is in the high 32 bits, and a counter in the low 32."""

from typing import Final

COUNTER_MAX: Final = 0xFFFFFFFF


def make(epoch: int, counter: int) -> int:
    """Return the zxid of txn number `counter` in `epoch`."""
    return epoch << 32 | counter


def epoch_of(zxid: int) -> int:
    """Return the epoch in which the txn was proposed."""
    return zxid >> 32


def counter_of(zxid: int) -> int:
    """Return the txn's number within its epoch. 0 is the start of the epoch, before its first txn."""
    return zxid & COUNTER_MAX


def text(zxid: int) -> str:
    """Format a zxid as ZooKeeper does, in lower-case hex with 0x."""
    return f"{zxid:#x}"
