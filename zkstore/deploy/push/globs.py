"""The patterns of `push --merge` and `push --exclude`."""

import glob
import re
from collections.abc import Iterable

from zkstore.model.text_paths import child_of


class Globs:
    """The znodes below `top` that match one of some patterns, and all that is below them.

    As in .gitignore, a pattern with a slash before its end starts at `top`, and any other matches at any depth.
    """

    def __init__(self, top: str, patterns: Iterable[str]) -> None:
        self._prefix = child_of(top, "")
        anchored = [_from_top(pattern) for pattern in patterns]
        expressions = [
            glob.translate(pattern + below, recursive=True, include_hidden=True, seps="/")
            for pattern in anchored
            for below in ("", "/**")
        ]
        self._expression = re.compile("|".join(expressions)) if expressions else None

    def __contains__(self, path: object) -> bool:
        if self._expression is None or not isinstance(path, str) or not path.startswith(self._prefix):
            return False
        return path != self._prefix and self._expression.match(path.removeprefix(self._prefix)) is not None


def is_valid(pattern: str) -> bool:
    """Return whether a pattern can match something below the top."""
    return not {"", ".", ".."} & set(_from_top(pattern).split("/"))


def only(top: str, path: str, others: Iterable[str]) -> str:
    """Return a pattern that matches `path`, but none of the other paths."""
    pattern = glob.escape(path.removeprefix(child_of(top, "")))
    matching = Globs(top, [pattern])
    is_ambiguous = pattern.startswith("-") or any(other != path and other in matching for other in others)
    return f"/{pattern}" if is_ambiguous else pattern


def _from_top(pattern: str) -> str:
    pattern = pattern.rstrip("/")
    return pattern.removeprefix("./").removeprefix("/") if "/" in pattern else f"**/{pattern}"
