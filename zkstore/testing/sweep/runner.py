"""Runs each case in a forked process, so that no hang, thread or process of one run affects the next.

A case is the list of faults for one run, each at a certain request; see `cases`. The empty case has no fault. A lasting
fault, such as an outage, takes at least a session timeout.
"""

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
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from zkstore.common import system
from zkstore.common.descendants import Descendants
from zkstore.common.progress import CountReport
from zkstore.common.system import clock_s
from zkstore.testing.proxy import Proxy
from zkstore.testing.requests import WRITE_KINDS, Request, split_point
from zkstore.testing.sweep import leftovers
from zkstore.testing.sweep.cases import Case, Plan, RandomNames, Run, lasts

_STARTED: Final = "started"  # This file tells a run to begin. A pipe would not do, because gevent delays closing it.
_FIRST_TIMEOUT_S: Final = 120.0
# By default, a run with faults may take `_RECOVERY_S`, plus `_SLOWDOWN_MAX` times as long as a run without a fault.
_RECOVERY_S: Final = 15.0
_SLOWDOWN_MAX: Final = 5
_REPORT_S_MAX: Final = 5.0
_POLL_S: Final = 0.01
_START_POLL_S: Final = 0.001
_WATCH_S: Final = 0.1
_OUTPUT_BYTES_MAX: Final = 4000
# How many entries of the timeline a report shows before the first fault, and after the last.
_BEFORE_FAULT: Final = 5
_AFTER_FAULT: Final = 15
_HEALING_S_MAX: Final = 120.0
_PATIENT_SESSION_S: Final = 8.0  # the session timeout for repeating a run that was too slow for the short one
_OVERLAP_MAX: Final = 3  # At most `jobs` times this number of runs are active at once.


class Results(NamedTuple):
    """The runs of a sweep, in the order of their cases, and the cases that its time limit has left out."""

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

    @property
    def missed_writes(self) -> list[str]:
        """The patterns of the writes that no fault has hit, because the later runs did not send those writes."""
        hit = {_first_pattern(run.case) for run in self.runs if run.case and run.is_reached}
        missed = [_first_pattern(run.case) for run in self.not_reached if not run.skip_reason]
        return [each for each in dict.fromkeys(missed) if each not in hit and each.split()[0] in WRITE_KINDS]


def _first_pattern(case: Case) -> str:
    _, point = case[0]
    pattern, _ = split_point(point)
    return pattern


class _Limits(NamedTuple):
    timeout_s: float
    session_timeout_s: float | None
    usual_s: float = 0.0


