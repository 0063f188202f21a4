"""Output formatting: colours, tables, bars, sizes, times, and previews of arbitrary data."""

import os
import re
import shutil
import sys
from codecs import getincrementaldecoder
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from zkstore.cli.common import terminal
from zkstore.cli.common.progress import VERIFY_STEPS, ProgressMeter
from zkstore.common.progress import CountReport
from zkstore.common.sizes import size_text as size_text
from zkstore.model import escaping
from zkstore.model.escaping import escape_line
from zkstore.model.identity_names import identity_text
from zkstore.model.origins import Origin
from zkstore.model.paths import text_of
from zkstore.time_parsing import time_text as time_text

_CODES: Final = {"bold": "1", "dim": "2", "red": "31", "green": "32", "yellow": "33", "blue": "34", "cyan": "36"}
_EIGHTHS: Final = " ▏▎▍▌▋▊▉"
_PROGRESS_AFTER_S: Final = 0.5
_LOGGED_PROGRESS_AFTER_S: Final = 3.0
_WIDTH: Final = 100
_SHOWN_LIMIT: Final = 1000
_COLOUR: Final = re.compile("\x1b\\[[0-9;]*m")  # an ANSI colour code, such as ESC[1;31m


class Screen:
    """A command's output and error streams.

    Attributes:
        is_json: the user asked for JSON.
        is_terminal: the output goes to a terminal.
        width: the terminal's width in columns, or a default.
    """

    def __init__(self, *, is_json: bool = False) -> None:
        self._out = sys.stdout
        self._errors = sys.stderr
        self.is_json = is_json
        self.is_terminal = self._out.isatty()
        self._has_colours = self.is_terminal and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
        self.width = shutil.get_terminal_size((_WIDTH, 24)).columns if self.is_terminal else _WIDTH

    def line(self, text: str = "") -> None:
        """Print one or more lines. On a terminal, control sequences other than colours are escaped."""
        terminal.clear_status()
        self._out.write((escaping.escape_lines(text, has_colours=True) if self.is_terminal else text) + "\n")

    def table(self, rows: Sequence[Sequence[str]], right: Iterable[int] = ()) -> None:
        """Print rows as the function `table` aligns them."""
        for line in table(rows, right):
            self.line(line)

    def difference(self, lines: Iterable[str]) -> None:
        """Print the lines of a diff, indented and coloured."""
        for line in lines:
            self.line("    " + self.colour(line, {"+": "green", "-": "red"}.get(line[:1], "dim")))

    def raw(self, data: bytes) -> None:
        """Write bytes to the output unchanged."""
        self._out.flush()
        with open(self._out.fileno(), "wb", closefd=False) as out:
            out.write(data)

    def value(self, value: Any) -> None:
        """Print a value as one line of JSON."""
        text = terminal.json_text(value, self._out)
        self.line(escaping.escape_json(text) if self.is_terminal else text)

    def note(self, text: str) -> None:
        """Print a remark on stderr."""
        terminal.clear_status()
        self._out.flush()
        print(escaping.escape_lines(text) if self._errors.isatty() else text, file=self._errors, flush=True)

    def colour(self, text: str, *names: str) -> str:
        """Return the text in the named colours, or unchanged if colours are off."""
        if not self._has_colours or not text or not names:
            return text
        return f"\x1b[{';'.join(_CODES[name] for name in names)}m{text}\x1b[0m"

    def meter(self) -> ProgressMeter:
        """Return a progress meter that writes to stderr."""
        delay_s = _PROGRESS_AFTER_S if self._errors.isatty() else _LOGGED_PROGRESS_AFTER_S
        return ProgressMeter("zkstore inspect", VERIFY_STEPS, self._errors, delay_s)

    def progress(self, what: str, total: int | None = None) -> Callable[[int], None]:
        """Return a progress callback, which takes the number of items read since its last call."""
        meter = self.meter()
        done = 0

        def count(more: int) -> None:
            nonlocal done
            done += more
            meter(CountReport(done, total, f"{what} read"))

        return count

    def limit(self, requested: int | None, default: int = _SHOWN_LIMIT) -> int | None:
        """Return how many entries to show, or None for all. Only text on a terminal is limited by default."""
        if requested is None:
            return default if self.is_terminal and not self.is_json else None
        return requested or None  # --limit 0 asks for all.

    def finish(self) -> None:
        """Hide the progress and flush the output."""
        terminal.clear_status()
        self._out.flush()


