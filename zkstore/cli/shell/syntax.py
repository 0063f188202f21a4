"""Parses shell command lines by zkCli.sh's rules: words, quotes, options, paths and ACLs.

Options may appear anywhere among the words. Invalid input raises `UsageError`, whose message is shown to the user.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

from zkstore.cli.shell.formatting import CommandResult
from zkstore.common import durations
from zkstore.errors import ZkStoreError
from zkstore.model import paths
from zkstore.model.acl import PERM_BY_LETTER, Acl
from zkstore.model.escaping import escape_line
lazy from zkstore.cli.shell.live_shell import LiveShell

# Matches one word: "a b", 'a b' or ab. Quoting can begin only at the start of a word. There is no escape character.
_WORD: Final = re.compile(r"""\s*(?:"(?P<double>[^"]*)"|'(?P<single>[^']*)'|(?P<plain>[^\s"']\S*))""")

_BLANK: Final = re.compile(r"\s")

FILE: Final = "--file"
"""The option that names a file with a znode's data. It replaces the word at `Command.binary_word`."""

_COMMENT: Final = "#"

_NUMBER: Final = re.compile(r"-\d+(\.\d+)?")  # A negative number, such as -1 or -0.5, is a word and not an option.
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,4000}")  # `int` raises for more than 4,300 digits.

_LEGACY_ARGUMENTS: Final = {"-w": re.compile("watch|true|1", re.IGNORECASE), "-v": re.compile(r"-?\d+")}
"""For each option, the pattern of an extra final argument that can stand for it. See `Command.legacy_option`."""
_ACL_SEPARATOR: Final = r"(?<!\\),(?!\s*[\w.]+\s*=)"
"""Matches a comma between ACL entries. A comma after a backslash or before `name=` (`CN=a,O=b`) is part of an id."""

_PROGRAM_OPTIONS: Final = (
    *("--json", "--tls", "--read-only", "--wait", "--timeout", "-server", "--server"),
    *("--profile", "--auth-file", "--auth", "--ca", "--cert", "--key"),
)
"""The options of `zkstore shell` itself that users try at its prompt."""


class UsageError(ZkStoreError):
    """An invalid command line."""


class UnknownOptionError(UsageError):
    """A command line with an option that its command lacks."""

    def __init__(self, option: str) -> None:
        super().__init__(f"Unrecognized option: {option}")
        self.option = option


class CommandLine(NamedTuple):
    """A command's parsed arguments: its flags, its option values, and its positional words.

    `note` tells the user how a legacy argument was interpreted, and is usually empty.
    """

    flags: frozenset[str]
    values: dict[str, str]
    words: tuple[str, ...]
    note: str = ""

    def duration_ms(self, option: str) -> int:
        """Return the value of an option that was given: a duration with its unit, or a number of ms."""
        with suppress(ValueError):
            if (duration_ms := round(durations.parse(self.values[option]))) < 1 << 63:
                return duration_ms
        return self.number(option, default=-1, bits=64)

    def number(self, option: str, default: int, bits: int = 32) -> int:
        """Return an option's value as a signed integer that fits in `bits` bits. Raises UsageError."""
        text = self.values.get(option)
        if text is None:
            return default
        if not _INTEGER.fullmatch(text):
            raise UsageError(f"{option} takes a number, not {text!r}")
        number = int(text)
        most = (1 << (bits - 1)) - 1
        if not -most - 1 <= number <= most:
            raise UsageError(f"{option} takes a number up to {most}, not {text}")
        return number

    def word(self, index: int, default: str = "") -> str:
        """Return the word at `index`, or `default`."""
        return self.words[index] if index < len(self.words) else default


