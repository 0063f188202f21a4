"""Runs collected tests in a fork of pytest, with one mutant or none."""

import os
import re
import resource
import signal
import tempfile
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from itertools import zip_longest
from multiprocessing.connection import Connection, Pipe
from pathlib import Path
from typing import Final, NamedTuple

import pytest
from _pytest.runner import runtestprotocol

from tools.mutation.mutants import SWITCH

_HEAP_BYTES_MAX: Final = 4 << 30  # A mutant may allocate in an endless loop.


class Outcome(NamedTuple):
    """How a test ended, and the numbers of the mutants that would have made a difference in it."""

    has_passed: bool
    took_s: float = 0
    reached: Sequence[int] = ()


def run(timeouts_s: Mapping[pytest.Item, float], mutant: int = -1) -> Generator[tuple[pytest.Item, Outcome]]:
    """Run the tests in order, up to the first that fails, hangs or ends its process."""
    receiver, sender = Pipe(duplex=False)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, receiver:
        pid = os.fork()
        if not pid:
            try:
                _isolate(folder)
                _run_here(list(timeouts_s), mutant, Path(folder, "reached"), sender)
            finally:
                os._exit(0)
        sender.close()
        try:
            for item, timeout_s in timeouts_s.items():
                outcome = Outcome(has_passed=False)
                with suppress(EOFError):
                    if receiver.poll(timeout_s):
                        outcome = receiver.recv()
                yield item, outcome
                if not outcome.has_passed:
                    return
        finally:
            os.kill(pid, signal.SIGKILL)
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)  # the servers that its tests have started
            os.waitpid(pid, 0)


def _isolate(folder: str) -> None:
    os.setsid()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_DATA, (_HEAP_BYTES_MAX, resource.getrlimit(resource.RLIMIT_DATA)[1]))
    os.environ["TMPDIR"] = tempfile.tempdir = folder
    nothing = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(nothing, descriptor)


def _run_here(items: Sequence[pytest.Item], mutant: int, reached_file: Path, sender: Connection) -> None:
    switch = import_module(f"zkstore.{SWITCH}")
    reached_file.write_bytes(bytes(switch.MUTANTS_MAX))
    os.environ[switch.ACTIVE_VARIABLE] = str(mutant)
    os.environ[switch.REACHED_VARIABLE] = str(reached_file)
    switch.load()
    for item, following in zip_longest(items, items[1:]):
        assert item is not None
        switch.reached[:] = bytes(switch.MUTANTS_MAX)
        began_s = time.monotonic()
        reports = runtestprotocol(item, log=False, nextitem=following)
        reached = [found.start() for found in re.finditer(b"\1", switch.reached[:])]
        has_passed = not any(report.failed for report in reports)
        sender.send(Outcome(has_passed, time.monotonic() - began_s, reached))
        if not has_passed:
            return
