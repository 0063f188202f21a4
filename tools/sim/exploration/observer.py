"""The model checker's invariants. The observer's memory is an immutable value, because it is part of each state.

The table maps each property in the Zab paper (Junqueira, Reed, Serafini, DSN 2011) to its name in ZooKeeper's TLA+
models (zookeeper-specifications), to our invariant, and to the `ModelObserver` method that checks it.

    paper                              TLA+ models             invariant  checked by
    one established leader per epoch   Leadership              I1         `led`
    a leader is followed by a quorum   Leadership              I1         `led`
    f.p and f.a never decrease         -                       I2         `wrote`, `promise_acknowledged`
    a transaction is one (zxid, value) -                       I3         `proposed`
    committed is in later histories    (of PrefixConsistency)  I4         `led`, `check_durability`
    total order                        TotalOrder              I5, I7     `applied`
    agreement                          Agreement               I5, I7     `applied`
    histories are prefixes             PrefixConsistency       I5, I7     `applied`
    integrity                          Integrity               I6         `applied`
    local primary order                LocalPrimaryOrder       I8         `applied`
    global primary order               GlobalPrimaryOrder      I9         `applied`
    primary integrity                  PrimaryIntegrity        I10        `proposed`
    an ack follows the disk write      -                       I11        `acknowledged`
    ACK of NEWLEADER: f.a = e, H held  -                       I12        `adoption_acknowledged`
    deliver only after COMMIT of H     -                       I13        `followed`
    TRUNC removes nothing committed    -                       I14        `dropped`
    (reconfiguration, ATC 2012)        -                       I18        `check_durability`, `led`
    (running ahead of a slow disk)     -                       I12, I18   `joined_ahead`, `applied_ahead`

The simulator checks these and more on whole servers, with `invariants.InvariantChecker`. A point is the (zxid, CRC) of
a segment's end, and the CRC covers everything before it. Every history here begins with (0, 0).
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple, NoReturn

from zkstore.consensus.log_reader import BEGINNING, LogPosition
from zkstore.consensus.quorums import Majority
from zkstore.model.zxid import counter_of, epoch_of


class InvariantViolation(AssertionError):
    """An invariant was violated. The message begins with the invariant's name."""


class ObserverState(NamedTuple):
    """What the observer must remember about the execution so far.

    Attributes:
        committed: the longest sequence that any server has applied.
        proposed: every point that was ever proposed.
        leaders: (epoch, server) for every leader that was established.
        adopted: (epoch, server) for every epoch that a server has durably adopted.
        configs: (point, voters) for every proposed reconfiguration.
    """

    committed: tuple[LogPosition, ...] = (BEGINNING,)
    proposed: frozenset[LogPosition] = frozenset({BEGINNING})
    leaders: frozenset[tuple[int, int]] = frozenset()
    adopted: frozenset[tuple[int, int]] = frozenset()
    configs: frozenset[tuple[LogPosition, frozenset[int]]] = frozenset()


class DiskView(NamedTuple):
    """The contents of a server's disk. `points` is the whole history, including the part in the checkpoint."""

    promised_epoch: int
    adopted_epoch: int
    points: tuple[LogPosition, ...]


