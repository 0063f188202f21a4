"""Finds the lines in which two texts differ, for the command line and the web UI alike.

This is Myers's algorithm with a limit on its work. `difflib` has no such limit, and a server must not spend minutes on
one value. If the limit is reached, the result is still right, but may not be the shortest.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

_DIAGONALS_MAX: Final = 256  # Beyond so many edits, the search goes on from the path that has come furthest.
_STEPS_PER_LINE: Final = 50
_STEPS_MAX: Final = 500_000


class Change(NamedTuple):
    """The indexes of some adjacent old lines, and of the new lines that replace them. One range may be empty."""

    old: range
    new: range


class Hunk(NamedTuple):
    """Changes that are close to each other. The ranges include the unchanged lines around and between them."""

    old: range
    new: range
    changes: list[Change]


class _Path(NamedTuple):
    """How many old and new lines a series of edits has passed. It ends with `equal` lines that both have."""

    old: int
    new: int
    equal: int
    earlier: _Path | None


def changes(old: Sequence[str], new: Sequence[str]) -> Iterator[Change]:
    """Yield the changes that turn `old` into `new`, in order."""
    # Most changed lines occur on one side only. Without them, little is left to search.
    shared = set(old).intersection(new)
    old_indexes, new_indexes = ([at for at, line in enumerate(side) if line in shared] for side in (old, new))
    pairs = _equal_pairs([old[at] for at in old_indexes], [new[at] for at in new_indexes])
    old_next = new_next = 0
    for old_at, new_at in [*((old_indexes[i], new_indexes[j]) for i, j in pairs), (len(old), len(new))]:
        if old_at > old_next or new_at > new_next:
            yield Change(range(old_next, old_at), range(new_next, new_at))
        old_next, new_next = old_at + 1, new_at + 1


def hunks(old: Sequence[str], new: Sequence[str], context: int) -> Iterator[Hunk]:
    """Yield the changes in groups, with up to `context` unchanged lines on either side, as in a unified diff."""
    groups: list[list[Change]] = []
    for change in changes(old, new):
        if not groups or change.old.start - groups[-1][-1].old.stop > 2 * context:
            groups.append([])
        groups[-1].append(change)
    for group in groups:
        first, last = group[0], group[-1]
        before, after = min(context, first.old.start), min(context, len(old) - last.old.stop)
        old_range = range(first.old.start - before, last.old.stop + after)
        yield Hunk(old_range, range(first.new.start - before, last.new.stop + after), group)


def signed_lines(hunk: Hunk, old: Sequence[str], new: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield each line of a hunk after its sign, which is "-", "+" or a space."""
    at = hunk.old.start
    for change in hunk.changes:
        yield from ((" ", line) for line in old[at : change.old.start])
        yield from (("-", old[index]) for index in change.old)
        yield from (("+", new[index]) for index in change.new)
        at = change.old.stop
    yield from ((" ", line) for line in old[at : hunk.old.stop])


def _equal_pairs(old: list[str], new: list[str]) -> Iterator[tuple[int, int]]:
    """Yield the indexes of the lines of a long common subsequence."""
    # The search may give up before it reaches the common end.
    differing = (count for count, (a, b) in enumerate(zip(reversed(old), reversed(new), strict=False)) if a != b)
    end_count = next(differing, min(len(old), len(new)))
    old_end, new_end = len(old) - end_count, len(new) - end_count
    path: _Path | None = _Path(len(old), len(new), end_count, _furthest_path(old[:old_end], new[:new_end]))
    runs = []
    while path is not None:
        runs.append(zip(range(path.old - path.equal, path.old), range(path.new - path.equal, path.new), strict=True))
        path = path.earlier
    for run in reversed(runs):
        yield from run


def _furthest_path(old: list[str], new: list[str]) -> _Path:
    old_count, new_count = len(old), len(new)
    steps_left = min(_STEPS_PER_LINE * (old_count + new_count), _STEPS_MAX + old_count + new_count)
    starts: dict[int, tuple[int, _Path | None]] = {0: (0, None)}  # by diagonal: the old index less the new one
    while True:
        paths = []
        for diagonal, (start, earlier) in starts.items():
            at = start
            while at < old_count and at - diagonal < new_count and old[at] == new[at - diagonal]:
                at += 1
            paths.append(_Path(at, at - diagonal, at - start, earlier))
            steps_left -= 1 + at - start
        best = max(paths, key=lambda path: path.old + path.new)
        if (best.old, best.new) == (old_count, new_count) or steps_left < 0:
            return best

        starts = {}
        for path in paths if len(paths) < _DIAGONALS_MAX else [best]:
            earlier = path if path.equal else path.earlier
            for old_at, new_at in ((path.old + 1, path.new), (path.old, path.new + 1)):
                if old_at <= old_count and new_at <= new_count and old_at > starts.get(old_at - new_at, (-1,))[0]:
                    starts[old_at - new_at] = old_at, earlier
