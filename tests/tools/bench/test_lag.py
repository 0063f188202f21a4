"""The measurement of replication lag."""

from pathlib import Path

import pytest

from tools.bench import lag
from tools.bench.lag import LagTracker
from tools.harness.servers import under_test
from tools.harness.servers.under_test import RunningServer


def test_lag_runs_from_a_writes_reply_until_a_reader_sees_its_zxid() -> None:
    tally = LagTracker()
    tally.committed([5, 6], 1.0)
    tally.seen(5, 1.002)
    assert tally.has_pending
    tally.committed([7], 1.003)
    tally.seen(8, 1.004)
    tally.committed([8], 1.005)  # the reader saw it first
    assert not tally.has_pending
    assert sorted(round(lag_us, -2) for lag_us in tally.counts) == [0, 1000, 2000, 4000]


@pytest.mark.heavy
def test_every_write_is_tracked_until_the_reader_sees_it(tmp_path: Path) -> None:
    with RunningServer(under_test.zkstore(), tmp_path) as server:
        server.wait_until_serving()
        result = lag.run(server.address, server.address, 500, 0.4)
        assert server.processor_s() > 0
        assert server.memory().anonymous_mib > 0
    assert 0 < result.txns <= 200
    assert result.p50_ms <= result.p99_ms <= result.longest_ms