def path_text(path: bytes) -> str:
    """Return a path as printable text. A corrupt path may contain any bytes."""
    text = text_of(path)
    return text if text.isprintable() else escaping.escape_controls(text)


def preview(data: bytes | None, width: int = 60) -> str:
    """Format data on one line, as text if possible and otherwise as hex. Long data is cut and shows its length."""
    if data is None:
        return "null"
    if not data:
        return "empty"
    # A character has at most 4 bytes in UTF-8, so this is enough to fill the width.
    head = data if len(data) <= width * 4 else _whole_characters(data[: width * 4])
    if escaping.is_text(head):
        text = escaping.escape_line(head.decode())
        return text if len(text) <= width and head is data else f"{text[: width - 1]}… ({len(data)} bytes)"
    digits = data[: width // 2].hex()
    return f"0x{digits}" if len(data) <= width // 2 else f"0x{digits}… ({len(data)} bytes)"


def _whole_characters(begin: bytes) -> bytes:
    """Drop an incomplete UTF-8 character from the end of truncated data. Binary data is returned unchanged."""
    try:
        return getincrementaldecoder("utf-8")().decode(begin).encode()
    except UnicodeDecodeError:
        return begin


def hex_lines(data: bytes) -> Iterable[str]:
    """Yield a hex dump with sixteen bytes per line."""
    for offset in range(0, len(data), 16):
        row = data[offset : offset + 16]
        shown = "".join(chr(byte) if 31 < byte < 127 else "." for byte in row)
        yield f"{offset:08x}  {row[:8].hex(' '):<23}  {row[8:].hex(' '):<23}  |{shown}|"


def data_value(data: bytes | None) -> dict[str, Any]:
    """Convert data to a JSON object: `data` if it is UTF-8, otherwise `data_hex`."""
    if data is None:
        return {"data": None}
    try:
        return {"data": data.decode()}
    except UnicodeDecodeError:
        return {"data_hex": data.hex()}


def bar(part: float, width: int) -> str:
    """Draw a horizontal bar for a fraction between 0 and 1."""
    eighths = round(max(0.0, min(part, 1.0)) * width * 8)
    full, rest = divmod(eighths, 8)
    return ("█" * full + (_EIGHTHS[rest] if rest else "")).ljust(width)


def table(rows: Sequence[Sequence[str]], right: Iterable[int] = ()) -> list[str]:
    """Align rows in columns, right-aligning those listed in `right`. Colour codes do not count as width."""
    widths = [max(map(_width, column)) for column in zip(*rows, strict=True)]
    at_right = frozenset(right)
    lines = []
    for row in rows:
        cells = []
        for number, (cell, width) in enumerate(zip(row, widths, strict=True)):
            padding = " " * (width - _width(cell))
            cells.append(padding + cell if number in at_right else cell + padding)
        lines.append("  ".join(cells).rstrip())
    return lines


def _width(text: str) -> int:
    return len(_COLOUR.sub("", text)) if "\x1b" in text else len(text)


# --- a client's address and authenticated identities --------------------------------------------------


def origin_text(origin: Origin | None) -> str:
    """Format an origin, as in `from 10.0.0.7:41234 as sasl:bob`."""
    if origin is None:
        return "from an unknown address"
    where = f"from {origin.address or 'an unknown address'}"
    who = ", ".join(map(identity_text, origin.identities))
    return f"{where} as {escape_line(who)}" if who else where


def origin_value(origin: Origin | None) -> dict[str, Any] | None:
    """Convert an origin to a JSON value, or None if it is unknown."""
    if origin is None:
        return None
    return {
        "address": origin.address or None,
        "identities": [{"scheme": scheme, "id": name} for scheme, name in origin.identities],
    }
