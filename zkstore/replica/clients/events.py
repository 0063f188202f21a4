"""The ACL check for watch events, both live ones and those that a client missed while disconnected.

An event is sent only to connections that may read the znode, and is withheld from the others. The one-shot watch that
it consumed still exists for checkWatches and removeWatches; otherwise their replies would reveal when an unreadable
znode changed. If the connection later authenticates as an identity that may read the znode, or joins such a role, it
receives the event then. So a client that restores its watches before it logs in loses nothing.
"""

from typing import Final

from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.watches import WATCH_BYTES, EventType, WatchKind
from zkstore.native import compiled, use_compiled
from zkstore.protocol.responses import event_frame
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState

# The one-shot watches that each type of event consumes.
CONSUMED_WATCHES: Final = {
    EventType.NODE_CREATED: (WatchKind.DATA,),
    EventType.NODE_DELETED: (WatchKind.DATA, WatchKind.CHILDREN),
    EventType.NODE_DATA_CHANGED: (WatchKind.DATA,),
    EventType.NODE_CHILDREN_CHANGED: (WatchKind.CHILDREN,),
}
_NO_ZXID: Final = -1


@compiled
def may_receive(replica: ReplicaState, connection: ClientConnection, acl: tuple[Acl, ...]) -> bool:
    """Return whether the connection may receive events for a znode with this ACL."""
    return replica.allows(acl, acls.READ, connection.identities)


@compiled
def withhold(replica: ReplicaState, event_type: EventType, path: bytes, acl: tuple[Acl, ...]) -> None:
    """Keep an event for the watchers that may not receive it. Call this before the event consumes their watches."""
    for kind in CONSUMED_WATCHES[event_type]:
        watcher: ClientConnection
        for watcher in replica.watches.one_shot_watchers(path, kind):
            if not may_receive(replica, watcher, acl):
                withhold_one(watcher, (kind, path), event_type, acl)


def send_missed(
    replica: ReplicaState,
    connection: ClientConnection,
    with_roles: tuple[Identity, ...],
    event_type: EventType,
    path: bytes,
    acl: tuple[Acl, ...],
) -> None:
    """Send or withhold an event that happened while the client was disconnected.

    `with_roles` are the client's identities and roles when it reconnected.
    """
    if replica.allows_as_of(acl, acls.READ, with_roles):
        connection.send_event(event_frame(event_type, path, _NO_ZXID))
    else:
        # Only NodeDeleted consumes two kinds of watches. A missed NodeDeleted never gets here, because the caller
        # passes the open ACL for a deleted znode.
        (kind,) = CONSUMED_WATCHES[event_type]
        withhold_one(connection, (kind, path), event_type, acl)


def withhold_one(
    connection: ClientConnection, key: tuple[WatchKind, bytes], event_type: EventType, acl: tuple[Acl, ...]
) -> None:
    """Keep the event of one watch, which `key` names, until the connection may receive it."""
    if connection.state is ConnectionState.ENDED:
        return  # It has just been closed to free memory for another connection.
    drop_withheld(connection, key)
    connection.withheld[key] = event_type, acl
    _, path = key
    size = _memory_bytes(path, acl)
    connection.withheld_bytes += size
    connection.account_memory(size)


def drop_withheld(connection: ClientConnection, key: tuple[WatchKind, bytes]) -> None:
    """Drop a withheld event, if there is one."""
    kept = connection.withheld.pop(key, None)
    if kept is not None:
        _, path = key
        _, acl = kept
        connection.withheld_bytes -= _memory_bytes(path, acl)


def _memory_bytes(path: bytes, acl: tuple[Acl, ...]) -> int:
    """Estimate a withheld event's memory. The ACL is included, because the event may outlive the znode's copy."""
    return WATCH_BYTES + len(path) + acls.MEMORY_PER_BYTE * acls.expanded_bytes(acl)


def release_withheld(replica: ReplicaState, connection: ClientConnection) -> None:
    """Send the withheld events that the connection may receive now that it has a new identity or role."""
    withheld = connection.withheld
    due: dict[tuple[EventType, bytes], None] = {}  # One NodeDeleted event serves both a data watch and a child watch.
    for (kind, path), (event_type, acl) in list(withheld.items()):
        if may_receive(replica, connection, acl):
            drop_withheld(connection, (kind, path))
            due[event_type, path] = None
    for event_type, path in due:
        connection.send_event(event_frame(event_type, path, _NO_ZXID))


def withheld_watches(connection: ClientConnection, path: bytes, kind: int) -> list[tuple[WatchKind, bytes]]:
    """Return the keys of `ClientConnection.withheld` that match a checkWatches or removeWatches of this kind."""
    meant = [(each, path) for each in (WatchKind.DATA, WatchKind.CHILDREN) if kind in (each, WatchKind.ANY)]
    return [key for key in meant if key in connection.withheld]


use_compiled(__name__)
