"""One server's part in `zkstore rebalance`: it closes some connections, and keeps their clients from coming back.

A client that loses its connection tries the other servers in its own order, so it may well pick one that has enough
clients already. So for some seconds, a server that has its *share* of the clients *sends on* any further client: it
closes the connection, and the client tries the next server. It does that only briefly for each session, because a
client may know no other server. ClickHouse opens a new session instead of resuming its old one, so new sessions are
sent on too, briefly for each address.

The next server may be frozen, and would then cost the client a large part of its session timeout. So a client is sent
on only during the first quarter of its timeout, counted from when the share was set. A client that has already waited
for a frozen server arrives later than that, and is let in at once.
"""

import heapq
import random
from typing import Final

from zkstore.protocol.records import ConnectRequest
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState

SHARE_MS: Final = 10_000
"""How long a share applies."""

UNLIMITED_SHARE: Final = 1 << 31
"""The share that ends a rebalancing."""

_SEND_ON_MS: Final = 500
"""How long one client is sent on. Once is not enough: kazoo shuffles its addresses, and may try a server twice."""

_SEND_ON_NEW_MS: Final = 2_000
"""How long new sessions from one address are sent on. An address may have many clients, which arrive one by one."""

_TIMEOUT_DIVISOR: Final = 4


class Rebalancing:
    """Keeps a replica's number of connected sessions at its share."""

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._share = 0
        self._since_ms = 0
        self._until_ms = 0
        self._http_session_count = 0  # the sessions of the server's own HTTP port
        self._closed: set[int] = set()  # the sessions whose connections `close_surplus` has closed
        self._returned: set[int] = set()  # the sessions that have asked to resume here since `set_share`
        self._new_sent_on_ms: dict[str, int] = {}  # by host
        self._sent_on_ms: dict[int, int] = {}  # when each session was first sent on

    def count(self) -> int:
        """Return the number of connected sessions, without those that the server's own HTTP port has opened."""
        return sum(not connection.is_preauthenticated for connection in self._replica.by_session.values())

    def movable(self) -> list[ClientConnection]:
        """Return the connections whose clients could move.

        This excludes local sessions, the HTTP port's sessions, and clients that came back after they were disconnected.
        """
        closed = self._closed if self._replica.now_ms < self._until_ms else set()
        connections = self._replica.by_session.values()
        return [
            each for each in connections if not (each.is_local or each.is_preauthenticated or each.session_id in closed)
        ]

    def resumed_count(self) -> int:
        """Return how many sessions have been resumed here since the last `set_share`."""
        return len(self._returned & self._replica.by_session.keys())

    def set_share(self, share: int) -> None:
        """For `SHARE_MS`, send connecting clients on to another server while this one has `share` clients or more."""
        replica = self._replica
        if replica.now_ms >= self._until_ms:
            self._closed.clear()
            self._sent_on_ms.clear()
        self._returned.clear()
        self._new_sent_on_ms.clear()
        self._share = share
        self._since_ms = replica.now_ms
        self._until_ms = replica.now_ms + SHARE_MS
        self._http_session_count = len(replica.by_session) - self.count()
        replica.sends_on = self._sends_on

    def close_surplus(self, count_max: int) -> int:
        """Close up to `count_max` connections beyond the share, and return how many.

        Idle clients go first, because a busy client's outstanding request would fail. Next, prefer clients without
        ephemerals, because the holder of a lock cannot be sure of its lock while it is disconnected.
        """
        replica = self._replica
        ephemerals = self._replica.tree.ephemerals
        count = min(count_max, self.count() - self._share)
        chosen = heapq.nsmallest(
            count, self.movable(), lambda each: (bool(each.waiting), each.session_id in ephemerals)
        )
        for connection in chosen:
            self._closed.add(connection.session_id)
            replica.role.touch(connection.session_id)
            connection.end(None)
        return len(chosen)

    def shed(self, percentage: int) -> int:
        """Close a random `percentage` of the connections that have a session, and return how many.

        The connections of the server's own HTTP port stay: they cannot move, and may be in the middle of a restore.
        """
        attached = [each for each in self._replica.by_session.values() if not each.is_preauthenticated]
        chosen = random.sample(attached, round(len(attached) * percentage / 100))
        for connection in chosen:
            self._replica.role.touch(connection.session_id)  # The client gets its whole timeout to reconnect.
            connection.end(None)
        return len(chosen)

    def _sends_on(self, connection: ClientConnection, request: ConnectRequest) -> bool:
        """Return whether to close this connection, so that its client tries another server."""
        replica = self._replica
        session_id = request.session_id
        if replica.now_ms >= self._until_ms:
            replica.sends_on = None
            return False

        count = len(replica.by_session) + len(replica.pending_connections) - self._http_session_count
        if not session_id:  # The client asks for a new session.
            is_early = replica.now_ms - self._since_ms < request.timeout_ms // _TIMEOUT_DIVISOR
            if count < self._share or connection.is_preauthenticated or not is_early:
                return False
            host, _ = connection.peer
            first_ms = self._new_sent_on_ms.setdefault(host, replica.now_ms)
            return replica.now_ms - first_ms <= _SEND_ON_NEW_MS

        session = replica.tree.sessions.get(session_id)
        if session is None or session.password != request.password:
            return False
        self._returned.add(session_id)
        if replica.now_ms - self._since_ms >= session.timeout_ms // _TIMEOUT_DIVISOR:
            return False
        if count < self._share or session_id in replica.by_session:
            return False
        first_ms = self._sent_on_ms.setdefault(session_id, replica.now_ms)
        if replica.now_ms - first_ms > _SEND_ON_MS:
            return False
        replica.role.touch(session_id)  # The client is alive, and its detour must not cost it the session.
        return True
