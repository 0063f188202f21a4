"""A process between `zkstore lock` and its command. It ends the command's processes when they may no longer run.

    zkstore lock ── guardian ── command ── its children

`zkstore lock` cannot do that itself, because it may be killed or stopped. So it keeps telling the guardian until when
the lock is certain, and silence is enough to end the command. The guardian leaves the session, so that no signal for
the job reaches it. The command stays in the job's process group, and so it uses the terminal as if it ran alone.

Both sides send lines of JSON: a word and its argument.
"""

from __future__ import annotations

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

from zkstore import system

BY_SIGNAL: Final = 128
"""Plus its number: the exit status that shells tell of a process that a signal has ended."""

_CANNOT_RUN, _NOT_FOUND = 126, 127  # as in shells
_LOOK_S: Final = 0.05
_IDLE_LOOK_S: Final = 0.5  # `select` does not count the time for which the machine sleeps.
_LEFTOVERS_S: Final = 10.0
"""How long the children of a command that a signal has ended get for their clean-up, if the lock lasts."""


class CommandEnd(NamedTuple):
    """How the command has ended.

    Attributes:
        was_ended: the guardian ended it, because the lock was no longer certain.
        complaint: why it could not be started.
    """

    status: int
    was_ended: bool = False
    complaint: str = ""


class Guardian:
    """The guardian as `zkstore lock` sees it. Make it before any thread, since it forks.

    `signal_mask` is what the command is to have blocked.
    """

    def __init__(self, command: Sequence[str], signal_mask: Iterable[int]) -> None:
        system.adopt_orphans()
        self._socket, theirs = socket.socketpair()
        self._pid = os.fork()
        if not self._pid:
            try:
                self._socket.close()
                _Guarding(theirs, command, signal_mask).run()
            except BaseException:  # noqa: BLE001 - The parent ends the command.
                traceback.print_exc()
            finally:
                os._exit(0)
        theirs.close()

    def start(self, variables: dict[str, str], deadline_s: float, grace_s: float) -> None:
        """Run the command until `deadline_s` of `system.clock_s`. Then comes SIGTERM, and `grace_s` later SIGKILL."""
        _send(self._socket, "start", [variables, deadline_s, grace_s])

    def move_deadline(self, deadline_s: float) -> None:
        _send(self._socket, "deadline", deadline_s)

    def pass_on(self, number: int, *, has_it: bool) -> None:
        """A signal has come for the command. If it `has_it` already, the guardian only takes note."""
        _send(self._socket, "signal", 0 if has_it else number)

    def wait(self) -> CommandEnd | None:
        """Wait for the command's end. None if the guardian has died; then this process has killed the command."""
        with suppress(OSError, ValueError), self._socket.makefile("rb") as lines:
            return CommandEnd(*json.loads(lines.readline())[1])
        family = _Descendants()
        while family.signal(signal.SIGKILL):
            time.sleep(_LOOK_S)
        return None

    def close(self) -> None:
        """Let the guardian end, with the command if that still runs."""
        with self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
        with suppress(ChildProcessError):
            os.waitpid(self._pid, 0)


def _send(peer: socket.socket, word: str, argument: object) -> None:
    with suppress(OSError):  # The other side's death shows where its lines are read.
        peer.send(json.dumps([word, argument]).encode() + b"\n", socket.MSG_DONTWAIT)


class _Descendants:
    """All processes below this one. Where orphans cannot be adopted, it keeps those that it has once seen."""

    def __init__(self) -> None:
        self._known: set[int] = set()

    def signal(self, number: int, *also: int) -> bool:
        """Send each a signal, and the processes `also` too. False if none is left."""
        parents = system.parents_of_processes()
        self._known &= parents.keys()
        generation = self._known | {os.getpid()}
        while generation := {pid for pid, parent in parents.items() if parent in generation} - self._known:
            self._known |= generation
        for pid in sorted(self._known.union(also)):  # Parents first, as a rule: a shell would start its next command.
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)
        return bool(self._known or also)


