"""The scenarios that reach the failpoints, one function each.

A load calls the steps of a `LoadDriver`. Whichever step is running raises `FailpointFiredError` as soon as the
failpoint has fired.
"""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from tools.harness.servers.ensemble import EnsembleServer
from zkstore.protocol import segment as segments
from zkstore.storage.directory import locate
from zkstore.storage.log import Log

SMALL_MAP: Final = "tools.crash.failpoints.small_map"


class FailpointFiredError(Exception):
    """The failpoint has fired, so the load has served its purpose."""


class LoadDriver(Protocol):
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


Load = Callable[[LoadDriver], None]


def life(driver: LoadDriver) -> None:
    """Run a standalone server from an empty directory through a clean restart and a crash."""
    driver.start(1)
    driver.serve()
    driver.work(1.2, answers=80)
    driver.stop(1)
    driver.start(1)
    driver.serve()
    driver.work(0.8, answers=50)
    driver.kill(1)
    driver.start(1)
    driver.serve()
    driver.work(1.0, answers=1_000)  # Only a checkpoint before the stop leads to a snapshot.
    driver.stop(1)


def later_life(driver: LoadDriver) -> None:
    """Run a standalone server that already has data when the failpoint is armed."""
    driver.start(1, armed=False)
    driver.serve()
    driver.work(0.8, answers=50)
    driver.kill(1)
    driver.start(1)
    driver.serve()
    driver.work(1.0, answers=80)
    driver.stop(1)


def history(driver: LoadDriver) -> None:
    """Run a standalone server until it purges history.

    It restarts often, because its log is read at each stop, and the checker needs all that is purged.
    """
    driver.start(1, armed=False)
    driver.serve()
    for _ in range(16):
        driver.work(0.5, answers=100)
        driver.stop(1)
        driver.start(1)
        driver.serve()
    driver.work(1.0)


def small_map(driver: LoadDriver) -> None:
    """Run a standalone server until its LMDB maps have to grow."""
    driver.servers[1].program = SMALL_MAP
    driver.start(1)
    driver.serve()
    driver.work(1.2, answers=1_500)
    driver.stop(1)
    driver.start(1)
    driver.serve()
    driver.work(0.8, answers=50)


def spoilt_checkpoint(driver: LoadDriver) -> None:
    """Restart a standalone server that has a corrupt checkpoint and a snapshot."""
    driver.start(1, armed=False)
    driver.serve()
    driver.work(1.2, answers=200)
    driver.stop(1)
    corrupt_checkpoint(driver.servers[1].directory)
    driver.start(1)
    driver.serve()
    driver.work(0.6)


def ensemble(driver: LoadDriver) -> None:
    """Run three servers that elect a leader, serve, and lose the leader."""
    driver.start(1, 2, 3)
    driver.serve()
    driver.work(1.5, answers=50)
    leader = driver.leader()
    driver.kill(leader)
    driver.work(2.0, answers=50)
    driver.start(leader)
    driver.serve(leader)
    driver.work(1.5)


def later_ensemble(driver: LoadDriver) -> None:
    """Run three servers unarmed, and then restart them one by one with the failpoint armed."""
    driver.start(1, 2, 3, armed=False)
    driver.serve(1, 2, 3)
    driver.work(1.0, answers=50)
    for server_id in (3, 2, 1):
        driver.kill(server_id)
        driver.work(0.5, answers=20)
        driver.start(server_id)
        driver.serve(server_id)
        driver.work(1.0, answers=20)


def far_behind(driver: LoadDriver) -> None:
    """Run three servers, one of which is down until the next leader has purged the txns that it needs."""
    driver.start(1, 2, 3, armed=False)
    driver.serve(1, 2, 3)
    driver.work(0.5, answers=50)
    driver.stop(3)
    last_zxid = log_ends(driver.servers[3].directory)[1]
    while True:  # The load needed depends on how many writes share a segment, which varies between machines.
        driver.work(2.0, answers=1_000)
        driver.stop(1, 2)
        if log_ends(driver.servers[2].directory)[0] > last_zxid:
            break
        driver.start(1, 2, armed=False)
        driver.serve(1, 2)
    driver.start(2, 3)  # Server 2, which keeps little history, is the only possible leader.
    driver.serve(2, 3)
    driver.work(1.0)
    driver.start(1)
    driver.serve(1)


def tail(driver: LoadDriver) -> None:
    """Run three servers, one of which has logged a txn that was never committed."""
    driver.start(1, 2, 3, armed=False)
    driver.serve(1, 2, 3)
    driver.work(0.5, answers=50)
    driver.stop(1, 2, 3)
    # Extend the longest log, so that no other server has a different txn with the same zxid.
    odd = max(driver.servers, key=lambda server_id: log_ends(driver.servers[server_id].directory)[1])
    others = [server_id for server_id in driver.servers if server_id != odd]
    add_tail(driver.servers[odd].directory)
    driver.start(*others, armed=False)
    driver.serve(*others)
    driver.work(0.5, answers=20)
    driver.start(odd)
    driver.serve(odd)
    driver.work(2.0)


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


def corrupt_checkpoint(directory: Path) -> None:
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