class Trial:
    """One run, as its own process sees it.

    Attributes:
        folder: a folder for its files, which is removed after the run.
        output: the file that gets its output.
        usual_s: how long the run without a fault has taken.
        shows_stack: whether this process's stack can explain a hang.
        overdue: the failure and its details to report if the time runs out now. With None, a hang is reported.
        at_exit: is called at the end, also after a hang.
    """

    def __init__(self, case: Case, folder: Path, limits: _Limits) -> None:
        self.folder = folder
        self.output = folder / "output"
        self.has_faults = bool(case)
        self.usual_s = limits.usual_s
        self.shows_stack = True
        self.overdue: tuple[str, str] | None = None
        self.at_exit: Callable[[], object] = lambda: None
        self._limits = limits
        self._run = Run(case, is_reached=not case)
        self._proxy: Proxy | None = None
        self._reporting = threading.Lock()

    def attach(self, proxy: Proxy) -> None:
        """Schedule this run's faults at the proxy. The proxy's requests become part of the run's result."""
        proxy.session_timeout_s = self._limits.session_timeout_s
        for fault, point in self._run.case:
            proxy.inject(fault, point, is_required=False)
        self._proxy = proxy

    def end_recording(self) -> None:
        """Leave later requests out of the result."""
        proxy, self._proxy = self._proxy, None
        if proxy is not None:
            self._run = self._run._replace(
                requests=[each for each in proxy.requests.copy() if not (proxy._chroot and _asks_for_root(each))],
                timeline=proxy.timeline.copy(),
                is_reached=proxy.has_fired or not self.has_faults,
                cut_off=frozenset(each.granted.session_id for each in proxy._sessions if each.is_cut_off),
                was_rushed=any(each.is_rushed for each in proxy._sessions),
            )

    def fail(self, failure: str, details: str = "") -> None:
        """Record a failure, unless there is an earlier one."""
        if not self._run.failure:
            self._run = self._run._replace(failure=failure.strip().partition("\n")[0], details=details)

    def skip(self, reason: str) -> None:
        self._run = self._run._replace(skip_reason=reason or "skipped")

    def _main(self, body: Callable[[Trial], None], parent: int) -> NoReturn:
        try:
            os.setsid()
            system.adopt_orphans()
            gc.freeze()  # Garbage collection would copy all memory pages that are shared with the parent.
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            sys.stdout = sys.stderr = self.output.open("a", buffering=1, errors="replace")
            for descriptor in (1, 2):
                os.dup2(sys.stdout.fileno(), descriptor)
            faulthandler.enable(2, all_threads=False)
            threading.Thread(target=self._watch, args=(threading.get_ident(), parent), daemon=True).start()
            while not (self.folder / _STARTED).exists():
                time.sleep(_START_POLL_S)
            body(self)
        except BaseException as error:  # noqa: BLE001 - Nothing may unwind into the parent's code.
            self.fail(f"{type(error).__name__}: {error}", traceback.format_exc())
        finally:
            self._report_and_exit()

    def _watch(self, thread: int, parent: int) -> None:
        """End the run with a failure once its time is up or the sweep's process is gone. `thread` runs the test."""
        timeout_s = self._limits.timeout_s
        deadline_s = clock_s() + timeout_s
        while (now_s := clock_s()) < deadline_s and os.getppid() == parent:
            time.sleep(_WATCH_S)
            if (proxy := self._proxy) is not None and not proxy.is_healed:
                deadline_s += clock_s() - now_s  # The time that a fault lasts does not count.
        if self.overdue:
            self.fail(*self.overdue)
        stack = traceback.extract_stack(sys._current_frames().get(thread))
        # Leave out the frames up to the last one in pytest, because they are the same in every run.
        first = max((at + 1 for at, frame in enumerate(stack) if "/_pytest/" in frame.filename), default=0)
        self.fail(_hang(timeout_s), "".join(traceback.format_list(stack[first:])) if self.shows_stack else "")
        self._report_and_exit()

    def _report_and_exit(self) -> NoReturn:
        try:
            self._reporting.acquire()  # It is never released: the first thread to get here ends the process.
            self.end_recording()
            self.at_exit()
            (self.folder / "run").write_bytes(pickle.dumps(self._run))
            with suppress(ChildProcessError):
                os.waitpid(-1, os.WNOHANG)  # This raises if there is no child, which saves listing all processes.
                Descendants().kill()
            os.killpg(os.getpid(), signal.SIGKILL)  # Do not leave this to the parent, which may be gone.
        finally:
            os._exit(1)


