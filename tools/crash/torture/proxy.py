"""A proxy between one worker and all servers. It has a port for each server, and spoils traffic while it is told to."""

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
ANSWERS: Final = "answers"

_BROKEN: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
_ONE_IN: Final = 6
_LATE_S: Final = (0.01, 0.4)


class Proxy:
    """Passes everything on until one of its attributes says otherwise.

    Attributes:
        servers: the connect string that leads through it.
        held: the directions, REQUESTS and ANSWERS, in which everything is kept back for now.
        delay_s: the most by which each piece is delayed.
        loses_answers: now and then it hangs up in place of an answer, so the request has been carried out.
        is_late: now and then it hangs up on a request, and passes that on when the client may have connected again.
        spoiled: how many answers it has lost and how many requests it has passed on late.
    """

    def __init__(self, addresses: Sequence[tuple[str, int]], random: Random) -> None:
        self._routes = dict(zip(free_ports(len(addresses)), addresses, strict=True))
        self._random = random
        self._connections: set[trio.CancelScope] = set()
        self.servers = ",".join(f"127.0.0.1:{port}" for port in self._routes)
        self.held: tuple[str, ...] = ()
        self.delay_s = 0.0
        self.loses_answers = self.is_late = False
        self.spoiled = {ANSWERS: 0, REQUESTS: 0}

    async def start(self, nursery: trio.Nursery) -> None:
        """Listen, and serve in that nursery."""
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
                pumps.start_soon(self._pump, ANSWERS, server, client, pumps.cancel_scope)
                await self._pump(REQUESTS, client, server, pumps.cancel_scope)
            self._connections.discard(pumps.cancel_scope)

    async def _pump(self, way: str, source: trio.SocketStream, sink: trio.SocketStream, both: trio.CancelScope) -> None:
        with suppress(*_BROKEN):
            while True:
                data = await source.receive_some()
                while way in self.held:  # The end of a connection is kept back too.
                    await trio.sleep(0.02)
                if not data:
                    break
                if self.delay_s:
                    await trio.sleep(self._random.uniform(0, self.delay_s))
                if (self.is_late if way == REQUESTS else self.loses_answers) and not self._random.randrange(_ONE_IN):
                    self.spoiled[way] += 1
                    if way == REQUESTS:
                        with trio.CancelScope(shield=True):
                            await source.aclose()
                            await trio.sleep(self._random.uniform(*_LATE_S))
                            await sink.send_all(data)
                            await trio.sleep(_LATE_S[0])
                    break
                await sink.send_all(data)
        both.cancel()
