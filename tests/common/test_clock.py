"""The clock that times a server's leases."""

import runpy
import time

import pytest

from zkstore.common import system
from zkstore.common.clock import monotonic_ms


@pytest.mark.skipif(not hasattr(time, "CLOCK_BOOTTIME"), reason="only Linux has a clock that omits a suspend")
def test_the_time_in_which_the_machine_was_suspended_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    clocks_ns = {time.CLOCK_MONOTONIC: 5 * 10**9, time.CLOCK_BOOTTIME: 5 * 10**9}
    with monkeypatch.context() as patch:
        patch.setattr(time, "clock_gettime_ns", clocks_ns.__getitem__)
        # The module binds the function when it is loaded, so it is loaded once more.
        patch.setattr(system, "quick_clock_ns", runpy.run_path(system.__file__)["quick_clock_ns"])
        before_ms = monotonic_ms()
        clocks_ns[time.CLOCK_BOOTTIME] += 30 * 10**9
        assert monotonic_ms() - before_ms == 30_000
