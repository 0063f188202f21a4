"""A server process and its log. Benchmarks, fault tests and the test suite all start their servers through this."""

from __future__ import annotations

import json
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

from tools.harness.servers.fork_server import ForkedChild, ForkServer
from zkstore.common.failpoints import VARIABLE
from zkstore.testing import environment

START_S_MAX: Final = 300.0
_STOP_S_MAX: Final = 120.0
POLL_INTERVAL_S: Final = 0.05
ENDS_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL", "--")
"""A command prefix: the kernel kills the process when the thread that started it ends."""

_READY: Final = b" serves clients "
_PORT: Final = re.compile(_READY + rb".*?127\.0\.0\.1:(\d+)\D")
_TRACEBACK: Final = "Traceback (most recent call last)"


class ServerProcess:
    """A server process and its log, across any number of restarts. As a context manager, it runs during the block.

    Attributes:
        program: the Python module to run, or None if the arguments are a whole command line.
        pid: the pid of the newest process, or 0 before the first start.
        starts: how often it was started.
        is_armed: whether it was started with failpoints.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        log_path: Path,
        *,
        program: str | None = "zkstore",
        environ: Mapping[str, str] | None = None,
        fork_server: ForkServer | None = None,
        prefix: Sequence[str] = ENDS_WITH_PARENT,
        cwd: Path | None = None,
        **fork_options: Any,
    ) -> None:
        """Prepare the process without starting it.

        With a `fork_server`, it is forked from there, and `fork_options` go to `ForkServer.start`. Otherwise it
        is executed in `cwd`, with `prefix` in front of its command line.
        """
        self.log_path = log_path
        self.program = program
        self.pid = self.starts = 0
        self.is_armed = False
        self._arguments = arguments
        self._fork_server = fork_server
        self._environ = environ
        self._prefix = prefix
        self._cwd = cwd
        self._fork_options = fork_options
        self._process: subprocess.Popen[bytes] | ForkedChild | None = None
        self._started_at_bytes = 0

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self, armed: str = "", flags: Sequence[str] = ()) -> None:
        """Start without waiting. `armed` names failpoints (`name=crash@N`); `flags` override arguments."""
        environ = self.environ()
        if armed:
            environ[VARIABLE] = armed
        self.is_armed = bool(armed)
        self.log_path.touch()
        self._started_at_bytes = self.log_path.stat().st_size
        arguments = [*self._arguments, *flags]
        if self._fork_server is not None:
            assert self.program is not None, "only a Python module can be forked"
            self._process = self._fork_server.start(
                self.program, arguments, environ, self.log_path, **self._fork_options
            )
        else:
            python = [] if self.program is None else [sys.executable, "-m", self.program]
            command = [*self._prefix, *python, *arguments]
            with self.log_path.open("ab") as log:
                self._process = subprocess.Popen(command, env=environ, cwd=self._cwd, stdout=log, stderr=log)
        self.pid = self._process.pid
        self.starts += 1

    def environ(self) -> dict[str, str]:
        """Return the environment for the next start, which selects the code that it imports."""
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

    def kill(self) -> None:
        """Send SIGKILL, and wait for the process to exit."""
        self.send(signal.SIGKILL)
        self.wait()

    def stop(self) -> None:
        """Send SIGTERM, and wait for the process to exit. Kill it if that takes too long."""
        self.send(signal.SIGTERM)
        give_up_s = time.monotonic() + _STOP_S_MAX
        while self.is_running and time.monotonic() < give_up_s:
            time.sleep(POLL_INTERVAL_S)
        self.kill()

    def wait_for_port(self) -> int | None:
        """Wait for the server to log its loopback client port, and return it. Return None on exit or timeout."""
        give_up_s = time.monotonic() + START_S_MAX
        while (line := _PORT.search(self.log_since_start())) is None:
            if not self.is_running or time.monotonic() > give_up_s:
                return None
            time.sleep(POLL_INTERVAL_S)
        return int(line[1])

    @property
    def is_ready(self) -> bool:
        """Whether the running process has logged that it serves clients."""
        return self.is_running and _READY in self.log_since_start()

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

    def tracebacks(self) -> list[str]:
        """Return the logged exceptions, or else a traceback that Python printed."""
        logged = [str(record["exception"]) for record in records(self.log()) if "exception" in record]
        _, head, rest = self.log().decode(errors="replace").partition(_TRACEBACK)
        return logged or ([(head + rest)[-2_000:]] if head else [])


def records(log: bytes) -> Iterator[dict[str, Any]]:
    """Yield the JSON records in a log, skipping other lines."""
    for line in log.splitlines():
        if line.startswith(b"{"):
            with suppress(ValueError):
                yield json.loads(line)
