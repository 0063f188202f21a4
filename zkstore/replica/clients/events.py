"""Which clients hear of a change: the one check for events as they happen and for those that a client has missed.

An event goes to a connection that may read the znode. From any other it is withheld. The one-shot watch that it spends
still counts for checkWatches and removeWatches: otherwise their answers would tell when a closed znode changed. If the
connection later proves an identity that may read the znode, it gets the event then. So a client loses nothing when it
sets its watches again before it logs in.
"""

from __future__ import annotations

from typing import Final

from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.watches import WATCH_BYTES, EventType, WatchKind
from zkstore.replica.conversation import Conversation
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConversationState
from zkstore.wire.responses import event_frame

_SPENT: Final = {
    EventType.NODE_CREATED: (WatchKind.DATA,),
    EventType.NODE_DELETED: (WatchKind.DATA, WatchKind.CHILDREN),
    EventType.NODE_DATA_CHANGED: (WatchKind.DATA,),
    EventType.NODE_CHILDREN_CHANGED: (WatchKind.CHILDREN,),
}
_NO_ZXID: Final = -1


def hears(replica: ReplicaState, conversation: Conversation, acl: tuple[Acl, ...]) -> bool:
    """Whether the connection is told of a znode with this ACL."""
    return replica.allows(acl, acls.READ, conversation.identities)


def withhold(replica: ReplicaState, event_type: EventType, path: bytes, acl: tuple[Acl, ...]) -> None:
    """An event is about to spend the one-shot watches at `path`: keep it for the clients that will not be told."""
    for kind in _SPENT[event_type]:
        for watcher in replica.watches.one_shot_watchers(path, kind):
            if not hears(replica, watcher, acl):
                _keep(watcher, (kind, path), event_type, acl)


def tell_missed(replica: ReplicaState, conversation: Conversation, event_type: EventType, path: bytes) -> None:
    """Tell or withhold an event that happened while the client was away.

    A znode that is gone has no ACL. Everybody is told of it, so that a client that waits for a lock wakes up. This
    says no more than `exists` does: a path that never had a znode gets the same event.
    """
    acl = OPEN_ACL if event_type == EventType.NODE_DELETED else replica.tree.acl(path)
    if hears(replica, conversation, acl):
        conversation.tell(event_frame(event_type, path, _NO_ZXID))
    else:
        (kind,) = _SPENT[event_type]
        _keep(conversation, (kind, path), event_type, acl)


def _keep(
    conversation: Conversation, key: tuple[WatchKind, bytes], event_type: EventType, acl: tuple[Acl, ...]
) -> None:
    if conversation.state is ConversationState.ENDED:
        return  # It was closed just now, to make room for another one.
    forget(conversation, key)
    conversation.withheld[key] = event_type, acl
    conversation.withheld_bytes += (size := _weight_bytes(key[1], acl))
    conversation.took(size)


def forget(conversation: Conversation, key: tuple[WatchKind, bytes]) -> None:
    """Drop a withheld event, if there is one."""
    kept = conversation.withheld.pop(key, None)
    if kept is not None:
        conversation.withheld_bytes -= _weight_bytes(key[1], kept[1])


def _weight_bytes(path: bytes, acl: tuple[Acl, ...]) -> int:
    """The ACL counts, because the znode may get another one."""
    return WATCH_BYTES + len(path) + acls.MEMORY_PER_BYTE * acls.expanded_bytes(acl)


def release(replica: ReplicaState, conversation: Conversation) -> None:
    """The connection has a new identity: tell it the withheld events that it may hear now."""
    withheld = conversation.withheld
    due: dict[tuple[EventType, bytes], None] = {}  # One NodeDeleted serves the watches of data and of children.
    for (kind, path), (event_type, acl) in list(withheld.items()):
        if hears(replica, conversation, acl):
            forget(conversation, (kind, path))
            due[event_type, path] = None
    for event_type, path in due:
        conversation.tell(event_frame(event_type, path, _NO_ZXID))


def withheld_watches(conversation: Conversation, path: bytes, kind: int) -> list[tuple[WatchKind, bytes]]:
    """The keys in `Conversation.withheld` that a checkWatches or removeWatches of this kind means."""
    meant = [(each, path) for each in (WatchKind.DATA, WatchKind.CHILDREN) if kind in (each, WatchKind.ANY)]
    return [key for key in meant if key in conversation.withheld]
