"""Finds and reads the files that may hold Java options. An unreadable file is an error, unlike a missing one.

Shell scripts name these files. In a name, `UNKNOWN` and `COMPUTED` mark the parts that only a shell could work out.
"""

import glob
import os
import re
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.server.config import sources
from zkstore.server.config.script_words import COMPUTED, UNKNOWN, WORD, expand

# What makes a shell read a file: a program such as `cat `, a single `<`, or the command `. ` after a quote or a "(".
_READER: Final = r"\b(?:cat|e?grep|sed|awk|cut|head|tail|paste|sort|xargs|sh|bash|source) |(?<!<)<(?!<)|[\"'(]\. "
# The words after a `_READER`, such as "-v x FILE" in `grep -v x FILE`. Also the words of a call of another script, such
# as `$(opts.sh a)`. A lookahead captures the words, so that another `_READER` among them is found too.
_ARGUMENTS: Final = rf"(?:{_READER}|\$\((?=\S+\.sh\b))(?=((?: *{WORD})+))"
# The FILE in Java's `@FILE` or `-XX:VMOptionsFile=FILE`.
_ARGUMENT_FILE: Final = r"""(?:[\s"'=(]@|VMOptionsFile=)"?([^\s"')]+)"""


class Place(NamedTuple):
    """A line of a file, or an environment variable. `is_sure` is False if the line runs only under a condition."""

    source: str
    line: int = 0
    is_sure: bool = True

    def __str__(self) -> str:
        return f"{self.source}:{self.line}" if self.line else self.source


def read_file(path: Path, named_at: str = "") -> str | None:
    """Return the text of a file that may hold options, or None if there is no such file. Raises ConfigError."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):
            return None
        return "\n".join(decoding.lines(decoding.read(path)))
    except ValueError:  # No file can have this name.
        return None
    except OSError as error:
        if not isinstance(error, PermissionError) and not os.path.lexists(path):
            return None
        label = f"{named_at}: {path}" if named_at else path
        advice = "make it readable for this user" if isinstance(error, PermissionError) else "restore it"
        raise ConfigError(
            f"{label}: cannot be read ({error.strerror}), and it may hold options that protect the server; {advice}"
        ) from None


def without_comments(text: str) -> str:
    """Remove the comments that stand outside quotes."""
    # A quoted string is replaced by itself, and a comment by nothing.
    return re.sub(r"""("[^"]*"|'[^']*')|(?<!\S)#.*""", r"\1", text)


def input_files(command: str, variables: Mapping[str, str], directory: Path) -> Iterator[Path]:
    """Yield the files from which a command may get options, as in `$(cat FILE)`, `< FILE` and `@FILE`."""
    if re.match(r"(export )?CLIENT_JVMFLAGS\+?=", command):
        return
    command = re.sub(r"`([^`]*)`", r"$(\1)", command)  # Backticks mean the same as $(...).
    words = re.findall(_ARGUMENT_FILE, command)
    # A command such as `cat FILE` matters only if the script uses the text that it reads: through $(...), < or eval.
    if re.search(r"\$\(|<|^eval ", command):
        words += re.findall(WORD, " ".join(re.findall(_ARGUMENTS, command)))

    for word in words:
        is_regular_expression = word.startswith("'") and "*" in word
        if not is_regular_expression:
            paths = locate(expand(word, variables).strip("\"'"), directory)
            yield from (path for path in paths if not path.match("zoo*.cfg"))


def locate(name: str, directory: Path) -> list[Path]:
    """Return the files that a script in `directory` may mean by `name`. An unknown part of it matches anything."""
    starts = [directory, Path.cwd()] if os.access(".", os.X_OK) else [directory]
    if name.startswith(UNKNOWN):  # The unknown part is usually the script's own directory, or ZooKeeper's.
        name = name.partition("/")[2]
        starts = [directory, directory.parent, directory.parent / "bin"]

    # Make a glob: with an unknown $NAME, conf/$NAME.env becomes conf/*.env.
    pattern = re.sub(rf"{re.escape(COMPUTED)}|{UNKNOWN}\$?\w*", "*", name)
    found: list[Path] = []
    for word in [pattern, *pattern.split()]:  # The variable of a `for` loop holds several names.
        if not word.strip("*/."):  # Such a word would match every file, and is usually part of an awk or sed program.
            continue
        for start in starts:
            path = start / os.path.expanduser(word)  # noqa: PTH111  # Path's method raises for an unknown user.
            if "*" in path.name and sources.may_exist(path.parent) and not os.access(path.parent, os.R_OK):
                raise ConfigError(f"{path.parent}: a script reads options from it; make it readable for this user")
            if sources.may_exist(path):
                found.append(path)
            else:
                found += map(Path, sorted(glob.glob(str(path))))  # noqa: PTH207
    return list(dict.fromkeys(found))
