"""Dials other servers, each in its own task, so that an unresponsive one does not delay the rest.

`consensus.dialling.race` decides which addresses are tried, and when.
"""

import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

import trio

from zkstore.common import failpoints, system
from zkstore.common.alarm import Alarm
from zkstore.consensus.dialling.race import Address, Destination, Race, Target
from zkstore.consensus.membership import ClientAddress
from zkstore.net.resolver import RESOLVER, SocketAddress, reason, socket_address

type Connect = Callable[[SocketAddress], Awaitable[socket.socket]]
"""Opens a connection. Raises OSError."""


class Dialled(NamedTuple):
    """A connected socket, and where it leads."""

    socket: socket.socket
    target: Target

    @property
    def where(self) -> Address:
        """The remote address."""
        ip, _, _ = self.target.ip.partition("%")  # The zone of a link-local address is left out.
        return ip, self.target.port

    @property
    def host(self) -> str:
        """The host name that was dialled."""
        return self.target.host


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
        destination: decides which address is tried first. The caller tells it whether the server has answered on a
            dialled socket.
    """

    def __init__(self, addresses: Sequence[Address], timeout_s: float, connect: Connect = connect) -> None:
        self.addresses = tuple(addresses)
        self.destination = Destination(addresses)
        self._timeout_s = timeout_s
        self._connect = connect

    @property
    def text(self) -> str:
        """The dialled addresses, for the log."""
        return " or ".join(str(ClientAddress(*address)) for address in self.addresses) or "no known address"

    @property
    def resolved(self) -> dict[str, tuple[str, ...]]:
        """The last good addresses of each host."""
        return {host: RESOLVER.hosts[host].ips for host, _ in self.addresses}

    @property
    def has_dns_problem(self) -> bool:
        """Whether the look-up of a host has failed, or is late."""
        return any(RESOLVER.hosts[host].problem for host, _ in self.addresses)

    def look_up(self) -> None:
        """Start to resolve the host names into `resolved`, without dialling."""
        RESOLVER.look_up(host for host, _ in self.addresses)

    async def dial(self) -> Dialled:
        """Connect to the first address that responds. Raises OSError, with the error of each address.

        That is a ConnectionRefusedError if some address has refused the connection.
        """
        race = Race(self.destination, RESOLVER.hosts, trio.current_time(), self._timeout_s)
        alarm = Alarm()
        won: list[Dialled] = []
        errors: list[OSError] = []

        async def attempt(target: Target) -> None:
            try:
                won.append(Dialled(await self._connect(socket_address(target.ip, target.port)), target))
            except OSError as error:
                errors.append(error)
                race.failed(target, reason(error))
            alarm.wake()

        try:
            with RESOLVER.subscribed(alarm.wake):
                self.look_up()
                async with trio.open_nursery() as nursery:
                    while not won:
                        if (target := race.step(trio.current_time())) is not None:
                            nursery.start_soon(attempt, target)
                        if race.failure:
                            break
                        await alarm.sleep_until(race.due_s)
                    nursery.cancel_scope.cancel()
            if not won:
                is_refused = any(isinstance(error, ConnectionRefusedError) for error in errors)
                raise ConnectionRefusedError(race.failure) if is_refused else OSError(race.failure)
            return won.pop(0)
        finally:
            for unused in won:  # Two attempts may succeed at the same time, or one just as the dial is cancelled.
                unused.socket.close()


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
