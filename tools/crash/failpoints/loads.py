"""The scenarios that reach the failpoints, one function each.

A load calls the steps of a `LoadDriver`. Whichever step is running raises `FailpointFiredError` as soon as the
failpoint has fired.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from tools.harness.servers.ensemble import EnsembleServer
from zkstore.protocol import segment as segments
from zkstore.storage.directory import locate
from zkstore.storage.log import Log

SMALL_MAP: Final = "tools.crash.failpoints.small_map"


class StruckError(Exception):
    """The failpoint has fired, so the load has served its purpose."""


class Scene(Protocol):
    """The steps that a load can use. A step that waits ends the load once the failpoint has fired."""

    servers: dict[int, EnsembleServer]

    def start(self, *ids: int, armed: bool = True) -> None:
        """Start servers."""

    def serve(self, *ids: int) -> None:
        """Wait until these servers serve. Without ids, wait for a quorum."""

    def work(self, for_s: float, answers: int = 0) -> None:
        """Run the clients for `for_s`, and then until they have received this many more replies."""

    def stop(self, *ids: int) -> None:
        """Send SIGTERM, and wait for the servers to exit."""

    def kill(self, *ids: int) -> None:
        """Kill the servers with SIGKILL."""

    def leader(self) -> int:
        """Return the leader's id."""


Load = Callable[[Scene], None]


def life(scene: Scene) -> None:
    """Run a standalone server from an empty directory through a clean restart and a crash."""
    scene.start(1)
    scene.serve()
    scene.work(1.2, answers=80)
    scene.stop(1)
    scene.start(1)
    scene.serve()
    scene.work(0.8, answers=50)
    scene.kill(1)
    scene.start(1)
    scene.serve()
    scene.work(1.0, answers=50)
    scene.stop(1)


def later_life(scene: Scene) -> None:
    """Run a standalone server that already has data when the failpoint is armed."""
    scene.start(1, armed=False)
    scene.serve()
    scene.work(0.8, answers=50)
    scene.kill(1)
    scene.start(1)
    scene.serve()
    scene.work(1.0, answers=80)
    scene.stop(1)


def history(scene: Scene) -> None:
    """Run a standalone server until it purges history.

    It restarts often, because its log is read at each stop, and the checker needs all that is purged.
    """
    scene.start(1, armed=False)
    scene.serve()
    for _ in range(16):
        scene.work(0.5, answers=100)
        scene.stop(1)
        scene.start(1)
        scene.serve()
    scene.work(1.0)


def small_map(scene: Scene) -> None:
    """Run a standalone server until its LMDB maps have to grow."""
    scene.servers[1].program = SMALL_MAP
    scene.start(1)
    scene.serve()
    scene.work(1.2, answers=1_500)
    scene.stop(1)
    scene.start(1)
    scene.serve()
    scene.work(0.8, answers=50)


def spoilt_checkpoint(scene: Scene) -> None:
    """Restart a standalone server that has a corrupt checkpoint and a snapshot."""
    scene.start(1, armed=False)
    scene.serve()
    scene.work(1.2, answers=200)
    scene.stop(1)
    spoil_checkpoint(scene.servers[1].directory)
    scene.start(1)
    scene.serve()
    scene.work(0.6)


def ensemble(scene: Scene) -> None:
    """Run three servers that elect a leader, serve, and lose the leader."""
    scene.start(1, 2, 3)
    scene.serve()
    scene.work(1.5, answers=50)
    leader = scene.leader()
    scene.kill(leader)
    scene.work(2.0, answers=50)
    scene.start(leader)
    scene.serve(leader)
    scene.work(1.5)


def later_ensemble(scene: Scene) -> None:
    """Run three servers unarmed, and then restart them one by one with the failpoint armed."""
    scene.start(1, 2, 3, armed=False)
    scene.serve(1, 2, 3)
    scene.work(1.0, answers=50)
    for server_id in (3, 2, 1):
        scene.kill(server_id)
        scene.work(0.5, answers=20)
        scene.start(server_id)
        scene.serve(server_id)
        scene.work(1.0, answers=20)


