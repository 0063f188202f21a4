"""Server processes that begin as copies of one which has imported all they need, so that a start is a fork.

Importing is what a start of a small server mostly is: without it, on the same machine, a server can be killed and
started again several times as often. What a process does from its first look at its settings on is the same.

    python -m tools.harness.servers.fork_server DESCRIPTOR [MODULE ...]

is the process that others are copied from. It reads requests from a socket, one JSON object a line, and writes back
the pid of each process that it made, and how each has ended. When the socket is closed it kills them all.
"""

from __future__ import annotations

import gc
import json
import os
import resource
import runpy
import selectors
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NoReturn

from zkstore.testing import environment

_PRELOADED: Final = ("zkstore.cli.main", "zkstore.cli.serve.program", "zkstore.cli.shell")


class Child:
    """A process of the nursery's, with as much of `subprocess.Popen` as a test needs."""

    def __init__(self, nursery: Nursery, pid: int) -> None:
        self._nursery = nursery
        self.pid = pid

    def poll(self) -> int | None:
        """How it has ended: minus the number of a signal, or its exit code; None while it runs."""
        return self._nursery.code_of(self.pid)

    def wait(self) -> int:
        """Wait for its end; the same code as `poll` gives."""
        while (code := self._nursery.code_of(self.pid, waits=True)) is None:
            pass
        return code

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has ended."""
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


class Nursery:
    """A handle on the process that others are forked from. Threads may share it. Close it in the end."""

    def __init__(self, environ: Mapping[str, str] | None = None, preloaded: Sequence[str] = ()) -> None:
        """`environ` says which code is imported: this zkstore by default. `preloaded` names further modules."""
        self._socket, theirs = socket.socketpair()
        command = [sys.executable, "-m", __name__, str(theirs.fileno()), *preloaded]
        self._process = subprocess.Popen(
            command, env=environ or environment.for_servers(), pass_fds=(theirs.fileno(),), stdin=subprocess.DEVNULL
        )
        theirs.close()
        self._lock = threading.Lock()
        self._unread = b""
        self._codes: dict[int, int | None] = {}

    def start(
        self,
        module: str,
        arguments: Sequence[str],
        environ: Mapping[str, str],
        log_path: Path,
        *,
        stdin: Path = Path(os.devnull),
        stdout: Path | None = None,
        open_files_max: int | None = None,
    ) -> Child:
        """A process that runs a module with these arguments; its output is appended to the log, or to `stdout`."""
        request = {
            "module": module,
            "arguments": list(arguments),
            "environ": dict(environ),
            "stdin": str(stdin),
            "stdout": str(stdout or log_path),
            "log": str(log_path),
            "open_files_max": open_files_max,
        }
        with self._lock:
            self._socket.sendall(json.dumps(request).encode() + b"\n")
            known = len(self._codes)
            while len(self._codes) == known:
                self._hear(waits=True)
            return Child(self, next(reversed(self._codes)))

    def code_of(self, pid: int, *, waits: bool = False) -> int | None:
        """How a process of the nursery's has ended; None if it has not. If it `waits`, it does for the next news."""
        with self._lock:
            if self._codes[pid] is None:
                self._hear(waits=waits)
            return self._codes[pid]

    def close(self) -> None:
        """Kill all processes that are left. Closing twice is harmless."""
        self._socket.close()
        self._process.wait()

    def _hear(self, *, waits: bool) -> None:
        try:
            received = self._socket.recv(1 << 16, 0 if waits else socket.MSG_DONTWAIT)
        except BlockingIOError:
            return
        if not received:
            raise ConnectionError("the process that servers are copied from has ended")
        *lines, self._unread = (self._unread + received).split(b"\n")
        for line in lines:
            pid, code = json.loads(line)
            if code is None:
                self._codes.pop(pid, None)  # a number that is given away again counts as the newest
            self._codes[pid] = code


def serve(descriptor: int, preloaded: Sequence[str]) -> None:
    """Make processes until the socket is closed."""
    gc.disable()
    for name in (*_PRELOADED, *preloaded):
        __import__(name)
    gc.freeze()  # A collection in a copy would write to these objects, and so copy their pages.
    gc.enable()
    asked = socket.socket(fileno=descriptor)
    selector = selectors.DefaultSelector()
    selector.register(asked, selectors.EVENT_READ)
    unread = b""
    while True:
        for key, _ in selector.select():
            if key.data is not None:
                selector.unregister(key.fd)
                os.close(key.fd)
                _, status = os.waitpid(key.data, 0)
                _tell(asked, key.data, os.waitstatus_to_exitcode(status))
                continue
            try:
                received = asked.recv(1 << 16)
            except ConnectionResetError:  # the parent has gone without reading the last message
                received = b""
            if not received:
                _kill([other.data for other in selector.get_map().values() if other.data is not None])
                return
            *lines, unread = (unread + received).split(b"\n")
            for line in lines:
                pid = _copied(json.loads(line), [other.fd for other in selector.get_map().values()])
                selector.register(os.pidfd_open(pid), selectors.EVENT_READ, pid)
                _tell(asked, pid, None)


def _tell(asked: socket.socket, pid: int, code: int | None) -> None:
    with suppress(OSError):  # nobody hears, and that is found where it asks
        asked.sendall(json.dumps([pid, code]).encode() + b"\n")


def _kill(pids: Sequence[int]) -> None:
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    for pid in pids:
        os.waitpid(pid, 0)


def _copied(request: Mapping[str, Any], descriptors: Sequence[int]) -> int:
    outputs = [os.open(request[name], os.O_WRONLY | os.O_APPEND | os.O_CREAT) for name in ("stdout", "log")]
    pid = os.fork()  # The files are there as soon as the process is.
    if pid == 0:
        _run(request, outputs, descriptors)
    for output in outputs:
        os.close(output)
    return pid


def _run(request: Mapping[str, Any], outputs: Sequence[int], descriptors: Sequence[int]) -> NoReturn:
    """In the copy: become the server."""
    code = 1
    try:
        for descriptor in descriptors:
            os.close(descriptor)
        for stream, descriptor in enumerate((os.open(request["stdin"], os.O_RDONLY), *outputs)):
            os.dup2(descriptor, stream)
            os.close(descriptor)
        if request["open_files_max"] is not None:
            resource.setrlimit(resource.RLIMIT_NOFILE, (request["open_files_max"],) * 2)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.environ.clear()
        os.environ.update(request["environ"])
        sys.argv[1:] = request["arguments"]
        runpy.run_module(request["module"], run_name="__main__", alter_sys=True)
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 0 if end.code is None else 1
    except BaseException:  # noqa: BLE001
        sys.excepthook(*sys.exc_info())
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


if __name__ == "__main__":
    # The parent handles Ctrl-C, and closes the socket then.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    serve(int(sys.argv[1]), sys.argv[2:])