class Command(NamedTuple):
    """The definition of one shell command.

    Attributes:
        usage: the syntax after the name, as `help` shows it.
        flags, value_options: the options without and with a value, such as "-s".
        list_options: options with a value that may be repeated; their values are joined with commas.
        min_words, max_words: how many positional words it takes.
        binary_word: the index of the word that may hold arbitrary bytes. All others must be UTF-8.
        legacy_option: the option that an extra last word stands for in old scripts: `get /a watch`, `delete /a 3`.
        needs_connection: False for commands that work without a server.
        needs_live_shell: True if `run` needs a `LiveShell`, and not just any `Shell`.
    """

    name: str
    usage: str
    run: Callable[[LiveShell, CommandLine], Awaitable[CommandResult]]
    flags: tuple[str, ...] = ()
    value_options: tuple[str, ...] = ()
    list_options: tuple[str, ...] = ()
    min_words: int = 0
    max_words: int = 0
    binary_word: int | None = None
    legacy_option: str = ""
    needs_connection: bool = True
    needs_live_shell: bool = False

    def parse(self, arguments: list[str]) -> CommandLine:
        """Parse the words after the command's name. Raises UsageError."""
        flags: set[str] = set()
        values: dict[str, str] = {}
        words: list[str] = []
        rest = arguments[::-1]  # a stack, with the next argument on top
        while rest:
            argument = rest.pop()
            if argument == "--":
                words += rest[::-1]
                break
            if argument in self.flags:
                flags.add(argument)
            elif argument in self.value_options or argument in self.list_options:
                if not rest:
                    raise UsageError(f"Missing argument for option: {argument}")
                value = rest.pop()
                is_further = argument in self.list_options and argument in values
                values[argument] = f"{values[argument]},{value}" if is_further else value
            elif argument.startswith("-") and len(argument) > 1 and not _NUMBER.fullmatch(argument):
                rest += reversed(self._split_options(argument))
            else:
                words.append(argument)

        line = CommandLine(frozenset(flags), values, tuple(words))
        line = self._with_empty_data(line) if FILE in values else self._with_legacy_option(line)
        self._check_words(line)
        return line

    def separate(
        self, arguments: list[str], arities: Mapping[str, int], *, takes_unknown: bool = False
    ) -> tuple[list[str], list[str]]:
        """Split the words after the command's name into its own, and the options of the program with their values.

        `arities` says how many values each of those options has. With `takes_unknown`, the program also gets the long
        options that nobody knows.
        """
        own: list[str] = []
        others: list[str] = []
        word_count = 0
        rest = iter(arguments)
        for argument in rest:
            name, equals, _ = argument.partition("=")
            is_unknown = name.startswith("--") and name not in (*self.flags, *self.value_options, *arities)
            # A script's `put /a "$VALUE"` must never name a server or a file, so there only a bare option counts.
            may_be_data = word_count == self.binary_word and FILE not in own
            is_for_program = (bool(equals) and name in arities) or (takes_unknown and is_unknown)
            if argument == "--":
                own += [argument, *rest]
            elif argument in self.value_options or argument in self.list_options:
                own += [argument, *islice(rest, 1)]
            elif argument in arities:
                others += [argument, *islice(rest, arities[argument])]
            elif is_for_program and not may_be_data:
                others.append(argument)
            else:
                own.append(argument)
                word_count += not argument.startswith("-") or bool(_NUMBER.fullmatch(argument))
        return own, others

    def _with_empty_data(self, line: CommandLine) -> CommandLine:
        """Insert an empty word for the data that a file holds, so that an ACL has its usual place."""
        if not line.words:
            return line
        path, *rest = line.words
        if len(line.words) >= self.max_words or (rest and ":" not in rest[0]):
            raise UsageError(f"give the data either as a word or with {FILE}, not both")
        return line._replace(words=(path, "", *rest))

    def _with_legacy_option(self, line: CommandLine) -> CommandLine:
        """Turn an extra last word into the option that it stands for in old scripts, and add a note that says so."""
        option = self.legacy_option
        pattern = _LEGACY_ARGUMENTS.get(option)
        if pattern is None or len(line.words) != self.max_words + 1 or not pattern.fullmatch(line.words[-1]):
            return line

        word = line.words[-1]
        line = line._replace(words=line.words[:-1])
        if option in self.flags:
            return line._replace(flags=line.flags | {option}, note=f"{word} is taken for {option}")
        values = dict(line.values)
        values.setdefault(option, word)
        return line._replace(values=values, note=f"{word} is taken for {option} {word}")

    def _check_words(self, line: CommandLine) -> None:
        """Raise UsageError if there are too few or too many words, or if text is not UTF-8."""
        words = line.words
        if not self.min_words <= len(words) <= self.max_words:
            usage = f"{self.name} {self.usage}".rstrip()
            if self.max_words < len(words):
                usage += f"\n{escape_line(words[self.max_words])!r} is one word too many"
                if self.max_words:
                    usage += "; put quotes around text with spaces"
            raise UsageError(usage)

        text_words = [word for index, word in enumerate(words) if index != self.binary_word]
        text_values = [value for option, value in line.values.items() if option != FILE]
        for word in (*text_values, *text_words):
            if not _is_text(word):
                raise UsageError(f"{escape_line(word)} is not UTF-8; only a znode's data may be other bytes")

    def _split_options(self, argument: str) -> list[str]:
        """Split combined options, such as `-sR`, `-sv2` or `-v=2`, into separate words. Raises UsageError."""
        name, equals, value = argument.partition("=")
        if name == FILE and name in self.value_options:  # A script's `set /a "$VALUE"` must never publish a file.
            raise UsageError(f"{FILE} takes a file as the next word, without =; if this is data, put -- before it")
        if equals and name in (*self.value_options, *self.list_options):
            return [name, value]
        options = []
        for end, letter in enumerate(argument[1:], start=2):
            options.append(f"-{letter}")
            if options[-1] in self.value_options:
                return [*options, argument[end:]] if argument[end:] else options
            if options[-1] not in self.flags:
                if advice := self._advice(name):
                    raise UsageError(f"Unrecognized option: {argument}{advice}")
                raise UnknownOptionError(argument)
        return options

    def _advice(self, option: str) -> str:
        """Return the end of the message about an unknown option."""
        if self.name == "create" and option in ("-p", "--parents"):
            return "; `put` creates missing parents"
        if FILE in self.value_options and option.startswith("--"):
            return f"; if this is data, put -- before it, or use {FILE}"
        if option in _PROGRAM_OPTIONS:
            return "; give it to `zkstore shell` when you start it"
        return ""


