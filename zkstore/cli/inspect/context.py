"""What a command of `inspect` works with, and how it says where its next page begins."""

import argparse
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from zkstore import time_parsing
from zkstore.cli.common.screen import Screen
from zkstore.offline.inspection.source import Source

_TIME_OPTIONS: Final = frozenset({"--at", "--from", "--to"})


class Context(NamedTuple):
    """One run of a command on an open source.

    Attributes:
        command: the command's name, since one module may serve several.
        reopen: opens the source again, without unpacking or scanning anything twice.
        options: what the user has typed, and nothing else.
        asked_ms: the time from which "2h ago" counts on later pages.
        is_of_server: whether the source is a temporary backup of a running server.
    """

    command: str
    source: Source
    reopen: Callable[[], Source]
    options: argparse.Namespace
    screen: Screen
    asked_ms: int
    is_of_server: bool

    def page[T: tuple[Any, ...]](self, entries: Iterable[T], cursor_of: Callable[[Any], str]) -> Iterator[T]:
        """Yield as many entries as --limit allows, and then say how to continue if there are more.

        Each entry begins with its key, which `cursor_of` turns into a cursor.
        """
        limit = self.screen.limit(self.options.limit)
        last_key = None
        for count, entry in enumerate(entries):
            if count == limit:
                self.print_next_page_hint(cursor_of(last_key))
                return
            last_key = entry[0]
            yield entry

    def print_next_page_hint(self, cursor: str) -> None:
        """Print the last line of a page of output, which says how to continue after `cursor`."""
        screen = self.screen
        if screen.is_json:
            screen.value({"after": cursor})
            return
        words = _for_next_page(iter(sys.argv[1:]), self.asked_ms)
        # Without the equals sign, argparse would take a cursor that starts with "-" for an option.
        after = [f"--after={cursor}"] if cursor.startswith("-") else ["--after", cursor]
        text = shlex.join(["zkstore", *words, "--limit", str(self.options.limit or 1000), *after])
        screen.line(screen.colour(f"more: {text}", "dim"))


def _for_next_page(words: Iterator[str], asked_ms: int) -> Iterator[str]:
    """Yield the words of the command line, without --limit, --after and a password.

    A time such as "2h ago" is made absolute, so that the next page shows the same tree whenever it is requested.
    """
    for word in words:
        name, equals, value = word.partition("=")
        if name in _TIME_OPTIONS:
            moment = time_parsing.to_absolute(value if equals else next(words, ""), asked_ms)
            yield from [f"{name}={moment}"] if equals else [name, moment]
        elif name == "--auth":  # The output may go to a log.
            yield from [name, "..."]
            if not equals:
                next(words, None)
        elif name not in ("--limit", "--after"):
            yield word
        elif not equals:
            next(words, None)  # Drop the option's value too.
