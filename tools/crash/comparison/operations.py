"""What happens in an operator's ordinary work: changed settings, a full disk, a rollback and a long catch-up.

Lengths count in ticks. Here half of the live clients know only one server.
"""

import os
import shutil
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from signal import SIGCONT, SIGKILL, SIGSTOP
from typing import Final

import trio

from tools.crash.comparison import clients
from tools.crash.comparison.clients import AT_TARGET, BUSY, ONE_SERVER, ClientId
from tools.crash.comparison.scene import DEVICES, MOUNTS, NARROW_BYTES_PER_TICK, ComparedFault, Scene, Setting
from tools.crash.nemesis.disk import run_command
from tools.crash.nemesis.program_server import ProgramServer
from tools.harness import load
from tools.harness.load_requests import create_request
from tools.harness.real_runs.faults import Restart
from tools.harness.servers.ensemble_under_test import SERVING_S_MAX, srvr_line
from tools.harness.servers.under_test import ServerUnderTestError

LEADER_LAST: Final = (2, 1, 0)
"""The order of a rolling restart, as indices into `Scene.ids`."""

_ORDERS: Final = {"first": (0, 1, 2), "second": (1, 0, 2), "last": LEADER_LAST}
_ROLL_STEP: Final = 3
_AFTER_ROLL: Final = 4
"""A leader that goes by the short timeout has expired an idle client by then."""

_SHUT_OUT: Final = 15
"""This outlasts an election and the long session timeout."""

_RAISE_FACTOR: Final = 10
"""Clients ping three times in a timeout, so this leaves them silent for over three of their first timeouts."""

_MOSTLY_AT_FOLLOWERS: Final = (0, 1, 1, 1)


async def _restart(scene: Scene, server_id: int) -> None:
    """Keep the same pace for all programs, because each new leader restarts the timeouts that are still running."""
    next_s = trio.current_time() + _ROLL_STEP * scene.tick_s
    await scene.runner.inject(Restart(0, server_id))
    await scene.leader()
    await trio.sleep_until(max(next_s, trio.current_time() + scene.tick_s))


async def roll(order: Sequence[int], scene: Scene) -> None:
    """Restart the servers one by one, but the leader's successor last.

    The programs choose different successors. In a fixed order, only one of them might lose its leader at each step.
    """
    waiting = [scene.ids[index] for index in order]
    while waiting:
        await _restart(scene, waiting.pop(0))
        leader = await scene.leader()
        if leader != scene.ids[0] and leader in waiting:
            waiting.remove(leader)
            waiting.append(leader)


async def _change(setting: Setting, order: Sequence[int], scene: Scene) -> None:
    for server in scene.servers.values():
        server.settings |= setting.in_zoo_cfg(scene.tick_s)
    await roll(order, scene)
    await trio.sleep(_AFTER_ROLL * scene.tick_s)


def _write_bulk(scene: Scene, count: int) -> None:
    """Create znodes that each take a tick on a narrow link, through a server other than the target."""
    with load.setup_session(scene.servers[scene.ids[1]].address) as session:
        for _ in range(count):
            session.call(create_request(1, b"/bulk-%d" % time.time_ns(), os.urandom(NARROW_BYTES_PER_TICK)))


async def _fill_disk(scene: Scene) -> None:
    server = scene.servers[scene.ids[0]]
    volume = scene.volumes[scene.ids[0]]
    volume.fill()
    give_up_s = trio.current_time() + SERVING_S_MAX
    # The server goes on until it has used up the room inside its files.
    while await trio.to_thread.run_sync(srvr_line, server.address, "Mode"):
        if trio.current_time() > give_up_s:
            raise ServerUnderTestError("a server goes on although its disk is full")
        with suppress(OSError, load.LoadError):
            await trio.to_thread.run_sync(_write_bulk, scene, 5)
    await trio.sleep(_SHUT_OUT * scene.tick_s)
    volume.free()
    await trio.to_thread.run_sync(server.kill)  # Apache's server has exited.
    server.start()


