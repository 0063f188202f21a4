"""Runs each case in a forked process group, so that no hang, client or thread of one run reaches into the next."""

from __future__ import annotations

import faulthandler
import gc
import math
import os
import pickle
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
import warnings
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from zkstore.testing.proxy import Proxy
from zkstore.testing.sweep.cases import Case, Plan, Run

_FIRST_TIMEOUT_S: Final = 120.0
_RECOVERY_S: Final = 15.0
_SLOWDOWN_MAX: Final = 5
_REPORT_S_MAX: Final = 5.0
_POLL_S: Final = 0.005
_WATCH_S: Final = 0.1
_OUTPUT_BYTES_MAX: Final = 4000
_AROUND_FAULT: Final = 5


class Results(NamedTuple):
    """The runs of a sweep, in the order of their start, and the cases that its time limit has left out."""

    runs: list[Run]
    left: list[Case]
    took_s: float
    is_interrupted: bool = False

    @property
    def failed(self) -> list[Run]:
        return [run for run in self.runs if run.failure]

    @property
    def not_reached(self) -> list[Run]:
        return [run for run in self.runs if not run.is_reached and not run.failure]


class Trial:
    """One run, as its own process sees it.

    Attributes:
        folder: a folder for its files, which is removed after the run.
        shows_stack: whether this process's stack can explain a hang.
    """

    def __init__(self, case: Case, folder: Path) -> None:
        self.folder = folder
        self.shows_stack = True
        self._run = Run(case)
        self._proxy: Proxy | None = None
        self._reporting = threading.Lock()

    def attach(self, proxy: Proxy) -> None:
        """Order this run's faults at the proxy, and report its requests."""
        self._proxy = proxy
        for fault, point in self._run.case:
            proxy.inject(fault, point, is_required=False)

    def fail(self, failure: str, details: str = "") -> None:
        """Record a failure, unless there is an earlier one."""
        if not self._run.failure:
            self._run = self._run._replace(failure=failure.strip().partition("\n")[0], details=details)

    def skip(self, reason: str) -> None:
        self._run = self._run._replace(skip_reason=reason or "skipped")

    def _main(self, body: Callable[[Trial], None], timeout_s: float, parent: int) -> NoReturn:
        try:
            os.setsid()
            gc.freeze()  # A collection would copy all pages of the parent.
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            sys.stdout = sys.stderr = (self.folder / "output").open("a", buffering=1, errors="replace")
            for descriptor in (1, 2):
                os.dup2(sys.stdout.fileno(), descriptor)
            faulthandler.enable(2, all_threads=False)
            threading.Thread(target=self._watch, args=(threading.get_ident(), timeout_s, parent), daemon=True).start()
            body(self)
        except BaseException as error:  # noqa: BLE001 - Nothing may unwind into the parent's code.
            self.fail(f"{type(error).__name__}: {error}", traceback.format_exc())
        finally:
            self._report_and_exit()

    def _watch(self, thread: int, timeout_s: float, parent: int) -> None:
        deadline_s = time.monotonic() + timeout_s
        while time.monotonic() < deadline_s and os.getppid() == parent:
            time.sleep(_WATCH_S)
        stack = traceback.extract_stack(sys._current_frames().get(thread))
        # The frames up to pytest's last one are the same in every run.
        first = max((at + 1 for at, frame in enumerate(stack) if "/_pytest/" in frame.filename), default=0)
        self.fail(_hang(timeout_s), "".join(traceback.format_list(stack[first:])) if self.shows_stack else "")
        self._report_and_exit()

    def _report_and_exit(self) -> NoReturn:
        try:
            self._reporting.acquire()
            requests = [] if self._proxy is None else self._proxy.requests.copy()
            is_reached = {(each.fault, each.point) for each in requests}.issuperset(self._run.case)
            (self.folder / "run").write_bytes(
                pickle.dumps(self._run._replace(requests=requests, is_reached=is_reached))
            )
            os.killpg(os.getpid(), signal.SIGKILL)  # The parent may be gone.
        finally:
            os._exit(1)


