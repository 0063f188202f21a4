"""A server process and its log. Benchmarks, fault tests and the test suite all start their servers through this."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tools.harness.servers.fork_server import ForkServer
from zkstore.testing.process import ChildServer, Process

ENDS_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL", "--")
"""A command prefix: the kernel kills the process when the thread that started it ends."""

_TRACEBACK: Final = "Traceback (most recent call last)"


class ServerProcess(ChildServer):
    """A `ChildServer` that may be any program, and may be forked.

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