def far_behind(scene: Scene) -> None:
    """Run three servers, one of which is down until the next leader has purged the txns that it needs."""
    scene.start(1, 2, 3, armed=False)
    scene.serve(1, 2, 3)
    scene.work(0.5, answers=50)
    scene.stop(3)
    last_zxid = log_ends(scene.servers[3].directory)[1]
    while True:  # The load needed depends on how many writes share a segment, which varies between machines.
        scene.work(2.0, answers=1_000)
        scene.stop(1, 2)
        if log_ends(scene.servers[2].directory)[0] > last_zxid:
            break
        scene.start(1, 2, armed=False)
        scene.serve(1, 2)
    scene.start(2, 3)  # Server 2, which keeps little history, is the only possible leader.
    scene.serve(2, 3)
    scene.work(1.0)
    scene.start(1)
    scene.serve(1)


def tail(scene: Scene) -> None:
    """Run three servers, one of which has logged a txn that was never committed."""
    scene.start(1, 2, 3, armed=False)
    scene.serve(1, 2, 3)
    scene.work(0.5, answers=50)
    scene.stop(1, 2, 3)
    # Extend the longest log, so that no other server has a different txn with the same zxid.
    odd = max(scene.servers, key=lambda server_id: log_ends(scene.servers[server_id].directory)[1])
    others = [server_id for server_id in scene.servers if server_id != odd]
    add_tail(scene.servers[odd].directory)
    scene.start(*others, armed=False)
    scene.serve(*others)
    scene.work(0.5, answers=20)
    scene.start(odd)
    scene.serve(odd)
    scene.work(2.0)


LOADS: Final[dict[str, tuple[Load, ...]]] = {
    "environment.grow": (small_map,),
    "log.append.after_failure": (later_life,),
    "log.open.found": (life, later_life),
    "log.journal.": (life, later_life, ensemble),
    "log.settle.": (life, later_life),
    "log.drop.": (history,),
    "snapshot.remove.": (history,),
    "snapshot.check": (history,),
    "log.cut.": (tail,),
    "sync.cut.": (tail,),
    "log.restart.": (far_behind,),
    "checkpoint.replace.": (far_behind,),
    "checkpoint.aside.": (spoilt_checkpoint,),
    "recovery.adopt.": (spoilt_checkpoint,),
    "incoming.": (far_behind,),
    "sync.tree.": (far_behind,),
    "sync.history_read": (later_ensemble,),
    "write.proposed": (ensemble, later_ensemble),
    "write.": (life, ensemble, later_ensemble),
    "election.": (ensemble, later_ensemble),
    "discovery.belong": (ensemble,),
    "discovery.": (ensemble, later_ensemble),
    "log.epochs.": (ensemble, later_ensemble),
    "peer.": (ensemble, later_ensemble),
    "log.append.": (life, later_life, ensemble),
    "log.generation.created": (life,),
    "log.generation.": (life, later_life),
    "log.facts.": (life, ensemble),
    "": (life,),
}
"""The loads for each prefix of a failpoint's name. The first match wins."""


def loads_of(name: str) -> tuple[Load, ...]:
    """Return the loads in which a failpoint is tried. Each of them must reach it."""
    return next(loads for prefix, loads in LOADS.items() if name.startswith(prefix))


def servers_of(load: Load) -> int:
    """Return the number of servers that a load needs."""
    return 3 if load in (ensemble, later_ensemble, far_behind, tail) else 1


# --- changes to a stopped server's files, which its next start must handle ------------------------


def spoil_checkpoint(directory: Path) -> None:
    """Corrupt the checkpoint by overwriting it with the log's file."""
    shutil.copyfile(locate(directory).log / "data.mdb", locate(directory).tree / "data.mdb")


def log_ends(directory: Path) -> tuple[int, int]:
    """Return the zxid after which a stopped server's log starts, and the zxid at which it ends."""
    log = Log(locate(directory).log, read_only=True)
    try:
        return log.start.zxid, log.end.zxid
    finally:
        log.close()


def add_tail(directory: Path) -> None:
    """Append a segment that no other server has, as if its leader had died before sending it."""
    log = Log(locate(directory).log)
    try:
        last = log.last()
        assert last is not None, "there is no log to be continued"
        tail = segments.encode(
            segments.txns(last)[:1],
            prev_zxid=last.last_zxid,
            first_zxid=last.last_zxid + 1,
            digest_zxid=last.digest_zxid,
            digest=last.digest,
            prev_crc=last.crc,
        )
        log.append([tail])
    finally:
        log.close()
