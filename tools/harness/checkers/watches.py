"""An independent model of watches, which computes the events that one connection must receive.

The server keeps tables by path. This model keeps four sets per connection, and consults each on every change. The
replay reports all changes to it, and compares the expected events with those that the client received.
"""

from collections import deque
from collections.abc import Iterator

from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.tree import Tree
from zkstore.model.watches import EventType, WatchKind
from zkstore.protocol.records import SetWatches2


class WatchModel:
    """One connection's watches, and the events that it must receive next, as (zxid, type, path).

    If an ACL hides a one-shot watch's event, the watch fires no more, but checkWatches must still find it.

    Attributes:
        released: the hidden events, as (type, path), that a role has since let the connection see.
    """

    __slots__ = (
        "_hidden", "_identities", "_mute_child", "_mute_data", "child", "data", "expected", "persistent", "recursive",
        "released",
    )  # fmt: skip

    def __init__(self, identities: tuple[Identity, ...]) -> None:
        self._identities = identities
        self.data: set[bytes] = set()
        self.child: set[bytes] = set()
        self._mute_data: set[bytes] = set()
        self._mute_child: set[bytes] = set()
        self._hidden: set[tuple[int, bytes, tuple[Acl, ...]]] = set()
        self.released: set[tuple[int, bytes]] = set()
        self.persistent: set[bytes] = set()
        self.recursive: set[bytes] = set()
        self.expected: deque[tuple[int, int, bytes]] = deque()

    @property
    def watches(self) -> bool:
        """Whether the connection has any active watch."""
        return bool(self.data or self.child or self.persistent or self.recursive)

    @property
    def is_idle(self) -> bool:
        """Whether no change can concern the connection: it has neither an active watch nor a hidden event."""
        return not (self.watches or self._hidden)

    def identify(self, identities: tuple[Identity, ...]) -> None:
        """Adopt the connection's identities with its current roles."""
        if identities != self._identities:
            self._identities = identities
            self.released |= {(event_type, path) for event_type, path, acl in self._hidden if self.may_read(acl)}

    # --- changes ----------------------------------------------------------------------------------

    def created(self, zxid: int, path: bytes, acl: tuple[Acl, ...], parent: bytes, parent_acl: tuple[Acl, ...]) -> None:
        """Fire the watches for a created znode."""
        if self._data_fires(path, acl):
            self._expect(zxid, EventType.NODE_CREATED, path, acl)
        self._children_changed(zxid, parent, parent_acl)

    def changed(self, zxid: int, path: bytes, acl: tuple[Acl, ...]) -> None:
        """Fire the watches for a znode whose data changed."""
        if self._data_fires(path, acl):
            self._expect(zxid, EventType.NODE_DATA_CHANGED, path, acl)

    def deleted(self, zxid: int, path: bytes, acl: tuple[Acl, ...], parent: bytes, parent_acl: tuple[Acl, ...]) -> None:
        """Fire the watches for a deleted znode. One event covers both a data watch and a child watch."""
        fires = self._data_fires(path, acl)
        if path in self.child:
            self._spend(self.child, self._mute_child, path, acl)
            fires = True
        if fires:
            self._expect(zxid, EventType.NODE_DELETED, path, acl)
        self._children_changed(zxid, parent, parent_acl)

    def _data_fires(self, path: bytes, acl: tuple[Acl, ...]) -> bool:
        fires = path in self.persistent
        if path in self.data:
            self._spend(self.data, self._mute_data, path, acl)
            fires = True
        if self.recursive and not fires:
            fires = not self.recursive.isdisjoint(_self_and_ancestors(path))
        return fires

    def _children_changed(self, zxid: int, parent: bytes, acl: tuple[Acl, ...]) -> None:
        fires = parent in self.persistent
        if parent in self.child:
            self._spend(self.child, self._mute_child, parent, acl)
            fires = True
        if fires:
            self._expect(zxid, EventType.NODE_CHILDREN_CHANGED, parent, acl)

    def may_read(self, acl: tuple[Acl, ...]) -> bool:
        """Return whether the connection may be notified about a znode with this ACL."""
        return acls.allows(acl, acls.READ, self._identities)

    def _spend(self, watched: set[bytes], mute: set[bytes], path: bytes, acl: tuple[Acl, ...]) -> None:
        watched.remove(path)
        if not self.may_read(acl):
            mute.add(path)

    def _expect(self, zxid: int, event_type: int, path: bytes, acl: tuple[Acl, ...]) -> None:
        if self.may_read(acl):
            self.expected.append((zxid, event_type, path))
        else:
            self._hidden.add((event_type, path, acl))

    # --- requests -------------------------------------------------------------------------------------

    def _sets(self, kind: int) -> list[set[bytes]]:
        return {
            WatchKind.CHILDREN: [self.child, self._mute_child],
            WatchKind.DATA: [self.data, self._mute_data],
            WatchKind.PERSISTENT: [self.persistent],
            WatchKind.PERSISTENT_RECURSIVE: [self.recursive],
            WatchKind.ANY: [self.data, self.child, self._mute_data, self._mute_child, self.persistent, self.recursive],
        }[WatchKind(kind)]

    def has(self, path: bytes, kind: int) -> bool:
        """Return whether checkWatches finds a watch of this kind."""
        return any(path in watched for watched in self._sets(kind))

    def remove(self, path: bytes, kind: int) -> None:
        """Apply removeWatches."""
        for watched in self._sets(kind):
            watched.discard(path)

    def restore(self, tree: Tree, request: SetWatches2) -> list[tuple[int, bytes]]:
        """Apply setWatches2. Return the missed events, which are due at once, and register the other watches."""
        missed: list[tuple[int, bytes]] = []
        self.persistent.update(request.persistent)
        self.recursive.update(request.persistent_recursive)
        for path in request.data:
            if path not in tree.records:
                missed.append((EventType.NODE_DELETED, path))
            elif tree.stat(path).mzxid > request.relative_zxid:
                missed.append((EventType.NODE_DATA_CHANGED, path))
            else:
                self.data.add(path)
        for path in request.exist:
            if path in tree.records:
                missed.append((EventType.NODE_CREATED, path))
            else:
                self.data.add(path)
        for path in request.child:
            if path not in tree.records:
                missed.append((EventType.NODE_DELETED, path))
            elif tree.stat(path).pzxid > request.relative_zxid:
                missed.append((EventType.NODE_CHILDREN_CHANGED, path))
            else:
                self.child.add(path)
        told = []
        for event_type, path in missed:
            if event_type == EventType.NODE_DELETED or self.may_read(tree.acl(path)):
                told.append((event_type, path))
            else:
                self._hidden.add((event_type, path, tree.acl(path)))
                (self._mute_child if event_type == EventType.NODE_CHILDREN_CHANGED else self._mute_data).add(path)
        return told


def _self_and_ancestors(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = path[: path.rindex(b"/")]
    yield b"/"
