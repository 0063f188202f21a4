"""Lets clients that keep sending requests overtake a *herd*: many clients that all wake up at once.

One change can wake thousands of watchers, which all send a request at once. The poller reports sockets in order of
arrival, so each request of another client would wait behind all of theirs. While the poller has such a queue, the port
therefore also reads from the clients that were already active, without waiting for the poller to report them.
"""

from collections.abc import Sequence
from typing import Final, final

from zkstore.common import system
from zkstore.native import compiled, i64, use_compiled
from zkstore.net.clients.client_socket import ClientSocket, Event
from zkstore.replica.waiting import ConnectionState

ACTIVE_MS: Final = 100
"""A client is active while its socket keeps becoming ready at shorter intervals than this."""


@compiled
@final
class ActiveClients:
    """Tracks which of `clients` are active. If more than `count_max` are, they are a herd, and none overtakes."""

    __slots__ = ("_clients", "_count_max", "_descriptors", "_herd_until_ms")

    def __init__(self, clients: dict[int, ClientSocket], count_max: i64) -> None:
        self._clients = clients
        self._count_max = count_max
        self._descriptors: set[int] = set()
        self._herd_until_ms: i64 = -1 << 60  # Nobody overtakes until then. It starts in the distant past.

    @compiled
    def note(self, events: Sequence[Event], now_ms: i64) -> None:
        """Record the events that the poller has reported."""
        for descriptor, _ in events:
            client: ClientSocket | None = self._clients.get(descriptor)
            if client is not None:
                if now_ms - client.ready_ms < ACTIVE_MS:
                    self._descriptors.add(descriptor)
                client.ready_ms = now_ms

    @compiled
    def overtaking(self, events: Sequence[Event], now_ms: i64) -> list[Event]:
        """Return an event for each active client that has sent something, and is not among `events`."""
        if now_ms < self._herd_until_ms:
            return []
        waiting: list[int] = []
        for descriptor in list(self._descriptors):
            client: ClientSocket | None = self._clients.get(descriptor)
            if (
                client is None
                or now_ms - client.ready_ms >= ACTIVE_MS
                or client.connection.state is not ConnectionState.SERVING
            ):
                self._descriptors.remove(descriptor)
            elif client.interest & system.READABLE:
                waiting.append(descriptor)
        if len(self._descriptors) > self._count_max:
            # Do not count the active clients again for a while. Doing so in every turn would slow a busy server.
            self._herd_until_ms = now_ms + ACTIVE_MS
            return []
        reported = dict(events)
        found = system.readable([descriptor for descriptor in waiting if descriptor not in reported])
        return [(descriptor, system.READABLE) for descriptor in found]


use_compiled(__name__)
