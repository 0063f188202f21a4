"""A test that fails leaves the logs of its servers, and the stacks of those that hang."""

import os
from pathlib import Path

import pytest

from tests.plugins.small_suite import output_of

pytestmark = pytest.mark.thorough

may_trace = pytest.mark.skipif(os.geteuid() != 0, reason="most systems let only root read another process's stack")

FROZEN = """
import signal
from tests.interop.conftest import server, start_server
def test_passes(server): pass
def test_fails(server):
    server.send(signal.SIGSTOP)
    assert False
"""

KILLED_BEFORE_THE_FAILURE = """
import pathlib, subprocess, sys
from tests.waiting import wait_until
PROGRAM = '''
import time
def stuck_here():
    print(flush=True)
    time.sleep(1000)
stuck_here()
'''
def test_fails():
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE) as hung:
        hung.stdout.readline()
        wait_until(pathlib.Path("sampled").exists)
        hung.kill()
    assert False
"""

TELL_WHEN_SAMPLED = """
import collections, pathlib
from tests.plugins import evidence
samplers, reports = [], []
def pytest_plugin_registered(plugin):
    if isinstance(plugin, evidence.Sampler):
        samplers.append(plugin)
def pytest_runtest_logreport(report):
    reports.append(report)
class Samples(collections.deque):
    def append(self, sample):
        super().append(sample)
        # The report of the setup discards the samples that were begun before it.
        is_kept = reports and any(self is each for each in list(samplers[0]._samples.values()))
        if is_kept and "stuck_here (" in sample[1]:
            pathlib.Path("sampled").touch()
evidence.deque, evidence._SAMPLE_S, evidence._SAMPLES_KEPT = Samples, 0.1, None
"""


@may_trace
def test_a_failed_test_leaves_the_log_and_the_stack_of_its_server(tmp_path: Path) -> None:
    printed = output_of(tmp_path, FROZEN, "-n0")
    assert "1 failed, 1 passed" in printed
    (kept,) = (tmp_path / "build/failures").iterdir()
    assert str(kept) in printed
    (log,) = kept.rglob("data.log")
    assert log.read_text().splitlines()[-1] in printed
    stacks = (kept / "stacks.txt").read_text()
    assert stacks.partition("\n\n")[2].strip() in printed
    assert "main (zkstore/cli/serve/program.py:" in stacks.partition("data.log: ")[2]


@may_trace
def test_a_process_that_hung_leaves_its_stack_although_the_test_has_killed_it(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(TELL_WHEN_SAMPLED)
    printed = output_of(tmp_path, KILLED_BEFORE_THE_FAILURE, "-n1")
    (kept,) = (tmp_path / "build/failures").iterdir()
    assert "stuck_here (<string>:" in printed
    assert "stuck_here (<string>:" in (kept / "stacks.txt").read_text()


def test_a_failed_test_without_servers_leaves_nothing(tmp_path: Path) -> None:
    assert "1 failed" in output_of(tmp_path, "def test_fails(): assert False", "-n0")
    assert not (tmp_path / "build").exists()
