"""The supervisor process of `zkstore lock`, which terminates the user's command once the lock may be lost.

    zkstore lock ── supervisor ── command ── its children

`zkstore lock` cannot do this itself, because it may be killed or suspended. Instead it keeps sending the supervisor the
deadline until which the lock is certainly held, and the supervisor acts when that deadline passes. The supervisor
leaves the terminal session, so signals for the job do not reach it. The command stays in the job's process group, so it
can use the terminal as if it had been started directly.

Each message in either direction is a line of JSON: a name and one argument.
"""

import errno
import json
import math
import os
import select
import signal
import socket
import subprocess
import time
import traceback
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from zkstore.common import system
from zkstore.common.descendants import Descendants

SIGNAL_STATUS_BASE: Final = 128
"""Shells report a process that was killed by a signal with this status plus the signal's number."""

_CANNOT_RUN, _NOT_FOUND = 126, 127  # the statuses that shells use
_POLL_INTERVAL_S: Final = 0.05
_IDLE_POLL_INTERVAL_S: Final = 0.5
"""Bounds each wait, because `select` does not count time while the machine is suspended."""
_CLEANUP_TIMEOUT_S: Final = 10.0
"""How long the children of a signalled command get to clean up, provided that the lock is still held."""


class CommandOutcome(NamedTuple):
    """The outcome of the user's command.

    Attributes:
        was_terminated: the supervisor terminated it, because the lock may have been lost.
        start_error: why it could not be started.
    """

    status: int
    was_terminated: bool = False
    start_error: str = ""


class Supervisor:
    """The parent's handle on the supervisor process. It forks, so create it before starting any thread.

    `signal_mask` is the set of signals that are blocked in the command.
    """

    def __init__(self, command: Sequence[str], signal_mask: Iterable[int]) -> None:
        system.adopt_orphans()
        self._socket, theirs = socket.socketpair()
        self._pid = os.fork()
        if not self._pid:
            try:
                self._socket.close()
                _SupervisorLoop(theirs, command, signal_mask).run()
            except BaseException:  # noqa: BLE001 - The parent ends the command.
                traceback.print_exc()
            finally:
                os._exit(0)
        theirs.close()

    def start(self, variables: dict[str, str], deadline_s: float, grace_s: float) -> None:
        """Start the command. It gets SIGTERM at `deadline_s` (on `system.clock_s`), and SIGKILL `grace_s` later."""
        _send(self._socket, "start", [variables, deadline_s, grace_s])

    def move_deadline(self, deadline_s: float) -> None:
        _send(self._socket, "deadline", deadline_s)

    def forward_signal(self, number: int, *, already_delivered: bool) -> None:
        """Forward a signal to the command. If it already has the signal, the supervisor only records the fact."""
        _send(self._socket, "signal", 0 if already_delivered else number)  # Signal 0 delivers nothing.

    def wait(self) -> CommandOutcome | None:
        """Wait for the command to exit. If the supervisor dies, kill the command and return None."""
        with suppress(OSError, ValueError), self._socket.makefile("rb") as lines:
            _, fields = json.loads(lines.readline())
            return CommandOutcome(*fields)
        descendants = Descendants()
        while descendants.signal(signal.SIGKILL):
            time.sleep(_POLL_INTERVAL_S)
        return None

    def close(self) -> None:
        """Shut down the supervisor, which terminates the command if it is still running."""
        with self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _send(peer: socket.socket, word: str, argument: object) -> None:
    with suppress(OSError):  # If the peer has died, the reading side notices that.
        peer.send(json.dumps([word, argument]).encode() + b"\n", socket.MSG_DONTWAIT)


