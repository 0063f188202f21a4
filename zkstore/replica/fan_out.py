"""Sends a segment's events to crowds: large groups of clients that watch the same path.

A thousand clients may each have a recursive watch on the root, and one segment may change a thousand znodes. So events
for crowds (`model.watches`) are held until the segment ends. Then each watcher gets all of its events as one piece of
bytes, which it shares with the watchers that get the same events. So the cost grows with the sum of events and
watchers, and not with their product.

A connection must `catch_up` before it is sent anything else. That keeps the order of its events and replies. It is also
why a held event needs no copy of its crowd. Within a segment, a client's watches change only in reads that follow a
reply to that client, and by then the client has caught up.
"""

from typing import Final, final

from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.native import compiled, i64, use_compiled
from zkstore.replica.clients.events import may_receive
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

_AUDIENCES_MAX: Final = 32  # Catching up checks each audience, and each has a bit in a mask.


@compiled
@final
class _Audience:
    """The watchers that are in any of `crowds`, and may read a znode with this ACL. `size` ignores the ACL."""

    __slots__ = ("acl", "bit", "crowds", "size")

    def __init__(self, crowds: list[dict[ClientConnection, None]], acl: tuple[Acl, ...], bit: i64) -> None:
        self.crowds = crowds
        self.acl = acl
        self.bit = bit
        self.size: i64 = len(crowds[0]) if len(crowds) == 1 else len(set().union(*crowds))


@compiled
@final
class FanOut:
    """The events that one replica holds for crowds.

    Attributes:
        frames: the held events, in order.
    """

    __slots__ = ("_audiences", "_bits", "_joined", "_replica", "_starts", "frames")

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self.frames: list[bytes] = []
        self._bits: list[int] = []  # The audience of each frame.
        self._audiences: dict[tuple[object, ...], _Audience] = {}
        self._starts: dict[ClientConnection, int] = {}  # For a connection that has caught up: its first unsent frame.
        self._joined: dict[tuple[int, int], tuple[bytes, int]] = {}  # (audiences, start) -> the events and their number

    @compiled
    def hold(self, frame: bytes, crowds: list[dict[ClientConnection, None]], acl: tuple[Acl, ...]) -> i64:
        """Hold an event for the crowds' watchers that may read its znode. Return how many watchers the crowds have."""
        key = (acl, *[id(crowd) for crowd in crowds])
        audience: _Audience | None = self._audiences.get(key)
        if audience is None:
            if len(self._audiences) == _AUDIENCES_MAX:
                self.flush()
            audience = self._audiences[key] = _Audience(crowds, acl, 1 << len(self._audiences))
        self.frames.append(frame)
        self._bits.append(audience.bit)
        self._joined.clear()
        return audience.size

    @compiled
    def catch_up(self, connection: ClientConnection) -> None:
        """Send a connection the events that are held for it."""
        if not self.frames:
            return
        mask: i64 = 0
        audience: _Audience
        for audience in self._audiences.values():
            for crowd in audience.crowds:
                if connection in crowd and self._admits(audience, connection):
                    mask |= audience.bit
        if mask:
            self._send(connection, mask)
        self._starts[connection] = len(self.frames)

    @compiled
    def flush(self) -> None:
        """Send all held events."""
        if not self.frames:
            return
        masks: dict[ClientConnection, int] = {}
        audience: _Audience
        connection: ClientConnection
        for audience in self._audiences.values():
            for crowd in audience.crowds:
                for connection in crowd:
                    if self._admits(audience, connection):
                        masks[connection] = masks.get(connection, 0) | audience.bit
        for connection, mask in masks.items():  # Sending may close connections, and so change the crowds.
            self._send(connection, mask)

        self.frames = []
        self._bits = []
        self._audiences = {}
        self._starts = {}
        self._joined = {}

    @compiled
    def _admits(self, audience: _Audience, connection: ClientConnection) -> bool:
        return audience.acl is OPEN_ACL or may_receive(self._replica, connection, audience.acl)

    @compiled
    def _send(self, connection: ClientConnection, mask: i64) -> None:
        """Send a connection the unsent events of the audiences in `mask`."""
        start: i64 = self._starts.get(connection, 0)
        joined = self._joined.get((mask, start))
        if joined is None:
            frames: list[bytes] = self.frames[start:]
            if len(self._audiences) > 1:
                frames = [frame for index, frame in enumerate(frames) if self._bits[start + index] & mask]
            joined = self._joined[mask, start] = b"".join(frames), len(frames)
        events, count = joined
        if count:
            connection.stats.sent += count - 1  # `send_event` itself counts one packet.
            connection.stats.events += count
            connection.send_event(events)


use_compiled(__name__)
