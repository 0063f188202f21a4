"""Reads the shell scripts that set ZooKeeper's Java options, such as java.env. They are never run.

Only plain assignments are evaluated, including those in sourced files. The text of the scripts, and of the files that
they read, is kept so that `java_protections` can search it. The server refuses to start if a script cannot be read or
located.

Many functions take two flags. A file `is_taken` if its assignments are evaluated; otherwise it is only searched. A line
`is_sure` if it always runs, whichever of the script's conditions are true. In a value, `UNKNOWN` marks a part that
could not be expanded, and `COMPUTED` replaces a part that only a shell could work out.
"""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.errors import ConfigError
from zkstore.server.config.script_files import Place, input_files, locate, read_file
from zkstore.server.config.script_words import COMPUTED, UNKNOWN, commands, expand

# NAME=word or NAME+=word. A quote may come first, as in `export "NAME=word"`.
_ASSIGNMENT: Final = r"""(?s)(?P<quote>["']?)(?P<name>\w+)(?P<append>\+?)=(?P<word>.*)"""
_DECLARES: Final = ("export", "declare", "typeset", "readonly", ":")
# An `echo` that writes to neither a file nor a pipe. It may have >&2.
_MESSAGE: Final = r"echo (?:[^>|]|>&)*"
# A test such as `[ -f FILE ]`. In this pattern and the next, `_is_written` replaces FILE.
_FILE_TEST: Final = r" -[efrsx] FILE"
# `[ -f FILE ] && . FILE` or `if [ -f FILE ]; then source FILE`
_SOURCE_IF_PRESENT: Final = r"(?m)^(if )?(\[\[?|test) -[efrs] FILE[ \]]*(&&|[;\s]+then)\s+(\.|source) FILE"
_SYSTEM_SCRIPT: Final = r"/etc/(profile.*|.*bashrc)|.*/(init-functions.*|init\.d/functions|\.bashrc|\.(bash_)?profile)"
"""Matches the operating system's own scripts. They source files by computed names, which do not concern ZooKeeper."""


class Passage(NamedTuple):
    """A piece of a script, as it is written.

    If it is an assignment that was evaluated, `variable` is its target. `value` is the assigned text, expanded with the
    variables in `Scripts.values`. `sure_value` is the same text, expanded with those in `Scripts.sure_values`.
    """

    text: str
    place: Place
    variable: str = ""
    value: str = ""
    sure_value: str = ""


