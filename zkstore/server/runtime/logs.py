"""Configures the standard `logging` module for the server's output on stderr.

On a terminal, each record is a readable line. Anywhere else it is one JSON object, so that log collectors need not
parse text. Put structured values into `extra` as well as into the message:

    logger.info("serving %s clients", n, extra={"address": "127.0.0.1:2181"})
"""

import json
import logging
import os
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final, TextIO

from zkstore.model import escaping
from zkstore.server.runtime.output import BackgroundStream

_HANDLER_NAME: Final = "zkstore"

_STANDARD_FIELDS: Final = frozenset(logging.makeLogRecord({}).__dict__) | {"message", "asctime", "taskName"}

_COLOURS: Final = {"DEBUG": "\033[2m", "WARNING": "\033[33m", "ERROR": "\033[31m", "CRITICAL": "\033[1;31m"}
_PLAIN: Final = "\033[0m"
# The priorities of syslog.
_INFO: Final = 6
_PRIORITIES: Final = {"DEBUG": 7, "INFO": _INFO, "WARNING": 4, "ERROR": 3, "CRITICAL": 2}


class Lines(tuple[str, ...]):
    """Many messages in one log record, each printed on its own line. This is much cheaper than a record for each."""

    __slots__ = ()

    def __str__(self) -> str:
        return "\n".join(self)


def configure(stream: TextIO | BackgroundStream, level: str | int, environ: Mapping[str, str]) -> None:
    """Send all further log records to `stream`, as text on a terminal and as JSON elsewhere.

    A second call replaces the first one's handler. `environ` supplies NO_COLOR and systemd's JOURNAL_STREAM.
    """
    handler = logging.StreamHandler(stream)
    handler.set_name(_HANDLER_NAME)
    if stream.isatty():
        handler.setFormatter(TerminalFormatter(with_colour=not environ.get("NO_COLOR")))
    else:
        handler.setFormatter(JsonFormatter(with_priority=_is_journal(stream, environ)))
    if isinstance(stream, BackgroundStream):
        stream.format_notice = lambda text: handler.format(
            logging.LogRecord(__name__, logging.WARNING, "", 0, text, None, None)
        )

    root = logging.getLogger()
    for earlier in [one for one in root.handlers if one.get_name() == _HANDLER_NAME]:
        root.removeHandler(earlier)
    root.addHandler(handler)
    root.setLevel(level.upper() if isinstance(level, str) else level)


def _is_journal(stream: TextIO | BackgroundStream, environ: Mapping[str, str]) -> bool:
    """Return whether the stream goes to systemd's journal, and was not redirected to a file or a pipe."""
    try:
        status = os.fstat(stream.fileno())
    except OSError, ValueError:
        return False
    return environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"


class TerminalFormatter(logging.Formatter):
    """Formats a record as local time, level, message, and the extra fields as key=value."""

    def __init__(self, *, with_colour: bool) -> None:
        super().__init__()
        self._with_colour = with_colour

    def format(self, record: logging.LogRecord) -> str:
        """Return one line, followed by the traceback if there is an exception."""
        time = datetime.fromtimestamp(record.created).strftime("%H:%M:%S.%f")[:-3]  # in milliseconds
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
        # An extra field replaces a standard field of the same name, so that no key appears twice.
        before |= {name: after.pop(name) for name in before if name in after}

        # Encode the fields around the message only once, because a record may have many messages.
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
