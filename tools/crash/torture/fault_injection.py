"""The faults of a torture run, listed in `FAULTS`. Each fault undoes itself before it returns."""

from __future__ import annotations

import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

import trio

from tools.crash.torture.actor import STOP, stall_file
from tools.crash.torture.proxy import RandomProxy
from tools.crash.torture.servers import modes_of, namespaces_of
from tools.crash.torture.worker import clock_file
from tools.harness.real_runs.faults import inject
from tools.harness.servers import clock
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.process import ServerProcess
from zkstore.client import Client, connect
from zkstore.errors import ClientError, NoNodeError
from zkstore.testing.relay import REPLIES, REQUESTS

_JUMPS_MS: Final = (2_000, 60_000, 3_600_000, 400 * 24 * 3_600_000)


class Worker(NamedTuple):
    """A worker's process and its proxy."""

    number: int
    process: ServerProcess
    proxy: RandomProxy


@dataclass(frozen=True)
class FaultContext:
    """The arguments of one fault.

    Attributes:
        worker: the target, if the fault hits a worker.
        for_s: the fault's duration, which often exceeds the session timeout.
        breakable: the places at which an operator may delete a znode.
    """

    cluster: EnsembleUnderTest
    worker: Worker
    for_s: float
    random: Random
    home: Path
    breakable: Sequence[str]


def operator(cluster: EnsembleUnderTest) -> Client:
    """Return a client that connects directly, without a proxy."""
    servers = ",".join(f"{host}:{port}" for host, port in (server.address for server in cluster.servers.values()))
    return connect(servers, connect_timeout_ms=30_000)


async def ephemerals_below(client: Client, path: str) -> list[str]:
    """Return the ephemeral znodes of all sessions at and below a path."""
    try:
        names, stat = await client.children_and_stat(path)
    except NoNodeError:
        return []
    if stat.ephemeral_owner and not names:
        return [path]
    return [found for name in sorted(names) for found in await ephemerals_below(client, f"{path}/{name}")]


async def _cut(context: FaultContext) -> bool:
    context.worker.proxy.disconnect()
    return True


def _disrupt(attribute: str, draw: Callable[[FaultContext], object]) -> Callable[[FaultContext], Awaitable[bool]]:
    async def disrupt(context: FaultContext) -> bool:
        normal = getattr(context.worker.proxy, attribute)
        setattr(context.worker.proxy, attribute, draw(context))
        await trio.sleep(context.for_s)
        setattr(context.worker.proxy, attribute, normal)
        return True

    return disrupt


async def _pause(context: FaultContext) -> bool:
    await inject(context.worker.process, "pause", context.for_s)
    return True


async def _stall(context: FaultContext, order: str) -> bool:
    """Stall the worker between its check and its write. Return False if it does not reach that point soon."""
    path = stall_file(context.home, context.worker.number)
    temporary = path.with_suffix(".tmp")
    temporary.write_text(order)
    temporary.rename(path)
    with trio.move_on_after(5):
        while path.exists():
            await trio.sleep(0.02)
    with suppress(FileNotFoundError):
        path.unlink()
        return False
    await trio.sleep(context.for_s)
    context.worker.process.send(signal.SIGCONT)
    return True


async def _kill(context: FaultContext) -> bool:
    context.worker.process.kill()
    await trio.sleep(context.for_s / 4)
    context.worker.process.start()
    return True


async def _set_clock(context: FaultContext) -> bool:
    offset_ms = context.random.choice((-1, 1)) * context.random.choice(_JUMPS_MS)
    clock.write(clock_file(context.home, context.worker.number), offset_ms)
    return True


async def _delete(context: FaultContext) -> bool:
    if not context.breakable:
        return False
    with trio.move_on_after(2), suppress(ClientError):
        async with operator(context.cluster) as client:
            for _ in range(10):
                with suppress(NoNodeError, IndexError):
                    found = await ephemerals_below(client, context.random.choice(context.breakable))
                    await client.delete(context.random.choice(found))
                    return True
    return False


def _hit_server(kind: str) -> Callable[[FaultContext], Awaitable[bool]]:
    async def hit(context: FaultContext) -> bool:
        server = context.random.choice(list(context.cluster.servers.values()))
        await inject(server, kind, context.for_s if kind == "pause" else context.for_s / 4)
        return True

    return hit


def _cut_off(mode: str) -> Callable[[FaultContext], Awaitable[bool]]:
    async def cut_off(context: FaultContext) -> bool:
        network = namespaces_of(context.cluster)
        fitting = [one for one, found in (await modes_of(context.cluster)).items() if found == mode]
        if network is None or not fitting:
            return False
        isolated = context.random.choice(fitting)
        network.cut(isolated, context.cluster.servers.keys() - {isolated})
        await trio.sleep(context.for_s)
        network.heal()
        return True

    return cut_off


class TortureFault(NamedTuple):
    """A row of FAULTS. `do` returns whether the fault took effect. Faults that hit servers run one at a time."""

    do: Callable[[FaultContext], Awaitable[bool]]
    hits_servers: bool = False
    needs_namespaces: bool = False


FAULTS: Final = {
    "cut": TortureFault(_cut),
    "delay": TortureFault(_disrupt("delay_s", lambda context: context.for_s / context.random.choice((3, 10, 50)))),
    "silence": TortureFault(_disrupt("held", lambda _: (REQUESTS, REPLIES))),
    "one-way": TortureFault(_disrupt("held", lambda context: (context.random.choice((REQUESTS, REPLIES)),))),
    "lost-answers": TortureFault(_disrupt("drops_replies", lambda _: True)),
    "late-requests": TortureFault(_disrupt("is_late", lambda _: True)),
    "pause": TortureFault(_pause),
    "pause-holder": TortureFault(lambda context: _stall(context, STOP)),
    "block": TortureFault(lambda context: _stall(context, str(context.for_s))),
    "kill": TortureFault(_kill),
    "clock": TortureFault(_set_clock),
    "delete": TortureFault(_delete),
    "kill-server": TortureFault(_hit_server("kill"), hits_servers=True),
    "pause-server": TortureFault(_hit_server("pause"), hits_servers=True),
    "cut-off-follower": TortureFault(_cut_off("follower"), hits_servers=True, needs_namespaces=True),
    "cut-off-leader": TortureFault(_cut_off("leader"), hits_servers=True, needs_namespaces=True),
}
