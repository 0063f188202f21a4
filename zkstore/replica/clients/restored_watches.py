"""Restores the watches of a client that has reconnected, and sends it the events that it has missed.

A long request is served in slices, and has the same effect as a short one: first come the events that the client had
missed at the time of the request, then the reply, and then the events of later txns.
"""

from typing import Final

from zkstore.common.slicing import SLICE_ITEMS
from zkstore.errors import SystemFailureError
from zkstore.model.acl import OPEN_ACL, Identity
from zkstore.model.frozen_tree import FrozenTree
from zkstore.model.paths import ROOT
from zkstore.model.record import image_end
from zkstore.model.stat import MZXID_FROM_END, PZXID_FROM_END
from zkstore.model.tree import Tree
from zkstore.model.watches import RECURSIVE_WATCH_BYTES, WATCH_BYTES, EventType, WatchKind
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int64_at
from zkstore.protocol.records import SetWatches2
from zkstore.replica.clients import events
from zkstore.replica.clients.frozen_reads import FrozenRead, Pieces
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

_HELD_PATH_BYTES: Final = 48  # The memory of a decoded path, beyond its own bytes.

_Missed = list[tuple[EventType, bytes]]


@compiled
def restore(replica: ReplicaState, connection: ClientConnection, request: SetWatches2, size: i64) -> bytes | FrozenRead:
    """Serve a request of `size` bytes. Return its empty response, or a read that does the work."""
    count: i64 = sum(map(len, _path_lists(request)))
    if count > replica.settings.slices.items:
        return _SlicedRestore(replica, connection, request, size + _HELD_PATH_BYTES * count)
    _reserve(replica, connection, request)
    _add_persistent(replica, connection, request)
    missed, data, parents = sort_out(replica, request, {})
    for path in data:
        replica.watches.watch_data(path, connection)
    for path in parents:
        replica.watches.watch_children(path, connection)
    # Send events last: too many events close the connection, and no watch may be set on a closed connection.
    if missed:
        _send_missed(replica, connection, replica.tree.roles.added_to(connection.identities), missed, replica.tree)
    return b""


@compiled
def _path_lists(request: SetWatches2) -> tuple[tuple[bytes, ...], ...]:
    return request.data, request.exist, request.child, request.persistent, request.persistent_recursive


class _SlicedRestore(FrozenRead):
    def __init__(self, replica: ReplicaState, connection: ClientConnection, request: SetWatches2, size: int) -> None:
        super().__init__(replica, connection, ROOT, sets_watches=True)
        self._request = request
        self._kept_bytes = size

    def pieces(self) -> Pieces:
        replica = self._replica
        connection = self._connection
        request = self._request
        empty = SetWatches2(request.relative_zxid, data=(), exist=(), child=(), persistent=(), persistent_recursive=())
        # Persistent watches get no missed events, so they must be set as early as possible. They go first, and in
        # slices of the default size even if the settings ask for smaller slices.
        slice_size_by_field = {
            "persistent": SLICE_ITEMS,
            "persistent_recursive": SLICE_ITEMS,
            "data": replica.settings.slices.items,
            "exist": replica.settings.slices.items,
            "child": replica.settings.slices.items,
        }
        for field, size in slice_size_by_field.items():
            paths = getattr(request, field)
            for at in range(0, len(paths), size):
                self._restore(empty._replace(**{field: paths[at : at + size]}))
                if connection not in replica.connections:
                    return
                was_full_slice = at + size <= len(paths)
                if was_full_slice:
                    yield None

    def _restore(self, part: SetWatches2) -> None:
        replica = self._replica
        connection = self._connection
        _reserve(replica, connection, part)
        _add_persistent(replica, connection, part)
        missed, data, parents = sort_out(replica, part, self.frozen.saved)
        self.events.watch(WatchKind.DATA, data)
        self.events.watch(WatchKind.CHILDREN, parents)

        # The missed events precede the reply, so they must not be postponed like new events.
        postponed, connection.postponed_events = connection.postponed_events, None
        _send_missed(replica, connection, self._identities, missed, self.frozen)
        connection.postponed_events = postponed


@compiled
def _reserve(replica: ReplicaState, connection: ClientConnection, request: SetWatches2) -> None:
    """Reserve memory for watches, or close the connection.

    An error reply would not do: clients ignore errors of setWatches, and would wait for events forever.
    """
    # Persistent watches count twice: a plain one is in two tables, a recursive one in a table and an index.
    lists = (*_path_lists(request), request.persistent, request.persistent_recursive)
    size: i64 = WATCH_BYTES * sum(map(len, lists)) + sum([sum(map(len, paths)) for paths in lists])
    size += (RECURSIVE_WATCH_BYTES - 2 * WATCH_BYTES) * len(request.persistent_recursive)
    replica.memory.allow_restored(connection, size)
    if not connection.try_reserve(size):
        connection.end_at_limit("the server has no memory to restore the client's watches (zkstore.memoryBytesMax)")
        raise SystemFailureError


@compiled
def _add_persistent(replica: ReplicaState, connection: ClientConnection, request: SetWatches2) -> None:
    for path in request.persistent:
        replica.watches.add_persistent(path, connection, recursive=False)
    for path in request.persistent_recursive:
        replica.watches.add_persistent(path, connection, recursive=True)


@compiled
def _send_missed(
    replica: ReplicaState,
    connection: ClientConnection,
    with_roles: tuple[Identity, ...],
    missed: _Missed,
    tree: Tree | FrozenTree,
) -> None:
    """Send or withhold the events that happened while the client was disconnected.

    A deleted znode has no ACL, so every client is notified; otherwise a client waiting for a lock might never wake up.
    This reveals no more than `exists` does, because a path that never existed gets the same event.
    """
    for event_type, path in missed:
        acl = OPEN_ACL if event_type == EventType.NODE_DELETED else tree.acl(path)
        events.send_missed(replica, connection, with_roles, event_type, path, acl)


@compiled
def sort_out(
    replica: ReplicaState, request: SetWatches2, saved: dict[bytes, bytes | None]
) -> tuple[_Missed, list[bytes], list[bytes]]:
    """Return the missed events of the one-shot watches, and the data and child watches that have missed none.

    `saved` has the old records of the znodes that have changed since the request.
    """
    records = replica.tree.records
    seen_zxid = request.relative_zxid
    after_zxid, before_zxid = replica.settings.given_up_zxids
    if after_zxid < seen_zxid < before_zxid:
        seen_zxid = -1  # Restoring a backup has undone txns that the client saw, so any znode may have changed.
    missed: list[tuple[EventType, bytes]] = []
    data: list[bytes] = []
    parents: list[bytes] = []
    record: bytes | None
    for given in request.data:
        path = given or ROOT
        record = saved[path] if path in saved else records.get(path)
        if record is None:
            missed.append((EventType.NODE_DELETED, path))
        elif int64_at(record, image_end(record) - MZXID_FROM_END) > seen_zxid:
            missed.append((EventType.NODE_DATA_CHANGED, path))
        else:
            data.append(path)
    for given in request.exist:
        path = given or ROOT
        record = saved[path] if path in saved else records.get(path)
        if record is None:
            data.append(path)
        else:
            missed.append((EventType.NODE_CREATED, path))
    for given in request.child:
        path = given or ROOT
        record = saved[path] if path in saved else records.get(path)
        if record is None:
            missed.append((EventType.NODE_DELETED, path))
        elif int64_at(record, image_end(record) - PZXID_FROM_END) > seen_zxid:
            missed.append((EventType.NODE_CHILDREN_CHANGED, path))
        else:
            parents.append(path)
    return missed, data, parents


use_compiled(__name__)
