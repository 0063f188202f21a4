"""Restores the watches of a client that has reconnected, and sends it the events that it has missed.

A long request is served in slices, and the tree may change between them. The connection's new events are postponed
meanwhile, so that the client gets all missed ones first.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

from zkstore.common.slicing import SLICE_ITEMS
from zkstore.errors import SystemFailureError
from zkstore.model.paths import ROOT
from zkstore.model.record import image_end
from zkstore.model.stat import MZXID_FROM_END, PZXID_FROM_END
from zkstore.model.watches import WATCH_BYTES, EventType
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import int64_at
from zkstore.protocol.records import SetWatches2
from zkstore.replica.clients import events
from zkstore.replica.clients.blocking_reads import start_now
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

_HELD_PATH_BYTES: Final = 48  # The memory of a decoded path, beyond its own bytes.
_LISTS: Final = ("persistent", "persistent_recursive", "data", "exist", "child")  # In the order of their restoration.

_Job = Generator[None, None, bytes]


@compiled
def restore(replica: ReplicaState, connection: ClientConnection, request: SetWatches2, size: i64) -> bytes | _Job:
    """Serve a request of `size` bytes. Return its empty response, or a job that returns it."""
    count: i64 = sum(map(len, request[1:]))
    if count <= SLICE_ITEMS:
        _restore(replica, connection, request)
        return b""
    return _start_job(replica, connection, request, size + _HELD_PATH_BYTES * count)


def _start_job(
    replica: ReplicaState, connection: ClientConnection, request: SetWatches2, held_bytes: int
) -> bytes | _Job:
    postponed: list[bytes] = []

    def job() -> _Job:
        for part in _slices(request):
            if connection.state is ConnectionState.ENDED:
                break
            _restore(replica, connection, part)
            connection.postponed_events = postponed
            yield
            connection.postponed_events = None
        if postponed:
            connection.sent += len(postponed) - 1
            connection.send_event(b"".join(postponed))
        return b""

    return start_now(replica, connection, job(), lambda: held_bytes + sum(map(len, postponed)))


def _slices(request: SetWatches2) -> Iterator[SetWatches2]:
    empty = SetWatches2(request.relative_zxid, (), (), (), (), ())
    for name in _LISTS:
        paths = getattr(request, name)
        for at in range(0, len(paths), SLICE_ITEMS):
            yield empty._replace(**{name: paths[at : at + SLICE_ITEMS]})


@compiled
def _restore(replica: ReplicaState, connection: ClientConnection, request: SetWatches2) -> None:
    """Restore all of a request's watches at once."""
    # Persistent watches count twice: a plain one is in two tables, a recursive one in a table and an index.
    lists = (*request[1:], request.persistent, request.persistent_recursive)
    count: i64 = sum(map(len, lists))
    _reserve(connection, WATCH_BYTES * count + sum([sum(map(len, paths)) for paths in lists]))
    for path in request.persistent:
        replica.watches.add_persistent(path, connection, recursive=False)
    for path in request.persistent_recursive:
        replica.watches.add_persistent(path, connection, recursive=True)
    missed = watch_unless_missed(replica, connection, request)
    # Send events last: too many of them close the connection, which must not register watches afterwards.
    for event_type, path in missed:
        events.send_missed(replica, connection, event_type, path)


def _reserve(connection: ClientConnection, size: int) -> None:
    """Reserve memory for watches, or close the connection.

    An error reply would not do: clients ignore errors of setWatches, and would wait for events forever.
    """
    if not connection.try_reserve(size):
        connection.end("the server has no memory to restore the client's watches")
        raise SystemFailureError


@compiled
def watch_unless_missed(
    replica: ReplicaState, connection: ClientConnection, request: SetWatches2
) -> list[tuple[EventType, bytes]]:
    """Set the one-shot watches that would not have fired meanwhile, and return the events of the others."""
    records, watches, seen_zxid = replica.tree.records, replica.watches, request.relative_zxid
    after_zxid, before_zxid = replica.settings.given_up_zxids
    if after_zxid < seen_zxid < before_zxid:
        seen_zxid = -1  # A restore has undone txns that the client saw, so any znode may differ from its view.
    missed: list[tuple[EventType, bytes]] = []
    record: bytes | None
    for given in request.data:
        path = given or ROOT
        record = records.get(path)
        if record is None:
            missed.append((EventType.NODE_DELETED, path))
        elif int64_at(record, image_end(record) - MZXID_FROM_END) > seen_zxid:
            missed.append((EventType.NODE_DATA_CHANGED, path))
        else:
            watches.watch_data(path, connection)
    for given in request.exist:
        path = given or ROOT
        if path in records:
            missed.append((EventType.NODE_CREATED, path))
        else:
            watches.watch_data(path, connection)
    for given in request.child:
        path = given or ROOT
        record = records.get(path)
        if record is None:
            missed.append((EventType.NODE_DELETED, path))
        elif int64_at(record, image_end(record) - PZXID_FROM_END) > seen_zxid:
            missed.append((EventType.NODE_CHILDREN_CHANGED, path))
        else:
            watches.watch_children(path, connection)
    return missed


use_compiled(__name__)
