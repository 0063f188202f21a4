"""The faults that all programs undergo. Each undoes itself before it returns. Their lengths count in ticks."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from functools import partial
from itertools import cycle
from signal import SIGCONT, SIGSTOP
from typing import Final

import trio

from tools.crash.comparison import distance, operations
from tools.crash.comparison.scene import DEVICES, DISKS, NARROW_BYTES_PER_TICK, NETWORK, ComparedFault, Scene
from tools.crash.nemesis.network import CLIENTS, Namespaces
from tools.harness import load
from tools.harness.load_requests import create_request, set_request
from tools.harness.real_runs.faults import BOTH, IN, OUT, inject

_SHORT: Final = 1.5
_LONG: Final = 7.5
"""This outlasts `syncLimit` and the short session timeout, but not the long one, so that old writes can come back."""

_LONGEST: Final = 15
_SLOW_SYNC: Final = 0.4
_LASTING: Final = 20
"""A dead client's lock should go well within this time, although the fault goes on."""

_BULK_WRITERS: Final = 4
_BULK_BYTES: Final = 25_000


async def _signal(kind: str, ticks: float, scene: Scene) -> None:
    await inject(scene.ensemble.servers[scene.ids[0]], kind, ticks * scene.tick_s)


async def _cut(others: slice, way: str, ticks: float, scene: Scene) -> None:
    network = scene.ensemble.network
    assert isinstance(network, Namespaces), "this fault needs namespaces"
    network.cut(scene.ids[0], [*scene.ids[1:], CLIENTS][others], way)
    await trio.sleep(ticks * scene.tick_s)
    network.heal()


async def _slow_disks(count: int, scene: Scene, *, kills: bool = False) -> None:
    for server_id in scene.ids[:count]:
        scene.disks[server_id].set(0, _SLOW_SYNC * scene.tick_s * 1000)
    await (_signal("kill", _LONG, scene) if kills else trio.sleep(_LONG * scene.tick_s))
    for disk in scene.disks.values():
        disk.set(0, 0)


async def _stall(count: int, ticks: float, gap_ticks: float, scene: Scene) -> None:
    """Let the first `count` servers stand still in turn, again and again."""
    with trio.move_on_after(_LASTING * scene.tick_s):
        for server in cycle(scene.ensemble.servers[each] for each in scene.ids[:count]):
            server.send(SIGSTOP)
            try:
                await trio.sleep(ticks * scene.tick_s)
            finally:
                server.send(SIGCONT)
            await trio.sleep(gap_ticks * scene.tick_s)


async def _distance(ticks: float, scene: Scene) -> None:
    network = scene.ensemble.network
    assert isinstance(network, Namespaces), "this fault needs namespaces"
    with distance.slowed(network, scene.ids[0], scene.ids[1:], ticks * scene.tick_s, 0):
        await trio.sleep(_LASTING * scene.tick_s)


async def _narrow(scene: Scene) -> None:
    """Limit the bandwidth between the target and the others, and keep that path full with large writes."""
    network, until_s = scene.ensemble.network, time.monotonic() + _LASTING * scene.tick_s
    assert isinstance(network, Namespaces), "this fault needs namespaces"

    def write() -> None:
        with suppress(OSError, load.LoadError), load.setup_session(address) as session:
            session.call(create_request(1, b"/bulk", b""))
            while time.monotonic() < until_s:
                session.call(set_request(1, b"/bulk", os.urandom(_BULK_BYTES)))

    address = scene.ensemble.servers[scene.ids[0]].address
    with distance.slowed(network, scene.ids[0], scene.ids[1:], 0, scene.tick_s / NARROW_BYTES_PER_TICK):
        async with trio.open_nursery() as writers:
            for _ in range(_BULK_WRITERS):
                writers.start_soon(trio.to_thread.run_sync, write)


_OF_ONE_SERVER: Final = {
    "stopped": ComparedFault(partial(_signal, "restart", _LONG)),
    "killed": ComparedFault(partial(_signal, "kill", _LONG)),
    "paused": ComparedFault(partial(_signal, "pause", _SHORT), slows=True),
    "frozen": ComparedFault(partial(_signal, "pause", _LONG)),
    "unplugged": ComparedFault(partial(_cut, slice(3), BOTH, _LONGEST), NETWORK),
    "partitioned": ComparedFault(partial(_cut, slice(2), BOTH, _LONG), NETWORK),
    "cannot-send": ComparedFault(partial(_cut, slice(2), OUT, _LONG), NETWORK),
    "cannot-receive": ComparedFault(partial(_cut, slice(2), IN, _LONG), NETWORK),
    "always-late": ComparedFault(partial(_stall, 1, 0.75, 0.05), hides=False, slows=True),
    "distant": ComparedFault(partial(_distance, 0.2), DEVICES, hides=False, slows=True),
    "link-narrow": ComparedFault(_narrow, DEVICES, hides=False, slows=True),
}
FAULTS: Final = {
    **{f"{role}-{name}": fault for role in ("leader", "follower") for name, fault in _OF_ONE_SERVER.items()},
    "follower-cut-from-leader": ComparedFault(partial(_cut, slice(1), BOTH, _LONG), NETWORK),
    "all-stall-in-turn": ComparedFault(partial(_stall, 3, _SHORT, _SHORT), hides=False, slows=True),
    "rolling-restart": ComparedFault(partial(operations.roll, operations.LEADER_LAST), hides=False),
    "leader-disk-slow": ComparedFault(partial(_slow_disks, 1), DISKS, hides=False),
    "all-disks-slow": ComparedFault(partial(_slow_disks, 3), DISKS, hides=False),
    "leader-killed-disks-slow": ComparedFault(partial(_slow_disks, 3, kills=True), DISKS),
    **operations.FAULTS,
}
"""The target is a follower if the name begins with that word, and otherwise the leader."""
