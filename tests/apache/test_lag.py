"""When a server that is behind Apache's leader hangs up, and for how long it stays away."""

from collections import deque
from itertools import accumulate

import pytest

from zkstore.apache.lag import PAUSE_MS_MAX, LagMeter, next_pause_ms

STEP_MS = 100
MB = 1_000_000


class Link:
    """A leader's queue, which the observer reads at 1 MB/s."""

    def __init__(self, refetched_znodes: int | None = None) -> None:
        self.meter = LagMeter(0, sync_ms=10_000, init_ms=20_000)
        if refetched_znodes is not None:
            self.meter.begin_refetch(refetched_znodes)
        self.now_ms = self.queued_bytes = self.read_bytes = 0
        self._reply_offsets: deque[int] = deque()

    def lasts(self, seconds: int, *, writes: float = 0, reads: float = 1, is_joining: bool = False) -> bool:
        """Run at these rates in MB/s, and return whether the observer has stayed."""
        for _ in range(seconds * 1000 // STEP_MS):
            self.now_ms += STEP_MS
            self.meter.set_clock(self.now_ms)
            if self.meter.must_hang_up:
                return False
            self.queued_bytes += int(writes * MB * STEP_MS / 1000)
            if not is_joining and self.meter.take_request():
                self.queued_bytes += 29
                self._reply_offsets.append(self.queued_bytes)
            if size := min(self.queued_bytes - self.read_bytes, int(reads * MB * STEP_MS / 1000)):
                self.read_bytes += size
                self.meter.on_data(size, replies=self._take_replies(), is_serving=not is_joining)
        return True

    def _take_replies(self) -> int:
        count = sum(offset <= self.read_bytes for offset in self._reply_offsets)
        for _ in range(count):
            self._reply_offsets.popleft()
        return count


@pytest.fixture
def link() -> Link:
    link = Link()
    assert link.lasts(1)
    return link


@pytest.mark.parametrize("writes", [1.1, 4, 100])
def test_the_leader_queues_the_writes_of_little_more_than_the_sync_limit(link: Link, writes: float) -> None:
    assert not link.lasts(1000, writes=writes)
    assert link.meter.is_far_behind and link.meter.has_proved_too_slow
    assert 10 <= (link.queued_bytes - link.read_bytes) / (writes * MB) <= 11


def test_a_burst_shows_as_lag_and_passes(link: Link) -> None:
    assert link.lasts(3, writes=4) and link.lasts(8)
    assert link.meter.lag_ms == pytest.approx(8_000, abs=500)
    assert link.lasts(60, writes=0.9)
    assert (link.meter.lag_ms, link.meter.is_far_behind) == (0, False)


def test_a_long_snapshot_and_the_writes_that_waited_for_it_end_no_connection() -> None:
    link = Link()
    link.queued_bytes = 315 * MB
    assert link.lasts(300, is_joining=True)
    assert link.meter.is_far_behind, "if the leader gave up now, the next attempt would have to wait"
    assert link.lasts(100, writes=0.5)
    assert not link.meter.is_far_behind


@pytest.mark.parametrize(("znodes", "limit_s"), [(10, 20), (1_000_000, 70)])
def test_an_observer_that_was_too_slow_gives_up_a_snapshot_that_is_slow_too(znodes: int, limit_s: int) -> None:
    link = Link(znodes)
    link.queued_bytes = 300 * MB
    assert link.lasts(limit_s, is_joining=True)
    assert not link.lasts(1, is_joining=True)
    assert link.meter.is_far_behind and link.meter.has_proved_too_slow


def test_a_first_snapshot_that_breaks_off_puts_no_time_limit_on_the_next() -> None:
    link = Link()
    link.queued_bytes = 300 * MB
    link.meter.on_snapshot_progress(1_000)
    assert link.lasts(100, is_joining=True)
    assert not link.meter.has_proved_too_slow


def test_a_tree_that_has_grown_meanwhile_gets_the_time_for_its_new_size() -> None:
    link = Link(refetched_znodes=10)
    link.queued_bytes = 300 * MB
    for second in range(1, 101):
        assert link.lasts(1, is_joining=True)
        link.meter.on_snapshot_progress(30_000 * second)
    assert not link.lasts(100, is_joining=True)


def test_a_leader_that_stands_still_is_not_blamed_on_the_observer(link: Link) -> None:
    assert link.lasts(15, reads=0)
    link.meter.on_data(20, replies=0, is_serving=True)
    assert not link.meter.is_far_behind


def test_an_observer_that_was_suspended_is_not_taken_for_a_slow_one(link: Link) -> None:
    assert link.lasts(1, writes=3)
    link.now_ms += 3_600_000
    assert link.lasts(1)
    assert not link.meter.is_far_behind


def test_the_pause_doubles_until_the_observer_has_kept_up_for_long() -> None:
    pauses_ms = accumulate([20_000] * 7 + [PAUSE_MS_MAX + 1], next_pause_ms, initial=0)
    assert [each // 1000 for each in pauses_ms] == [0, 30, 60, 120, 240, 480, 960, 960, 30]
