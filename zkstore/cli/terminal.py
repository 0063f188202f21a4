"""What commands print: escaped for a terminal, so that a user's text cannot control it, and unchanged for anything
else."""

from __future__ import annotations

import codecs
import errno
import io
import json
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import IO, Any, Final

from zkstore.model import escaping

_ERASE_LINE: Final = "\r\x1b[K"

_showing_status: Final[set[IO[str]]] = set()


def say(text: str, *, is_json: bool = False) -> None:
    """Lines of an answer. Bytes that `surrogateescape` has made text of come out as they were."""
    clear_status()
    is_terminal, out = sys.stdout.isatty(), getattr(sys.stdout, "buffer", None)
    if is_terminal or out is None:  # there is none after a prompt, nor where a program has put a stream of its own
        escape = escaping.in_json if is_json else escaping.in_lines
        print(escape(text) if is_terminal else text, flush=True)
        return
    sys.stdout.flush()
    out.write(f"{text}\n".encode("utf-8", "surrogateescape"))
    out.flush()


def say_value(value: Any, *, indent: int | None = None, is_ascii: bool = False) -> None:
    """An answer for programs."""
    say(_dumps(value, indent) if is_ascii else json_text(value, sys.stdout, indent), is_json=True)


def json_text(value: Any, stream: IO[str], indent: int | None = None) -> str:
    """JSON for a stream: what its encoding lacks has to be escaped in JSON's own way."""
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
    """The pieces of JSON on one line, without recursion. Keys have to be text."""
    stack: list[tuple[str, tuple[Any, ...]]] = [("", (value,))]  # text, and the value that follows it if there is one
    while stack:
        text, following = stack.pop()
        yield text
        for each in following:
            if isinstance(each, dict):
                braces, items = "{}", [(f"{encode(key)}: ", item) for key, item in each.items()]
            elif isinstance(each, list | tuple):
                braces, items = "[]", [("", item) for item in each]
            else:
                yield encode(each)
                continue
            yield braces[0]
            stack.append((braces[1], ()))
            stack += reversed([(f"{', ' if at else ''}{key}", (item,)) for at, (key, item) in enumerate(items)])


def complain(text: str) -> None:
    """Print one line on stderr."""
    clear_status()
    print(on_a_line(escaping.cut(text, escaping.MESSAGE_CHARACTERS_MAX), sys.stderr), file=sys.stderr, flush=True)


def can_redraw(stream: IO[str]) -> bool:
    """Whether a line can be replaced there."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def show_status(text: str, stream: IO[str]) -> None:
    """A line on a terminal that the next one replaces, and that goes before anything else is said."""
    columns = 0
    with suppress(OSError):
        columns = os.get_terminal_size(stream.fileno()).columns
    stream.write(_ERASE_LINE + escaping.on_a_line(text)[: (columns or 80) - 1])  # A line that wraps cannot be erased.
    stream.flush()
    _showing_status.add(stream)


def clear_status() -> None:
    """Erase what `show_status` has shown."""
    while _showing_status:
        stream = _showing_status.pop()
        stream.write(_ERASE_LINE)
        stream.flush()


def on_a_line(text: str, stream: IO[str] | None = None) -> str:
    """What a user has named, for a line of the answer or of `stream`."""
    return escaping.on_a_line(text) if (stream or sys.stdout).isatty() else text


def counted(number: int, what: str) -> str:
    """A number with its noun: "1 znode", "2,000 znodes"."""
    return f"{number:,} {what}{'' if number == 1 else 's'}"


# --- standard streams that are closed, or whose encoding lacks characters -----------------------------

_MODES: Final = (("stdin", "r", os.O_RDONLY), ("stdout", "w", os.O_RDONLY), ("stderr", "w", os.O_WRONLY))
"""A closed output is an error at the first write: /dev/null refuses writes where it is open only for reading."""

_ALIKE: Final = str.maketrans("─│├└…█▉▊▋▌▍▎▏·µ", "-||`.#####   .u")
"""What drawings are made of, in ASCII."""

_OF_OUTPUT: Final = frozenset({errno.EPIPE, errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO, errno.EBADF})

SHOWN: Final = "zkstore.shown"


def prepare_streams() -> None:
    """Open what is closed, and have what a stream cannot show escaped instead of ending the command."""
    for name, mode, flags in _MODES:
        if getattr(sys, name) is None:
            # The lowest free number, which is the stream's own: else a file of the data directory might get it.
            descriptor = os.open(os.devnull, flags)
            setattr(sys, name, os.fdopen(descriptor, mode, encoding="utf-8"))
    codecs.register_error(SHOWN, _shown)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=SHOWN)


def is_unwritable(error: OSError) -> bool:
    """Whether it is the output that takes nothing; errors about other files carry a file name."""
    return error.filename is None and error.errno in _OF_OUTPUT


def drop_output() -> None:
    """Let what could not be written go nowhere, or the interpreter complains of it when it exits."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _shown(error: UnicodeError) -> tuple[str, int]:
    """For characters that an encoding does not have."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    text = escaping.on_a_line(error.object[error.start : error.end].translate(_ALIKE))
    return text.encode("ascii", "backslashreplace").decode("ascii"), error.end
