"""Keeps a server that has taken over from serving beside Apache's ensemble.

To return to ZooKeeper, an operator starts Apache's servers on the output of `zkstore export`. Such an export raises the
epoch by `EXPORT_SKIPPED_EPOCHS`, so an Apache server's epoch shows whether it runs on an export of this ensemble. Once
a majority of the old voters run on one, this server stops, and its directory never serves again. Any other Apache
server is only reported, and never stops a running ensemble.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Final, NoReturn

import trio

from zkstore.apache.conversion import EXPORT_SKIPPED_EPOCHS
from zkstore.consensus.membership import host_and_port
from zkstore.errors import ConfigError, StorageError
from zkstore.model.zxid import epoch_of
from zkstore.replica.stats import Stats
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.host import boot
from zkstore.server.takeover.apache_epochs import EpochReader, ask_all
from zkstore.server.takeover.first_segment import TakeoverRecord
from zkstore.server.takeover.participant_state import Place, are_quorum
from zkstore.storage.durable_files import replace_file

logger = logging.getLogger("zkstore.server.takeover.participant")  # Users' logging configurations rely on this name.

RETURNED_FILE: Final = "returned-to-zookeeper"
"""This file holds the name of the takeover that was undone. It does not affect a later takeover in this directory."""

_WATCH_EVERY_S: Final = 3.0
_WATCH_CLOSELY_EVERY_S: Final = 1.0
_WATCH_CLOSELY_FOR_S: Final = 300.0  # After a power cut, Apache's servers may start a little later than this one.
_TO_FOLLOW_AGAIN: Final = "set this server's data aside with `zkstore reset`, and start it with zkstore.observe"


class Age(Enum):
    """How an Apache server's data compares with this ensemble's. `ADVICE` explains each value."""

    OLDER = "older"
    FORKED = "forked"
    NEWER = "newer"
    UNKNOWN = "unknown"


ADVICE: Final[Mapping[Age, str]] = {
    Age.OLDER: "Its data is from before the takeover, so zkstore's is newer. Stop that server, and disable it",
    Age.FORKED: (
        "It has had a leader since, so each side may have writes that the other lacks. Unless you have returned to"
        " ZooKeeper on purpose, zkstore's data is newer: then stop that server, and disable it"
    ),
    Age.NEWER: (
        "It runs on an export of this ensemble, so it is the newer side. Stop zkstore's servers, unless you are only"
        " trying out that export. They stop by themselves once most of the old voters run on it"
    ),
    Age.UNKNOWN: (
        "It does not tell its epoch, so it is not known which side is newer. Find out which one clients write to"
        " before you stop either"
    ),
}


def age_of(epoch: int | None, first_epoch: int) -> Age:
    """Return the age of an Apache server's data, given that server's `epoch` and this ensemble's `first_epoch`."""
    if epoch is None:
        return Age.UNKNOWN
    if epoch < first_epoch:
        return Age.OLDER
    # An export may hold a tree from shortly before the takeover, so its epoch can be a little less than the full skip
    # ahead. Elections alone raise the epoch by far less than half of the skip.
    return Age.NEWER if epoch > first_epoch + EXPORT_SKIPPED_EPOCHS // 2 else Age.FORKED


async def require_none_running(record: TakeoverRecord, reader: EpochReader, former: Path) -> None:
    """Keep a server that was reset from beginning an empty ensemble beside Apache's. Raises ConfigError.

    After a return to ZooKeeper, clients still have the addresses of both sides.
    """
    answers = await ask_all(reader.ask_voter, record.order.voters)
    running = sorted(host_and_port(*place) for place, answer in answers.items() if answer.epoch is not None)
    if running:
        raise ConfigError(
            f"Apache ZooKeeper runs at {', '.join(running)}. This server took over from it before it was reset, and"
            " could begin a second, empty ensemble. If you have returned to ZooKeeper, put zkstore.observe back. If"
            " another zkstore server has the current tree, start that one first. If you want an empty ensemble, move"
            f" {former} elsewhere"
        )


