"""A TCP proxy between one worker and all servers. It has one port per server, and disrupts traffic on demand."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

import trio

from zkstore.testing.ports import free_ports

REQUESTS: Final = "requests"
REPLIES: Final = "replies"

_BROKEN: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
_ONE_IN: Final = 6
_LATE_S: Final = (0.01, 0.4)


class Proxy:
    """Forwards all traffic until one of its attributes says otherwise.

    Attributes:
        servers: the connect string that leads through the proxy.
        held: the directions, REQUESTS and REPLIES, in which traffic is currently held back.
        delay_s: the maximum random delay of each chunk.
        drops_replies: sometimes close the connection instead of forwarding a reply, after the request took effect.
        is_late: sometimes close the connection on a request, and forward it after the client may have reconnected.
        disrupted: the numbers of dropped replies and of late requests.
    """

    def __init__(self, addresses: Sequence[tuple[str, int]], random: Random) -> None:
        self._routes = dict(zip(free_ports(len(addresses)), addresses, strict=True))
        self._random = random
        self._connections: set[trio.CancelScope] = set()
        self.servers = ",".join(f"127.0.0.1:{port}" for port in self._routes)
        self.held: tuple[str, ...] = ()
        self.delay_s = 0.0
        self.drops_replies = self.is_late = False
        self.disrupted = {REPLIES: 0, REQUESTS: 0}

    async def start(self, nursery: trio.Nursery) -> None:
        """Start listening, and serve in `nursery`."""
        for port, address in self._routes.items():
            await nursery.start(partial(trio.serve_tcp, partial(self._serve, address), port, host="127.0.0.1"))

    def cut(self) -> None:
        """Close all connections that are open now."""
        for connection in self._connections:
            connection.cancel()

    async def _serve(self, address: tuple[str, int], client: trio.SocketStream) -> None:
        with suppress(*_BROKEN), trio.socket.socket(socket.AF_INET) as outgoing:
            await outgoing.connect(address)
            server = trio.SocketStream(outgoing)
            async with trio.open_nursery() as pumps:
                self._connections.add(pumps.cancel_scope)
                pumps.start_soon(self._pump, REPLIES, server, client, pumps.cancel_scope)
                await self._pump(REQUESTS, client, server, pumps.cancel_scope)
            self._connections.discard(pumps.cancel_scope)

    async def _pump(self, way: str, source: trio.SocketStream, sink: trio.SocketStream, both: trio.CancelScope) -> None:
        with suppress(*_BROKEN):
            while True:
                data = await source.receive_some()
                while way in self.held:  # The end of a connection is held back too.
                    await trio.sleep(0.02)
                if not data:
                    break
                if self.delay_s:
                    await trio.sleep(self._random.uniform(0, self.delay_s))
                if (self.is_late if way == REQUESTS else self.drops_replies) and not self._random.randrange(_ONE_IN):
                    self.disrupted[way] += 1
                    if way == REQUESTS:
                        with trio.CancelScope(shield=True):
                            await source.aclose()
                            await trio.sleep(self._random.uniform(*_LATE_S))
                            await sink.send_all(data)
                            await trio.sleep(_LATE_S[0])
                    break
                await sink.send_all(data)
        both.cancel()
