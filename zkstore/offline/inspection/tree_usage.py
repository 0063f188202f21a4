"""Subtree sizes and rankings of znodes, each computed in one pass over a view and with little memory."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from operator import itemgetter
from struct import Struct
from typing import Final, NamedTuple

from zkstore.model.integers import unpack_int32
from zkstore.model.paths import ROOT, ancestors, parent_of
from zkstore.model.record import image_end
from zkstore.model.stat import STAT_BYTES
from zkstore.offline.inspection.view import View

# A record is the data's length in 4 bytes (-1 for null), the data, and the Stat. These unpack fields of that Stat.
_VERSIONS: Final = Struct(">32xiii")  # version, cversion, aversion
_NUM_CHILDREN: Final = Struct(">56xi")  # num_children
_OWNER: Final = Struct(">44xq")  # ephemeral_owner
_NO_PATH: Final = b"\0"  # a prefix that no path has
_NUMBER: Final = itemgetter(0)

Ranked = list[tuple[int, bytes]]
"""A list of (number to rank by, path)."""

ProgressCounter = Callable[[int], None]
"""Called with how many znodes were read since the last call."""


class Usage(NamedTuple):
    """The size of a subtree: its number of znodes, and the bytes of their paths and data."""

    path: bytes
    znodes: int
    size_bytes: int


class Rank(StrEnum):
    """What znodes can be ranked by.

    `SIZE` is the bytes of the whole subtree, `DATA` the bytes of the znode's own data, and `CHILDREN` the number of its
    children. `CHANGES` counts the changes to its data, ACL and children since it was created.
    """

    SIZE = "size"
    CHILDREN = "children"
    DATA = "data"
    CHANGES = "changes"


@dataclass(slots=True)
class _Sums:
    znodes: int = 0
    size_bytes: int = 0


@dataclass(slots=True)
class _Run:
    """The descendants of `path` that have been read so far. Their paths all start with `prefix`."""

    path: bytes
    prefix: bytes
    size_bytes: int = 0


def usage(view: View, below: bytes, depth: int, progress: ProgressCounter) -> list[Usage]:
    """Return the total size of each subtree from `below` down to `depth` levels under it, in path order."""
    totals = {below: _Sums()}
    parts = _depth_of(below) + depth + 1
    prefix = _NO_PATH
    sums = totals[below]
    for rows in view.slices(below):
        for path, record in rows:
            if not path.startswith(prefix):
                words = path.split(b"/", parts)
                at = b"/".join(words[:parts]) or ROOT
                sums = totals.setdefault(at, _Sums())
                # Znodes deeper than `depth` count for their ancestor at that depth. They are contiguous in path order.
                prefix = at.rstrip(b"/") + b"/" if len(words) >= parts and path != ROOT else _NO_PATH
            (length,) = unpack_int32(record)
            sums.znodes += 1
            sums.size_bytes += len(path) + (length if length > 0 else 0)
        progress(len(rows))

    for path in sorted(totals, key=_depth_of, reverse=True):  # Add each total to its parent's, deepest first.
        if path != below:
            above = totals.setdefault(parent_of(path), _Sums())
            above.znodes += totals[path].znodes
            above.size_bytes += totals[path].size_bytes
    return [Usage(path, totals[path].znodes, totals[path].size_bytes) for path in sorted(totals)]


def top(view: View, below: bytes, rank: Rank, count: int, progress: ProgressCounter) -> list[tuple[bytes, int]]:
    """Return the `count` highest-ranking znodes as (path, number), largest first. Ties keep their scan order."""
    ranked = _subtree_sizes(view, below, progress) if rank is Rank.SIZE else _own_numbers(view, below, rank, progress)
    best: Ranked = []
    floor = -1  # A number must exceed this to enter the list.
    for some in ranked:
        larger = [(number, path) for number, path in some if number > floor]
        if larger:
            best = sorted(best + larger, key=_NUMBER, reverse=True)[:count]
            if len(best) == count:
                floor, _ = best[-1]
    return [(path, number) for number, path in best]


def _own_numbers(view: View, below: bytes, rank: Rank, progress: ProgressCounter) -> Iterator[Ranked]:
    numbers_of = _OWN_NUMBERS[rank]
    for rows in view.slices(below):
        yield list(zip(numbers_of([record for _, record in rows]), [path for path, _ in rows], strict=True))
        progress(len(rows))


def _data_bytes(records: list[bytes]) -> list[int]:
    return [max(unpack_int32(record)[0], 0) for record in records]


def _children(records: list[bytes]) -> list[int]:
    ends = _data_bytes(records)
    return [_NUM_CHILDREN.unpack_from(record, 4 + end)[0] for record, end in zip(records, ends, strict=True)]


def _changes(records: list[bytes]) -> list[int]:
    ends = _data_bytes(records)
    versions = [_VERSIONS.unpack_from(record, 4 + end) for record, end in zip(records, ends, strict=True)]
    return [sum(version for version in three if version > 0) for three in versions]


_OWN_NUMBERS: Final = {Rank.DATA: _data_bytes, Rank.CHILDREN: _children, Rank.CHANGES: _changes}


def _subtree_sizes(view: View, below: bytes, progress: ProgressCounter) -> Iterator[Ranked]:
    """Yield the size of each subtree as soon as its last znode has been read.

    The descendants of `/a` are contiguous in path order, but need not follow `/a` directly, since `/a-b` sorts in
    between. So a parent's own size is held back until the run of its descendants has ended.
    """
    waiting: dict[bytes, int] = {}
    runs: list[_Run] = []  # one for each ancestor of the current path
    for rows in view.slices(below):
        known_now: Ranked = []
        for path, record in rows:
            while runs and not path.startswith(runs[-1].prefix):
                known_now.append(_end_run(runs, waiting))
            parent = parent_of(path)
            if path != below and (not runs or runs[-1].path != parent):
                # Begin a run for the parent, and for each ancestor within `below` that has none yet.
                known = runs[-1].path if runs else None
                opened = [parent]
                for ancestor in ancestors(parent):
                    if opened[-1] == below or ancestor == known:
                        break
                    opened.append(ancestor)
                runs += [_Run(each, each + b"/" if each != ROOT else ROOT) for each in reversed(opened)]

            (length,) = unpack_int32(record)
            at = 4 + length if length > 0 else 4
            size = len(path) + at - 4
            if path == below or _NUM_CHILDREN.unpack_from(record, at)[0] > 0:
                waiting[path] = size
            else:
                runs[-1].size_bytes += size
                known_now.append((size, path))
        yield known_now
        progress(len(rows))
    yield [_end_run(runs, waiting) for _ in range(len(runs))]
    yield [(size, path) for path, size in waiting.items()]


def _end_run(runs: list[_Run], waiting: dict[bytes, int]) -> tuple[int, bytes]:
    run = runs.pop()
    size = run.size_bytes + waiting.pop(run.path, 0)
    if runs:
        runs[-1].size_bytes += size
    return size, run.path


def _depth_of(path: bytes) -> int:
    return 0 if path == ROOT else path.count(b"/")


def ephemerals_by_session(view: View, progress: ProgressCounter) -> dict[int, list[bytes]]:
    """Return the paths of each session's ephemeral znodes."""
    owned: dict[int, list[bytes]] = {}
    for rows in view.slices():
        for path, record in rows:
            # `image_end` is the offset at which the Stat ends.
            (owner,) = _OWNER.unpack_from(record, image_end(record) - STAT_BYTES)
            if owner:
                owned.setdefault(owner, []).append(path)
        progress(len(rows))
    return owned
