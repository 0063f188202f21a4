"""Prints the output of commands. Text is escaped only for a terminal, so that data cannot control the terminal."""

from __future__ import annotations

import codecs
import errno
import io
import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import IO, Any, Final
lazy import logging

from zkstore.common.abridging import first_lines
from zkstore.model import escaping

_WARNINGS_MAX: Final = 20
_ERASE_LINE: Final = "\r\x1b[K"

RAW_AT_TERMINAL: Final = (
    "the data is not text, and a terminal would damage it; redirect the output, without the -t of `exec` or ssh."
    " To look at the data, leave out --raw"
)

# The streams whose last line is a status line now.
_showing_status: Final[set[IO[str]]] = set()


def print_text(text: str, *, is_json: bool = False) -> None:
    """Print text on stdout. Unless that is a terminal, `surrogateescape` characters become their original bytes."""
    clear_status()
    is_terminal = sys.stdout.isatty()
    out = getattr(sys.stdout, "buffer", None)
    if is_terminal or out is None:  # There is no buffer if the prompt or an embedding program replaced stdout.
        escape = escaping.escape_json if is_json else escaping.escape_lines
        print(escape(text) if is_terminal else text, flush=True)
        return
    sys.stdout.flush()
    out.write(f"{text}\n".encode("utf-8", "surrogateescape"))
    out.flush()


def print_bytes(data: bytes) -> None:
    """Write bytes to stdout as they are. A terminal gets them as a line of text, so that they cannot control it."""
    out = getattr(sys.stdout, "buffer", None)
    if sys.stdout.isatty() or out is None:
        print_text(data.decode("utf-8", "surrogateescape").removesuffix("\n"))
        return
    sys.stdout.flush()
    out.write(data)
    out.flush()


def print_json(value: Any, *, indent: int | None = None, is_ascii: bool = False) -> None:
    """Print a value as JSON."""
    print_text(_dumps(value, indent) if is_ascii else json_text(value, sys.stdout, indent), is_json=True)


def json_text(value: Any, stream: IO[str], indent: int | None = None) -> str:
    """Serialise a value as JSON, with ASCII escapes if the stream's encoding cannot represent it."""
    text = _dumps(value, indent, is_ascii=False)
    try:
        text.encode(getattr(stream, "encoding", None) or "utf-8")
    except UnicodeEncodeError:
        return _dumps(value, indent)
    return text


def _dumps(value: Any, indent: int | None, *, is_ascii: bool = True) -> str:
    try:
        return json.dumps(value, ensure_ascii=is_ascii, indent=indent)
    except RecursionError:  # A tree of znodes may be deeper than Python's stack.
        return "".join(_deep_json(value, json.JSONEncoder(ensure_ascii=is_ascii).encode))


def _deep_json(value: Any, encode: Callable[[Any], str]) -> Iterator[str]:
    """Yield a value's JSON in pieces, without recursion or indentation. Keys must be strings."""
    nothing = sentinel("nothing")
    stack: list[tuple[str, Any]] = [("", value)]  # literal text, and the value after it or `nothing`
    while stack:
        text, each = stack.pop()
        yield text
        if each is nothing:
            continue
        if isinstance(each, dict):
            braces = ("{", "}")
            items = [(f"{encode(key)}: ", item) for key, item in each.items()]
        elif isinstance(each, list | tuple):
            braces = ("[", "]")
            items = [("", item) for item in each]
        else:
            yield encode(each)
            continue
        opening, closing = braces
        yield opening
        stack.append((closing, nothing))
        for at, (key, item) in reversed(list(enumerate(items))):
            separator = ", " if at else ""
            stack.append((separator + key, item))


def print_error(text: str) -> None:
    """Print one line on stderr."""
    clear_status()
    print(on_a_line(escaping.shorten(text, escaping.MESSAGE_CHARACTERS_MAX), sys.stderr), file=sys.stderr, flush=True)


@contextmanager
def quiet_client_log() -> Iterator[None]:
    """Suppress the client's warnings, which are meant for programmers. Commands report failures themselves."""
    logger = logging.getLogger("zkstore.client")
    level = logger.level
    logger.setLevel(logging.ERROR)
    try:
        yield
    finally:
        logger.setLevel(level)


def can_redraw(stream: IO[str]) -> bool:
    """Return whether the stream is a terminal on which a line can be overwritten."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def show_status(text: str, stream: IO[str]) -> None:
    """Show a status line. The next status line replaces it, and any other output erases it first."""
    columns = 0
    with suppress(OSError):
        columns = os.get_terminal_size(stream.fileno()).columns
    stream.write(_ERASE_LINE + escaping.escape_line(text)[: (columns or 80) - 1])  # A line that wraps cannot be erased.
    stream.flush()
    _showing_status.add(stream)


def clear_status() -> None:
    """Erase what `show_status` has shown."""
    while _showing_status:
        stream = _showing_status.pop()
        stream.write(_ERASE_LINE)
        stream.flush()


def on_a_line(text: str, stream: IO[str] | None = None) -> str:
    """Escape user-supplied text for use within one line, if `stream` (by default stdout) is a terminal."""
    return escaping.escape_line(text) if (stream or sys.stdout).isatty() else text


def print_warnings(command: str, messages: Sequence[str]) -> None:
    """Print the first few of a command's warnings on stderr."""
    for message in first_lines(messages, _WARNINGS_MAX):
        print_error(f"zkstore {command}: warning: {message}")


def counted(number: int, what: str, plural: str = "") -> str:
    """Format a count with its noun: "1 znode", "2,000 znodes". `plural` defaults to the noun plus "s"."""
    noun = what if number == 1 else (plural or f"{what}s")
    return f"{number:,} {noun}"


# --- standard streams that are closed, or whose encoding lacks characters -----------------------------

_MODES: Final = (("stdin", "r", os.O_RDONLY), ("stdout", "w", os.O_RDONLY), ("stderr", "w", os.O_WRONLY))
"""How to reopen a closed stream on /dev/null. stdout is opened read-only, so that the first write to it still fails."""

_ASCII_SUBSTITUTES: Final = str.maketrans("─│├└…█▉▊▋▌▍▎▏·µ", "-||`.#####   .u")
"""ASCII substitutes for line-drawing and other special characters."""

_OUTPUT_ERRNOS: Final = frozenset({errno.EPIPE, errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF})

ESCAPE_HANDLER: Final = "zkstore.shown"


def prepare_streams() -> None:
    """Reopen closed standard streams, and make the output escape unencodable characters instead of raising."""
    for name, mode, flags in _MODES:
        if getattr(sys, name) is None:
            # This takes the lowest free descriptor, which is the stream's own. Otherwise a data file might get it.
            descriptor = os.open(os.devnull, flags)
            setattr(sys, name, os.fdopen(descriptor, mode, encoding="utf-8"))
    codecs.register_error(ESCAPE_HANDLER, _escape_unencodable)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=ESCAPE_HANDLER)


def is_unwritable(error: OSError) -> bool:
    """Return whether an error comes from writing the output. Errors about other files carry a file name."""
    return error.filename is None and error.errno in _OUTPUT_ERRNOS


def drop_output() -> None:
    """Redirect stdout to /dev/null, so that the interpreter's flush at exit does not fail again."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    """Replace the characters that an encoding lacks. This is a codec error handler."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    text = escaping.escape_line(error.object[error.start : error.end].translate(_ASCII_SUBSTITUTES))
    return text.encode("ascii", "backslashreplace").decode("ascii"), error.end
