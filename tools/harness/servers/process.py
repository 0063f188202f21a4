"""A server process and its log. Benchmarks, fault tests and the test suite all start their servers through this."""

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

from tools.harness.servers.fork_server import ForkServer
from zkstore.testing.process import READY, START_S_MAX, ChildServer, Process

ENDS_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL", "--")
"""A command prefix: the kernel kills the process when the thread that started it ends."""

POLL_INTERVAL_S: Final = 0.05

_STOP_S_MAX: Final = 120.0
_PORT: Final = re.compile(READY + rb".*?127\.0\.0\.1:(\d+)\D")
_TRACEBACK: Final = "Traceback (most recent call last)"


class ServerProcess(ChildServer):
    """A `ChildServer` that may be any program, and may be forked. As a context manager, it runs during the block.

    Attributes:
        program: the Python module to run, or None if the arguments are a whole command line.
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
        super().__init__(arguments, log_path, environ=environ)
        self.program = program
        self._fork_server = fork_server
        self._prefix = prefix
        self._cwd = cwd
        self._fork_options = fork_options

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def kill(self) -> None:
        """Send SIGKILL, and wait for the process to exit."""
        self.send(signal.SIGKILL)
        self.wait()

    def stop(self) -> None:
        """Send SIGTERM, and wait for the process to exit. Kill it if that takes too long."""
        self.send(signal.SIGTERM)
        self.wait_or_kill()

    def wait_or_kill(self) -> None:
        """Wait for the process to exit after a signal. Kill it if that takes too long."""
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

    def _spawn(self, arguments: list[str], environ: dict[str, str]) -> Process:
        if self._fork_server is not None:
            assert self.program is not None, "only a Python module can be forked"
            return self._fork_server.start(self.program, arguments, environ, self.log_path, **self._fork_options)
        python = [] if self.program is None else [sys.executable, "-m", self.program]
        with self.log_path.open("ab") as log:
            command = [*self._prefix, *python, *arguments]
            return subprocess.Popen(command, env=environ, cwd=self._cwd, stdout=log, stderr=log)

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
