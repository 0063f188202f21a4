"""Keeps stdout and stderr from blocking the server, as an unread pipe, a stopped terminal or a hanging disk would.

The streams themselves are replaced, because the log is not their only user: Python writes tracebacks and warnings to
them, and flushes them at exit. Setting O_NONBLOCK would not work: regular files ignore that flag, and it would also
affect the other processes that share the stream.
"""

import atexit
import io
import os
import select
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import Final, TextIO

_WRITE_WAIT_S: Final = 0.1
_WAIT_BUDGET_S: Final = 1.0
_WAITING_SHARE: Final = 0.05  # Once callers have used up the budget, they wait at most this share of the time.
_EXIT_WAIT_S: Final = 2.0
_QUEUED_BYTES_MAX: Final = 8 << 20
_ENTRY_BYTES: Final = 128  # the memory overhead of a queued text
_BATCH_MAX: Final = 256


class BackgroundStream(io.TextIOBase):
    """Writes to the descriptor of `stream` in a thread.

    A caller waits briefly until its text is written, so that a crash loses no output. While the thread is behind,
    callers only queue their text. If the queue is full, their lines are dropped and counted.

    Attributes:
        format_notice: formats the message about dropped lines like the other lines of the stream.
        on_error: called in the thread with a write error, and the text that could not be written.
    """

    def __init__(self, stream: TextIO) -> None:
        self.format_notice: Callable[[str], str] = str
        self.on_error: Callable[[OSError, str], None] = lambda error, text: None
        self._stream = stream
        self._queue: SimpleQueue[tuple[str, int]] = SimpleQueue()
        self._progress = threading.Condition()  # Its lock is reentrant, as signal handlers write too.
        self._queued_bytes = 0
        self._lost_lines = 0
        self._wait_budget_s = _WAIT_BUDGET_S
        self._waited_at_s = time.monotonic()
        threading.Thread(target=self._run, name="output", daemon=True).start()

    def fileno(self) -> int:
        return self._stream.fileno()

    def isatty(self) -> bool:
        return os.isatty(self.fileno())

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        with self._progress:
            if self._lost_lines or self._queued_bytes >= _QUEUED_BYTES_MAX:
                self._lost_lines += text.count("\n")
                return len(text)
            is_late = self._queued_bytes > 0
            self._put(text)
            if not is_late:
                self._wait_briefly()
        return len(text)

    def drain(self, timeout_s: float) -> None:
        """Wait until all is written, but no longer than `timeout_s`."""
        with self._progress:
            self._progress.wait_for(lambda: not self._queued_bytes, timeout_s)

    def _put(self, text: str) -> None:
        size_bytes = len(text) + _ENTRY_BYTES
        self._queued_bytes += size_bytes
        self._queue.put((text, size_bytes))

    def _wait_briefly(self) -> None:
        """Wait for the thread, within a budget that refills slowly. So a slow reader cannot slow down the server."""
        now_s = time.monotonic()
        self._wait_budget_s = min(_WAIT_BUDGET_S, self._wait_budget_s + (now_s - self._waited_at_s) * _WAITING_SHARE)
        self._waited_at_s = now_s
        self.drain(min(_WRITE_WAIT_S, max(0.0, self._wait_budget_s)))
        self._wait_budget_s -= time.monotonic() - now_s

    def _run(self) -> None:
        while True:
            batch = [self._queue.get()]
            while len(batch) < _BATCH_MAX and not self._queue.empty():
                batch.append(self._queue.get())
            with suppress(MemoryError):  # Keep running, to write the later lines that report the lack of memory.
                self._write_out("".join(text for text, _ in batch))
            with self._progress:
                self._queued_bytes -= sum(size_bytes for _, size_bytes in batch)
                if self._lost_lines and self._queued_bytes < _QUEUED_BYTES_MAX // 2:
                    notice = f"{self._lost_lines} lines are lost, because the log's output was blocked"
                    self._lost_lines = 0
                    self._put(self.format_notice(notice) + "\n")
                self._progress.notify_all()

    def _write_out(self, text: str) -> None:
        """Write straight to the descriptor.

        A blocked write through the stream would hold the lock of its buffer, which the interpreter needs at exit.
        """
        errors = self._stream.errors if self._stream.errors != "strict" else None
        data = memoryview(text.encode(self._stream.encoding, errors or "backslashreplace"))
        while data:
            try:
                data = data[os.write(self.fileno(), data) :]
            except BlockingIOError:  # Another process has set O_NONBLOCK.
                select.select([], [self.fileno()], [])
            except OSError as error:
                self.on_error(error, text)
                return


def move_to_background(on_stdout_error: Callable[[OSError, str], None]) -> None:
    """Replace stdout and stderr for the rest of the process, unless a program that calls zkstore has done so."""
    if (sys.stdout, sys.stderr) != (sys.__stdout__, sys.__stderr__):
        return
    atexit.register(drain)
    with suppress(RuntimeError):  # The system refuses to create a thread. The server's start will report that.
        sys.stderr = BackgroundStream(sys.stderr)
        sys.stdout = stdout = BackgroundStream(sys.stdout)
        stdout.on_error = on_stdout_error


def drain() -> None:
    """Give the last lines a short time to get out, before the process exits."""
    deadline_s = time.monotonic() + _EXIT_WAIT_S
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "drain"):  # `isinstance` would miss a class from an earlier import of zkstore.
            stream.drain(max(0.0, deadline_s - time.monotonic()))
