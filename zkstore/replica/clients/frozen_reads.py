"""Reads that take several slices, but behave as if they had run at the moment of their request.

The reply shows the tree at that moment, and the read's watches behave as if they had been set at that moment. The
connection's events are postponed while the read runs, so that they follow the reply. `long_replies` runs such a read.

A znode may change after the request, but before the read reaches the znode and sets its watch. So for each watch that
the read might set, `PostponedEvents` remembers the first event that would have fired it. If the read then sets that
watch, the client gets the remembered event, in the right order among its other events.
"""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, Self

from zkstore.model.acl import Acl
from zkstore.model.frozen_tree import FrozenTree
from zkstore.model.watches import EventType, Notification, WatchKind
from zkstore.protocol.responses import event_frame
from zkstore.replica.clients import events
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

Pieces = Iterator[bytes | int | None]
"""What a read yields: pieces of its response (bytes), and between them the number of znodes it has examined (int).

The job may pause after any item. It always pauses after None.
"""

_FRAME_BYTES: Final = 48  # Python's overhead for each postponed frame.
_FIRST_EVENT_BYTES: Final = 300  # The estimated memory of a `_FirstEvent`, without its path.


class _FirstEvent(NamedTuple):
    """The first event that would have fired a watch.

    Attributes:
        number: orders the remembered events.
        pieces_before: how many pieces of postponed events precede this event.
        was_allowed: whether the connection could read the znode at that txn.
        was_sent: whether the connection gets this event anyway, through another watch.
    """

    number: int
    pieces_before: int
    event_type: EventType
    path: bytes
    zxid: int
    acl: tuple[Acl, ...]
    was_allowed: bool
    was_sent: bool


class PostponedEvents:
    """A context manager that postpones one connection's events.

    `may_watch` returns whether the read can set a watch on a path. It is None if the read sets no watches.
    """

    def __init__(
        self, replica: ReplicaState, connection: ClientConnection, may_watch: Callable[[bytes], bool] | None
    ) -> None:
        self._replica = replica
        self._connection = connection
        self._may_watch = may_watch
        self._pieces: list[bytes] = []  # The postponed output. Each piece has the frames of one or more events.
        self._first: dict[tuple[WatchKind, bytes], _FirstEvent] = {}
        self._due: dict[int, _FirstEvent] = {}  # By number: the remembered events that have to be sent.
        self._counted_pieces = self._unsent_bytes = self.remembered_bytes = 0

    def __enter__(self) -> Self:
        self._connection.postponed_events = self._pieces
        self._connection.frozen_zxid = self._replica.tree.zxid
        if self._may_watch is not None:
            self._replica.watches.listeners[self._connection] = self._remember
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.postponed_events = None
        self._connection.frozen_zxid = -1
        self.end_watching()

    def end_watching(self) -> None:
        """Forget the remembered events that no watch has needed. Call this when the read has set all its watches."""
        self._replica.watches.listeners.pop(self._connection, None)
        self._first = {}
        self.remembered_bytes = 0

    def _remember(self, event: Notification[ClientConnection], acl: tuple[Acl, ...], zxid: int) -> None:
        event_type, path, watchers, crowds = event
        keys = [(kind, path) for kind in events.CONSUMED_WATCHES[event_type] if (kind, path) not in self._first]
        if keys and self._may_watch is not None and self._may_watch(path):
            was_allowed = events.may_receive(self._replica, self._connection, acl)
            # A crowd is a large group of watchers of one path (`model.watches`).
            was_sent = any(self._connection in each for each in (watchers, *crowds))
            first = _FirstEvent(len(self._first), len(self._pieces), event_type, path, zxid, acl, was_allowed, was_sent)
            self._first |= dict.fromkeys(keys, first)
            self.remembered_bytes += _FIRST_EVENT_BYTES + len(path)

    def watch(self, kind: WatchKind, paths: Iterable[bytes]) -> None:
        """Set one-shot watches as if that had happened at the start of the context."""
        replica = self._replica
        connection = self._connection
        watch_now = replica.watches.watch_data if kind is WatchKind.DATA else replica.watches.watch_children
        for path in paths:
            if connection not in replica.connections:
                return  # It has been closed to free memory, and its watches are gone.
            first = self._first.get((kind, path)) if self._first else None
            if first is None:
                watch_now(path, connection)
            elif not first.was_allowed:
                events.withhold_one(connection, (kind, path), first.event_type, first.acl)
            elif not first.was_sent and first.number not in self._due:
                self._due[first.number] = first
                self._unsent_bytes += _FIRST_EVENT_BYTES + len(path)

    def unsent_bytes(self) -> int:
        """Return the memory of the events that are to be sent."""
        self._unsent_bytes += sum([_FRAME_BYTES + len(each) for each in self._pieces[self._counted_pieces :]])
        self._counted_pieces = len(self._pieces)
        return self._unsent_bytes

    def send(self) -> None:
        """Send the events in the order of their changes. Call this after leaving the context and sending the reply."""
        self._send_postponed()
        if self._may_watch is not None and self._replica.tree.roles.has_any(self._connection.identities):
            events.release_withheld(self._replica, self._connection)  # It may have joined a role during the read.

    def _send_postponed(self) -> None:
        late: defaultdict[int, list[bytes]] = defaultdict(list)
        for _, each in sorted(self._due.items()):
            frame = event_frame(each.event_type, each.path, each.zxid)
            late[each.pieces_before].append(frame)
            self._replica.stats.note_event(each.event_type, 1, len(frame))
        if not self._pieces and not late:
            return

        ordered: list[bytes] = []
        for index, piece in enumerate(self._pieces):
            ordered += late.get(index, ())
            ordered.append(piece)
        ordered += late.get(len(self._pieces), ())

        self._connection.stats.events += len(self._due)
        # Subtract 1, because `send_event` itself counts one packet.
        self._connection.stats.sent += len(self._pieces) + len(self._due) - 1
        self._connection.send_event(b"".join(ordered))


class FrozenRead(ABC):
    """One read request that is served in slices.

    A long response is encoded twice: once to measure it, and once to send it. It must have the same length both times.
    Only the first pass sets watches.

    The caller must enter the context managers `frozen` and `events` before the tree changes.

    Attributes:
        frozen, zxid: the tree as it was at the request, and its zxid.
        events: the connection's events since the request.
        is_first_pass: the caller sets this to False before it encodes the response again.
    """

    def __init__(self, replica: ReplicaState, connection: ClientConnection, top: bytes, *, sets_watches: bool) -> None:
        self.frozen = FrozenTree(replica.tree, top)
        self.zxid = replica.tree.zxid
        self.events = PostponedEvents(replica, connection, self.frozen.covers if sets_watches else None)
        self.is_first_pass = True
        self._replica = replica
        self._connection = connection
        # The roles are frozen too. Otherwise the second pass could differ from the first.
        self._identities = replica.tree.roles.added_to(connection.identities)
        self._kept_bytes = 0

    @property
    def held_bytes(self) -> int:
        """The memory that the read holds between two pieces."""
        return self._kept_bytes + self.frozen.size_bytes

    @abstractmethod
    def pieces(self) -> Pieces:
        """Encode the response. Raises RequestError or TruncatedRecordError."""
