"""Finds the `-D` options in the value of a variable, and in the argument files that it names."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.server.config import sources
from zkstore.server.config.script_files import read_file
from zkstore.server.config.script_variables import Origin, Value, text_of
from zkstore.server.config.scripts import Passage, Scripts
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.value_cleanup import split_words, word_spans

_FILE_ARGUMENT: Final = r"(?:@(?!@)|-XX:VMOptionsFile=)(.+)"
_BEFORE_PATH: Final = ("-cp", "-classpath", "--class-path")
_AFTER_WHOLE_SIZE: Final = r"-X\w+\d[kKmMgG]\$"
_COMMENT: Final = r"""("[^"]*"|'[^']*')|(?<!\S)#.*"""
"""Group 1 matches what is quoted, and is kept."""


class Option(NamedTuple):
    """One `-Dkey=value`. A script may have put it together from several `origins`."""

    key: str
    value: str
    origins: tuple[Origin, ...]

    @property
    def setting(self) -> RawSetting:
        """The option as a setting."""
        return sources.variable(self.key, self.value, f"{self.origins[0].place}: {self.key}")

    @property
    def is_conditional(self) -> bool:
        """Whether it depends on a condition in a script."""
        return any(origin.is_conditional for origin in self.origins)

    @property
    def expression(self) -> str:
        """The first part of it that only a shell could evaluate, or ""."""
        return next((origin.expression for origin in self.origins if origin.expression), "")


def options_in(value: Value, scripts: Scripts) -> Iterator[Option]:
    """Yield the options in order, and add the text of the files behind them to `scripts`. Raises ConfigError."""
    previous = ""
    for word, span in word_spans(text_of(value)):
        characters = value[span]
        name = word.partition("=")[0]
        if name.startswith(("$", "-D", "-$")) and previous not in _BEFORE_PATH:
            scripts.search_output(characters[: len(name)])
        elif re.match(_AFTER_WHOLE_SIZE, word):
            scripts.search_output(characters)
        previous = word
        yield from _options_of(word, tuple(dict.fromkeys(each.origin for each in characters)), scripts)


def _options_of(word: str, origins: tuple[Origin, ...], scripts: Scripts) -> Iterator[Option]:
    if word.startswith("-D"):
        key, _, value = word.removeprefix("-D").partition("=")
        yield Option(key, value, origins)
    elif named := re.fullmatch(_FILE_ARGUMENT, word):
        yield from _options_in_file(Path(named[1]), origins, scripts)


def _options_in_file(path: Path, origins: tuple[Origin, ...], scripts: Scripts) -> Iterator[Option]:
    if any(origin.source == str(path) for origin in origins):
        return
    place = origins[0].place
    text = read_file(path, place)
    is_optional = any(each.is_conditional for each in origins) and not any(each.expression for each in origins)
    if text is None and not is_optional:  # Java does not start either.
        raise ConfigError(
            f"{place}: there is no file {path}, which may hold options that protect the server; correct the path, or"
            " remove the argument"
        )
    for number, written in enumerate((text or "").split("\n"), 1):
        line, here = re.sub(_COMMENT, r"\1", written), Origin(str(path), number)
        scripts.passages.append(Passage(line, here))
        for word in split_words(line):
            yield from _options_of(word, (here, *origins), scripts)
