"""The backlog is as long as throughput needs, and as short as other writers' latency needs."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.replica.backlog_limit import QUEUING_MS, SHARED_MS, TURNS_MAX, BacklogLimit

pytestmark = pytest.mark.request_path

MS = 1_000_000
TURN_NS = 3 * MS


class Pipeline:
    """A heavy writer that keeps the backlog full beside a light one, on a server that mostly waits for commits."""

    def __init__(self) -> None:
        self.limit, self.now_ms = BacklogLimit(TURN_NS), 10_000
        self.limit.note_commit(self.now_ms, 1, 5_000, 5_000)

    def run(self, *, slowdown: float, sync_ms: int = 1, write_ns: int = 5_000) -> tuple[int, int]:
        """Return the writes in flight and their latency after a minute, if work takes `slowdown` times its estimate."""
        end_ms = self.now_ms + 60_000
        while self.now_ms < end_ms:
            self.limit.note_other_writer(self.now_ms)
            count = self.limit.current_ns(self.now_ms) // write_ns + 1
            latency_ms = sync_ms + round(count * write_ns * slowdown / MS)
            self.now_ms += latency_ms
            self.limit.note_idle(latency_ms * MS)
            self.limit.note_commit(self.now_ms, latency_ms, write_ns, count * write_ns)
            if count == 1:  # Between two long writes, the light one finds no backlog.
                self.limit.note_commit(self.now_ms, sync_ms, 5_000, 5_000)
        return count, latency_ms


def test_the_backlog_is_short_only_while_somebody_else_writes() -> None:
    limit = BacklogLimit(TURN_NS)
    assert limit.current_ns(0) == TURNS_MAX * TURN_NS
    limit.note_other_writer(5)
    assert [limit.current_ns(5 + ms) // TURN_NS for ms in (0, SHARED_MS - 1, SHARED_MS)] == [1, 1, TURNS_MAX]


def test_idling_lengthens_the_backlog_while_commits_are_quick() -> None:
    limit = BacklogLimit(2 * MS)
    for _ in range(100):
        limit.note_commit(0, 1, 5_000, 8 * MS)
    limit.note_other_writer(0)
    assert limit.current_ns(0) == 2 * MS
    limit.note_idle(8 * MS)
    assert limit.current_ns(0) == 3 * MS, "one slow sync changes little"
    limit.note_other_writer(6 * 8)
    assert limit.current_ns(48) == pytest.approx(2 * MS, abs=10), "idling a sixth of the time changes nothing"
    limit.note_idle(100 * MS)
    assert limit.current_ns(48) == pytest.approx(8 * MS, abs=10)


@pytest.mark.parametrize("slowdown", [1, 1.5, 2.5])
def test_the_latency_settles_at_its_target_however_slow_the_bottleneck_is(slowdown: float) -> None:
    assert Pipeline().run(slowdown=slowdown)[1] == 2 + QUEUING_MS


@pytest.mark.parametrize(("write_ms", "count"), [(3, 3), (4, 2), (9, 1)])
def test_only_as_many_long_writes_overlap_as_fit_into_the_target(write_ms: int, count: int) -> None:
    assert Pipeline().run(slowdown=0.85, write_ns=write_ms * MS)[0] == count


@pytest.mark.parametrize("sync_ms", [10, 30, 300])
def test_a_disk_that_becomes_slow_gets_the_whole_backlog_until_it_is_fast_again(sync_ms: int) -> None:
    pipeline = Pipeline()
    pipeline.run(slowdown=1)
    assert pipeline.run(slowdown=1, sync_ms=sync_ms)[0] * 5_000 > 0.9 * TURNS_MAX * TURN_NS
    pipeline.limit.note_commit(pipeline.now_ms, 1, 5_000, 5_000)
    assert pipeline.run(slowdown=2)[1] == 2 + QUEUING_MS


@given(st.lists(st.tuples(st.integers(0, 10**7), st.integers(1, 10**10), st.integers(0, 10**11))))
def test_the_limit_stays_within_its_bounds(commits: list[tuple[int, int, int]]) -> None:
    limit, now_ms = BacklogLimit(TURN_NS), 0
    for latency_ms, work_ns, backlog_ns in commits:
        now_ms += latency_ms
        limit.note_other_writer(now_ms)
        limit.note_idle(latency_ms * MS)
        limit.note_commit(now_ms, latency_ms, work_ns, backlog_ns)
        assert TURN_NS <= limit.current_ns(now_ms) <= TURNS_MAX * TURN_NS
