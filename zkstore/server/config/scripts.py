"""Reads the shell scripts that set ZooKeeper's Java options, such as java.env. They are never run.

Only assignments and `source` are followed, and no condition is evaluated. All text is also kept as it was written,
so that `java_protections` can find a protection that this simple reading has missed.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.server.config import script_syntax, sources
from zkstore.server.config.script_files import existing_files, read_file
from zkstore.server.config.script_syntax import Command
from zkstore.server.config.script_variables import Origin, Value, Variables, expressions_in, text_of, unknown, value_of

_ASSIGNMENT: Final = r"(?s)(?P<name>\w+)(?P<index>\[[^=]*\])?(?P<append>\+?)=(?P<word>.*)"
_DECLARES: Final = ("export", "declare", "typeset", "readonly")
_READS_INPUT: Final = ("read", "mapfile", "readarray")
_INPUT: Final = r"\$\{?([1-9@*]|REPLY)"
"""Matches a function's argument, or what `read` has read."""

_PATTERN: Final = r"""'.*[\s^*]|['"]?(s[/|#]|\^)"""
"""Matches an argument of grep, sed or awk that names no file."""

_PRINTS_FILES: Final = ("<", "cat", "grep", "egrep", "sed", "awk", "cut", "head", "tail", "paste", "sort")
_ADDS_NO_TEXT: Final = (
    r"echo|printf|tr|xargs|\[\[?|test|true|false|:|local|return|case|esac|for|done|fi|\}"
    r"|free|nproc|getconf|expr|bc|uname|hostname|date|java|\$\{?JAVA\}?"
)
"""Matches the commands whose output holds no option, except for those that stand in the script itself."""

_SYSTEM_SCRIPTS: Final = (
    r"/etc/(profile|(bash\.)?bashrc)|.*/(lsb/init-functions|init\.d/functions|\.bashrc|\.(bash_)?profile)"
)
"""The operating system's own scripts compute file names and commands, but not for ZooKeeper."""

_INSTALLATION: Final = r"\$\{?(0|ZOOBINDIR|ZOOBIN|ZOOKEEPER_PREFIX)\b"
"""ZooKeeper's start script sets these to its own location, which is beside the directory of the zoo.cfg."""


class Passage(NamedTuple):
    """A command of a script, or a line of a file, as it was written; or a value on its way into the options."""

    text: str
    origin: Origin
    is_value: bool = False


class _Step(NamedTuple):
    """A command in the body of a function."""

    words: list[str]
    origin: Origin


