"""Keeps every past state of a tree, as a list of versions for each znode."""

from bisect import bisect_right
from collections.abc import Iterator

from zkstore.model.apply import apply
from zkstore.model.paths import join, parent_of
from zkstore.model.tree import SessionRecord, Tree
from zkstore.model.txns import Txn


class _Versions:
    """A znode's records, each with the zxid from which it applies."""

    __slots__ = ("records", "zxids")

    def __init__(self) -> None:
        self.zxids: list[int] = []
        self.records: list[bytes | None] = []

    def at(self, zxid: int) -> bytes | None:
        """Return the record at `zxid`, or None if the znode did not exist."""
        index = bisect_right(self.zxids, zxid)
        return self.records[index - 1] if index else None


class TreeStates:
    """All states of a tree, starting from `base`, which is not modified."""

    def __init__(self, base: Tree) -> None:
        self._tree = Tree.load(base.records.items(), dict(base.sessions), base.zxid, base.digest)
        self._by_path: dict[bytes, _Versions] = {}
        self._names: dict[bytes, dict[bytes, None]] = {}
        self._sessions: list[tuple[int, dict[int, SessionRecord]]] = []
        self._digests: dict[int, int] = {}
        self._note(base.zxid, list(base.records))

    def learn(self, zxid: int, txn: Txn) -> None:
        """Apply the next txn."""
        apply(self._tree, zxid, txn)
        touched = list(self._tree.touched)
        self._tree.seal()
        self._note(zxid, touched)

    def _note(self, zxid: int, touched: list[bytes]) -> None:
        tree = self._tree
        for path in touched:
            if path not in self._by_path:
                self._by_path[path] = _Versions()
                if path != b"/":
                    parent = parent_of(path)
                    self._names.setdefault(parent, {})[path[len(join(parent, b"")) :]] = None
            versions = self._by_path[path]
            versions.zxids.append(zxid)
            versions.records.append(tree.records.get(path))
        if not self._sessions or self._sessions[-1][1] != tree.sessions:
            self._sessions.append((zxid, dict(tree.sessions)))
        self._digests[zxid] = tree.digest

    def at(self, zxid: int) -> TreeState:
        """Return the tree at `zxid`, which must be in the history."""
        return TreeState(self, zxid)

    def get(self, path: bytes, zxid: int) -> bytes | None:
        """Return a znode's record at `zxid`."""
        versions = self._by_path.get(path)
        return None if versions is None else versions.at(zxid)

    def paths(self) -> list[bytes]:
        """Return all paths that ever existed, sorted."""
        return sorted(self._by_path)

    def names(self, parent: bytes) -> list[bytes]:
        """Return the names of all children that a znode ever had, sorted."""
        return sorted(self._names.get(parent, ()))

    def digest(self, zxid: int) -> int:
        """Return the tree's digest at `zxid`."""
        return self._digests[zxid]

    def sessions(self, zxid: int) -> dict[int, SessionRecord]:
        """Return the sessions at `zxid`."""
        return self._sessions[bisect_right(self._sessions, zxid, key=lambda item: item[0]) - 1][1]


class TreeState:
    """The tree at one zxid. It implements `zkstore.server.history.copy_rights.FullTree`."""

    def __init__(self, states: TreeStates, zxid: int) -> None:
        self._states = states
        self.zxid = zxid
        self.digest = states.digest(zxid)
        self.sessions = states.sessions(zxid)

    def get(self, path: bytes) -> bytes | None:
        """Return a znode's record, or None if it does not exist."""
        return self._states.get(path, self.zxid)

    def znodes(self, *, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        for path in self._states.paths():
            if (after is None or path > after) and (record := self.get(path)) is not None:
                yield path, record

    def children(self, path: bytes, after: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        for name in self._states.names(path):
            if (after is None or name > after) and (record := self.get(join(path, name))) is not None:
                yield name, record