class Scripts:
    """The variables and the text of the scripts that have been read so far. The methods raise ConfigError.

    Attributes:
        values: the variables after all assignments, as if each condition held.
        sure_values: the part of each variable that is certain. Words that a conditional line adds are left out. If a
            conditional line replaces the value, the variable is COMPUTED here.
        notes: warnings for the log.
    """

    def __init__(self, environ: Mapping[str, str], understood: Iterable[str] = ()) -> None:
        """`understood` names the variables in `environ` whose options the caller takes care of."""
        self._inherited = {name: environ[name].split() for name in understood}
        self.values = dict(environ)
        self.sure_values = dict(environ)
        self.passages: list[Passage] = []
        self.notes: list[str] = []
        self._open_files: list[Path] = []
        self._set_by_functions: set[str] = set()

    def read(
        self,
        path: Path,
        named_at: str = "",
        *,
        is_sure: bool = True,
        is_taken: bool = True,
        may_be_systemds: bool = False,
    ) -> None:
        """Read a file, unless it is missing. If not `is_taken`, its text is only kept for the search.

        A line of a systemd EnvironmentFile is skipped if systemd has already passed it to this process. Such a line
        stands in a file that `may_be_systemds`, or has a value of several words without quotes.
        """
        text = read_file(path, named_at)
        if not text or path.resolve() in map(Path.resolve, self._open_files):
            return

        self._open_files.append(path)
        for command in commands(text):
            place = Place(str(path), command.line, is_sure=is_sure and is_taken and not command.conditions)
            written = " ".join(command.words)
            if is_taken and not command.is_in_function and re.fullmatch(_MESSAGE, written):
                continue
            if (may_be_systemds or len(command.words) > 1) and self._is_inherited(written, path):
                continue

            for file in input_files(written, self.values, path.parent):
                self.read(file, str(place), is_taken=False)
            self._keep(command.words, place, is_taken=is_taken)
            if command.is_in_function and command.words[0] != "local":
                # Find the assignments that replace a variable, instead of adding to its value.
                self._set_by_functions.update(re.findall(r"\b(\w+)=(?!.*\$\{?\1\b)", written, re.DOTALL))

            match command.words:
                case ["return", *_] if not command.is_in_function:
                    is_sure = False  # The rest of the file may not run.
                case ["." | "\\." | "source", word, *_] if not word.startswith("<("):
                    # If the only condition is that the file exists, then a file that exists is certainly read.
                    if command.conditions == 1 and _is_written(_SOURCE_IF_PRESENT, word, text):
                        place = place._replace(is_sure=is_sure)
                    self._source(word, place, is_optional=_is_written(_FILE_TEST, word, text), is_taken=is_taken)
        self._open_files.pop()

    def _is_inherited(self, line: str, path: Path) -> bool:
        """Whether the line is NAME=VALUE, this process was started with that, and the line replaces no other value."""
        name, _, value = line.partition("=")
        earlier_files = {Path(each.place.source).name for each in self.passages if each.variable == name}
        # ZooKeeper's own scripts run after systemd has set the variables, so the line cannot replace their values.
        if not earlier_files <= {"java.env", "zookeeper-env.sh"} - {path.name}:
            return False
        return self._inherited.get(name) == value.strip("\"'").split()

    def _keep(self, words: list[str], place: Place, *, is_taken: bool) -> None:
        """Record a command's words as passages, and evaluate the assignments among them."""
        if words[0] not in _DECLARES and not all(re.match(_ASSIGNMENT, word) for word in words):
            place = place._replace(is_sure=False)  # In `NAME=value command`, only that command gets the value.
        for word in _as_assignments(words):
            if assignment := re.fullmatch(_ASSIGNMENT, word):
                self._assign(assignment, place, is_taken=is_taken)
            else:
                self.passages.append(Passage(word, place))

    def _assign(self, assignment: re.Match[str], place: Place, *, is_taken: bool) -> None:
        name = assignment["name"]
        word = assignment["quote"] + assignment["word"]
        if assignment["append"]:
            # NAME+=word means NAME=${NAME:-}word. An addition to an array is not evaluated.
            word = COMPUTED if word.startswith("(") else f"${{{name}:-}}{word}"
        value = expand(word, self.values)
        sure_value = expand(word, self.sure_values)

        former_words = set(self.values.get(name, "").split())
        if place.is_sure:
            # A function may replace the value at any later line.
            self.sure_values[name] = COMPUTED if name in self._set_by_functions else sure_value
        elif former_words <= set(value.split()) and (former_words or is_taken):
            # The line only adds words, so the earlier words stay certain. But if a file that is only searched fills an
            # empty variable, the value is recorded nowhere, so the next branch marks it as unknown.
            self.sure_values.setdefault(name, "")
        else:
            self.sure_values[name] = COMPUTED

        if is_taken:
            self.values[name] = value
            self.passages.append(Passage(assignment[0], place, name, value, sure_value))
        else:
            self.passages.append(Passage(assignment[0], place))

    def _source(self, word: str, place: Place, *, is_optional: bool, is_taken: bool) -> None:
        """Read the file that `source WORD` names, and search every other file that the word may mean."""
        name = expand(word, self.values)
        sure_name = expand(word, self.sure_values)
        directory = Path(place.source).parent
        paths = locate(name, directory)
        if not paths and not re.fullmatch(_SYSTEM_SCRIPT, place.source):
            self._report_missing(name, place, is_optional=is_optional)

        possible = set(locate(sure_name, directory))
        if name != sure_name:  # The name depends on a condition, so try every value that its variables have had.
            for each in self.passages:
                if each.variable and each.variable in word:
                    for value in (each.value, *each.value.split()):  # A loop takes one word at a time.
                        possible.update(locate(expand(word, self.values | {each.variable: value}), directory))

        is_sure = place.is_sure and name == sure_name
        for path in paths:
            self.read(path, str(place), is_sure=is_sure, is_taken=is_taken and UNKNOWN not in name)
        already_read = {Path(each.place.source) for each in self.passages}
        for path in sorted(possible - already_read):
            self.read(path, str(place), is_taken=False)

    def _report_missing(self, name: str, place: Place, *, is_optional: bool) -> None:
        """Handle a sourced file that was not found. Raises ConfigError if a shell might find it.

        `is_optional` means that the script itself tests whether the file exists.
        """
        shown = name.replace(UNKNOWN, "")
        is_optional = is_optional or name.endswith("/zkEnv.sh")  # ZooKeeper's own script holds no protection.
        is_located = not name or name.startswith(("/", "~"))
        is_unset = name.startswith(UNKNOWN) and COMPUTED not in name
        # A line that names the file by an unset variable is tolerated if it runs only under a condition.
        may_be_missing = is_located or is_optional or (is_unset and not place.is_sure)
        is_below_system_script = any(re.fullmatch(_SYSTEM_SCRIPT, str(path)) for path in self._open_files)
        if (name == COMPUTED or not may_be_missing) and not is_below_system_script:
            raise ConfigError(
                f"{place}: zkstore runs no script, so it cannot tell which file {shown} is, and whether that protects"
                " the server; write its full path there instead"
            )
        if not (is_located and is_optional):
            self.notes.append(f"{place}: found no file {shown}, so no options are read from it")


def _is_written(pattern: str, file: str, script: str) -> bool:
    """Whether the script has this pattern with `file` in place of FILE. Quotes and braces may differ."""
    file, script = (re.sub(r'["{}]', "", text) for text in (file, script))
    return re.search(pattern.replace("FILE", re.escape(file)), script) is not None


def _as_assignments(words: list[str]) -> list[str]:
    """Rewrite `for`, `unset`, `read` and `${NAME:=default}` as assignments, because they change variables too."""
    match words:
        case ["for", name, "in", *items]:
            return [f"{name}={' '.join(items)}"]
        case ["unset", *names]:
            return [f"{name}=" for name in names]
        case _ if "read" in words:
            return [f"{word}={COMPUTED}" if word.isidentifier() else word for word in words]
        case _:
            # ${NAME:=default} becomes NAME=${NAME:=default}.
            return [re.sub(r'^(?="?\$\{(\w+):?=)', r"\1=", word) for word in words]
