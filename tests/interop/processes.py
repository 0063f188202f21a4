"""A real server process: started, spoken to, killed, and started again at the same port on the same data."""

from __future__ import annotations

import atexit
import json
import os
import signal
import socket
import subprocess
import threading
from collections.abc import Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers.fork_server import Nursery
from zkstore.testing import environment

ENVIRONMENT: Final = environment.for_servers()

_LOADED_LATER: Final = (
    "zkstore.admin.http_answers",
    "zkstore.net.certificates",
    "zkstore.server.history.service",
    "zkstore.server.member.neighbours",
    "zkstore.server.metrics.reading",
)
"""Many servers import these after their start. The tests of the manual start servers that do so themselves."""


@cache
def nursery(code: str) -> Nursery:
    """What all processes of this run that import this code are copied from."""
    is_today = code == ENVIRONMENT["PYTHONPATH"]
    made = Nursery({**ENVIRONMENT, "PYTHONPATH": code, "PYTHONSAFEPATH": "1"}, _LOADED_LATER if is_today else ())
    atexit.register(made.close)
    return made


class Copy:
    """`zkstore ARGUMENTS` as a process that need not import everything first; several threads may look after it."""

    _lock: Final = threading.Lock()

    def __init__(self, arguments: Sequence[str], environ: Mapping[str, str], log_path: Path, **streams: Any) -> None:
        self._arguments = arguments
        with self._lock:
            self._child = nursery(environ["PYTHONPATH"]).start("zkstore", arguments, environ, log_path, **streams)
        self.pid: Final = self._child.pid

    def poll(self) -> int | None:
        """The exit code, or minus the signal that ended it; None while it runs."""
        with self._lock:
            return self._child.poll()

    def wait(self) -> int:
        """Wait for its end; the exit code."""
        wait_until(lambda: self.poll() is not None)
        code = self.poll()
        assert code is not None
        return code

    def send_signal(self, number: signal.Signals) -> None:
        """To a process that has ended, none is sent."""
        with self._lock:
            self._child.send_signal(number)


def run_zkstore(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    """`zkstore ARGUMENTS` to its end, with `given` on its standard input."""
    with TemporaryDirectory() as folder:
        stdin, stdout, stderr = (Path(folder) / name for name in ("in", "out", "errors"))
        stdin.write_text(given)
        process = Copy(arguments, ENVIRONMENT, stderr, stdin=stdin, stdout=stdout)
        try:
            code = process.wait()
        finally:
            process.send_signal(signal.SIGKILL)
        return subprocess.CompletedProcess(arguments, code, stdout.read_text(), stderr.read_text())


class ServerProcess:
    """`zkstore serve` on one data directory. The first start picks a free port; later ones keep it.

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
        self.port = 0
        self.ready_line = ""
        self._flags = flags
        self._environment = {**ENVIRONMENT, **(environment or {})}
        self._open_files_max = open_files_max
        self._stdout = self.log_file.with_name(self.log_file.name + ".out")
        self._process: Copy | None = None

    @property
    def hosts(self) -> str:
        """As clients want it."""
        return f"127.0.0.1:{self.port}"

    @property
    def pid(self) -> int:
        assert self._process is not None, "the server was not started"
        return self._process.pid

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start, and wait until it serves."""
        self.launch()
        self.wait_until_ready()

    def launch(self) -> None:
        """Start, and do not wait: a member of an ensemble needs others to serve."""
        assert not self.is_running, "the server runs already"
        self._stdout.unlink(missing_ok=True)
        arguments = ["serve", "--host", "127.0.0.1", "--client-port", str(self.port)]
        arguments += ["--data-dir", str(self.data_dir), *self._flags]
        self._process = Copy(
            arguments, self._environment, self.log_file, stdout=self._stdout, open_files_max=self._open_files_max
        )

    def wait_until_ready(self) -> None:
        """Wait until it serves."""
        wait_until(lambda: b"\n" in self.stdout() or not self.is_running)
        self.ready_line = self.stdout().decode()
        assert self.ready_line, f"the server ended; the log says:\n{self.log_text()}"
        self.port = int(self.ready_line.split(" at ")[1].split(",")[0].rpartition(":")[2])

    def stdout(self) -> bytes:
        """What it has printed since its last start."""
        return self._stdout.read_bytes()

    def send(self, number: signal.Signals) -> None:
        """A signal."""
        assert self._process is not None
        self._process.send_signal(number)

    def wait(self) -> int:
        """Wait for its end; the exit code, or minus the signal that ended it."""
        assert self._process is not None
        return self._process.wait()

    def kill(self) -> None:
        """kill -9: nothing is brought to an end."""
        self.send(signal.SIGKILL)
        self.wait()

    def stop(self) -> int:
        """SIGTERM, and wait; the exit code."""
        self.send(signal.SIGTERM)
        return self.wait()

    def close(self) -> None:
        """Whatever state it is in, leave no process behind."""
        if self.is_running:
            self.kill()

    def log_text(self) -> str:
        """All that it wrote to stderr, over all starts."""
        return self.log_file.read_text() if self.log_file.exists() else ""

    def log_records(self) -> list[dict[str, Any]]:
        """Its log, one record a line."""
        *lines, _ = self.log_text().split("\n")  # What follows the last newline is still being written.
        return [json.loads(line) for line in lines]

    def logged(self, *parts: str) -> list[str]:
        """The messages that have all the parts in them."""
        messages = [str(record["message"]) for record in self.log_records()]
        return [message for message in messages if all(part in message for part in parts)]

    def resident_bytes(self) -> int:
        """What the process holds in memory now."""
        fields = Path(f"/proc/{self.pid}/statm").read_text().split()
        return int(fields[1]) * os.sysconf("SC_PAGE_SIZE")

    def ask(self, word: bytes) -> bytes:
        """The answer to a four-letter word."""
        with socket.create_connection(("127.0.0.1", self.port), DEADLINE_S) as asking:
            asking.sendall(word)
            return b"".join(iter(partial(asking.recv, 65536), b""))
