"""Lets a job read a subtree as it was at one moment, while the tree keeps changing between its slices.

A *slice* is the part of a long job that runs between two turns of the event loop. The subtree is not copied. After each
segment, `Tree.seal` passes on the previous records of the changed znodes, which costs a write next to nothing. At the
start of its next slice, the job saves the oldest record of each changed znode in its subtree.
"""

from collections.abc import Callable, Generator, Mapping
from itertools import filterfalse
from typing import Final, Self

from zkstore.model.acl import Acl
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.record import acl_of, stat_of
from zkstore.model.tree import Tree

_SAVED_BYTES: Final = 300  # the estimated memory of a saved znode, beside its path and record

MayRead = Callable[[tuple[Acl, ...]], bool]


class FrozenTree:
    """The znodes at and below `top`, as they were when the `with` block was entered.

    Within that block, a job must yield only by calling `pause`.

    Attributes:
        saved: The frozen records of the znodes that have changed since. None stands for a znode that did not exist.
        size_bytes: The estimated memory of `saved`.
    """

    def __init__(self, tree: Tree, top: bytes) -> None:
        self._tree = tree
        self._top = top
        self._prefix = top if top == ROOT else top + b"/"
        self._unseen: list[Mapping[bytes, bytes | None]] = []
        self.saved: dict[bytes, bytes | None] = {}
        self._changed_below: dict[bytes, list[bytes]] = {}
        self.size_bytes = 0
        self._has_paused = False

    def __enter__(self) -> Self:
        self._tree.on_seal.append(self._note)
        return self

    def __exit__(self, *_: object) -> None:
        self._tree.on_seal.remove(self._note)

    def _note(self, previous: Mapping[bytes, bytes | None]) -> None:
        self._unseen.append(previous)

    def pause(self) -> Generator[None]:
        """End a slice, and begin the next one by catching up with the changes since."""
        if not self._has_paused:  # What the current segment has changed so far is part of the frozen state.
            self._has_paused = True
            # The oldest noted record of a znode wins, so these hide the previous records that `seal` will pass on.
            self._note({path: self._tree.records.get(path) for path in self._tree.touched})
        yield
        unseen, self._unseen = self._unseen, []
        for previous in unseen:
            # These are the changed paths in the subtree that have no saved record yet.
            for path in filterfalse(self.saved.__contains__, filter(self.covers, previous)):
                record = self.saved[path] = previous[path]
                self.size_bytes += _SAVED_BYTES + len(path) + len(record or b"")
                if path != self._top:
                    self._changed_below.setdefault(parent_of(path), []).append(path)

    def covers(self, path: bytes) -> bool:
        """Return whether a path is at or below the top."""
        return path.startswith(self._prefix) or path == self._top

    def record(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None if it did not exist."""
        return self.saved.get(path, self._tree.records.get(path))

    def records(self, paths: list[bytes]) -> list[bytes]:
        """Return the records of znodes that existed."""
        records, saved = self._tree.records, self.saved
        if saved:
            return [saved.get(path) or records[path] for path in paths]
        return list(map(records.__getitem__, paths))

    def acl(self, path: bytes) -> tuple[Acl, ...]:
        """Return the ACL of a znode that existed."""
        saved = self.saved.get(path)
        return self._tree.acl(path) if saved is None else acl_of(saved)

    def child_count(self, path: bytes) -> int:
        """Return the number of children of a znode that existed."""
        saved = self.saved.get(path)
        return len(self._tree.children.get(path, ())) if saved is None else stat_of(saved).num_children

    def children(self, parent: bytes) -> list[bytes]:
        """Return the children of a znode that existed, in order of creation. Children deleted since may come last."""
        now = self._tree.children.get(parent, ())
        changed = self._changed_below.get(parent, ())
        new = {path for path in changed if self.saved[path] is None}
        deleted = [path for path in changed if path not in new and path not in now]
        surviving = filterfalse(new.__contains__, now) if new else now
        return [*surviving, *deleted]

    def readable(self, paths: list[bytes], may_read: MayRead) -> list[bytes]:
        """Return the paths whose znodes a client may read."""
        # A znode without extras has the open ACL, so it needs no check unless it has changed.
        unusual = [*filter(self._tree.extras_by_path.__contains__, paths), *filter(self.saved.__contains__, paths)]
        closed = {path for path in unusual if not may_read(self.acl(path))}
        return list(filterfalse(closed.__contains__, paths)) if closed else paths

    def parents(self, paths: list[bytes]) -> list[bytes]:
        """Return the paths whose znodes had children."""
        if self.saved:
            return list(filter(self.child_count, paths))
        return list(filter(self._tree.children.__contains__, paths))
