"""Real server processes that a test can start, query, kill, and restart on the same port and data."""

import atexit
import json
import os
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers import process
from tools.harness.servers.fork_server import ForkServer
from zkstore.testing import environment
from zkstore.testing.ports import free_ports

ENVIRONMENT: Final = environment.for_servers()

_LOADED_LATER: Final = (
    "zkstore.admin.http_routes",
    "zkstore.web.factory",
    "zkstore.net.tls.certificates",
    "zkstore.server.history.service",
    "zkstore.server.cluster.ensemble_peers",
    "zkstore.server.metrics.reading",
)
"""Modules that many servers import after their start. The manual's tests start servers without this preloading."""


@cache
def fork_server(code: str) -> ForkServer:
    """Return the fork server for all processes of this run that import this code."""
    is_today = code == ENVIRONMENT["PYTHONPATH"]
    made = ForkServer({**ENVIRONMENT, "PYTHONPATH": code, "PYTHONSAFEPATH": "1"}, _LOADED_LATER if is_today else ())
    atexit.register(made.close)
    return made


class ForkedProcess(process.ServerProcess):
    """`zkstore ARGUMENTS`, forked so that it starts quickly. Waiting for its end fails the test at the deadline."""

    def __init__(self, arguments: Sequence[str], environ: Mapping[str, str], log_path: Path, **streams: Any) -> None:
        super().__init__(
            arguments, log_path, environ=environ, fork_server=fork_server(environ["PYTHONPATH"]), **streams
        )

    def wait(self) -> int:
        """Wait for its end, and return the exit code, or minus the signal that ended it."""
        wait_until(lambda: not self.is_running)
        assert self.exit_code is not None, "the process was not started"
        return self.exit_code


def run_zkstore(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    """Run `zkstore ARGUMENTS` to completion, with `given` on its standard input."""
    with TemporaryDirectory() as folder:
        stdin, stdout, stderr = (Path(folder) / name for name in ("in", "out", "errors"))
        stdin.write_text(given)
        with ForkedProcess(arguments, ENVIRONMENT, stderr, stdin=stdin, stdout=stdout) as command:
            code = command.wait()
        return subprocess.CompletedProcess(arguments, code, stdout.read_text(), stderr.read_text())


class ServerProcess(ForkedProcess):
    """`zkstore serve` on one data directory, and on the same port after each restart.

    Attributes:
        ready_line: what the last start printed on stdout.
        port: where it listens.
    """

    def __init__(
        self,
        data_dir: Path,
        *flags: str,
        log_file: Path | None = None,
        environment: Mapping[str, str] | None = None,
        open_files_max: int | None = None,
    ) -> None:
        self.data_dir = data_dir
        self.log_file = log_file or data_dir.with_name(data_dir.name + ".log")
        [self.port] = free_ports(1)  # With port 0, another socket could take its port while it is down.
        self.ready_line = ""
        self._flags = flags
        self._stdout = self.log_file.with_name(self.log_file.name + ".out")
        environ = {**ENVIRONMENT, **(environment or {})}
        super().__init__(["serve"], environ, self.log_file, stdout=self._stdout, open_files_max=open_files_max)

    @property
    def hosts(self) -> str:
        """The connect string for clients."""
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start, and wait until it serves."""
        self.launch()
        self.wait_until_ready()

    def launch(self) -> None:
        """Start, and do not wait: a member of an ensemble needs others to serve."""
        assert not self.is_running, "the server runs already"
        self._stdout.unlink(missing_ok=True)
        place = ["--host", "127.0.0.1", "--client-port", str(self.port), "--data-dir", str(self.data_dir)]
        super().start(flags=[*place, *self._flags])

    def wait_until_ready(self) -> None:
        """Wait until it serves."""
        wait_until(lambda: b"\n" in self.stdout() or not self.is_running)
        self.ready_line = self.stdout().decode()
        assert self.ready_line, f"the server ended; the log says:\n{self.log_text()}"
        self.port = int(self.ready_line.split(" at ")[1].split(",")[0].rpartition(":")[2])

    def stdout(self) -> bytes:
        """What it has printed since its last start."""
        return self._stdout.read_bytes()

    def stop(self) -> int:
        """Send SIGTERM, wait, and return the exit code."""
        self.send(signal.SIGTERM)
        return self.wait()

    def kill(self) -> None:
        """Send SIGKILL and wait, if it was ever started."""
        if self.starts:
            super().kill()

    def close(self) -> None:
        """Whatever state it is in, leave no process behind."""
        if self.is_running:
            self.kill()

    def log_text(self) -> str:
        """Return its stderr of all runs."""
        return self.log().decode()

    def log_records(self) -> list[dict[str, Any]]:
        """Its log, one record a line."""
        *lines, _ = self.log_text().split("\n")  # What follows the last newline is still being written.
        return [json.loads(line) for line in lines]

    def logged(self, *parts: str) -> list[str]:
        """Return the log messages that contain all of `parts`."""
        messages = [str(record["message"]) for record in self.log_records()]
        return [message for message in messages if all(part in message for part in parts)]

    def resident_bytes(self) -> int:
        """Return the process's resident memory."""
        fields = Path(f"/proc/{self.pid}/statm").read_text().split()
        return int(fields[1]) * os.sysconf("SC_PAGE_SIZE")

    def ask(self, word: bytes) -> bytes:
        """Send a four-letter word, and return the response."""
        with socket.create_connection(("127.0.0.1", self.port), DEADLINE_S) as asking:
            asking.sendall(word)
            return b"".join(iter(partial(asking.recv, 65536), b""))
