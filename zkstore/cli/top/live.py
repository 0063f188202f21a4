"""The live view: redraws the terminal and handles keys, while a thread asks the servers."""

import os
import re
import select
import shutil
import signal
import sys
import termios
import threading
import tty
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from zkstore.cli.common.screen import Screen
from zkstore.cli.top import layout
from zkstore.cli.top.layout import GROUPS, SORTS, VIEWS, Choices, Line
from zkstore.control.load_collector import Collector
from zkstore.server.load.load_merging import Row

KEYS: Final = """\
  1 2 3 4 5    overview, clients, paths, slow log, each minute of the last hour
  t r b e w    sort by time, requests, bytes, events or watches
  s            sort by the next of these
  g            group clients by session, address or identity
  left, right  the minute before or after; , and . do the same
  p            the peak: the minute with the busiest client of the last hour
  n            now
  up, down     scroll
  q            quit
"""

_FOOTER: Final = "1-5 view  4 slow log  s sort  g group  , . minute  p peak  n now  ? help  q quit"
_REFRESH_S: Final = 2.0
_POLL_S: Final = 0.1
_KEY: Final = re.compile(r"\x1b[\[O][0-9;]*[A-Za-z~]|.", re.DOTALL)
"""Matches one key: an escape sequence, such as ESC [ A for the up arrow, or else a single character."""
_ARROWS: Final = {"A": "k", "B": "j", "C": ".", "D": ","}
"""Maps the last letter of the sequences for up, down, right and left to the keys that do the same."""
_SORT_KEYS: Final = {name[0]: name for name in SORTS}
_ENTER: Final = "\x1b[?1049h\x1b[?25l\x1b[?7l"  # the alternate screen, without a cursor and without wrapping
_LEAVE: Final = "\x1b[?7h\x1b[?25h\x1b[?1049l"


def press(key: str, choices: Choices, load: Row) -> None:
    """Update `choices` for one key press."""
    minutes = [minute["time_ms"] for minute in load["minutes"]]
    if key in ("j", "k"):
        choices.first_row += 1 if key == "j" else -1
        return
    choices.first_row = 0
    if key in "12345":
        choices.view = VIEWS[int(key) - 1]
    elif key in _SORT_KEYS:
        choices.sort = _SORT_KEYS[key]
    elif key == "s":
        choices.sort = _after(choices.sort, tuple(SORTS))
    elif key == "g":
        choices.group = _after(choices.group, GROUPS)
    elif key == ",":
        earlier = [each for each in minutes if choices.minute_ms is None or each < choices.minute_ms]
        choices.minute_ms = max(earlier, default=choices.minute_ms)
    elif key == "." and choices.minute_ms is not None:
        choices.minute_ms = min((each for each in minutes if each > choices.minute_ms), default=None)
    elif key == "p" and (minute := layout.peak(load)) is not None:
        choices.minute_ms = minute["time_ms"]
    elif key == "n":
        choices.minute_ms = None


def _after(name: str, names: tuple[str, ...]) -> str:
    return names[(names.index(name) + 1) % len(names)]


class LiveView:
    """Shows the load until the user quits. Keys work even while the background thread waits for a server."""

    def __init__(self, collector: Collector, choices: Choices) -> None:
        self._collector = collector
        self._choices = choices
        self._load = collector.collect(choices.minute_ms)
        self._is_wanted = threading.Event()  # makes the thread ask the servers now
        self._screen = Screen()
        self._shows_help = False
        self._error: Exception | None = None
        self._drawn: object = None

    def run(self) -> None:
        """Return when the user quits."""
        threading.Thread(target=self._collect, daemon=True).start()
        with _whole_terminal() as keyboard:
            while self._error is None:
                self._draw()
                readable, _, _ = select.select([keyboard], [], [], _POLL_S)
                if readable:
                    keys = _KEY.findall(os.read(keyboard, 1024).decode(errors="replace"))
                    if not keys or "q" in keys or "\x04" in keys:  # the end of the input, q, or Ctrl-D
                        return
                    for key in keys:
                        # Any other sequence becomes "-", a key without a meaning.
                        self._press(_ARROWS.get(key[-1], "-") if len(key) > 1 else key)
            raise self._error

    def _press(self, key: str) -> None:
        self._shows_help = key in "?h" and not self._shows_help
        minute_ms = self._choices.minute_ms
        press(key, self._choices, self._load)
        if self._choices.minute_ms != minute_ms:
            self._is_wanted.set()

    def _collect(self) -> None:
        while True:
            self._is_wanted.wait(_REFRESH_S)
            self._is_wanted.clear()
            try:
                self._load = self._collector.collect(self._choices.minute_ms)
            except Exception as error:  # noqa: BLE001 - A traceback printed here would vanish with the live view.
                self._error = error

    def _draw(self) -> None:
        width, height = shutil.get_terminal_size()
        state = self._load, repr(self._choices), self._shows_help, width, height
        if state == self._drawn:
            return
        self._drawn = state
        if self._shows_help:
            lines = [Line(text) for text in KEYS.splitlines()][: height - 1]
        else:
            lines = layout.lines(self._load, self._choices, width, height - 1, rows_max=0)
        lines += [Line("")] * (height - 1 - len(lines))
        lines.append(Line(layout.fit(_FOOTER, width, keeps_end=False), ("dim",)))
        # Erase each line before writing it. Erasing afterwards would remove the last character of a full-width line.
        text = "\n".join(f"\x1b[K{self._screen.colour(line.text, *line.colours)}" for line in lines)
        sys.stdout.write(f"\x1b[H{text}")  # ESC [ H moves to the top left corner.
        sys.stdout.flush()


@contextmanager
def _whole_terminal() -> Iterator[int]:
    """Take over the terminal, and yield the keyboard's descriptor. The terminal is restored even after SIGTERM."""
    keyboard = sys.stdin.fileno()
    saved = termios.tcgetattr(keyboard)
    handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        tty.setcbreak(keyboard)
        modes = termios.tcgetattr(keyboard)
        modes[tty.CC][termios.VSUSP] = b"\0"  # Ctrl-Z would leave the user's shell on the alternate screen.
        termios.tcsetattr(keyboard, termios.TCSANOW, modes)
        sys.stdout.write(_ENTER)
        yield keyboard
    finally:
        sys.stdout.write(_LEAVE)
        sys.stdout.flush()
        termios.tcsetattr(keyboard, termios.TCSADRAIN, saved)
        signal.signal(signal.SIGTERM, handler)