class ModelObserver:
    """Checks each step, and raises InvariantViolation at the first illegal one.

    Attributes:
        voters: the initial voters. A quorum is a simple majority.
        knowledge: the observer's state. Save and restore it to explore another branch.
    """

    def __init__(self, voters: frozenset[int], knowledge: ObserverState) -> None:
        self.voters = voters
        self.knowledge = knowledge

    # --- disks ------------------------------------------------------------------------------------

    def wrote(self, server: int, before: DiskView, after: DiskView) -> None:
        """Check a disk write: epochs never decrease, and nothing is newer than the promised epoch."""
        if before.promised_epoch > after.promised_epoch or before.adopted_epoch > after.adopted_epoch:
            _violate("I2", f"an epoch on the disk of server {server} went back: {before} to {after}")
        if max(after.adopted_epoch, epoch_of(after.points[-1][0])) > after.promised_epoch:
            _violate("I2", f"server {server} holds more than it has promised: {after}")
        if after.adopted_epoch > before.adopted_epoch:
            adopted = self.knowledge.adopted | {(after.adopted_epoch, server)}
            self.knowledge = self.knowledge._replace(adopted=adopted)

    def dropped(self, server: int, points: tuple[LogPosition, ...]) -> None:
        """Check that the segments removed from a log were not committed."""
        gone = set(points) & set(self.knowledge.committed)
        if gone:
            _violate("I14", f"server {server} removed committed segments: {_text(gone)}")

    def check_durability(self, disks: dict[int, DiskView], known_before: int) -> None:
        """Check that everything applied anywhere is on the disks of a quorum, whether those servers are up or down.

        `known_before` is the length of the committed history before this step. A newly committed reconfiguration must
        be on a quorum of both the old and the new voters.
        """
        committed = self.knowledge.committed
        for place in range(min(known_before, len(committed) - 1), len(committed)):
            holders = {server for server, disk in disks.items() if committed[place] in disk.points}
            configs = {self._voters_at(committed[: place + 1])}
            if place >= known_before:
                configs.add(self._voters_at(committed[:place]))
            for voters in configs:
                if not Majority(voters).has_quorum(holders):
                    _violate(
                        "I4" if len(configs) == 1 else "I18",
                        f"{_text(committed[place:])} is committed, and on the disks of {sorted(holders)} only; voters:"
                        f" {sorted(voters)}",
                    )

    def _voters_at(self, committed: tuple[LogPosition, ...]) -> frozenset[int]:
        """Return the voters that are in effect after `committed`."""
        configs = dict(self.knowledge.configs)
        return next((configs[point] for point in reversed(committed) if point in configs), self.voters)

    # --- messages -------------------------------------------------------------------------------------

    def promise_acknowledged(self, server: int, epoch: int, disk: DiskView) -> None:
        """Check that the promise is on disk when a learner sends EpochAck or a leader sends NewEpoch."""
        if disk.promised_epoch < epoch:
            _violate("I2", f"server {server} announced its promise {epoch}, which is not on its disk: {disk}")

    def acknowledged(self, server: int, zxid: int, disk: DiskView) -> None:
        """Check that `zxid` is on disk when its Ack is sent."""
        if disk.points[-1][0] < zxid:
            _violate("I11", f"server {server} acknowledged {zxid:#x}; on its disk: {disk}")

    def adoption_acknowledged(self, server: int, epoch: int, initial: LogPosition, disk: DiskView) -> None:
        """Check the disk when NewLeaderAck is sent. `initial` is the end of the history named in NewLeader."""
        if disk.adopted_epoch != epoch or initial not in disk.points:
            _violate("I12", f"server {server} acknowledged epoch {epoch} and {_text([initial])}; on its disk: {disk}")

    def joined_ahead(self, server: int, epoch: int, queued_epochs: tuple[int, ...]) -> None:
        """Check a NewLeaderAck that precedes the disk. If the leader counts it, `led` or `check_durability` fails."""
        if epoch not in queued_epochs:
            _violate("I12", f"server {server} acknowledged epoch {epoch}, which is not even queued for its disk")

    def applied_ahead(self, server: int, zxid: int, queued_zxids: tuple[int, ...]) -> None:
        """Check a server that applies what its disk lacks. `check_durability` finds the quorum that has it."""
        if zxid not in queued_zxids:
            _violate("I18", f"server {server} applied {zxid:#x}, which is not even queued for its disk")

    # --- roles ------------------------------------------------------------------------------------

    def led(self, server: int, epoch: int, log: tuple[LogPosition, ...]) -> None:
        """Check a newly established leader, whose history is `log`."""
        known = self.knowledge
        others = {other for led, other in known.leaders if led == epoch}
        if others:
            _violate("I1", f"server {server} leads epoch {epoch}, which {sorted(others)} led before")
        adopters = {adopter for adopted, adopter in known.adopted if adopted == epoch}
        if not Majority(self._voters_at(known.committed)).has_quorum(adopters):
            _violate("I1", f"server {server} leads epoch {epoch}, which is on the disks of {sorted(adopters)} only")
        # A leader may hear of its quorum only after a later epoch has committed txns. It can then commit nothing.
        owed = tuple(point for point in known.committed if epoch_of(point[0]) <= epoch)
        if not _begins_with(log, owed):
            _violate("I4", f"server {server} leads epoch {epoch} with {_text(log)}; committed: {_text(owed)}")
        self.knowledge = known._replace(leaders=known.leaders | {(epoch, server)})

    def followed(self, server: int, epoch: int, leader: int) -> None:
        """Check that a learner serves clients only under an established leader."""
        if (epoch, leader) not in self.knowledge.leaders:
            _violate("I13", f"server {server} serves under {leader} in epoch {epoch}, which is not established")

    def stopped(self, server: int, invariant: str, text: str) -> None:
        """Report a server that stopped on an invariant of its own. No disk here fails, so that is always a bug."""
        _violate(invariant, f"server {server} stops: {text}")

    # --- the history ------------------------------------------------------------------------------

    def proposed(
        self,
        server: int,
        epoch: int,
        point: LogPosition,
        applied: tuple[LogPosition, ...],
        voters: frozenset[int] | None = None,
    ) -> None:
        """Check a proposal by a leader that has applied `applied`. `voters` is set for a reconfiguration."""
        known = self.knowledge
        if (epoch, server) not in known.leaders:
            _violate("I6", f"server {server} proposes in epoch {epoch}, which it does not lead")
        conflicts = {other for other in known.proposed if other[0] == point[0] and other != point}
        if conflicts:
            _violate("I3", f"{_text([point])} of server {server} was {_text(conflicts)} before")
        earlier = tuple(other for other in known.committed if epoch_of(other[0]) < epoch)
        if not _begins_with(applied, earlier):
            _violate(
                "I10", f"server {server} proposes in epoch {epoch} with {_text(applied)}; others: {_text(earlier)}"
            )
        configs = known.configs if voters is None else known.configs | {(point, voters)}
        self.knowledge = known._replace(proposed=known.proposed | {point}, configs=configs)

    def applied(self, server: int, points: tuple[LogPosition, ...]) -> None:
        """Check the whole sequence that a server has applied, oldest first."""
        known = self.knowledge
        if not (_begins_with(points, known.committed) or _begins_with(known.committed, points)):
            _violate("I5", f"server {server} applied {_text(points)}; others: {_text(known.committed)}")
        if not known.proposed.issuperset(points):
            _violate(
                "I6",
                f"server {server} applied segments that were never proposed: {_text(set(points) - known.proposed)}",
            )
        for (earlier, _), (later, _) in pairwise(points):
            if epoch_of(earlier) > epoch_of(later):
                _violate("I9", f"server {server} applied {later:#x} after {earlier:#x}")
            if later != earlier + 1 and (epoch_of(later) == epoch_of(earlier) or counter_of(later) != 1):
                _violate("I8", f"server {server} applied {later:#x} after {earlier:#x}: a hole")
        if len(points) > len(known.committed):
            self.knowledge = known._replace(committed=points)


def _violate(invariant: str, text: str) -> NoReturn:
    raise InvariantViolation(f"{invariant}: {text}")


def _begins_with(points: tuple[LogPosition, ...], prefix: tuple[LogPosition, ...]) -> bool:
    return points[: len(prefix)] == prefix


def _text(points: Iterable[LogPosition]) -> str:
    return "[" + ", ".join(f"{zxid:#x}/{crc:08x}" for zxid, crc in sorted(points)) + "]"
