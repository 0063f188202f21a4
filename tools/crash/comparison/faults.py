"""The rows of the comparison: which of the nemesis's faults hit whom, and for how many ticks."""

import os
import time
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from typing import Final

import trio

from tools.crash.comparison import operations
from tools.crash.comparison.scene import DEVICES, DISKS, NETWORK, ComparedFault, Scene
from tools.harness import load
from tools.harness.load_requests import create_request, set_request
from tools.harness.plans.faults import Pause
from tools.harness.real_runs.faults import BOTH, IN, OUT, Distant, Isolate, Kill, Restart, SlowDisk, Split

_SHORT: Final = 1.5
_LONG: Final = 7.5
"""This outlasts `syncLimit` and the short session timeout, but not the long one, so that old writes can come back."""

_LONGEST: Final = 15
_SLOW_SYNC: Final = 0.4
_LASTING: Final = 20
"""A dead client's lock should go well within this time, although the fault goes on."""

_BULK_WRITERS: Final = 4
_BULK_BYTES: Final = 25_000


async def _hit(fault: type[Kill | Restart | Pause], ticks: float, scene: Scene) -> None:
    await scene.runner.inject(fault(0, scene.ids[0], scene.ms(ticks)))


async def _isolate(way: str, ticks: float, scene: Scene, *, from_clients: bool = False) -> None:
    await scene.runner.inject(Isolate(0, scene.ids[0], scene.ms(ticks), way, from_clients))


async def _cut_from_leader(scene: Scene) -> None:
    await scene.runner.inject(Split(0, scene.ids[0], scene.ids[1], scene.ms(_LONG), BOTH))


async def _slow_disks(count: int, scene: Scene, *, kills: bool = False) -> None:
    slow = [SlowDisk(0, each, scene.ms(_LONG), scene.ms(_SLOW_SYNC)) for each in scene.ids[:count]]
    await scene.runner.inject(*slow, *([Kill(0, scene.ids[0], scene.ms(_LONG))] if kills else []))


async def _stall(count: int, ticks: float, gap_ticks: float, scene: Scene) -> None:
    """Let the first `count` servers stand still in turn, again and again."""
    for server_id in islice(cycle(scene.ids[:count]), round(_LASTING / (ticks + gap_ticks))):
        await scene.runner.inject(Pause(0, server_id, scene.ms(ticks)))
        await trio.sleep(gap_ticks * scene.tick_s)


async def _distance(ticks: float, scene: Scene) -> None:
    await scene.runner.inject(Distant(0, scene.ids[0], scene.ms(_LASTING), scene.ms(ticks), 0))


async def _narrow(scene: Scene) -> None:
    """Limit the bandwidth between the target and the others, and keep that path full with large writes."""
    until_s, address = time.monotonic() + _LASTING * scene.tick_s, scene.servers[scene.ids[0]].address

    def write() -> None:
        with suppress(OSError, load.LoadError), load.setup_session(address) as session:
            session.call(create_request(1, b"/bulk", b""))
            while time.monotonic() < until_s:
                session.call(set_request(1, b"/bulk", os.urandom(_BULK_BYTES)))

    scene.runner.injector.inject(scene.narrow_link(_LASTING))
    async with trio.open_nursery() as writers:
        for _ in range(_BULK_WRITERS):
            writers.start_soon(trio.to_thread.run_sync, write)
        await scene.runner.wait_until_calm()


_OF_ONE_SERVER: Final = {
    "stopped": ComparedFault(partial(_hit, Restart, _LONG)),
    "killed": ComparedFault(partial(_hit, Kill, _LONG)),
    "paused": ComparedFault(partial(_hit, Pause, _SHORT), slows=True),
    "frozen": ComparedFault(partial(_hit, Pause, _LONG)),
    "unplugged": ComparedFault(partial(_isolate, BOTH, _LONGEST, from_clients=True), NETWORK),
    "partitioned": ComparedFault(partial(_isolate, BOTH, _LONG), NETWORK),
    "cannot-send": ComparedFault(partial(_isolate, OUT, _LONG), NETWORK),
    "cannot-receive": ComparedFault(partial(_isolate, IN, _LONG), NETWORK),
    "always-late": ComparedFault(partial(_stall, 1, 0.75, 0.05), hides=False, slows=True),
    "distant": ComparedFault(partial(_distance, 0.2), DEVICES, hides=False, slows=True),
    "link-narrow": ComparedFault(_narrow, DEVICES, hides=False, slows=True),
}
FAULTS: Final = {
    **{f"{role}-{name}": fault for role in ("leader", "follower") for name, fault in _OF_ONE_SERVER.items()},
    # This leader runs for only 0.1 s at a time. If other programs' servers take that time, it is replaced by chance.
    "leader-always-late": _OF_ONE_SERVER["always-late"]._replace(runs_alone=True),
    "follower-cut-from-leader": ComparedFault(_cut_from_leader, NETWORK),
    "all-stall-in-turn": ComparedFault(partial(_stall, 3, _SHORT, _SHORT), hides=False, slows=True),
    "rolling-restart": ComparedFault(partial(operations.roll, operations.LEADER_LAST), hides=False),
    "leader-disk-slow": ComparedFault(partial(_slow_disks, 1), DISKS, hides=False),
    "all-disks-slow": ComparedFault(partial(_slow_disks, 3), DISKS, hides=False),
    "leader-killed-disks-slow": ComparedFault(partial(_slow_disks, 3, kills=True), DISKS),
    **operations.FAULTS,
}
"""The target is a follower if the name begins with that word, and otherwise the leader."""