class _Child:
    """One run, as the sweep sees it."""

    def __init__(self, body: Callable[[Trial], None], case: Case, timeout_s: float, root: str) -> None:
        self.case = case
        self._timeout_s = timeout_s
        self._folder = Path(tempfile.mkdtemp(dir=root))
        self._began_s = time.monotonic()
        parent = os.getpid()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # of other threads, which every xdist worker has
            self._pid = os.fork()
        if not self._pid:
            Trial(case, self._folder)._main(body, timeout_s, parent)

    def poll(self) -> Run | None:
        took_s = time.monotonic() - self._began_s
        has_ended, status = os.waitpid(self._pid, os.WNOHANG)
        if not has_ended and took_s < self._timeout_s + _REPORT_S_MAX:
            return None
        self.kill()
        try:
            run: Run = pickle.loads((self._folder / "run").read_bytes())
        except (OSError, EOFError, pickle.UnpicklingError):
            ending = f"its process {exit_text(os.waitstatus_to_exitcode(status))}"
            run = Run(self.case, ending if has_ended else _hang(self._timeout_s))
        if run.failure and (output := self._output()):
            run = run._replace(details=f"{run.details}\nthe end of its output:\n{output}".lstrip("\n"))
        shutil.rmtree(self._folder, ignore_errors=True)
        return run._replace(took_s=took_s)

    def kill(self) -> None:
        with suppress(ChildProcessError):
            if not os.waitpid(self._pid, os.WNOHANG)[0]:
                os.kill(self._pid, signal.SIGKILL)  # It may not have its group yet.
                os.waitpid(self._pid, 0)
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._pid, signal.SIGKILL)

    def _output(self) -> str:
        with suppress(FileNotFoundError), (self._folder / "output").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _OUTPUT_BYTES_MAX))
            return file.read().decode(errors="replace").rstrip()
        return ""


def sweep(body: Callable[[Trial], None], plan: Plan, progress: Callable[[str], None] = lambda _: None) -> Results:
    """Run `body` without a fault, and then for each case. After Ctrl-C, return the runs that have finished."""
    began_s, timeout_s = time.monotonic(), plan.timeout_s or _FIRST_TIMEOUT_S
    waiting = deque([plan.only or ()])
    running: dict[int, _Child] = {}
    runs: dict[int, Run] = {}
    failures, is_interrupted = 0, False
    with tempfile.TemporaryDirectory(prefix="zkstore-sweep-", ignore_cleanup_errors=True) as root:
        try:
            while (waiting or running) and time.monotonic() - began_s < (plan.duration_s or math.inf):
                while waiting and len(running) < plan.jobs:
                    running[len(runs) + len(running)] = _Child(body, waiting.popleft(), timeout_s, root)
                time.sleep(_POLL_S)
                for number, child in list(running.items()):
                    if (run := child.poll()) is None:
                        continue
                    del running[number]
                    waiting += plan.cases_after(run)
                    runs[number] = _shortened(run)
                    failures += bool(run.failure)
                    if not run.case:
                        timeout_s = plan.timeout_s or _RECOVERY_S + _SLOWDOWN_MAX * run.took_s
                    progress(f"{failures:,} failed, {len(runs):,} of {len(runs) + len(running) + len(waiting):,} runs")
        except KeyboardInterrupt:
            is_interrupted = True
        finally:
            for child in running.values():
                child.kill()
    left = [*(child.case for child in running.values()), *waiting]
    return Results([runs[number] for number in sorted(runs)], left, time.monotonic() - began_s, is_interrupted)


def _shortened(run: Run) -> Run:
    """Keep only the requests that a report shows, or memory would grow with the square of their number."""
    if not run.case:
        return run
    faults = [at for at, request in enumerate(run.requests) if request.fault] or [len(run.requests)]
    around = run.requests[max(0, faults[0] - _AROUND_FAULT) : faults[-1] + _AROUND_FAULT + 1]
    return run._replace(requests=around if run.failure else ())


def exit_text(code: int) -> str:
    return f"was ended by signal {-code}" if code < 0 else f"exited with code {code}"


def _hang(timeout_s: float) -> str:
    return f"it hangs: no end after {timeout_s:.3g} s"