class _Child:
    """One run, as the sweep sees it."""

    def __init__(self, body: Callable[[Trial], None], case: Case, limits: _Limits, root: str) -> None:
        self.case = case
        self.limits = limits
        self._folder = Path(tempfile.mkdtemp(dir=root))
        self._began_s = clock_s()
        parent = os.getpid()
        with warnings.catch_warnings():
            # Python warns of a fork while other threads run, and every xdist worker has such threads.
            warnings.simplefilter("ignore", DeprecationWarning)
            self._pid = os.fork()
        if not self._pid:
            Trial(case, self._folder, limits)._main(body, parent)

    def start(self) -> None:
        """Let the run begin.

        The forked process waits for this call. Otherwise, a Ctrl-C just after the fork could leave behind a run that
        the sweep does not track.
        """
        (self._folder / _STARTED).touch()

    @property
    def waits(self) -> bool:
        """Whether the run has had time to reach a lasting fault, and so is probably idle until the fault ends."""
        return lasts(self.case) and clock_s() - self._began_s > 1 + self.limits.usual_s

    def poll(self) -> Run | None:
        took_s = clock_s() - self._began_s
        has_ended, status = os.waitpid(self._pid, os.WNOHANG)
        # The run reports its own timeout, but stops its clock during faults. So allow ample time for each fault.
        healing_s = len(self.case) * (_HEALING_S_MAX + 3 * (self.limits.session_timeout_s or 0))
        if not has_ended and took_s < self.limits.timeout_s + healing_s + _REPORT_S_MAX:
            return None
        self.kill()
        try:
            run: Run = pickle.loads((self._folder / "run").read_bytes())
        except OSError, EOFError, pickle.UnpicklingError:
            ending = f"its process {exit_text(os.waitstatus_to_exitcode(status))}"
            run = Run(self.case, ending if has_ended else _hang(self.limits.timeout_s))
        if run.failure and (output := end_of(self._folder / "output")):
            run = run._replace(details=f"{run.details}\nthe end of its output:\n{output}".lstrip("\n"))
        shutil.rmtree(self._folder, ignore_errors=True)
        return run._replace(took_s=took_s)

    def kill(self) -> None:
        with suppress(ChildProcessError):
            has_ended, _ = os.waitpid(self._pid, os.WNOHANG)
            if not has_ended:
                # Only pause the run at first. While it is alive, it adopts orphaned descendants, so they can be found.
                os.kill(self._pid, signal.SIGSTOP)
                Descendants(self._pid).kill()
                os.kill(self._pid, signal.SIGKILL)  # The run may not have its own process group yet.
                os.waitpid(self._pid, 0)
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._pid, signal.SIGKILL)


class _Sweep:
    """Decides which case runs next, and keeps the results.

    1. A clean run, which has no fault, shows the requests at which faults can strike.
    2. A second clean run shows which znode names are random. The slower of the two sets the time limit.
    3. Each case runs, and may lead to cases with one more fault.

    A plan with `only` one case begins at step 3.
    """

    def __init__(self, plan: Plan) -> None:
        self.runs: dict[Case, Run] = {}
        self.failures = 0
        self.cases: list[Case] = [plan.only or ()]
        self._plan = plan
        self._limits = _Limits(plan.timeout_s or _FIRST_TIMEOUT_S, plan.session_timeout_s)
        self.waiting = deque([(self.cases[0], self._limits)])
        self._first_clean: Run | None = None
        self._names = RandomNames()

    def has_room(self, running: list[_Child]) -> bool:
        jobs = self._plan.jobs
        waits = sum(child.waits for child in running) if self._plan.overlaps_waits else 0
        return len(running) < min(jobs + waits, _OVERLAP_MAX * jobs)

    def add(self, run: Run, limits: _Limits) -> None:
        """Take a finished run, and queue the runs that follow from it."""
        if run.failure and not run.is_reached and run.was_rushed and limits.session_timeout_s is None:
            # The run has failed before its fault, and a client was too slow for the session timeout, which the proxy
            # had shortened. The user has not chosen that timeout, so try a longer one.
            self.waiting.append((run.case, limits._replace(session_timeout_s=_PATIENT_SESSION_S)))
        elif run.case:
            self._add_with_faults(run)
        elif self._first_clean is None:
            self._add_first_clean(run, limits)
        else:
            self._add_second_clean(self._first_clean, run)

    def _add_first_clean(self, run: Run, limits: _Limits) -> None:
        self._record(run)
        if self._plan.cases_after(run):
            self._first_clean = run
            self.waiting.append(((), limits))

    def _add_second_clean(self, first: Run, second: Run) -> None:
        self._names = RandomNames(first.requests, second.requests)
        usual_s = max(first.took_s, second.took_s)
        timeout_s = self._plan.timeout_s or _RECOVERY_S + _SLOWDOWN_MAX * usual_s
        self._limits = self._limits._replace(timeout_s=timeout_s, usual_s=usual_s)
        if second.failure:
            self._record(second)  # This replaces the first run's result, and the sweep ends.
        else:
            self._follow(first)

    def _add_with_faults(self, run: Run) -> None:
        clean_requests = None if self._first_clean is None else self._first_clean.requests
        run = run._replace(warnings=leftovers.warnings_of(run.requests, run.cut_off, clean_requests))
        self._record(run)
        self._follow(run)

    def _record(self, run: Run) -> None:
        self.runs[run.case] = _shortened(run)
        if run.failure:
            self.failures += 1

    def _follow(self, run: Run) -> None:
        """Queue the cases that add one more fault to this run."""
        cases = self._plan.cases_after(run, self._names)
        self.cases += cases
        if self._plan.overlaps_waits:
            cases.sort(key=lasts, reverse=True)  # Start lasting faults first, so that other runs overlap their waits.
        self.waiting += [(case, self._limits) for case in cases]

    def cases_left(self, running: list[_Child]) -> list[Case]:
        """Return the cases that have no result, because the sweep was stopped."""
        first_run = self.runs.get(self.cases[0])
        if len(self.cases) == 1 and first_run is not None and (running or self.waiting):
            # The second run without a fault has not finished, so the other cases are not listed yet.
            return self._plan.cases_after(first_run)
        return [case for case in self.cases if case not in self.runs]


