"""What servers and clients go through, so that each failpoint is reached: one function for each kind of life.

A load is told what it works with, a `Scene`, and asks it for one step after the other; the scene raises `StruckError`
as soon as the failpoint has struck, wherever the load is then.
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
    """The failpoint has struck: the load has done what it is for."""


class Scene(Protocol):
    """What a load can ask for; every step ends the load where the failpoint has struck."""

    servers: dict[int, EnsembleServer]

    def start(self, *ids: int, armed: bool = True) -> None:
        """Start servers."""

    def serve(self, *ids: int) -> None:
        """Wait until these serve, or enough servers for clients to be served."""

    def work(self, for_s: float, answers: int = 0) -> None:
        """Let the clients work for so long, and on until so many requests more are answered."""

    def stop(self, *ids: int) -> None:
        """SIGTERM, and wait for the end."""

    def kill(self, *ids: int) -> None:
        """kill -9."""

    def leader(self) -> int:
        """The leader's id."""


Load = Callable[[Scene], None]


def life(scene: Scene) -> None:
    """A server alone: a new directory, some work, an orderly stop, a start, work, a crash, a start, work."""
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
    """A server alone that has worked already when it is armed."""
    scene.start(1, armed=False)
    scene.serve()
    scene.work(0.8, answers=50)
    scene.kill(1)
    scene.start(1)
    scene.serve()
    scene.work(1.0, answers=80)
    scene.stop(1)


def history(scene: Scene) -> None:
    """A server alone that has more history than it may keep. What it drops must have been read for the verdict: that
    is done whenever it has ended."""
    scene.start(1, armed=False)
    scene.serve()
    for _ in range(16):
        scene.work(0.5, answers=100)
        scene.stop(1)
        scene.start(1)
        scene.serve()
    scene.work(1.0)


def small_map(scene: Scene) -> None:
    """A server alone that writes until its maps have to grow."""
    scene.servers[1].program = SMALL_MAP
    scene.start(1)
    scene.serve()
    scene.work(1.2, answers=1_500)
    scene.stop(1)
    scene.start(1)
    scene.serve()
    scene.work(0.8, answers=50)


def spoilt_checkpoint(scene: Scene) -> None:
    """A server alone that finds its checkpoint damaged, and has a snapshot."""
    scene.start(1, armed=False)
    scene.serve()
    scene.work(1.2, answers=200)
    scene.stop(1)
    spoil_checkpoint(scene.servers[1].directory)
    scene.start(1)
    scene.serve()
    scene.work(0.6)


def ensemble(scene: Scene) -> None:
    """Three servers: they find together, work, and lose their leader."""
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
    """Three servers that have worked already; then one after the other starts anew, armed."""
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
    """Three servers, of which one was away for longer than the one that leads then keeps history."""
    scene.start(1, 2, 3, armed=False)
    scene.serve(1, 2, 3)
    scene.work(0.5, answers=50)
    scene.stop(3)
    last_zxid = log_ends(scene.servers[3].directory)[1]
    while True:  # How much it takes depends on how many writes share a segment, and that on the machine.
        scene.work(2.0, answers=1_000)
        scene.stop(1, 2)
        if log_ends(scene.servers[2].directory)[0] > last_zxid:
            break
        scene.start(1, 2, armed=False)
        scene.serve(1, 2)
    scene.start(2, 3)  # Only server 2, which keeps little, can lead with server 3.
    scene.serve(2, 3)
    scene.work(1.0)
    scene.start(1)
    scene.serve(1)


def tail(scene: Scene) -> None:
    """Three servers, of which one has what was never agreed on."""
    scene.start(1, 2, 3, armed=False)
    scene.serve(1, 2, 3)
    scene.work(0.5, answers=50)
    scene.stop(1, 2, 3)
    # Of the one that has most: no other may have another txn under the same zxid.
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
"""The loads for names that begin so; the first that fits counts."""


def loads_of(name: str) -> tuple[Load, ...]:
    """The lives in which a failpoint is tried; each has to reach it."""
    return next(loads for prefix, loads in LOADS.items() if name.startswith(prefix))


def servers_of(load: Load) -> int:
    """How many servers live it."""
    return 3 if load in (ensemble, later_ensemble, far_behind, tail) else 1


# --- what is done to the files of a stopped server, so that its next start has work to do ---------


def spoil_checkpoint(directory: Path) -> None:
    """The checkpoint is not what was written any more."""
    shutil.copyfile(locate(directory).log / "data.mdb", locate(directory).tree / "data.mdb")


def log_ends(directory: Path) -> tuple[int, int]:
    """The zxids after which the log of a server begins that does not run, and at which it ends."""
    log = Log(locate(directory).log, read_only=True)
    try:
        return log.start.zxid, log.end.zxid
    finally:
        log.close()


def add_tail(directory: Path) -> None:
    """The log ends with a segment that nobody else has: its leader went before it had sent it to anybody."""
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
