"""Drives Apache's zkCli.sh and `zkstore shell` through their standard input."""

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tests.interop.processes import ENVIRONMENT, ServerProcess
from tests.trials import missing
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS

ZKCLI: Final = Path("/usr/share/zookeeper/bin/zkCli.sh")


class ShellOutput(NamedTuple):
    """The result of a shell session. `out` and `err` are lists of lines."""

    code: int
    out: list[str]
    err: list[str]


class Shell:
    """One of the two programs; `command` is what starts it."""

    def __init__(self, name: str, command: Sequence[str]) -> None:
        self.name = name
        self._command = tuple(command)

    def run(self, server: ServerProcess, *lines: str) -> ShellOutput:
        """Run one session, from connecting to `quit`."""
        return self._finish([*self._command, "-server", server.hosts], "\n".join([*lines, "quit", ""]))

    def run_once(self, server: ServerProcess, *words: str) -> ShellOutput:
        """Run one command, given as arguments."""
        return self._finish([*self._command, "-server", server.hosts, *words], "")

    def _finish(self, command: list[str], given: str) -> ShellOutput:
        done = subprocess.run(
            command, input=given, env=ENVIRONMENT, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )
        err = [line for line in done.stderr.splitlines() if not line.startswith("SLF4J:")]
        return ShellOutput(done.returncode, done.stdout.splitlines(), err)

    def open(self, server: ServerProcess) -> OpenShell:
        """Start an interactive session. The caller must close it."""
        return OpenShell([*self._command, "-server", server.hosts])


class OpenShell:
    """A running interactive shell."""

    def __init__(self, command: list[str]) -> None:
        self._process = subprocess.Popen(
            command,
            env=ENVIRONMENT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            bufsize=1,
            start_new_session=True,  # zkCli.sh is a script: its Java must end with it
        )
        self._lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self._lines.append(line.rstrip("\n"))

    def type(self, line: str) -> None:
        """Enter a line."""
        assert self._process.stdin is not None
        self._process.stdin.write(line + "\n")
        self._process.stdin.flush()

    def wait_for(self, text: str) -> None:
        """Wait for a line that contains this text, and discard the output before it."""
        wait_until(lambda: any(text in line for line in self._lines))
        while text not in self._lines.pop(0):
            pass

    def has_said(self, text: str) -> bool:
        return any(text in line for line in self._lines)

    def close(self) -> None:
        """Kill the shell."""
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._reader.join()
        for stream in (self._process.stdin, self._process.stdout):
            assert stream is not None
            stream.close()

    def __enter__(self) -> OpenShell:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def zkcli(*flags: str) -> Shell:
    """Apache's shell, with `flags` for Java.

    Where it is not installed the test is skipped, but never in continuous integration.
    """
    if not ZKCLI.exists():
        missing(f"{ZKCLI} is not here; Debian's package `zookeeper` has it")
    return Shell("zkCli.sh", ["env", f"JVMFLAGS={' '.join((*FAST_START_JAVA_OPTIONS, *flags))}", str(ZKCLI)])


def zkstore_shell() -> Shell:
    """Return `zkstore shell`."""
    return Shell("zkstore shell", [sys.executable, "-m", "zkstore", "shell"])
