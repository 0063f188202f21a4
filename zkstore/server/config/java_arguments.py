"""Finds the `-D` options in the value of a variable, and in the argument files that it names.

A value may come from a shell script. The character `UNKNOWN` then marks each part that only a shell could compute.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.server.config import sources
from zkstore.server.config.script_files import Place, read_file, without_comments
from zkstore.server.config.script_words import UNKNOWN
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.value_cleanup import split_words

# `@FILE` or `-XX:VMOptionsFile=FILE`. To Java, `@@` is an escaped @, and names no file.
_FILE_ARGUMENT: Final = r"(?:@(?!@)|-XX:VMOptionsFile=)(.+)"


class Option(NamedTuple):
    """One `-Dkey=value`."""

    key: str
    value: str
    place: Place

    @property
    def setting(self) -> RawSetting:
        """The option as a setting."""
        key = self.key.replace(UNKNOWN, "")
        return sources.variable(key, self.value.replace(UNKNOWN, ""), f"{self.place}: {key}")


def options_in(text: str, place: Place, open_files: tuple[str, ...] = ()) -> Iterator[Option]:
    """Yield the options in order. Raises ConfigError."""
    for word in split_words(text):
        yield from options_in_word(word, place, open_files)


def options_in_word(word: str, place: Place, open_files: tuple[str, ...] = ()) -> Iterator[Option]:
    """Yield the options that one of Java's arguments gives. Raises ConfigError."""
    if word in ("-Djava.security.manager", "-Djava.security.manager="):
        yield Option("java.security.manager", "default", place)
    elif word.startswith("-D"):
        key, _, value = word.removeprefix("-D").partition("=")
        yield Option(key, value, place)
    elif named := re.fullmatch(_FILE_ARGUMENT, word):
        yield from _options_in_file(named[1], place, open_files)


def _options_in_file(file: str, named_at: Place, open_files: tuple[str, ...]) -> Iterator[Option]:
    if file in open_files:  # The files name each other.
        return
    content = read_file(Path(file), str(named_at))
    # A file may be missing only if its name is fully known, and the line that names it runs under a condition.
    if content is None and (named_at.is_sure or UNKNOWN in file):
        raise ConfigError(
            f"{named_at}: there is no file {file.replace(UNKNOWN, '')}, which may hold options that protect the"
            " server; correct the path. Remove the argument only if the server needs none of those options"
        )

    for number, line in enumerate((content or "").split("\n"), 1):
        here = Place(str(Path(file).absolute()), number)
        yield from options_in(without_comments(line), here, (*open_files, file))
