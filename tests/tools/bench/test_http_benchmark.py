"""The HTTP benchmark counts only runs in which every request succeeded, and compares with the better peer."""

import pytest

from tools.bench.http_benchmark import LOADS, parse_output, row
from tools.harness.load import LoadError

OUTPUT = """Running 2s test @ http://127.0.0.1:8080/api/v1/storage/open-100
  1 threads and 50 connections
  24310 requests in 2.10s, 7.93MB read
{}Requests/sec:  11576.19
"""


def test_a_run_with_a_refusal_or_a_broken_connection_is_no_result() -> None:
    assert parse_output(OUTPUT.format("")) == (24310, 11576.19)
    failures = "  Non-2xx or 3xx responses: 3\n", "  Socket errors: connect 0, read 2, write 0, timeout 0\n"
    for output in (*map(OUTPUT.format, failures), OUTPUT.format("").replace("24310", "0"), ""):
        with pytest.raises(LoadError):
            parse_output(output)


def test_the_ratio_is_of_the_medians_and_to_the_better_peer() -> None:
    rounds = [{"zkstore": (rate, 80), "Consul": (1000, 9), "etcd": (4000, 9)} for rate in (10, 2000, 9000)]
    assert row(LOADS[0], rounds) == ("| `GET`, one caller | 2,000 | 1,000 | 4,000 | 0.50 | 80 |", 0.5)
