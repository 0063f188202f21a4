"""When a thread polls before it sleeps."""

from collections.abc import Iterable

from zkstore.common.busy_polling import SLEEPS_MAX, BusyPolling


def sleeps_after(polling: BusyPolling, attempts: Iterable[bool]) -> list[int]:
    """Return the number of waits without polling that follow each attempt."""
    counts = []
    for has_helped in attempts:
        polling.record(has_helped=has_helped)
        counts.append(next(count for count in range(2 * SLEEPS_MAX) if polling.is_due()))
    return counts


def test_polling_that_never_helps_becomes_rare_but_is_still_tried() -> None:
    assert sleeps_after(BusyPolling(recovery_sleeps=1), [False] * 9) == [1, 3, 7, 15, 31, 63, 127, 255, 255]


def test_a_rare_failure_costs_one_wait() -> None:
    assert sleeps_after(BusyPolling(recovery_sleeps=1), [False, True] * 3) == [1, 0] * 3


def test_a_single_success_ends_a_long_back_off_only_with_a_quick_recovery() -> None:
    attempts = [False] * 8 + [True, False]
    assert sleeps_after(BusyPolling(recovery_sleeps=1), attempts)[-1] == SLEEPS_MAX
    assert sleeps_after(BusyPolling(recovery_sleeps=SLEEPS_MAX), attempts)[-1] == 1
