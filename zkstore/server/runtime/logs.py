"""Configures the standard `logging` module for the server's output on stderr.

On a terminal, each record is a readable line. Anywhere else it is one JSON object, so that log collectors need not
parse text. Put structured values into `extra` as well as into the message:

    logger.info("serving %s clients", n, extra={"address": "127.0.0.1:2181"})
"""

from __future__ import annotations

import json
import logging
import os
import threading
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from queue import SimpleQueue
from typing import Any, Final, TextIO

from zkstore.model import escaping

_HANDLER_NAME: Final = "zkstore"
_WRITE_WAIT_S: Final = 0.1
_EXIT_WAIT_S: Final = 5.0
_QUEUED_LINES_MAX: Final = 10_000

_STANDARD_FIELDS: Final = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName"}

_COLOURS: Final = {"DEBUG": "\033[2m", "WARNING": "\033[33m", "ERROR": "\033[31m", "CRITICAL": "\033[1;31m"}
_PLAIN: Final = "\033[0m"
_INFO: Final = 6
_PRIORITIES: Final = {"DEBUG": 7, "INFO": _INFO, "WARNING": 4, "ERROR": 3, "CRITICAL": 2}


class Lines(tuple[str, ...]):
    """Many messages in one record, each of which gets a line of its own. A record for each costs much more."""

    __slots__ = ()

    def __str__(self) -> str:
        return "\n".join(self)


def configure(stream: TextIO, level: str | int, environ: Mapping[str, str], *, may_block: bool = True) -> None:
    """Send all further log records to `stream`, as text on a terminal and as JSON elsewhere.

    A second call replaces the first one's handler. `environ` supplies NO_COLOR and systemd's JOURNAL_STREAM. Unless
    logging `may_block`, a stream that stands still does not hold up the caller.
    """
    handler = logging.StreamHandler(stream) if may_block else BackgroundHandler(stream)
    handler.set_name(_HANDLER_NAME)
    if stream.isatty():
        handler.setFormatter(TerminalFormatter(with_colour=not environ.get("NO_COLOR")))
    else:
        handler.setFormatter(JsonFormatter(with_priority=_is_journal(stream, environ)))
    root = logging.getLogger()
    for earlier in [one for one in root.handlers if one.get_name() == _HANDLER_NAME]:
        root.removeHandler(earlier)
    root.addHandler(handler)
    root.setLevel(level.upper() if isinstance(level, str) else level)


def _is_journal(stream: TextIO, environ: Mapping[str, str]) -> bool:
    """Return whether the stream goes to systemd's journal, and was not redirected to a file or a pipe."""
    try:
        status = os.fstat(stream.fileno())
    except (OSError, ValueError):
        return False
    return environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


class BackgroundHandler(logging.Handler):
    """Writes to a stream in a thread, because the stream may lead to a disk that stands still.

    The caller waits briefly for each line, so that a crash loses none. Once a line is late, the following ones are only
    queued, or counted if the queue is full.
    """

    def __init__(self, stream: TextIO) -> None:
        super().__init__()
        self._stream = stream
        self._queue: SimpleQueue[tuple[str, threading.Event]] = SimpleQueue()
        self._last_written = threading.Event()
        self._last_written.set()
        self._dropped = 0
        self._queued = self._taken = 0  # These count lines, and each is written by only one thread.
        threading.Thread(target=self._run, name="log output", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        if self._queued - self._taken >= _QUEUED_LINES_MAX:
            self._dropped += len(record.msg) if isinstance(record.msg, Lines) else 1
            return
        if self._dropped:
            text, self._dropped = f"{self._dropped} lines are lost, because the log's output was blocked", 0
            self._put(logging.LogRecord(__name__, logging.WARNING, "", 0, text, None, None))
        is_behind = not self._last_written.is_set()
        self._put(record)
        self._last_written.wait(0.0 if is_behind else _WRITE_WAIT_S)

    def _put(self, record: logging.LogRecord) -> None:
        try:
            line = self.format(record)
        except (TypeError, ValueError):
            self.handleError(record)
            return
        self._last_written = threading.Event()
        self._queued += line.count("\n") + 1
        self._queue.put((line + "\n", self._last_written))

    def flush(self) -> None:
        self._last_written.wait(_EXIT_WAIT_S)

    def _run(self) -> None:
        while True:
            line, written = self._queue.get()
            self._taken += line.count("\n")
            with suppress(OSError, ValueError):  # There is no other place to report that the stream is full or closed.
                self._stream.write(line)
                self._stream.flush()
            written.set()


class TerminalFormatter(logging.Formatter):
    """Formats a record as local time, level, message, and the extra fields as key=value."""

    def __init__(self, *, with_colour: bool) -> None:
        super().__init__()
        self._with_colour = with_colour

    def format(self, record: logging.LogRecord) -> str:
        """Return one line, followed by the traceback if there is an exception."""
        time = datetime.fromtimestamp(record.created).strftime("%H:%M:%S.%f")[:-3]
        level = f"{record.levelname:<7}"
        colour = _COLOURS.get(record.levelname) if self._with_colour else None
        if colour is not None:
            level = f"{colour}{level}{_PLAIN}"
        facts = "".join(f" {name}={value}" for name, value in _extra(record).items())
        line = "\n".join([f"{time} {level} {escaping.escape_line(each + facts)}" for each in _messages(record)])
        if record.exc_info:
            line += "\n" + escaping.escape_lines(self.formatException(record.exc_info))
        return line


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of JSON: time (UTC, ISO 8601), level, logger, message and the extra fields.

    With `with_priority`, each line starts with systemd's priority prefix (sd-daemon(3)), for `journalctl -p warning`.
    """

    def __init__(self, *, with_priority: bool = False) -> None:
        super().__init__()
        self._with_priority = with_priority

    def format(self, record: logging.LogRecord) -> str:
        """Return the JSON line. Extra fields that JSON cannot represent are converted to strings."""
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        before = {"time": time.replace("+00:00", "Z"), "level": record.levelname.lower(), "logger": record.name}
        after = _extra(record)
        if record.exc_info:
            after["exception"] = self.formatException(record.exc_info)
        before |= {name: after.pop(name) for name in before if name in after}
        priority = f"<{_PRIORITIES.get(record.levelname, _INFO)}>" if self._with_priority else ""
        head = priority + json.dumps(before, default=str).removesuffix("}")
        tail = ", " + json.dumps(after, default=str).removeprefix("{") if after else "}"
        return "\n".join([f'{head}, "message": {json.dumps(each)}{tail}' for each in _messages(record)])


def _messages(record: logging.LogRecord) -> list[str]:
    messages = record.msg if isinstance(record.msg, Lines) else [record.getMessage()]
    return [escaping.shorten(each, escaping.MESSAGE_CHARACTERS_MAX) for each in messages]


def _extra(record: logging.LogRecord) -> dict[str, Any]:
    return {
        name: escaping.shorten(value, escaping.MESSAGE_CHARACTERS_MAX) if isinstance(value, str) else value
        for name, value in record.__dict__.items()
        if name not in _STANDARD_FIELDS
    }
