"""The faults that all programs undergo. Each undoes itself before it returns. Their lengths count in ticks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

import trio

from tools.bench.delays import Delays
from tools.crash.nemesis.network import CLIENTS, Namespaces
from tools.harness.real_runs.faults import BOTH, IN, OUT, inject
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest

SYNC_LIMIT: Final = 5
NETWORK, DISKS = "network namespaces", "a C compiler"

_SHORT: Final = 1.5
_LONG: Final = 7.5
"""This outlasts `syncLimit` and the short session timeout, but not the long one, so that old writes can come back."""

_LONGEST: Final = 15
_SLOW_SYNC: Final = 0.4


class Scene(NamedTuple):
    """What a fault acts on. `ids` begins with its target, and the leader is the first or the second."""

    ensemble: EnsembleUnderTest
    ids: Sequence[int]
    disks: dict[int, Delays]
    tick_s: float


async def _signal(kind: str, ticks: float, scene: Scene) -> None:
    await inject(scene.ensemble.servers[scene.ids[0]], kind, ticks * scene.tick_s)


async def _cut(others: slice, way: str, ticks: float, scene: Scene) -> None:
    network = scene.ensemble.network
    assert isinstance(network, Namespaces), "this fault needs namespaces"
    network.cut(scene.ids[0], [*scene.ids[1:], CLIENTS][others], way)
    await trio.sleep(ticks * scene.tick_s)
    network.heal()


async def _roll(scene: Scene) -> None:
    for server_id in reversed(scene.ids):
        await inject(scene.ensemble.servers[server_id], "restart", 0)
        await trio.to_thread.run_sync(scene.ensemble.wait_until_serving)
        await trio.sleep(scene.tick_s)


async def _slow_disks(count: int, scene: Scene, *, kills: bool = False) -> None:
    for server_id in scene.ids[:count]:
        scene.disks[server_id].set(0, _SLOW_SYNC * scene.tick_s * 1000)
    await (_signal("kill", _LONG, scene) if kills else trio.sleep(_LONG * scene.tick_s))
    for disk in scene.disks.values():
        disk.set(0, 0)


class ComparedFault(NamedTuple):
    """A row of `FAULTS`. `hides` says whether a load balancer's health checks fail meanwhile."""

    do: Callable[[Scene], Awaitable[None]]
    needs: str = ""
    hides: bool = True


_OF_ONE_SERVER: Final = {
    "stopped": ComparedFault(partial(_signal, "restart", _LONG)),
    "killed": ComparedFault(partial(_signal, "kill", _LONG)),
    "paused": ComparedFault(partial(_signal, "pause", _SHORT)),
    "frozen": ComparedFault(partial(_signal, "pause", _LONG)),
    "unplugged": ComparedFault(partial(_cut, slice(3), BOTH, _LONGEST), NETWORK),
    "partitioned": ComparedFault(partial(_cut, slice(2), BOTH, _LONG), NETWORK),
    "cannot-send": ComparedFault(partial(_cut, slice(2), OUT, _LONG), NETWORK),
    "cannot-receive": ComparedFault(partial(_cut, slice(2), IN, _LONG), NETWORK),
}
FAULTS: Final = {
    **{f"{role}-{name}": fault for role in ("leader", "follower") for name, fault in _OF_ONE_SERVER.items()},
    "follower-cut-from-leader": ComparedFault(partial(_cut, slice(1), BOTH, _LONG), NETWORK),
    "rolling-restart": ComparedFault(_roll, hides=False),
    "leader-disk-slow": ComparedFault(partial(_slow_disks, 1), DISKS, hides=False),
    "all-disks-slow": ComparedFault(partial(_slow_disks, 3), DISKS, hides=False),
    "leader-killed-disks-slow": ComparedFault(partial(_slow_disks, 3, kills=True), DISKS),
}
"""The target is a follower if the name begins with that word, and otherwise the leader."""