class _SupervisorLoop:
    """The main loop of the supervisor process."""

    def __init__(self, peer: socket.socket, command: Sequence[str], signal_mask: Iterable[int]) -> None:
        self._peer = peer
        self._command = command
        self._signal_mask = set(signal_mask)
        self._unread = b""
        self._is_peer_open = True
        self._process: subprocess.Popen[bytes] | None = None
        self._descendants = Descendants()
        self._deadline_s = math.inf
        self._grace_s = 0.0
        self._was_signalled = False
        # SIGCHLD wakes `select` through this pipe. Python writes there only for a signal that has a handler.
        self._wakeup, sink = os.pipe()
        os.set_blocking(sink, False)
        signal.set_wakeup_fd(sink, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})

    def run(self) -> None:
        try:
            while self._process is None and self._is_peer_open:
                self._poll(_IDLE_POLL_INTERVAL_S)
        except OSError as error:
            status = _NOT_FOUND if isinstance(error, FileNotFoundError) else _CANNOT_RUN
            _send(
                self._peer,
                "end",
                CommandOutcome(status, start_error=f"cannot run {self._command[0]}: {error.strerror}"),
            )
        if self._process is not None:
            _send(self._peer, "end", self._watch(self._process))

    def _start(self, variables: dict[str, str]) -> None:
        def prepare() -> None:
            system.die_with_parent()
            signal.pthread_sigmask(signal.SIG_SETMASK, self._signal_mask)

        def run(*command: str) -> subprocess.Popen[bytes]:
            # The command inherits the descriptors that the caller opened for it.
            return subprocess.Popen(command, env=os.environ | variables, close_fds=False, preexec_fn=prepare)

        system.adopt_orphans()
        try:
            self._process = run(*self._command)
        except OSError as error:
            if error.errno != errno.ENOEXEC:
                raise
            # The kernel cannot run a script that lacks `#!`. Let the shell run it, as the `flock` command does.
            self._process = run("/bin/sh", "-c", 'exec "$@"', "sh", *self._command)
        os.setsid()

    def _watch(self, process: subprocess.Popen[bytes]) -> CommandOutcome:
        while process.returncode is None and system.clock_s() < self._deadline_s:
            self._poll(min(self._deadline_s - system.clock_s(), _IDLE_POLL_INTERVAL_S))
        was_ended = process.returncode is None
        # After a normal exit, leave the children alone: the command may have started a daemon on purpose.
        if was_ended or self._was_signalled or process.returncode < 0:
            self._terminate_all(process)
        status = process.returncode  # -N if signal N has ended it
        return CommandOutcome(SIGNAL_STATUS_BASE - status if status < 0 else status, was_ended)

    def _terminate_all(self, process: subprocess.Popen[bytes]) -> None:
        def send(number: int) -> bool:
            """Send a signal. Return False if no process is left."""
            if process.returncode is None:
                return self._descendants.signal(number, process.pid)
            return self._descendants.signal(number)

        cleanup_deadline_s = system.clock_s() + _CLEANUP_TIMEOUT_S
        send(signal.SIGTERM)
        send(signal.SIGCONT)
        while True:
            left_s = min(cleanup_deadline_s, self._deadline_s + self._grace_s) - system.clock_s()
            # Until the time is up, signal 0 only tests whether a process is left.
            if not send(0 if left_s > 0 else signal.SIGKILL):
                return
            self._poll(min(left_s, _POLL_INTERVAL_S) if left_s > 0 else _POLL_INTERVAL_S)

    def _poll(self, timeout_s: float) -> None:
        """Wait for a message or for a child to exit, and handle it."""
        sources = [self._wakeup]
        if self._is_peer_open:
            sources.append(self._peer.fileno())
        ready, _, _ = select.select(sources, [], [], max(timeout_s, 0))
        if self._wakeup in ready:
            os.read(self._wakeup, 4096)
        if self._peer.fileno() in ready:
            data = self._peer.recv(65536)
            *lines, self._unread = (self._unread + data).split(b"\n")
            for line in lines:
                self._handle_message(*json.loads(line))
            if not data:
                self._is_peer_open = False
                self._handle_message("deadline", system.clock_s())
        self._reap()

    def _handle_message(self, word: str, argument: Any) -> None:
        if word == "start":
            variables, self._deadline_s, self._grace_s = argument
            self._start(variables)
        elif word == "deadline":
            if system.clock_s() < self._deadline_s:  # A deadline that has passed is final: termination has begun.
                self._deadline_s = argument
        elif self._process is not None and self._process.returncode is None:
            # SIGUSR1 and SIGUSR2 do not ask the command to end, so they are no reason to end its children later.
            self._was_signalled |= argument not in (signal.SIGUSR1, signal.SIGUSR2)
            with suppress(PermissionError):
                os.kill(self._process.pid, argument)

    def _reap(self) -> None:
        with suppress(ChildProcessError):
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if not pid:
                    return
                if self._process is not None and pid == self._process.pid:
                    self._process.returncode = os.waitstatus_to_exitcode(status)
