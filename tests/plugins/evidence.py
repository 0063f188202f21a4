"""Lets you understand a failure from one run: a failed test leaves its servers' logs and stacks in `build/failures/`.

The report shows the stacks, and the end of each log. A test usually kills a server that hangs before it fails. So
xdist's controller also samples the processes of every test that takes long. py-spy reads their stacks from outside,
which works for any release, and for a process that answers no signal.
"""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
from collections import defaultdict, deque
from collections.abc import Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import pytest

_SAMPLE_S: Final = 30.0
"""Well below the deadline of `tests/waiting.py`, so that a hang is sampled more than once."""
_SAMPLES_KEPT: Final = 2
_SAMPLES_UNTIL_SHOWN: Final = 40
"""A test without a deadline may never end. After this many samples, one is printed without waiting for it."""
_PY_SPY_S_MAX: Final = 20
_LOG_NAME: Final = re.compile(r".*\.(log|err|out|shown)|log|stderr|output\.txt")
_LOGS_SHOWN_MAX: Final = 12
_TAIL_BYTES: Final = 4000
_BEGAN_S: Final = pytest.StashKey[float]()


def _children(pid: int) -> list[int]:
    found = []
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                found += map(int, (thread / "children").read_text().split())
    return found


def _family(pid: int) -> Iterator[int]:
    yield pid
    for child in _children(pid):
        yield from _family(child)


def _stack(pid: int, option: str) -> str:
    command = [f"{sysconfig.get_path('scripts')}/py-spy", "dump", option, "--pid", str(pid)]
    try:
        done = subprocess.run(command, capture_output=True, timeout=_PY_SPY_S_MAX, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"no stack: {error}\n"
    printed = done.stdout.partition(b"\n\n")[2] if done.returncode == 0 else b"no stack: " + done.stderr[:200]
    return printed.decode(errors="replace")


def _describe(pid: int, *, may_pause: bool) -> str:
    """Return a process's command, state, log and stacks. Only a pause shows the frames of compiled code."""
    process = Path(f"/proc/{pid}")
    try:
        command = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
        state = (process / "status").read_text(errors="replace").partition("State:\t")[2].partition("\n")[0]
        log, program = (process / "fd/2").readlink(), (process / "exe").readlink()
    except OSError:  # It has ended.
        return ""
    head = f"process {pid}, {state}, logs to {log}: {command[:300]}\n"
    option = "--native" if may_pause and state[0] in "RS" else "--nonblocking"
    return head + _stack(pid, option) if program.name.startswith("python") else head


def _logs(root: Path, since_s: float) -> list[Path]:
    """Return the logs that were written since then, the newest first."""
    written_s = {}
    for folder, _, names in os.walk(root):
        for path in (Path(folder, name) for name in names if _LOG_NAME.fullmatch(name)):
            with suppress(OSError):
                if path.is_file() and (status := path.stat()).st_size and status.st_mtime >= since_s:
                    written_s[path] = status.st_mtime
    return sorted(written_s, key=written_s.__getitem__, reverse=True)


def _tail(path: Path) -> str:
    with path.open("rb") as log:
        log.seek(max(0, path.stat().st_size - _TAIL_BYTES))
        return log.read().decode(errors="replace")


def _new_folder(config: pytest.Config, report: pytest.TestReport) -> Path:
    (parent := config.rootpath / "build/failures").mkdir(parents=True, exist_ok=True)
    name = re.sub(r"\W+", "-", report.nodeid.rpartition("::")[2])[:100]
    folder = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=parent))
    report.sections.append(("logs and stacks are kept in", str(folder)))
    return folder


def _keep_stacks(report: pytest.TestReport, folder: Path, title: str, stacks: str) -> None:
    report.sections.append((title, stacks))
    with (folder / "stacks.txt").open("a") as file:
        file.write(f"{title}\n\n{stacks}\n")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[_BEGAN_S] = time.time() - 0.02  # The kernel stamps files with a coarser clock.


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """This runs before the fixtures stop their servers."""
    report = yield
    report.worker_pid = os.getpid()  # xdist hands all attributes to the controller.
    if report.failed:
        try:
            _collect(item, report)
        except Exception as error:  # noqa: BLE001 - The test's patches are still in force, and may break anything.
            report.sections.append(("logs and stacks could not be kept", repr(error)))
    return report


def _collect(item: pytest.Item, report: pytest.TestReport) -> None:
    root = item.config._tmp_path_factory.getbasetemp()  # It has the folders of shared fixtures too.
    logs, (_, *processes) = _logs(root, item.stash[_BEGAN_S]), _family(os.getpid())
    if not logs and not processes:
        return
    folder = _new_folder(item.config, report)
    report.evidence = str(folder)
    if processes:
        stacks = "".join(_describe(pid, may_pause=True) for pid in processes)
        _keep_stacks(report, folder, "processes at the failure", stacks)
    for number, log in enumerate(logs):
        (copy := folder / log.relative_to(root)).parent.mkdir(parents=True, exist_ok=True)
        with suppress(FileNotFoundError):
            shutil.copyfile(log, copy)
            if number < _LOGS_SHOWN_MAX:
                report.sections.append((f"end of {log.relative_to(root)}", _tail(copy)))


class Sampler:
    """Samples each worker that has reported nothing for a while, with its processes. It pauses none of them.

    It runs in the controller, because a thread in a worker would meet the tests' patches and forks.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._samples: defaultdict[int, deque[tuple[str, str]]] = defaultdict(lambda: deque(maxlen=_SAMPLES_KEPT))
        self._silences: defaultdict[int, int] = defaultdict(int)
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def pytest_xdist_node_collection_finished(self) -> None:
        if self._thread.ident is None:
            self._thread.start()

    def pytest_sessionfinish(self) -> None:
        self._is_over.set()

    def _run(self) -> None:
        while not self._is_over.wait(_SAMPLE_S):
            for worker in _children(os.getpid()):
                self._silences[worker] += 1
                if (silences := self._silences[worker]) > 1:
                    samples = self._samples[worker]  # If the test ends meanwhile, the next one does not get this.
                    stacks = "".join(_describe(pid, may_pause=False) for pid in _family(worker))
                    samples.append((f"processes at {time.strftime('%H:%M:%S')}, while the test ran", stacks))
                    if silences == _SAMPLES_UNTIL_SHOWN:
                        sys.stderr.write(f"\nA test has run for {silences * _SAMPLE_S:.0f} s:\n{stacks}")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # xdist itself reports a worker that has crashed.
        worker = getattr(report, "worker_pid", 0)
        self._silences.pop(worker, None)
        samples = list(self._samples.pop(worker, ()))
        if report.failed and samples:
            folder = Path(getattr(report, "evidence", None) or _new_folder(self._config, report))
            for title, stacks in samples:
                _keep_stacks(report, folder, title, stacks)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Sampler(config))
