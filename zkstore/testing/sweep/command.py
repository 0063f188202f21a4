"""One run of `zkstore sweep`: its servers, its program, and the check of a service.

A service is a program that does not exit by itself. Its check is the user's shell command that tells whether it works.
"""

import logging
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final

from zkstore.common.descendants import Descendants
from zkstore.net import local_sockets
from zkstore.testing.chroot import Chroot
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Ensemble, Server
from zkstore.testing.sweep.runner import Trial, end_of, exit_text

Servers = Callable[[Path], AbstractContextManager[Server | Ensemble | Chroot]]
"""Makes the servers of a run, with their data in a folder."""

_USUAL_SERVERS: Final = ("ZKSTORE_PROFILE", "ZKSTORE_CA", "ZKSTORE_CERT", "ZKSTORE_KEY")
"""The variables that the program does not inherit: they are for the user's usual servers, and the proxy has no TLS."""

_POLL_S: Final = 0.01
_SLOW_POLL_S: Final = 0.05
_QUIET_S: Final = 0.5
_QUIET_WAIT_S_MAX: Final = 2.0
_PAUSE_S_MIN: Final = 0.1  # The pause between two checks grows with each check that fails.
_PAUSE_S_MAX: Final = 1.0
_FAULT_WAIT_S: Final = 2.0
_STOP_S_MAX: Final = 1.0


class _Program:
    """The command under test, and its check. Every descendant of this process belongs to one of the two."""

    def __init__(self, command: Sequence[str]) -> None:
        self.name = command[0]
        self._command = command
        self._environ: dict[str, str] = {}
        self._process: subprocess.Popen[bytes] | None = None
        self._check_pid = 0
        self._lock = threading.Lock()

    def start(self, environ: dict[str, str]) -> None:
        with self._lock:
            self._environ = environ
            self._process = subprocess.Popen(self._command, env=environ)

    def restart(self) -> None:
        with self._lock:
            if self._process is not None:
                self._processes().kill()
                self._process.kill()  # in case processes cannot be listed on this system
                self._process.wait()
                self._process = subprocess.Popen(self._command, env=self._environ)

    @contextmanager
    def paused(self, port: int, peer_port: int) -> Iterator[None]:
        pids = self._processes().find()
        pids = local_sockets.owners_of_connection(pids, port, peer_port) or pids
        _signal(pids, signal.SIGSTOP)
        try:
            yield
        finally:
            _signal(pids, signal.SIGCONT)

    @property
    def exit_code(self) -> int | None:
        with self._lock:
            return None if self._process is None else self._process.poll()

    def check(self, line: str, environ: dict[str, str], output: Path) -> int:
        with self._lock, output.open("wb") as file:
            check = subprocess.Popen(line, shell=True, env=environ, stdout=file, stderr=file)
            self._check_pid = check.pid
        return check.wait()

    def stop(self) -> None:
        """Send SIGTERM, and give the service a moment to save its coverage data and to clean up.

        Any remaining processes are killed when the run ends.
        """
        with self._lock:
            self._process = None
        processes = Descendants()
        give_up_s = time.monotonic() + _STOP_S_MAX
        processes.signal(signal.SIGTERM)
        while processes.find() and time.monotonic() < give_up_s:
            time.sleep(_SLOW_POLL_S)

    def _processes(self) -> Descendants:
        return Descendants(spared=self._check_pid)


def run(command: Sequence[str], check: str | None, servers: Servers, trial: Trial) -> None:
    """Run the command until it exits. With a `check`, run it until that shell command succeeds after the faults."""
    logging.disable()  # Keep the servers' logs out of the program's output.
    trial.shows_stack = False
    program = _Program(command)
    with servers(trial.folder / "data") as target, Proxy(target, program=program) as proxy:
        trial.attach(proxy)
        program.start(_environ(proxy.address, proxy.direct))
        if check is None:
            while program.exit_code is None:
                time.sleep(_POLL_S)
        else:
            _check_service(program, check, proxy, trial)
        if code := program.exit_code:
            trial.fail(_with_last_line(f"{program.name} {exit_text(code)}", end_of(trial.output)))
        trial.end_recording()
        if check is not None:
            program.stop()


def _check_service(program: _Program, check: str, proxy: Proxy, trial: Trial) -> None:
    """Repeat the check until the run passes or the service fails.

    The run passes when the check succeeds after the faults have ended and the service has become idle. The check also
    runs before a fault, because the service may send its requests only in response to the check.
    """
    output = trial.folder / "check"
    pause_s = _PAUSE_S_MIN
    passed_s = None  # when the check first succeeded
    while not program.exit_code:
        # The request that triggers a fault may never come. Once the check has succeeded, wait only a limited time.
        # `usual_s` is how long the run without a fault has taken.
        is_fault_due = passed_s is None or time.monotonic() - passed_s < _FAULT_WAIT_S + trial.usual_s
        is_done = proxy.has_fired if trial.has_faults else passed_s is not None
        # The last check is the one that decides: if it succeeds and no fault fires meanwhile, the run has passed.
        is_last = is_done or not is_fault_due
        if is_last:
            proxy.wait_until_healed()
            _wait_for_quiet(proxy)

        had_fired_before_check = proxy.has_fired
        if trial.overdue is None:  # `overdue` is the failure to report if the run times out now.
            trial.overdue = "the check has not ended", ""
        if code := program.check(check, _environ(proxy.direct, proxy.direct), output):
            last_output = end_of(output)
            failure = _with_last_line(f"the check does not hold: it {exit_text(code)}", last_output)
            details = f"the check's last output:\n{last_output}" if last_output else ""
            trial.overdue = failure, details
            pause_s = min(1.5 * pause_s, _PAUSE_S_MAX)
        elif not proxy.requests:
            trial.overdue = "the check holds, but the service has sent no request to ZK_ADDRESS", ""
        elif is_last and had_fired_before_check == proxy.has_fired and proxy.is_healed:
            return
        else:
            passed_s = passed_s or time.monotonic()
            trial.overdue = None
        time.sleep(pause_s)


def _wait_for_quiet(proxy: Proxy) -> None:
    """Let the service finish its work, so that the check does not see a state that the service is about to change."""
    began_s = changed_s = time.monotonic()
    count = len(proxy.timeline)
    while (now_s := time.monotonic()) < min(changed_s + _QUIET_S, began_s + _QUIET_WAIT_S_MAX):
        new_count = len(proxy.timeline)
        if new_count != count:
            count = new_count
            changed_s = now_s
        time.sleep(_SLOW_POLL_S)


def _environ(address: str, direct: str) -> dict[str, str]:
    inherited = {name: value for name, value in os.environ.items() if name not in _USUAL_SERVERS}
    # zkstore's own commands in a script must reach this server, and never the user's usual one.
    return inherited | {"ZK_ADDRESS": address, "ZK_DIRECT": direct, "ZKSTORE_SERVER": address}


def _with_last_line(failure: str, output: str) -> str:
    lines = [line for line in output.splitlines() if line[:1].strip()]  # The lines of a stack are indented.
    return f"{failure}: {lines[-1][:200]}" if lines else failure


def _signal(pids: set[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)
