"""A process's way into the simulated network: the `dial=` of a real client, with the faults of one client alone."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

import trio

from tools.sim.recipes.process import SimulatedProcess
from tools.sim.world.client_network import Doors
from zkstore.client.connect_string import Address

_HOST: Final = "server"


def connect_string(servers: tuple[int, ...]) -> str:
    """The names by which an uplink finds these servers."""
    return ",".join(f"{_HOST}{server_id}" for server_id in servers)


class Tap(Protocol):
    """Sees all bytes of one client."""

    def sent(self, data: bytes) -> bool:
        """The client sends these; True if the connection is to break before their answer."""

    def received(self, data: bytes) -> None:
        """These reach the client."""


class Uplink:
    """All connections of one process. While it is down, bytes wait in both directions, as TCP would resend them."""

    def __init__(self, doors: Doors, process: SimulatedProcess, tap: Tap) -> None:
        self.doors = doors
        self.process = process
        self.tap = tap
        self.streams: list[DoorStream] = []
        self.rewrite: Callable[[bytes], bytes] = lambda data: data  # what becomes of the client's bytes
        self._outages = 0
        self._came_up_us = -1
        self._waiting: list[Callable[[], object]] = []

    async def dial(self, address: Address) -> trio.abc.Stream:
        """See `StreamDialler`."""
        await trio.lowlevel.checkpoint()
        return DoorStream(self, int(address.host.removeprefix(_HOST)))

    def go_down(self) -> None:
        """Nothing passes any more; several outages add up."""
        self._outages += 1

    def come_up(self) -> None:
        """End one outage."""
        self._outages -= 1
        self._came_up_us = self.doors.now_us
        while self._waiting and not self._outages:
            self._waiting.pop(0)()

    @property
    def came_up_now(self) -> bool:
        """Whether what arrives now may have waited."""
        return self._came_up_us == self.doors.now_us

    def carry(self, action: Callable[[], object]) -> None:
        """Do it now, or when the link is up again."""
        if self._outages:
            self._waiting.append(action)
        else:
            action()


class DoorStream(trio.abc.Stream):
    """One connection: a stream for the client, and an `Ear` for the world."""

    def __init__(self, uplink: Uplink, server_id: int) -> None:
        self.server_id = server_id
        self._uplink = uplink
        self._door = uplink.doors.connect(server_id, self)
        self._arrived = bytearray()
        self._news = trio.Event()
        self._has_ended = False
        self._is_closed = False
        self._loses_answer = False
        uplink.streams.append(self)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """See `trio.abc.ChangeStream`, also for what follows."""
        await self.wait_send_all_might_not_block()
        self._loses_answer |= self._uplink.tap.sent(bytes(data))
        self._uplink.carry(partial(self._door.send, self._uplink.rewrite(bytes(data))))

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()
        if self._is_closed:
            raise trio.ClosedResourceError

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        await trio.lowlevel.checkpoint()
        while not (self._arrived or self._has_ended or self._is_closed):
            self._news = trio.Event()
            await self._news.wait()
        if self._is_closed:
            raise trio.ClosedResourceError
        data = bytes(self._arrived[:max_bytes])
        del self._arrived[: len(data)]
        return data

    async def aclose(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._news.set()
            self._uplink.streams.remove(self)
            self._uplink.carry(self._door.close)
        await trio.lowlevel.checkpoint()

    def received(self, data: bytes) -> None:
        """See `Ear`, also for what follows."""
        self._deliver(None if self._loses_answer else data)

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
        self._news.set()
