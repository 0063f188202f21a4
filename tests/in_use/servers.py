"""The servers of an ensemble in use: one in this process for quick tests, or three processes."""

import socket
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import trio
from trio.abc import Stream

from tests.interop.processes import ENVIRONMENT, fork_server
from tests.waiting import wait_until
from tools.harness.in_use.stepping import Stepper
from tools.harness.servers.ensemble import RealEnsemble, ServerNetwork
from zkstore.common.clock import wall_ms
from zkstore.control import super_requests
from zkstore.net.clients.inner_connections import InnerCaller, InnerConnections
from zkstore.server.host import forgetting
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server


class Member(NamedTuple):
    client_port: int
    http_port: int
    data_dir: Path

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.client_port}"


class OneServer:
    """A standalone server in a thread."""

    def __init__(self, folder: Path, settings: Mapping[str, str], clock_offset_ms: int, resources: ExitStack) -> None:
        self._resources = resources
        self._clock_offset_ms = clock_offset_ms
        resources.enter_context(mock.patch("zkstore.server.service.wall_ms", lambda: wall_ms() + self._clock_offset_ms))
        for module in (forgetting, super_requests):  # Otherwise each test would spend half its time in `forget`.
            resources.enter_context(mock.patch.object(module, "_POLL_INTERVAL_S", 0.02))
        (http_port,) = free_ports(1)
        self.server = resources.enter_context(Server(folder / "data", admin_port=http_port, **settings))
        self.members = [Member(self.server.port, http_port, self.server.data_dir)]

    def pass_time(self, duration_ms: int) -> None:
        self._clock_offset_ms += duration_ms

    def step_inner_sessions(self, stepper: Stepper) -> None:
        """Lead the sessions of the web UI and of the admin commands through the stepper."""
        open_directly = InnerConnections.dialler

        def dialler(connections: InnerConnections, caller: InnerCaller) -> Callable[[object], Awaitable[Stream]]:
            async def dial(address: object) -> Stream:
                inner = await open_directly(connections, caller)(address)
                client_end, before_stepper = socket.socketpair()
                after_stepper, server_end = socket.socketpair()
                stepper.relay(before_stepper, after_stepper)
                trio.lowlevel.spawn_system_task(_join, inner, _stream_of(server_end))
                return _stream_of(client_end)

            return dial

        self._resources.enter_context(mock.patch.object(InnerConnections, "dialler", dialler))


def _stream_of(connected: socket.socket) -> Stream:
    return trio.SocketStream(trio.socket.from_stdlib_socket(connected))


async def _join(one: Stream, other: Stream) -> None:
    async def copy(source: Stream, sink: Stream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await sink.send_all(data)
        nursery.cancel_scope.cancel()

    async with one, other, trio.open_nursery() as nursery:
        nursery.start_soon(copy, one, other)
        nursery.start_soon(copy, other, one)


class _NetworkWithClientAddresses(ServerNetwork):
    """Puts the client addresses into /zookeeper/config, where a default Curator finds and follows them."""

    def line(self, server_id: int) -> str:
        return f"{super().line(server_id)};127.0.0.1:{self.ports[server_id].client}"


class ThreeServers:
    """An ensemble of three processes."""

    def __init__(self, folder: Path, settings: Mapping[str, str], clock_offset_ms: int, resources: ExitStack) -> None:
        http_ports = dict(enumerate(free_ports(3), 1))
        common = [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]
        flags = {
            number: [*common, "--admin-enabled=true", f"--admin-port={port}"] for number, port in http_ports.items()
        }
        self.ensemble = RealEnsemble(
            folder,
            3,
            flags,
            tick_ms=2000,
            settings="reconfigEnabled=true\n",
            network=_NetworkWithClientAddresses(list(flags)),
            fork_server=fork_server(ENVIRONMENT["PYTHONPATH"]),
        )
        self.members = [
            Member(self.ensemble.network.ports[number].client, http_ports[number], server.directory)
            for number, server in self.ensemble.servers.items()
        ]
        self.pass_time(clock_offset_ms)
        resources.enter_context(self.ensemble)
        self.wait_until_all_serve()

    @contextmanager
    def stopped(self, server_id: int) -> Iterator[Member]:
        """Within the block, a server is stopped, and is not among `members`."""
        server, member = self.ensemble.servers[server_id], self.members.pop(server_id - 1)
        server.stop()
        yield member
        server.start()
        self.members.insert(server_id - 1, member)
        self.wait_until_all_serve()

    def wait_until_all_serve(self) -> None:
        def all_serve() -> bool:
            self.ensemble.follow_logs(0)
            assert not self.ensemble.unexpected_ends(), "a server has exited"
            return all(server.serves for server in self.ensemble.servers.values())

        wait_until(all_serve)

    def pass_time(self, duration_ms: int) -> None:
        for server in self.ensemble.servers.values():
            server.step_clock(duration_ms, 0)
