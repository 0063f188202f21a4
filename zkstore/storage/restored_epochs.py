"""The epochs that restored data skips, so that no zxid is used twice, and running clients can reconnect.

A backup cannot show which epochs were used after it: by later elections, or by an earlier restore of the same file. So
the first leader after a restore takes the number of seconds since 2025 as its epoch. Elections are far rarer than one a
second, so that epoch is above all that were used.

In case the clock is wrong, the restore itself also skips a fixed number of epochs. That number is the same on all
members, however late one of them is restored.

For example, a backup is from epoch 7, and the ensemble went on to epoch 9. The restore *promises* epoch 1,007, so that
no leader can use a lower one. A server that starts on that data in January 2026 leads an epoch above 31,000,000.
"""

import time
from contextlib import suppress
from typing import Final

from zkstore import limits
from zkstore.errors import DiskFullError
from zkstore.model.zxid import epoch_of, make
from zkstore.storage.log import Log

_ORIGIN_S: Final = 1_735_689_600  # 2025-01-01 00:00 UTC
_EPOCHS_AHEAD: Final = 1_000
_WAIT_S_MAX: Final = 5


def _epoch_at(time_s: float) -> int:
    """Return the epoch for a time, or 0 if the time is before 2025, or so late that it would use up the epochs."""
    epoch = int(time_s) - _ORIGIN_S
    return epoch if 0 < epoch < limits.EPOCH_MAX * 3 // 4 else 0


def promise_after(epoch: int) -> int:
    """Return the epoch that a restore promises, if the backup is from `epoch`.

    If `epoch` is close to the epoch that the clock gives, only one epoch is skipped. A larger skip could overtake the
    clock, and then two restores of the same backup would begin with the same epoch.
    """
    clock_epoch = _epoch_at(time.time())
    if clock_epoch and abs(clock_epoch - epoch) <= _EPOCHS_AHEAD:
        return epoch + 1
    return epoch + _EPOCHS_AHEAD


def to_skip(log: Log) -> int:
    """Return the last epoch that freshly restored data must skip. This may sleep for a few seconds.

    Returns 0 if the data was not restored, or has got a new epoch or txn since.
    """
    # A restore records the zxids that it skips: from the backup's last txn to the start of a new epoch.
    after_zxid, before_zxid = log.discarded_zxids
    if log.end.zxid != after_zxid or log.epochs.current >= epoch_of(before_zxid):
        return 0
    time_s = time.time()
    epoch = max(_epoch_at(time_s), epoch_of(before_zxid) - 1)
    ahead_s = _ORIGIN_S + epoch + 1 - time_s
    if ahead_s <= _WAIT_S_MAX:
        time.sleep(max(0.0, ahead_s))  # The next restore must find the clock beyond this epoch.
    return epoch


def skip_alone(log: Log) -> int:
    """Like `to_skip`, for a standalone server. It chooses its epoch alone, so it records the skipped zxids at once."""
    epoch = to_skip(log)
    if epoch:
        with suppress(DiskFullError):
            log.set_discarded_zxids(log.end.zxid, make(epoch + 1, 0))
    return epoch
