"""Blocking calls that the event loop does not wait for."""

import threading
from itertools import count

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore.common import background
from zkstore.common.background import BackgroundCall, DiskGauge


def test_an_exception_is_raised_where_the_result_is_taken() -> None:
    call = BackgroundCall(lambda: int("x"))
    assert call.wait(DEADLINE_S)
    with pytest.raises(ValueError, match="invalid literal"):
        call.result()


def test_a_gauge_gives_its_last_figure_while_the_disk_stands_still(monkeypatch: pytest.MonkeyPatch) -> None:
    may_measure, numbers = threading.Event(), count(1)
    may_measure.set()
    gauge = DiskGauge(lambda: may_measure.wait(DEADLINE_S) and next(numbers), 0)
    monkeypatch.setattr(background, "_GAUGE_WAIT_S", DEADLINE_S)
    assert [gauge.read(), gauge.read()] == [1, 2]
    monkeypatch.setattr(background, "_GAUGE_WAIT_S", 0.001)
    may_measure.clear()
    assert [gauge.read() for _ in range(3)] == [2, 2, 2]
    may_measure.set()
    wait_until(lambda: gauge.read() == 3)
    assert next(numbers) == 4, "only one measurement waited for the disk"


def test_a_gauge_gives_its_last_figure_while_the_system_refuses_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    gauge = DiskGauge(count(1).__next__, 0)
    monkeypatch.setattr(background, "_GAUGE_WAIT_S", DEADLINE_S)
    assert gauge.read() == 1
    with monkeypatch.context() as refusing:
        refusing.setattr(threading.Thread, "start", refuse)
        assert gauge.read() == 1
    assert gauge.read() == 2
