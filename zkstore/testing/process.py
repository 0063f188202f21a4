"""A server in a process of its own, which can be killed and started again."""

import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from zkstore.common.failpoints import VARIABLE
from zkstore.testing import environment

START_S_MAX: Final = 300.0
READY: Final = b" serves clients "


class Process(Protocol):
    """The part of `subprocess.Popen` that a `ChildServer` needs."""

    pid: int

    def poll(self) -> int | None: ...

    def wait(self) -> object: ...

    def send_signal(self, number: signal.Signals, /) -> None: ...


class ChildServer:
    """A server process and its log, across any number of restarts.

    Attributes:
        pid: the pid of the newest process, or 0 before the first start.
        starts: how often it was started.
        is_armed: whether it was started with failpoints.
    """

    def __init__(self, arguments: Sequence[str], log_path: Path, *, environ: Mapping[str, str] | None = None) -> None:
        self.log_path = log_path
        self.pid = 0
        self.starts = 0
        self.is_armed = False
        self._arguments = arguments
        self._environ = environ
        self._process: Process | None = None
        self._started_at_bytes = 0

    def start(self, armed: str = "", flags: Sequence[str] = ()) -> None:
        """Start the server, without waiting until it is ready. `flags` override the constructor's `arguments`.

        `armed` enables failpoints: with `name=crash@N`, the server crashes the Nth time that it reaches that place.
        """
        environ = self.environ()
        if armed:
            environ[VARIABLE] = armed
        self.is_armed = bool(armed)
        self.log_path.touch()
        self._started_at_bytes = self.log_path.stat().st_size
        self._process = self._spawn([*self._arguments, *flags], environ)
        self.pid = self._process.pid
        self.starts += 1

    def _spawn(self, arguments: list[str], environ: dict[str, str]) -> Process:
        """Run zkstore where Ctrl-C does not reach it. With `--until-stdin-ends` it cannot outlive this process."""
        command = [sys.executable, "-m", "zkstore", *arguments]
        with self.log_path.open("ab") as log:
            return subprocess.Popen(
                command, env=environ, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )

    def environ(self) -> dict[str, str]:
        """Return the environment for the next start. It determines which copy of zkstore the server imports."""
        return environment.for_servers() if self._environ is None else dict(self._environ)

    @property
    def is_running(self) -> bool:
        """Whether the process is alive, even if paused."""
        return self._process is not None and self._process.poll() is None

    @property
    def exit_code(self) -> int | None:
        """The exit code (negative for a signal), or None if the process has not exited."""
        return None if self._process is None else self._process.poll()

    def send(self, number: signal.Signals) -> None:
        """Send a signal, if there is a process."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.send_signal(number)

    def wait(self) -> None:
        """Wait for the process to exit."""
        if self._process is not None:
            self._process.wait()
        if isinstance(self._process, subprocess.Popen) and self._process.stdin is not None:
            self._process.stdin.close()

    @property
    def is_ready(self) -> bool:
        """Whether the running process has logged that it serves clients."""
        return self.is_running and READY in self.log_since_start()

    def log(self, from_bytes: int = 0) -> bytes:
        """Return the output of all starts, from this offset on."""
        if not self.log_path.exists():
            return b""
        with self.log_path.open("rb") as log:
            log.seek(from_bytes)
            return log.read()

    def log_since_start(self) -> bytes:
        """Return the output since the last start."""
        return self.log(self._started_at_bytes)

    def log_tail(self, lines: int = 5) -> str:
        """Return the last lines of the log."""
        return "\n".join(self.log().decode(errors="replace").splitlines()[-lines:])