async def _catch_up(scene: Scene) -> None:
    server = scene.servers[scene.ids[0]]
    await trio.to_thread.run_sync(server.kill)
    await trio.to_thread.run_sync(_write_bulk, scene, _SHUT_OUT)
    scene.runner.injector.inject(scene.narrow_link(_SHUT_OUT))
    server.start()
    await scene.runner.wait_until_calm()


def _take_volume_snapshots(servers: Sequence[ProgramServer]) -> None:
    for server in servers:
        server.send(SIGSTOP)
    try:
        for server in servers:
            run_command("cp", "-a", str(server.directory), str(server.directory.with_suffix(".snapshot")))
    finally:
        for server in servers:
            server.send(SIGCONT)


async def _start_on_volume_snapshots(servers: Sequence[ProgramServer]) -> None:
    for server in servers:
        server.send(SIGKILL)
    for server in servers:
        await trio.to_thread.run_sync(server.wait)
        shutil.rmtree(server.directory)
        server.directory.with_suffix(".snapshot").rename(server.directory)
        server.start()  # Not in a worker thread, because the server would end with that thread.


async def _roll_back_one(scene: Scene) -> None:
    servers = [scene.servers[scene.ids[0]]]
    await trio.to_thread.run_sync(_take_volume_snapshots, servers)
    await trio.sleep(2 * _ROLL_STEP * scene.tick_s)
    await _start_on_volume_snapshots(servers)


async def _roll_back_all(scene: Scene) -> None:
    """Go back by two epochs. After the next election, the busy clients have still seen later zxids than any server."""
    servers = list(scene.servers.values())
    await trio.to_thread.run_sync(_take_volume_snapshots, servers)
    for _ in range(2):
        await _restart(scene, await scene.leader())
    await _start_on_volume_snapshots(servers)
    await trio.sleep(_SHUT_OUT * scene.tick_s)


def _at_all_servers(libraries: Iterable[str], timeouts_ms: Sequence[int]) -> list[ClientId]:
    return clients.everybody(libraries, timeouts_ms, ONE_SERVER, _MOSTLY_AT_FOLLOWERS)


def _asking_for_more(libraries: Iterable[str], timeouts_ms: Sequence[int]) -> list[ClientId]:
    return _at_all_servers(libraries, (min(timeouts_ms), _RAISE_FACTOR * min(timeouts_ms)))


_operation: Final = partial(ComparedFault, runs_alone=True, everybody=partial(clients.everybody, single=ONE_SERVER))
_ONLY_AT_TARGET: Final = frozenset({ONE_SERVER, AT_TARGET})
_CHANGES: Final = {
    "timeout-raised": (Setting("maxSessionTimeout", 3), Setting("maxSessionTimeout", 30), _asking_for_more),
    "timeout-lowered": (Setting("maxSessionTimeout", 30), Setting("maxSessionTimeout", 3), _at_all_servers),
    "tick-raised": (Setting("tickTime", 1), Setting("tickTime", 3), _at_all_servers),
    "tick-lowered": (Setting("tickTime", 3), Setting("tickTime", 1), _at_all_servers),
}
FAULTS: Final = {
    **{
        f"{name}-leader-{position}": _operation(
            partial(_change, after, order), hides=False, first_setting=before, everybody=everybody
        )
        for name, (before, after, everybody) in _CHANGES.items()
        for position, order in _ORDERS.items()
    },
    "leader-disk-full": _operation(_fill_disk, MOUNTS, shut_out=_ONLY_AT_TARGET),
    "follower-disk-full": _operation(_fill_disk, MOUNTS, shut_out=_ONLY_AT_TARGET),
    "leader-rolled-back": _operation(_roll_back_one),
    "follower-rolled-back": _operation(_roll_back_one),
    "all-rolled-back": _operation(_roll_back_all, everybody=_at_all_servers, shut_out=frozenset({BUSY})),
    "follower-catches-up": _operation(_catch_up, DEVICES, shut_out=_ONLY_AT_TARGET),
}
