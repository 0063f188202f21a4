"""What each of `faults.CLIENT_KINDS` does to a worker. Each fault undoes itself before it returns."""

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
from tools.crash.torture.worker import clock_file
from tools.harness.real_runs.faults import JUMPS_MS, inject
from tools.harness.servers import clock
from tools.harness.servers.ensemble import RealEnsemble
from tools.harness.servers.process import ServerProcess
from zkstore.client import Client, connect
from zkstore.errors import ClientError, NoNodeError
from zkstore.testing.relay import REPLIES, REQUESTS


class Worker(NamedTuple):
    """A worker's process and its proxy."""

    number: int
    process: ServerProcess
    proxy: RandomProxy


@dataclass(frozen=True)
class WorkerFault:
    """One fault and its target.

    Attributes:
        worker: the target.
        for_s: the fault's duration, which often exceeds the session timeout.
        breakable: the places at which an operator may delete a znode.
    """

    ensemble: RealEnsemble
    worker: Worker
    for_s: float
    random: Random
    home: Path
    breakable: Sequence[str]


def operator(ensemble: RealEnsemble) -> Client:
    """Return a client that connects directly, without a proxy."""
    servers = ",".join(f"{host}:{port}" for host, port in (server.address for server in ensemble.servers.values()))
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


async def _cut(fault: WorkerFault) -> bool:
    fault.worker.proxy.disconnect()
    return True


def _disrupt(attribute: str, draw: Callable[[WorkerFault], object]) -> Callable[[WorkerFault], Awaitable[bool]]:
    async def disrupt(fault: WorkerFault) -> bool:
        normal = getattr(fault.worker.proxy, attribute)
        setattr(fault.worker.proxy, attribute, draw(fault))
        await trio.sleep(fault.for_s)
        setattr(fault.worker.proxy, attribute, normal)
        return True

    return disrupt


async def _pause(fault: WorkerFault) -> bool:
    await inject(fault.worker.process, "pause", fault.for_s)
    return True


async def _stall(fault: WorkerFault, order: str) -> bool:
    """Stall the worker between its check and its write. Return False if it does not reach that point soon."""
    path = stall_file(fault.home, fault.worker.number)
    temporary = path.with_suffix(".tmp")
    temporary.write_text(order)
    temporary.rename(path)
    with trio.move_on_after(5):
        while path.exists():
            await trio.sleep(0.02)
    with suppress(FileNotFoundError):
        path.unlink()
        return False
    await trio.sleep(fault.for_s)
    fault.worker.process.send(signal.SIGCONT)
    return True


async def _kill(fault: WorkerFault) -> bool:
    fault.worker.process.kill()
    await trio.sleep(fault.for_s / 4)
    fault.worker.process.start()
    return True


async def _set_clock(fault: WorkerFault) -> bool:
    offset_ms = fault.random.choice((-1, 1)) * fault.random.choice(JUMPS_MS)
    clock.write(clock_file(fault.home, fault.worker.number), offset_ms)
    return True


async def _delete(fault: WorkerFault) -> bool:
    if not fault.breakable:
        return False
    with trio.move_on_after(2), suppress(ClientError):
        async with operator(fault.ensemble) as client:
            for _ in range(10):
                with suppress(NoNodeError, IndexError):
                    found = await ephemerals_below(client, fault.random.choice(fault.breakable))
                    await client.delete(fault.random.choice(found))
                    return True
    return False


CLIENT_FAULTS: Final[dict[str, Callable[[WorkerFault], Awaitable[bool]]]] = {
    "cut": _cut,
    "delay": _disrupt("delay_s", lambda fault: fault.for_s / fault.random.choice((3, 10, 50))),
    "silence": _disrupt("held", lambda _: (REQUESTS, REPLIES)),
    "one-way": _disrupt("held", lambda fault: (fault.random.choice((REQUESTS, REPLIES)),)),
    "lost-answers": _disrupt("drops_replies", lambda _: True),
    "late-requests": _disrupt("is_late", lambda _: True),
    "pause-client": _pause,
    "pause-holder": lambda fault: _stall(fault, STOP),
    "block": lambda fault: _stall(fault, str(fault.for_s)),
    "kill-client": _kill,
    "client-clock": _set_clock,
    "delete": _delete,
}
"""Each returns whether the fault took effect."""
