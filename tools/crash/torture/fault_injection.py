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

from tools.crash.torture.actor import STOP, stumble_order
from tools.crash.torture.proxy import ANSWERS, REQUESTS, Proxy
from tools.crash.torture.servers import TortureStage
from tools.crash.torture.worker import clock_file
from tools.harness.real_runs.faults import strike
from tools.harness.servers import clock
from tools.harness.servers.process import ServerProcess
from zkstore.client import Client, connect
from zkstore.errors import ClientError, NoNodeError

_JUMPS_MS: Final = (2_000, 60_000, 3_600_000, 400 * 24 * 3_600_000)


class Worker(NamedTuple):
    """A worker's process and its proxy."""

    number: int
    process: ServerProcess
    proxy: Proxy


@dataclass(frozen=True)
class Blow:
    """The arguments of one fault.

    Attributes:
        worker: the target, if the fault hits a worker.
        for_s: the fault's duration, which often exceeds the session timeout.
        breakable: the places at which an operator may delete a znode.
    """

    stage: TortureStage
    worker: Worker
    for_s: float
    random: Random
    home: Path
    breakable: Sequence[str]


def operator(stage: TortureStage) -> Client:
    """Return a client that connects directly, without a proxy."""
    servers = ",".join(f"{host}:{port}" for host, port in (server.address for server in stage.servers.values()))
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


async def _cut(blow: Blow) -> bool:
    blow.worker.proxy.cut()
    return True


def _spoil(attribute: str, draw: Callable[[Blow], object]) -> Callable[[Blow], Awaitable[bool]]:
    async def spoil(blow: Blow) -> bool:
        sound = getattr(blow.worker.proxy, attribute)
        setattr(blow.worker.proxy, attribute, draw(blow))
        await trio.sleep(blow.for_s)
        setattr(blow.worker.proxy, attribute, sound)
        return True

    return spoil


async def _pause(blow: Blow) -> bool:
    await strike(blow.worker.process, "pause", blow.for_s)
    return True


async def _stumble(blow: Blow, order: str) -> bool:
    """Stall the worker between its check and its write. Return False if it does not reach that point soon."""
    path = stumble_order(blow.home, blow.worker.number)
    draft = path.with_suffix(".draft")
    draft.write_text(order)
    draft.rename(path)
    with trio.move_on_after(5):
        while path.exists():
            await trio.sleep(0.02)
    with suppress(FileNotFoundError):
        path.unlink()
        return False
    await trio.sleep(blow.for_s)
    blow.worker.process.send(signal.SIGCONT)
    return True


async def _kill(blow: Blow) -> bool:
    blow.worker.process.kill()
    await trio.sleep(blow.for_s / 4)
    blow.worker.process.start()
    return True


async def _set_clock(blow: Blow) -> bool:
    offset_ms = blow.random.choice((-1, 1)) * blow.random.choice(_JUMPS_MS)
    clock.write(clock_file(blow.home, blow.worker.number), offset_ms)
    return True


async def _delete(blow: Blow) -> bool:
    if not blow.breakable:
        return False
    with trio.move_on_after(2), suppress(ClientError):
        async with operator(blow.stage) as client:
            for _ in range(10):
                with suppress(NoNodeError, IndexError):
                    found = await ephemerals_below(client, blow.random.choice(blow.breakable))
                    await client.delete(blow.random.choice(found))
                    return True
    return False


def _hit_server(kind: str) -> Callable[[Blow], Awaitable[bool]]:
    async def hit(blow: Blow) -> bool:
        server = blow.random.choice(list(blow.stage.servers.values()))
        await strike(server, kind, blow.for_s if kind == "pause" else blow.for_s / 4)
        return True

    return hit


def _cut_off(mode: str) -> Callable[[Blow], Awaitable[bool]]:
    async def cut_off(blow: Blow) -> bool:
        network = blow.stage.namespaces
        fitting = [one for one, found in (await blow.stage.modes()).items() if found == mode]
        if network is None or not fitting:
            return False
        lonely = blow.random.choice(fitting)
        for other in blow.stage.servers.keys() - {lonely}:
            network.block(lonely, other)
            network.block(other, lonely)
        await trio.sleep(blow.for_s)
        network.heal()
        return True

    return cut_off


class TortureFault(NamedTuple):
    """A row of FAULTS. `do` returns whether the fault took effect. Faults that hit servers run one at a time."""

    do: Callable[[Blow], Awaitable[bool]]
    hits_servers: bool = False
    needs_namespaces: bool = False


FAULTS: Final = {
    "cut": TortureFault(_cut),
    "delay": TortureFault(_spoil("delay_s", lambda blow: blow.for_s / blow.random.choice((3, 10, 50)))),
    "silence": TortureFault(_spoil("held", lambda _: (REQUESTS, ANSWERS))),
    "one-way": TortureFault(_spoil("held", lambda blow: (blow.random.choice((REQUESTS, ANSWERS)),))),
    "lost-answers": TortureFault(_spoil("loses_answers", lambda _: True)),
    "late-requests": TortureFault(_spoil("is_late", lambda _: True)),
    "pause": TortureFault(_pause),
    "pause-holder": TortureFault(lambda blow: _stumble(blow, STOP)),
    "block": TortureFault(lambda blow: _stumble(blow, str(blow.for_s))),
    "kill": TortureFault(_kill),
    "clock": TortureFault(_set_clock),
    "delete": TortureFault(_delete),
    "kill-server": TortureFault(_hit_server("kill"), hits_servers=True),
    "pause-server": TortureFault(_hit_server("pause"), hits_servers=True),
    "cut-off-follower": TortureFault(_cut_off("follower"), hits_servers=True, needs_namespaces=True),
    "cut-off-leader": TortureFault(_cut_off("leader"), hits_servers=True, needs_namespaces=True),
}
