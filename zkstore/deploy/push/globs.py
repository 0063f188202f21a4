"""The patterns of `push --merge` and `push --exclude`."""

import glob
import re
from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final

from zkstore.model.text_paths import child_of

STARS_MAX: Final = 20

_BRACES: Final = re.compile(r"\{([^{}]*,[^{}]*)\}")


class Globs:
    """The znodes below `top` that match one of some patterns, and all that is below them.

    As in .gitignore, a pattern with a slash before its end starts at `top`, and any other matches at any depth.
    """

    def __init__(self, top: str, patterns: Iterable[str]) -> None:
        self._prefix = child_of(top, "")
        self._parts = {pattern: _parts_of(pattern) for pattern in patterns}

    def __contains__(self, path: object) -> bool:
        if not self._parts:  # Most pushes have no pattern, and ask several times for each file.
            return False
        return isinstance(path, str) and any(self._matches(parts, path) for parts in self._parts.values())

    def unmatched(self, paths: Collection[str]) -> list[str]:
        """Return the patterns that match none of these paths."""
        return [
            pattern for pattern, parts in self._parts.items() if not any(self._matches(parts, path) for path in paths)
        ]

    def _matches(self, parts: Sequence[str], path: str) -> bool:
        """Match name by name, because the expression of `glob.translate` takes exponential time for many stars."""
        if path == self._prefix or not path.startswith(self._prefix):
            return False
        names = path.removeprefix(self._prefix).split("/")
        starts: Sequence[int] = [0]
        for part in parts:
            if part == "**":
                starts = range(starts[0], len(names))
            else:
                starts = [start + 1 for start in starts if start < len(names) and fnmatchcase(names[start], part)]
            if not starts:
                return False
        return True


def is_valid(pattern: str) -> bool:
    """Return whether a pattern can match something below the top."""
    return not {"", ".", ".."} & set(_parts_of(pattern))


def alternatives(pattern: str) -> list[str]:
    """Return the patterns that a user means by `*.{md,txt}` or `*.md,docs`, or none if it is no such list."""
    if braces := _BRACES.search(pattern):
        found = [pattern[: braces.start()] + each + pattern[braces.end() :] for each in braces[1].split(",")]
    else:
        found = [each.strip() for each in pattern.split(",")]
    return [each for each in found if each != pattern and is_valid(each)]


def only(top: str, path: str, others: Iterable[str]) -> str:
    """Return a pattern that matches `path`, but none of the other paths."""
    pattern = glob.escape(path.removeprefix(child_of(top, "")))
    matching = Globs(top, [pattern])
    is_ambiguous = pattern.startswith("-") or any(other != path and other in matching for other in others)
    return f"/{pattern}" if is_ambiguous else pattern


def _parts_of(pattern: str) -> list[str]:
    """Return a pattern for each name from the top on."""
    pattern = pattern.rstrip("/")
    if "/" not in pattern:
        return ["**", pattern]
    return pattern.removeprefix("./").removeprefix("/").split("/")
