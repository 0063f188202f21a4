"""The files of a simulated disk as they rot, and their repair by the server's own rules (`storage.damage`).

Segments are real bytes, and the production code has to notice a flipped bit in them. Any other file is just intact or
rotten, and a check tells which; `test-scrub` tests those checks on real files. There is one snapshot, a copy
of the newest checkpoint.
"""

from __future__ import annotations

from typing import Final, Protocol

from zkstore.consensus.log_reader import LogPosition
from zkstore.errors import DamageError
from zkstore.storage import damage
from zkstore.storage.damage import CHECKPOINT, LOG, SMALL_FILES, KnownDamage, Part, Place, Step

SNAPSHOT: Final = Place(Part.SNAPSHOT)


class RottingLog(Protocol):
    """What is needed of `disk.SimulatedLog`."""

    start: LogPosition
    rotten: dict[int, bytes]

    def intact_start(self) -> LogPosition: ...
    def rebuild(self, start: LogPosition) -> None: ...
    def drop_before(self, zxid: int, kept: int) -> None: ...


class SimulatedFiles:
    """The state of one disk's files.

    Attributes:
        rotten: the files with a flipped bit. `LOG` stands for the log's metadata; its segments tell by themselves.
        damage: what the running server knows of that.
        needed_zxid: a purge keeps the log after it, as in `Store`.
    """

    def __init__(self, log: RottingLog) -> None:
        self.rotten: set[Place] = set()
        self.damage = KnownDamage()
        self.needed_zxid: int | None = None
        self._log = log

    @property
    def may_refuse_start(self) -> bool:
        """Whether something is rotten of which the disk has no second copy."""
        return bool(self._log.rotten or self.rotten - {CHECKPOINT, SNAPSHOT})

    def recover(self) -> None:
        """Start a server, which knows of no damage. Raises DamageError."""
        self.damage = KnownDamage()
        if self.rotten - {CHECKPOINT, SNAPSHOT} or ({CHECKPOINT, SNAPSHOT} <= self.rotten and self._log.start[0]):
            raise DamageError(f"damaged: {', '.join(sorted(place.part for place in self.rotten))}")
        self.rotten.discard(CHECKPOINT)  # The snapshot replaces it.

    def check(self, place: Place) -> bool:
        """Return whether a file is intact. If not, the server knows it from now on."""
        if place in self.rotten or (place == LOG and self._log.intact_start() != self._log.start):
            self.damage.add(place)
        return place not in self.damage

    def scrub(self) -> None:
        """Check all files, and repair those that need no checkpoint."""
        for place in map(Place, Part):
            if not self.check(place) and place in SMALL_FILES:
                self._replace(place)

    def after_checkpoint(self, zxid: int, kept: int) -> None:
        """Go on as `Checkpoints.write` does. The purge leaves `kept` segments before `zxid`."""
        if CHECKPOINT in self.damage:
            self._replace(CHECKPOINT)
        for step in self.damage.steps_after_checkpoint(is_snapshot_due=True):
            match step:
                case Step.REMOVE_DAMAGED_SNAPSHOTS:
                    self.damage.remove(SNAPSHOT)
                case Step.TAKE_SNAPSHOT:
                    if not self.check_new_snapshot():
                        self.after_checkpoint(zxid, kept)
                        return
                    self.rotten = self.rotten | {SNAPSHOT} if CHECKPOINT in self.rotten else self.rotten - {SNAPSHOT}
                case Step.REBUILD_LOG:
                    start = self._log.intact_start()
                    if not damage.may_start_log_at(start[0], checkpoint_zxid=zxid):
                        return
                    self._log.rebuild(start)
                    self._replace(LOG)
                case Step.PURGE:
                    self._log.drop_before(zxid if self.needed_zxid is None else min(zxid, self.needed_zxid), kept)

    def check_new_snapshot(self) -> bool:
        """Return whether a copy of the checkpoint has the tree's digest."""
        return self.check(CHECKPOINT)

    def on_install(self) -> None:
        """Replace the images by a tree from the leader."""
        self._replace(CHECKPOINT)
        self._replace(SNAPSHOT)

    def _replace(self, place: Place) -> None:
        self.rotten.discard(place)
        self.damage.remove(place)