def split(line: str) -> list[str]:
    """Split a line into words. Single or double quotes group words and are removed. A comment has no words."""
    if is_comment(line):
        return []
    return [match["double"] or match["single"] or match["plain"] or "" for match in _WORD.finditer(line)]


def is_comment(line: str) -> bool:
    """Return whether a line is a comment."""
    return line.lstrip().startswith(_COMMENT)


def quote_left_open(line: str, quote: str = "") -> str:
    """Return the quote that is open at the end of a line, or "". `quote` is the one open at its beginning."""
    if '"' not in line and "'" not in line:  # as in most lines, which need not be read word by word
        return quote
    at = line.find(quote) + 1 if quote else 0
    if quote and not at:  # This line does not close the quote.
        return quote
    return line[_end_of_words(line, at) :].lstrip()[:1]  # Anything left after the words starts with an unclosed quote.


def unfinished_word(line: str) -> tuple[str, str, str]:
    """Split a line for completion into the text before its last word, the open quote or "", and the partial word."""
    end = _end_of_words(line)
    if rest := line[end:].lstrip():
        return line[:end], rest[0], rest[1:]
    before, _, word = line.rpartition(" ")
    return before, "", word


def quoted(word: str, quote: str = "") -> str:
    """Quote a word for `split` if it has spaces or `quote` is already open. Return "" if it cannot be quoted."""
    if not quote and not _BLANK.search(word):
        return word
    return next((f"{each}{word}{each}" for each in (quote, '"', "'") if each and each not in word), "")


def _end_of_words(line: str, at: int = 0) -> int:
    while match := _WORD.match(line, at):
        at = match.end()
    return at


def _is_text(word: str) -> bool:
    try:
        word.encode()
    except UnicodeEncodeError:
        return False
    return True


def data_of(word: str) -> bytes:
    """Return a word's original bytes."""
    return word.encode("utf-8", "surrogateescape")


def check_path(path: str) -> str:
    """Return `path` if it is a valid znode path. Otherwise raise UsageError, with zkCli.sh's message."""
    if not path.startswith("/"):
        raise UsageError("Path must start with / character")
    if path != "/" and path.endswith("/"):
        raise UsageError("Path must not end with / character")
    if flaw := paths.invalid_reason(data_of(path)):
        raise UsageError(f'Invalid path string "{escape_line(path)}": {flaw}')
    return path


def parse_acl(text: str) -> tuple[Acl, ...]:
    """Parse `scheme:id:perms,...`, where perms are letters of cdrwa.

    An id may contain colons, and a certificate's subject may contain commas. A trailing comma is ignored, because
    scripts that concatenate entries often leave one.
    """
    entries = []
    for part in re.split(_ACL_SEPARATOR, text.rstrip(",")):
        scheme, first, rest = part.strip().partition(":")
        identity, second, perms = rest.rpartition(":")
        if not (first and second):
            raise UsageError(f"{part} does not have the form scheme:id:perm")
        unknown = perms.strip("".join(PERM_BY_LETTER))
        if unknown:
            raise UsageError(f"Unknown perm type: {unknown[0]}")
        bits = 0
        for letter in perms:
            bits |= PERM_BY_LETTER[letter]
        entries.append(Acl(bits, scheme, identity))
    return tuple(entries)
