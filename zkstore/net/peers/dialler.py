"""Resolves and dials other servers, each in its own task, so that an unresponsive one does not delay the rest.

Every dial resolves the name again, because addresses change. Each server gets at most two lookup threads, so that a
hanging DNS server does not block other dials. A server's addresses are tried in a staggered race: each attempt starts
shortly after the previous one, or as soon as that fails, and the first to connect wins.
"""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, TypeAlias

import trio

from zkstore.common import failpoints, system
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.consensus.membership import ClientAddress

Address: TypeAlias = tuple[str, int]
"""A host name or IP address, and a port."""

_NEXT_ADDRESS_AFTER_S: Final = 0.25  # the delay that RFC 8305 recommends
_LOOKUPS_MAX: Final = 2
_PAUSE_S_MIN: Final = 0.05
_PAUSE_S_MAX: Final = 2.0

SocketAddress: TypeAlias = tuple[int, tuple[Any, ...]]
"""An address family, and a socket address in that family's format."""

Connect: TypeAlias = Callable[[SocketAddress], Awaitable[socket.socket]]
"""Opens a connection. Raises OSError."""


class Dialled(NamedTuple):
    """A connected socket, its remote address, and the host name that was dialled."""

    socket: socket.socket
    where: Address
    host: str


async def connect(address: SocketAddress) -> socket.socket:
    """Return a connected, non-blocking socket. Raises OSError."""
    family, where = address
    connecting = trio.socket.socket(family, socket.SOCK_STREAM)
    try:
        failpoints.hit("peer.dial")
        await connecting.connect(where)
    except BaseException:
        connecting.close()
        raise
    return socket.socket(fileno=connecting.detach())


class Dialler:
    """Dials one server at one or more addresses. `timeout_s` limits a whole dial.

    Attributes:
        resolved: the addresses that each host name resolved to in its last lookup.
    """

    def __init__(self, addresses: Sequence[Address], timeout_s: float, connect: Connect = connect) -> None:
        self.addresses = tuple(addresses)
        self.resolved: dict[str, frozenset[str]] = {}
        self._timeout_s = timeout_s
        self._connect = connect
        self._lookups = trio.CapacityLimiter(_LOOKUPS_MAX)

    @property
    def text(self) -> str:
        """The dialled addresses, for the log."""
        return " or ".join(str(ClientAddress(*address)) for address in self.addresses) or "no known address"

    async def dial(self) -> Dialled:
        """Connect to the first address that responds. Raises OSError, with the error of each address."""
        if not self.addresses:
            raise OSError("its server.N line has no address, and it has not connected to this server yet")
        race = _Race()
        with trio.move_on_after(self._timeout_s) as limit:
            async with trio.open_nursery() as nursery:
                race.nursery = nursery
                for number, address in enumerate(self.addresses):
                    nursery.start_soon(self._look_up_and_try, race, number, address)
        while len(race.won) > 1:  # Two attempts may succeed at the same time.
            race.won.pop().socket.close()
        if race.won:
            return race.won[0]
        if limit.cancelled_caught:
            race.errors.append(f"no answer within {self._timeout_s:g} s")
        raise OSError("; ".join(dict.fromkeys(race.errors)))

    async def _look_up_and_try(self, race: _Race, number: int, address: Address) -> None:
        host, port = address
        try:
            resolved = await self._look_up(host, port)
        except OSError as error:
            race.fail(f"{host}: {reason(error)}")
            return
        for later, target in enumerate(resolved, number):
            race.nursery.start_soon(self._try, race, host, target, later)

    async def _try(self, race: _Race, host: str, target: SocketAddress, place: int) -> None:
        with trio.move_on_after(place * _NEXT_ADDRESS_AFTER_S):
            while len(race.errors) < place:
                await race.next_failure.wait()
        try:
            connected = await self._connect(target)
        except OSError as error:
            race.fail(reason(error))
            return
        race.won.append(Dialled(connected, (target[1][0], target[1][1]), host))
        race.nursery.cancel_scope.cancel()

    async def look_up(self) -> None:
        """Resolve the host names into `resolved`, without dialling."""
        with trio.move_on_after(self._timeout_s):
            for host, port in self.addresses:
                with suppress(OSError):
                    await self._look_up(host, port)

    async def _look_up(self, host: str, port: int) -> list[SocketAddress]:
        """Resolve one host, in the system's order of preference. Raises OSError."""
        try:
            resolved = socket_addresses(host, port, socket.AI_NUMERICHOST)
        except OSError:
            resolved = await trio.to_thread.run_sync(
                socket_addresses, host, port, limiter=self._lookups, abandon_on_cancel=True
            )
        self.resolved[host] = frozenset(target[0] for _, target in resolved)
        return resolved


class _Race:
    """The state of one dial: the attempts in flight, the winner, and the errors of the others."""

    def __init__(self) -> None:
        self.nursery: trio.Nursery
        self.won: list[Dialled] = []
        self.errors: list[str] = []
        self.next_failure = trio.Event()

    def fail(self, message: str) -> None:
        """Record a failed attempt, which lets the next one start immediately."""
        self.errors.append(message)
        self.next_failure.set()
        self.next_failure = trio.Event()


def socket_addresses(host: str, port: int, flags: int = 0) -> list[SocketAddress]:
    """Resolve a host, in the system's order of preference. Raises OSError."""
    try:
        resolved = socket.getaddrinfo(with_numeric_zone(host), port, type=socket.SOCK_STREAM, flags=flags)
    except UnicodeError as error:  # The name has an empty or overlong label.
        raise OSError(str(error)) from None
    return list(dict.fromkeys((entry[0], entry[4]) for entry in resolved))


def reason(error: OSError) -> str:
    """Return the system's message for an error, without the address that libraries add. The log already names it."""
    if error.errno is not None and not isinstance(error, socket.gaierror):
        return os.strerror(error.errno).lower()
    return (error.strerror or str(error)).lower()


class DialResults:
    """A queue of dial results that wakes a poller.

    Each result is the server id, the link number (None for gossip), and the connection (None on failure).
    """

    def __init__(self) -> None:
        self._wakeup = system.Wakeup()
        self.descriptor = self._wakeup.descriptor
        self._arrived: list[tuple[int, int | None, Dialled | None]] = []

    def put(self, server_id: int, link: int | None, dialled: Dialled | None) -> None:
        """Add a result, and make the descriptor readable."""
        self._arrived.append((server_id, link, dialled))
        self._wakeup.set()

    def take(self) -> list[tuple[int, int | None, Dialled | None]]:
        """Return the results that were added since the last call."""
        self._wakeup.clear()
        arrived, self._arrived = self._arrived, []
        return arrived

    def close(self) -> None:
        """Close the queue, and any connections that were not taken."""
        for _, _, dialled in self.take():
            if dialled is not None:
                dialled.socket.close()
        self._wakeup.close()


class Backoff:
    """Exponential backoff between dials, from 50 ms to 2 s.

    A jitter of 25% keeps servers that start together from dialling each other in lockstep.
    """

    def __init__(self, chance: random.Random) -> None:
        self._chance = chance
        self._next_s = _PAUSE_S_MIN

    def reset(self) -> None:
        """Return to the shortest delay, after a successful dial."""
        self._next_s = _PAUSE_S_MIN

    def next_s(self) -> float:
        """Return the next delay in seconds. It doubles with every call, up to the limit."""
        pause_s = self._next_s
        self._next_s = min(pause_s * 2, _PAUSE_S_MAX)
        return pause_s * self._chance.uniform(0.75, 1.25)
