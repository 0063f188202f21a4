"""Jobs in processes of their own."""

import multiprocessing
import os
import signal
from contextlib import closing
from functools import partial

import pytest

from tools.crash.nemesis.parallel_runs import ParallelRunsError, in_parallel
from tools.harness.real_runs.faults import refuse_unknown
from zkstore.errors import ConfigError


def test_each_job_gets_a_process_and_a_free_lane() -> None:
    lanes, pids = zip(*in_parallel([os.getpid] * 3, 2), strict=True)
    assert set(lanes) == {1, 2}
    assert len(set(pids) - {os.getpid()}) == 3


def test_a_job_that_cannot_be_run_says_why() -> None:
    with pytest.raises(ConfigError, match="there is no kind 'plague'"):
        list(in_parallel([partial(refuse_unknown, ["plague"], ["kill"])], 1))


def test_a_crashed_job_does_not_look_like_success() -> None:
    with pytest.raises(ParallelRunsError):
        list(in_parallel([partial(os._exit, 0)], 1))


def test_the_running_jobs_end_when_nobody_wants_their_results() -> None:
    before = multiprocessing.active_children()
    with closing(in_parallel([signal.pause, os.getpid], 2)) as results:
        assert next(results)[0] == 2
    assert set(multiprocessing.active_children()) <= set(before)