def sweep(body: Callable[[Trial], None], plan: Plan, progress: Callable[[str], None] = lambda _: None) -> Results:
    """Run `body` without a fault, and then for each case. After Ctrl-C, return the runs that have finished."""

    def main(trial: Trial) -> None:
        handlers.close()  # Restore the usual signal handlers in the forked run.
        body(trial)

    began_s = clock_s()
    state = _Sweep(plan)
    handlers = ExitStack()
    running: list[_Child] = []
    with handlers, tempfile.TemporaryDirectory(prefix="zkstore-sweep-", ignore_cleanup_errors=True) as root:
        interrupts = _collect_interrupts(handlers)
        try:
            while (state.waiting or running) and not interrupts and clock_s() - began_s < (plan.duration_s or math.inf):
                while state.waiting and state.has_room(running):
                    running.append(_Child(main, *state.waiting.popleft(), root))
                    running[-1].start()
                time.sleep(_POLL_S)
                for child in running.copy():
                    if (run := child.poll()) is not None:
                        running.remove(child)
                        state.add(run, child.limits)
                        if len(state.cases) > 1:
                            failed = f"{state.failures:,} failed, "
                            progress(CountReport(len(state.runs), len(state.cases), "runs", prefix=failed))
        except KeyboardInterrupt:
            interrupts.append(signal.SIGINT)
        finally:
            for child in running:
                child.kill()
    runs = [state.runs[case] for case in state.cases if case in state.runs]
    return Results(runs, state.cases_left(running), clock_s() - began_s, is_interrupted=bool(interrupts))


def _collect_interrupts(handlers: ExitStack) -> list[int]:
    """Record signals in the returned list, instead of raising KeyboardInterrupt.

    That exception could be swallowed by the hooks that run during a fork, or could abort a clean-up.
    """
    interrupts: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM):
        if signal.getsignal(number) is signal.default_int_handler:
            with suppress(ValueError):  # This is not the main thread, so it gets no signals.
                before = signal.signal(number, lambda caught, _: interrupts.append(caught))
                handlers.callback(signal.signal, number, before)
    return interrupts


def _asks_for_root(request: Request) -> bool:
    """Return whether this is the `exists /` that kazoo sends at its start if it has a chroot.

    kazoo does not retry that request. A fault there would fail the program only because the sweep has added a chroot.
    """
    return (request.kind, request.paths) == ("exists", ("/",)) and not request.relies_on_session and not request.fault


def _shortened(run: Run) -> Run:
    """Keep only the requests that a report shows.

    Each request leads to further runs, so keeping all requests of all runs would take quadratic memory.
    """
    if not run.case:
        return run
    timeline = run.timeline if run.failure or run.warnings else ()
    faults = [at for at, each in enumerate(timeline) if isinstance(each, Request) and each.fault] or [len(timeline)]
    around = timeline[max(0, faults[0] - _BEFORE_FAULT) : faults[-1] + _AFTER_FAULT + 1]
    return run._replace(requests=(), timeline=around)


def end_of(output: Path) -> str:
    with suppress(FileNotFoundError), output.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - _OUTPUT_BYTES_MAX))
        return file.read().decode(errors="replace").rstrip()
    return ""


def exit_text(code: int) -> str:
    return f"was ended by signal {-code}" if code < 0 else f"exited with code {code}"


def _hang(timeout_s: float) -> str:
    return f"it hangs: no end after {timeout_s:.3g} s"