class _Guarding:
    """The guardian's own side."""

    def __init__(self, peer: socket.socket, command: Sequence[str], signal_mask: Iterable[int]) -> None:
        self._peer = peer
        self._command = command
        self._signal_mask = set(signal_mask)
        self._unread = b""
        self._is_heard = True
        self._process: subprocess.Popen[bytes] | None = None
        self._family = _Descendants()
        self._deadline_s = math.inf
        self._grace_s = 0.0
        self._was_signalled = False
        self._wakeup, sink = os.pipe()
        os.set_blocking(sink, False)
        signal.set_wakeup_fd(sink, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})

    def run(self) -> None:
        try:
            while self._process is None and self._is_heard:
                self._listen(_IDLE_LOOK_S)
        except OSError as error:
            status = _NOT_FOUND if isinstance(error, FileNotFoundError) else _CANNOT_RUN
            _send(self._peer, "end", CommandEnd(status, complaint=f"cannot run {self._command[0]}: {error.strerror}"))
        if self._process is not None:
            _send(self._peer, "end", self._watch(self._process))

    def _start(self, variables: dict[str, str]) -> None:
        def prepare() -> None:
            system.die_with_parent()
            signal.pthread_sigmask(signal.SIG_SETMASK, self._signal_mask)

        system.adopt_orphans()
        self._process = subprocess.Popen(
            self._command,
            env=os.environ | variables,
            close_fds=False,  # What the caller has opened for the command stays open.
            preexec_fn=prepare,
        )
        os.setsid()

    def _watch(self, process: subprocess.Popen[bytes]) -> CommandEnd:
        while process.returncode is None and system.clock_s() < self._deadline_s:
            self._listen(min(self._deadline_s - system.clock_s(), _IDLE_LOOK_S))
        was_ended = process.returncode is None
        # What a command leaves running on purpose, such as a service that it has started, stays.
        if was_ended or self._was_signalled or process.returncode < 0:
            self._end_all(process)
        status = process.returncode
        return CommandEnd(BY_SIGNAL - status if status < 0 else status, was_ended)

    def _end_all(self, process: subprocess.Popen[bytes]) -> None:
        def send(number: int) -> bool:
            return self._family.signal(number, *([process.pid] if process.returncode is None else []))

        patience_s = system.clock_s() + _LEFTOVERS_S
        send(signal.SIGTERM)
        send(signal.SIGCONT)
        while True:
            left_s = min(patience_s, self._deadline_s + self._grace_s) - system.clock_s()
            if not send(0 if left_s > 0 else signal.SIGKILL):
                return
            self._listen(min(left_s, _LOOK_S) if left_s > 0 else _LOOK_S)

    def _listen(self, timeout_s: float) -> None:
        """Wait for a line or for the end of a child, and deal with it."""
        sources = [self._wakeup, *([self._peer.fileno()] if self._is_heard else [])]
        ready = select.select(sources, [], [], max(timeout_s, 0))[0]
        if self._wakeup in ready:
            os.read(self._wakeup, 4096)
        if self._peer.fileno() in ready:
            data = self._peer.recv(65536)
            *lines, self._unread = (self._unread + data).split(b"\n")
            for line in lines:
                self._obey(*json.loads(line))
            if not data:
                self._is_heard = False
                self._obey("deadline", system.clock_s())
        self._reap()

    def _obey(self, word: str, argument: Any) -> None:
        if word == "start":
            variables, self._deadline_s, self._grace_s = argument
            self._start(variables)
        elif word == "deadline":
            if system.clock_s() < self._deadline_s:  # Once it has passed, the end is under way.
                self._deadline_s = argument
        elif self._process is not None and self._process.returncode is None:
            self._was_signalled |= argument not in (signal.SIGUSR1, signal.SIGUSR2)
            with suppress(PermissionError):
                os.kill(self._process.pid, argument)

    def _reap(self) -> None:
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if self._process is not None and ended[0] == self._process.pid:
                    self._process.returncode = os.waitstatus_to_exitcode(ended[1])