class OldEnsemble:
    """The Apache servers that a takeover has ended.

    Attributes:
        running: the age of each old server that runs again, by its election port.
        looks_begun, looks_finished: count the calls of `look`, so that a caller can wait for a fresh result.
    """

    def __init__(self, record: TakeoverRecord, reader: EpochReader, data_dir: Path) -> None:
        self.running: dict[Place, Age] = {}
        self.looks_begun = self.looks_finished = 0
        self._order = record.order
        self._first_epoch = epoch_of(record.founding.zxid)
        self._reader = reader
        self._returned_file = data_dir / RETURNED_FILE

    async def check_start(self, configured: EnsembleConfig) -> None:
        """Raise ConfigError if this server must not start."""
        with suppress(FileNotFoundError):
            if self._returned_file.read_bytes().strip() == self._order.name.encode():
                raise self._returned_error("an earlier run found Apache ZooKeeper running")
        await self.look()
        if configured.successor is not None:
            await self._check_observed(configured, configured.successor)

    async def _check_observed(self, observed: EnsembleConfig, own: EnsembleConfig) -> None:
        """Do not begin a second ensemble beside the very leader that this server is told to follow."""
        ports = [(address.host, address.peer_port) for voter in observed.others for address in voter.addresses]
        for place, answer in (await ask_all(self._reader.ask_leader, ports)).items():
            age = age_of(answer.epoch, self._first_epoch)
            if age is Age.NEWER:
                self._refuse_to_serve([place])
            # If other zkstore voters run, this server only joins them, and begins no ensemble.
            if age is Age.FORKED and not await trio.to_thread.run_sync(boot.listening_voters, own):
                raise ConfigError(
                    f"Apache ZooKeeper serves at {host_and_port(*place)}, but this server has taken over from it"
                    " before, and would begin a second ensemble. Each side may have writes that the other lacks."
                    f" If you have returned to ZooKeeper on purpose, {_TO_FOLLOW_AGAIN}. If it has come back by"
                    " accident, zkstore's data is newer: disable ZooKeeper, remove zkstore.observe, and start again"
                )

    async def watch(self, stats: Stats) -> None:
        """Report each old server that comes back, until cancelled. Raises ConfigError as `look` does."""
        closely_until_s = trio.current_time() + _WATCH_CLOSELY_FOR_S
        while True:
            is_urgent = Age.NEWER in self.running.values() or trio.current_time() < closely_until_s
            await trio.sleep(_WATCH_CLOSELY_EVERY_S if is_urgent else _WATCH_EVERY_S)
            known = self.running
            await self.look()
            stats.old_servers = len(self.running)
            for place, age in self.running.items() - known.items():
                logger.error(
                    "an old ZooKeeper server runs at %s after the takeover. %s", host_and_port(*place), ADVICE[age]
                )

    async def look(self) -> None:
        """Update `running`. Raises ConfigError if the old servers have replaced this ensemble."""
        self.looks_begun += 1
        # These are all old servers: `held` are the former followers, and `left` the leader and the observers.
        answers = await ask_all(self._reader.ask_voter, (*self._order.held, *self._order.left))
        self.running = {place: age_of(answer.epoch, self._first_epoch) for place, answer in answers.items()}
        self.looks_finished += 1
        newer = [place for place in self._order.voters if self.running.get(place) is Age.NEWER]
        if are_quorum(len(newer), voters=1 + len(self._order.held)):
            self._refuse_to_serve(newer)

    def _refuse_to_serve(self, places: Iterable[Place]) -> NoReturn:
        try:
            replace_file(self._returned_file, f"{self._order.name}\n".encode())
        except (OSError, StorageError) as error:
            logger.error("this server cannot record the return to ZooKeeper, so keep it from starting. %s", error)
        where = ", ".join(host_and_port(*place) for place in places)
        raise self._returned_error(f"Apache ZooKeeper runs at {where}")

    def _returned_error(self, finding: str) -> ConfigError:
        return ConfigError(
            f"{finding} on an export of this ensemble. ZooKeeper is the newer side, so this server does not serve;"
            f" disable it. To migrate again, {_TO_FOLLOW_AGAIN}. Any writes that zkstore took after the export are only"
            f" in {self._returned_file.parent}. So if you were only trying out the export, and clients still use"
            f" zkstore, keep that data: end the trial, delete {self._returned_file}, and start this server again."
            " See `zkstore manual migrate`"
        )
