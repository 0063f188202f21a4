"""What a fault acts on, and how a fault is described."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple

import trio

from tools.crash.comparison import clients
from tools.crash.comparison.clients import ClientId
from tools.crash.nemesis.disk import SmallFileSystem
from tools.crash.nemesis.program_server import ProgramServer
from tools.crash.nemesis.runner import Runner
from tools.harness.real_runs.faults import Distant

SYNC_LIMIT: Final = 5
NARROW_BYTES_PER_TICK: Final = 200_000

# What a fault may need from the machine.
NETWORK: Final = "network namespaces"
DEVICES: Final = "network namespaces and TUN devices"
DISKS: Final = "a C compiler"
MOUNTS: Final = "permission to mount"


class Scene(NamedTuple):
    """What a fault acts on. `ids` begins with its target, and the leader is the first or the second."""

    runner: Runner
    servers: dict[int, ProgramServer]
    ids: Sequence[int]
    volumes: dict[int, SmallFileSystem]
    tick_s: float

    def ms(self, ticks: float) -> int:
        """Convert ticks to milliseconds."""
        return round(ticks * self.tick_s * 1000)

    def narrow_link(self, ticks: float) -> Distant:
        """Return the fault that lets `NARROW_BYTES_PER_TICK` pass between the target and each other server."""
        return Distant(0, self.ids[0], self.ms(ticks), 0, self.tick_s * 1e6 / NARROW_BYTES_PER_TICK)

    async def leader(self) -> int:
        """Wait until all servers serve, and return the leader's id."""
        return await trio.to_thread.run_sync(self.runner.wait_until_serving)


class Setting(NamedTuple):
    """A setting whose value is a duration."""

    key: str
    ticks: int

    def in_zoo_cfg(self, tick_s: float) -> dict[str, str]:
        """Return its key with its value in milliseconds."""
        return {self.key: str(round(self.ticks * tick_s * 1000))}


class ComparedFault(NamedTuple):
    """A row of the table.

    Attributes:
        hides: whether a load balancer's health checks fail meanwhile.
        slows: whether servers may be patient with a silent leader afterwards, so that the next fault needs new ones.
        runs_alone: whether it gets servers of its own, and no other program runs meanwhile. A client that knows only
            one server waits for that server's start, which another program's servers could delay by many seconds.
        first_setting: a setting with which those servers start.
        everybody: returns the clients, given the libraries and the session timeouts.
        shut_out: the traits of the clients that no server can let in. Their locks should go, as those of dead ones do.
    """

    do: Callable[[Scene], Awaitable[None]]
    needs: str = ""
    hides: bool = True
    slows: bool = False
    runs_alone: bool = False
    first_setting: Setting | None = None
    everybody: Callable[[Iterable[str], Sequence[int]], list[ClientId]] = clients.everybody
    shut_out: frozenset[str] | None = None

    def shuts_out(self, client: ClientId) -> bool:
        """Return whether no server can let this client in for longer than its session timeout."""
        return self.shut_out is not None and client.traits >= self.shut_out