class Scripts:
    """What some scripts assign. The methods raise ConfigError if options may come from a place that cannot be read.

    Attributes:
        passages: all text in which an option may stand, without comments.
        notes: warnings for the log.
    """

    def __init__(self, environ: Mapping[str, str], option_variables: Collection[str]) -> None:
        self.variables = Variables(environ, option_variables)
        self.passages: list[Passage] = []
        self.notes: list[str] = []
        self._open_files: list[str] = []
        self._functions: defaultdict[str, list[_Step]] = defaultdict(list)
        self._called: set[str] = set()
        self._directories: list[Path] = []
        self._inputs: list[Callable[[], None]] = []
        self._is_input_used = False
        self._searched: set[Origin] = set()

    def read(self, path: Path, sourced_at: Origin | None = None) -> None:
        """Read a script, unless it is missing."""
        text = read_file(path, sourced_at.place if sourced_at else "")
        real_path = os.path.realpath(path) if text else ""
        if not text or real_path in self._open_files:
            return
        self._open_files.append(real_path)
        may_have_ended = sourced_at is not None and sourced_at.is_conditional
        if_present = script_syntax.lines_that_source_if_present(text)
        for command in script_syntax.commands(text):
            origin = Origin(str(path), command.line, command.conditions > 0 or may_have_ended)
            if command.line in if_present and command.conditions == 1 and self._names_file(command.words[-1], origin):
                origin = origin._replace(is_conditional=may_have_ended)
            if not _is_message(command):
                self.passages.append(Passage(" ".join(command.words), origin))
            if command.function:
                self._functions[command.function].append(_Step(command.words, origin))
            elif command.words[0] == "return":
                may_have_ended = True
            self._called = set(self._functions) if command.function else set()
            self._follow(command.words, origin)
        self._open_files.pop()

    def search_output(self, value: Value) -> None:
        """Add to `passages` what the commands in `value` may print, since their output is used as options."""
        for origin in expressions_in(value):
            if origin in self._searched:
                continue
            self._searched.add(origin)
            if inner := re.fullmatch(r"(?s)(?:[$<]\((?!\()|`)(.*).", origin.expression):
                for command in script_syntax.commands(inner[1]):
                    self._search_command(command.words, origin._replace(expression=""))
            elif re.match(_INPUT, origin.expression):
                self._is_input_used = True
                self._search_inputs()
            elif edited := re.match(r"\$\{(\w+)", origin.expression):
                self._search_printed(self.variables.get(edited[1]) or [], origin)

    def _names_file(self, word: str, origin: Origin) -> bool:
        return sources.may_exist(Path(text_of(self.variables.expand(word, origin))))

    def _follow(self, words: list[str], origin: Origin) -> None:
        name, *arguments = [word for word in _without_assignments(words) if word != "--"] or ["export"]
        name = name.removeprefix("\\")
        if name not in (*_DECLARES, ":", ".", "source", "unset"):
            origin = origin._replace(is_conditional=True)  # An assignment may hold only for this command.
        for word in words:
            self._assign(word, origin, is_declared=name in (*_DECLARES, "eval"))
        if name in (".", "source") and arguments:
            self._source(self.variables.expand(arguments[0], origin), origin)
        elif name == "eval" and (sourcing := re.match(r"(\.|source) ", text_of(self._joined(arguments, origin)))):
            self._source(self._joined(arguments, origin)[sourcing.end() :], origin)
        elif name == "for" and arguments:
            self.variables.assign(arguments[0], self._joined(arguments[2:], origin), origin)
        elif name == "unset":
            for variable in arguments:
                self.variables.assign(variable, [], origin)
        elif name in _READS_INPUT or (name == "printf" and "-v" in arguments):
            for variable in filter(str.isidentifier, arguments):
                self.variables.assign(variable, unknown("$REPLY", origin), origin)
        elif name in ("cd", "pushd") and arguments:
            self._directories.append(Path(text_of(self.variables.expand(arguments[0], origin))))
        elif name in self._functions and name not in self._called:
            self._called.add(name)
            for step in list(self._functions[name]):
                self._follow(step.words, step.origin)
        self._note_input(name, arguments, origin)

    def _note_input(self, name: str, arguments: list[str], origin: Origin) -> None:
        """Remember what a function or `read` is given. It matters only if such input ends up among the options."""
        if name in (*_READS_INPUT, "done") and "<" in arguments:
            file = arguments[arguments.index("<") + 1 :][:1]
            self._inputs.append(partial(self._search_files, self._joined(file, origin), origin))
        elif name in (*_READS_INPUT, "done", "set", "printf") or name in self._functions:
            self._inputs.append(partial(self._search_words, self._joined(arguments, origin)))
        self._search_inputs()

    def _search_inputs(self) -> None:
        while self._is_input_used and self._inputs:
            self._inputs.pop()()

    def _assign(self, word: str, origin: Origin, *, is_declared: bool) -> None:
        found = re.fullmatch(_ASSIGNMENT, word)
        if found is None:
            value = self.variables.expand(word, origin)  # This may assign a default.
            if is_declared and (quoted := re.match(r"(\w+)=", text_of(value))):
                self.variables.assign(quoted[1], value[quoted.end() :], origin)
            elif is_declared:
                self._search_words(value)
            return
        is_array = found["word"].startswith("(") or found["index"]
        if is_array:
            self.variables.arrays.add(found["name"])
            items = [item for line in script_syntax.commands(found["word"]) for item in line.words]
            value = self._joined(items, origin)
        else:
            value = self.variables.expand(found["word"], origin)
        if (found["append"] or found["index"]) and (former := self.variables.get(found["name"], all_items=True)):
            value = former + value_of(" " if is_array else "", origin) + value
        self.variables.assign(found["name"], value, origin)

    def _joined(self, words: Iterable[str], origin: Origin) -> Value:
        return [each for word in words for each in value_of(" ", origin) + self.variables.expand(word, origin)][1:]

    def _source(self, name: Value, origin: Origin) -> None:
        paths = self._files(name, origin)
        if not paths and not origin.is_conditional and not expressions_in(name):
            self.notes.append(f"{origin.place}: there is no file {text_of(name)}, so no options are read from it")
        is_guess = len(paths) > 1 or any(each.origin.is_conditional or each.origin.expression for each in name)
        for path in paths:
            self.read(path, origin._replace(is_conditional=origin.is_conditional or is_guess))
        for other in self.variables.alternatives(name):
            for path in self._files(other, origin._replace(is_conditional=True)):
                if path not in paths and os.path.realpath(path) not in self._open_files:
                    self._search_file(path, origin)

    def _files(self, name: Value, origin: Origin) -> list[Path]:
        """Return the files that a word may name."""
        text, directory = text_of(name).strip(), Path(origin.source).parent
        expressions = [each.expression for each in expressions_in(name)]
        if not expressions:
            starts = [Path(), directory, *self._directories]
            return existing_files([text], starts) or existing_files(text.split(), starts)
        if expressions[0].startswith("<("):
            self.search_output(name)
            return []
        start, _, rest = text.partition("/")
        is_in_known_directory = "/" in text and "$" not in text.rpartition("/")[0]
        is_start_argument = start == "$1" and not self._functions  # zkServer.sh --config DIR
        if is_in_known_directory:  # Any of the files that fit may be meant, as in $ZOOCFGDIR/$(hostname).env.
            pattern = "".join("*" if each.origin.expression else each.text for each in name)
            for path in existing_files([re.sub(r"\*+", "*", pattern)], [Path(), directory]):
                if os.path.realpath(path) not in self._open_files:
                    self._search_file(path, origin)
            return []
        if rest and "$" not in rest and (is_start_argument or re.search(_INSTALLATION, expressions[0])):
            paths = existing_files([rest], [directory, directory.parent, directory.parent / "bin"])
            if not paths:
                self.notes.append(f"{origin.place}: {text} was not found near {directory}; write its full path")
            if paths or origin.is_conditional:
                return paths
        elif origin.is_conditional and all(map(self._is_unset, expressions)):
            return []  # The file is optional, and the shell would not find it either.
        self._refuse(f"{origin.place}: zkstore runs no script, so it cannot tell which file {text} is", "its full path")
        return []

    def _is_unset(self, expression: str) -> bool:
        found = re.fullmatch(r"\$\{?(?!BASH_|HOSTNAME|REPLY)([A-Za-z_]\w*)\}?", expression)
        return found is not None and self.variables.get(found[1]) is None

    def _search_words(self, value: Value) -> None:
        """Like `search_output`, for the commands that begin a word. Others only complete a word, as in -Xmx$(...)."""
        for each in (value, *self.variables.alternatives(value)):
            self.search_output([each[word.start()] for word in re.finditer(r"\S+", text_of(each))])

    def _search_command(self, words: list[str], origin: Origin) -> None:
        name, *arguments = _without_assignments(words) or [":"]
        name = Path(name.strip('"')).name
        if name in self._functions:
            body, self._functions[name] = self._functions[name], []  # It may call itself.
            for step in body:
                self._search_command(step.words, step.origin)
        elif name not in _PRINTS_FILES and not re.fullmatch(_ADDS_NO_TEXT, name):
            self._refuse(f"{origin.place}: zkstore runs no script, so it cannot tell what {name} prints", "the output")
        if name in (*_PRINTS_FILES, "xargs") or "<" in arguments:
            for word in arguments:
                if not re.match(_PATTERN, word):
                    self._search_files(self.variables.expand(word, origin), origin)
        elif name in ("echo", "printf") or name in self._functions:
            self._search_printed(self._joined(arguments, origin), origin)

    def _search_printed(self, value: Value, origin: Origin) -> None:
        """Search a value that reaches the options in a way that is not followed."""
        self.passages.append(Passage(text_of(value), origin, is_value=True))
        self._search_words(value)
        for named in re.finditer(r"(?<!\S)@(\S+)", text_of(value)):
            self._search_files(value[named.start(1) : named.end(1)], origin)

    def _search_files(self, name: Value, origin: Origin) -> None:
        for each in (name, *self.variables.alternatives(name)):
            for path in self._files(each, origin):
                self._search_file(path, origin)

    def _search_file(self, path: Path, origin: Origin) -> None:
        for number, line in enumerate((read_file(path, origin.place) or "").split("\n"), 1):
            if line.lstrip().startswith("#"):
                continue
            here = Origin(str(path), number, is_conditional=True)
            self.passages.append(Passage(line, here))
            if assigned := re.match(r"\s*(?:export\s+)?(\w+)=", line):  # The line may be evaluated.
                self.variables.assign(assigned[1], unknown(f"${assigned[1]}", here), here)

    def _refuse(self, problem: str, replacement: str) -> None:
        if not any(re.fullmatch(_SYSTEM_SCRIPTS, path) for path in self._open_files):
            raise ConfigError(f"{problem}, and whether that protects the server; write {replacement} there instead")


def _without_assignments(words: list[str]) -> list[str]:
    first = next((index for index, word in enumerate(words) if not re.match(_ASSIGNMENT, word)), len(words))
    return words[first:]


def _is_message(command: Command) -> bool:
    """Whether the command only prints to the terminal."""
    is_redirected = command.is_piped or any(re.search(r">(?!&)", word) for word in command.words)
    return command.words[0] == "echo" and not command.function and not is_redirected
