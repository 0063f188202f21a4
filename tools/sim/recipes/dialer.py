"""Connects a real client to the simulated network through `dial=`, and injects faults into that client only."""

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

import trio

from tools.sim.recipes.process import SimulatedProcess
from tools.sim.world.client_network import ClientNetwork
from zkstore.client.connect_string import Address

_HOST: Final = "server"


def connect_string(servers: tuple[int, ...]) -> str:
    """Return the connect string that an `Uplink` resolves to these servers."""
    return ",".join(f"{_HOST}{server_id}" for server_id in servers)


class Tap(Protocol):
    """Observes all traffic of one client."""

    def sent(self, data: bytes) -> bool:
        """Observe outgoing bytes. Return True to break the connection before their reply."""

    def received(self, data: bytes) -> None:
        """Observe incoming bytes."""


class Uplink:
    """All connections of one process. While it is down, bytes are delayed in both directions, as with TCP."""

    def __init__(self, client_network: ClientNetwork, process: SimulatedProcess, tap: Tap) -> None:
        self.client_network = client_network
        self.process = process
        self.tap = tap
        self.streams: list[SimulatedStream] = []
        self.rewrite: Callable[[bytes], bytes] = lambda data: data  # applied to outgoing bytes
        self._outages = 0
        self._came_up_us = -1
        self._waiting: list[Callable[[], object]] = []

    async def dial(self, address: Address) -> trio.abc.Stream:
        """See `StreamDialler`."""
        await trio.lowlevel.checkpoint()
        return SimulatedStream(self, int(address.host.removeprefix(_HOST)))

    def go_down(self) -> None:
        """Begin an outage. Outages nest."""
        self._outages += 1

    def come_up(self) -> None:
        """End one outage."""
        self._outages -= 1
        self._came_up_us = self.client_network.now_us
        while self._waiting and not self._outages:
            self._waiting.pop(0)()

    @property
    def came_up_now(self) -> bool:
        """Whether an outage ended at this instant, so that what arrives now may have been delayed."""
        return self._came_up_us == self.client_network.now_us

    def carry(self, action: Callable[[], object]) -> None:
        """Run `action` now, or when the link is up again."""
        if self._outages:
            self._waiting.append(action)
        else:
            action()


class SimulatedStream(trio.abc.Stream):
    """One connection: a trio stream for the client, and a socket listener for the simulated network."""

    def __init__(self, uplink: Uplink, server_id: int) -> None:
        self.server_id = server_id
        self._uplink = uplink
        self._socket = uplink.client_network.connect(server_id, self)
        self._arrived = bytearray()
        self._wakeup = trio.Event()
        self._has_ended = False
        self._is_closed = False
        self._loses_reply = False
        uplink.streams.append(self)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Implements `trio.abc.Stream`, as do the next three methods."""
        await self.wait_send_all_might_not_block()
        self._loses_reply |= self._uplink.tap.sent(bytes(data))
        self._uplink.carry(partial(self._socket.send, self._uplink.rewrite(bytes(data))))

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()
        if self._is_closed:
            raise trio.ClosedResourceError

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        await trio.lowlevel.checkpoint()
        while not (self._arrived or self._has_ended or self._is_closed):
            self._wakeup = trio.Event()
            await self._wakeup.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        data = bytes(self._arrived[:max_bytes])
        del self._arrived[: len(data)]
        return data

    async def aclose(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._wakeup.set()
            self._uplink.streams.remove(self)
            self._uplink.carry(self._socket.close)
        await trio.lowlevel.checkpoint()

    def received(self, data: bytes) -> None:
        """Take bytes from the simulated network."""
        self._deliver(None if self._loses_reply else data)

    def closed(self) -> None:
        self._deliver(None)

    def _deliver(self, data: bytes | None) -> None:
        self._uplink.carry(partial(self._uplink.process.post, partial(self._arrive, data)))

    def _arrive(self, data: bytes | None) -> None:
        if data is None:
            self._has_ended = True
        elif not self._has_ended and not self._is_closed:
            self._uplink.tap.received(data)
            self._arrived += data
        self._wakeup.set()
