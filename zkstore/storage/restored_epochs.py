"""The epochs that restored data skips, so that no zxid is used twice, and running clients can reconnect.

A backup does not know what came after it: elections, and perhaps an earlier restore of the same file. So the first
leader takes the seconds since 2025 as its epoch, which elections do not keep up with. The restore itself skips a fixed
number, in case the clock is wrong. That number is the same on all members, however late one of them is restored.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from zkstore import limits
from zkstore.errors import DiskFullError
from zkstore.model.zxid import epoch_of, make
from zkstore.storage.log import Log

_ORIGIN_S: Final = 1_735_689_600
_EPOCHS_AHEAD: Final = 1_000
_WAIT_S_MAX: Final = 5


def _epoch_at(time_s: float) -> int:
    """Return the epoch for a time, or 0 if it is so far off that it would use up the epochs."""
    epoch = int(time_s) - _ORIGIN_S
    return epoch if 0 < epoch < limits.EPOCH_MAX * 3 // 4 else 0


def promise_after(epoch: int) -> int:
    """Return the epoch that a restore promises. It must not overtake the clock, or two restores would begin alike."""
    clock_epoch = _epoch_at(time.time())
    return epoch + (1 if clock_epoch and abs(clock_epoch - epoch) <= _EPOCHS_AHEAD else _EPOCHS_AHEAD)


def to_skip(log: Log) -> int:
    """Return the epoch after which restored data begins, or 0 if it has begun. This can wait for a moment."""
    after_zxid, before_zxid = log.discarded_zxids
    if log.end.zxid != after_zxid or log.epochs.current >= epoch_of(before_zxid):
        return 0
    time_s = time.time()
    epoch = max(_epoch_at(time_s), epoch_of(before_zxid) - 1)
    if (ahead_s := _ORIGIN_S + epoch + 1 - time_s) <= _WAIT_S_MAX:
        time.sleep(max(0.0, ahead_s))  # The next restore must find the clock beyond this epoch.
    return epoch


def skip_alone(log: Log) -> int:
    """Like `to_skip`, for a standalone server. It chooses its epoch alone, so it records the skipped zxids at once."""
    epoch = to_skip(log)
    if epoch:
        with suppress(DiskFullError):
            log.set_discarded_zxids(log.end.zxid, make(epoch + 1, 0))
    return epoch
