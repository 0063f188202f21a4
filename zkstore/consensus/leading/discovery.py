"""Discovery (Zab's phase 1): the leader gets a quorum to promise a new epoch, and checks that its history is newest.

    GATHERING    learners join; with a quorum, the new epoch is the highest promised one plus 1
    PROMISING    the leader writes its own promise to disk
    ASKING       NewEpoch was sent; the phase ends with EpochAcks from a quorum
    ADOPTING     the leader adopts the epoch on disk; its current log is the initial history

A learner that had already promised this epoch does not count, because it may have promised it to another leader.
Neither does a learner that may have lost its promises; see `consensus.enrolment`.

Any two quorums share a server, which gives three invariants:

- An epoch has at most one leader, because each server's promise of that epoch counts only once.
- An earlier leader gets no new txn onto a quorum, because a server that has promised no longer follows it.
- The leader has every committed txn. Some server of its quorum has the txn, and the leader gives up if that server's
  history is newer than its own.

For example, the leader has promised epoch 4, and a follower joins that has promised 6 in a failed election. The new
epoch is 7. If both have adopted epoch 4, but the follower's log is longer, the leader steps down.
"""

from typing import Final

from zkstore import limits
from zkstore.consensus import enrolment
from zkstore.consensus.core import Core
from zkstore.consensus.enrolment import EVERYBODY, FOUNDING, QUORUM
from zkstore.consensus.forks import EPOCH_GAP_MAX
from zkstore.consensus.leading.learner_handler import ASKED, BEFORE_ALL, JOINED, PLACED, LearnerHandler
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.reasons import Reason
from zkstore.protocol.messages import (
    ENROLLED,
    FRESH,
    LEARNING,
    LOST,
    NEW_EPOCH,
    REFUSAL,
    EpochAck,
    Join,
    NewEpoch,
    Refusal,
)

GATHERING: Final = 0
PROMISING: Final = 1
ASKING: Final = 2
ADOPTING: Final = 3


class Discovery:
    """The leader's state during discovery.

    `handles` has the leader's state for each learner, by link.

    Attributes:
        epoch: The new epoch, or 0 until it is chosen.
        phase: One of the phases above.
        kind: The kind of quorum: QUORUM, EVERYBODY or FOUNDING (see `enrolment`). None until the epoch is chosen.
    """

    def __init__(self, core: Core, handles: dict[int, LearnerHandler]) -> None:
        self.phase = GATHERING
        self.epoch = 0
        self.kind: str | None = None
        self._since_ms = core.running_ms
        self._core = core
        self._handles = handles
        self._ensemble_id = b""
        self._needed: set[int] = set()
        self._acks: set[int] = set()
        self._took_part: dict[int, int] = {}  # the enrolment state of each voter that has joined, even if it has left

    def gather(self) -> None:
        """Choose the epoch if a quorum has joined. Call this whenever a learner joins."""
        core = self._core
        if self.phase != GATHERING:
            return
        self.kind = self._kind()
        if self.kind is None:
            self._took_part.update(self._enrolments())
            return

        joins = []
        for handle in self._handles.values():
            if handle.join is not None:
                # It has joined before the epoch was chosen, so it need not wait for a new txn to be enrolled.
                handle.enrol_above = BEFORE_ALL
                handle.has_vote = handle.join.enrolment == ENROLLED or self.kind != QUORUM
                joins.append(handle.join)
        if self.kind != QUORUM:
            enrolments = self._enrolments()
            self._needed = set(enrolments)
            is_new_ensemble = not core.end.zxid or set(enrolments.values()) == {FRESH}
            what = "a new ensemble begins" if is_new_ensemble else "a new epoch begins"
            core.log(f"{what} with {self.kind}: {', '.join(map(str, sorted(self._needed)))}")

        self.epoch = max([core.promised_epoch, core.highest_promise, *(join.promised_epoch for join in joins)]) + 1
        if self.epoch > limits.EPOCH_MAX:
            # `zkstore manual consensus` lists the invariants, such as I2.
            core.stop("I2", core.end.zxid, f"epoch {self.epoch} is above {limits.EPOCH_MAX}: no epochs are left")
            return
        self.phase = PROMISING
        self.note_step()
        self._ensemble_id = self._choose_ensemble_id(joins)
        if self._ensemble_id != core.ensemble_id:
            core.set_ensemble_id(self._ensemble_id)
        # NewEpoch waits for this write. Otherwise this server could crash, and promise the same epoch to a rival.
        core.promise(self.epoch)

    def _choose_ensemble_id(self, joins: list[Join]) -> bytes:
        """Return the ensemble's id. If this server already has an ensemble id and has adopted an epoch, that id stays.

        Otherwise the id that came with the highest promise wins, as a ballot's value does in Paxos.
        """
        core = self._core
        promises = [(core.promised_epoch, core.ensemble_id)]
        if core.adopted_epoch == 0 or core.ensemble_id is None:
            promises += [(join.promised_epoch, join.ensemble_id) for join in joins]
        with_ids = [(epoch, ensemble_id) for epoch, ensemble_id in promises if ensemble_id]
        if not with_ids:
            return core.settings.fresh_ensemble_id
        _, newest_id = max(with_ids)
        return newest_id

    def note_step(self) -> None:
        """Restart the timeout. Each step has its own, because on slow disks all steps together can exceed `init_ms`."""
        self._since_ms = self._core.running_ms

    def tick(self) -> None:
        """Check whether a founding quorum has waited long enough, and give up if a step takes `init_ms`.

        If the voters do not even join, they may be unable to dial this server, so it gives up sooner.
        """
        core, settings = self._core, self._core.settings
        limit_ms = settings.init_ms if self.had_participants else settings.dial_ms_max
        if core.running_ms - self._since_ms < limit_ms:
            self.gather()
            return
        obstacle = self._obstacle()
        if obstacle:
            obstacle = f"; {obstacle}"
        if self.phase == GATHERING:
            core.leave(Reason.NO_DISCOVERY, limit_ms, obstacle)
        else:
            disk = "no quorum of disks has" if self.phase == ASKING else "this server's disk has not"
            core.leave(Reason.EPOCH_NOT_STORED, disk, self.epoch, limit_ms, obstacle)

    def _kind(self) -> str | None:
        """Return the kind of quorum that has joined, or None if there is none yet."""
        core = self._core
        enrolments = self._enrolments()
        if core.has_quorum({server_id for server_id, state in enrolments.items() if state == ENROLLED}):
            return QUORUM
        states = set(enrolments.values())
        if core.voters <= enrolments.keys() and LOST not in states:
            return EVERYBODY
        has_waited = core.running_ms - self._since_ms >= core.settings.founding_ms
        are_all_fresh = states == {FRESH} and not core.established_peers
        if are_all_fresh and has_waited and core.has_quorum(set(enrolments)):
            return FOUNDING
        return None

    def _enrolments(self) -> dict[int, int]:
        """Return the enrolment state that each participating voter reports."""
        core = self._core
        enrolments = {}
        for handle in self._handles.values():
            join = handle.join
            if join is not None and core.is_voter(join.server_id):
                # An empty server that may not found an ensemble waits for a leader with data. It counts as FRESH if
                # this leader has data, for example from a restore or from running standalone.
                awaits_data = join.enrolment == LEARNING and join.lineage is not None and not join.lineage.last_zxid
                enrolments[join.server_id] = FRESH if awaits_data and core.end.zxid else join.enrolment
        if core.is_voter(core.server_id):
            enrolments[core.server_id] = core.declared_enrolment
        return enrolments

    def _obstacle(self) -> str:
        """Describe the participants that do not count, for the diagnostic log. Return "" if there are none.

        Servers that have just left are included, because their timeout expires at about the same time as ours.
        """
        took_part = {**self._took_part, **self._enrolments()}
        if set(took_part.values()) == {FRESH} and self._core.established_peers:
            ids = ", ".join(map(str, sorted(self._core.established_peers)))
            return f"no new ensemble begins, because servers {ids} already have one; they have to add this server"
        return enrolment.describe_unenrolled(took_part)

    def refusal_reason(self, join: Join) -> str | None:
        """Return why a server cannot follow this leader in any epoch, or None if it can."""
        core = self._core
        supported = core.settings.ability.versions
        if not supported.least <= join.version <= supported.most:
            return f"server {join.server_id} speaks version {join.version} between servers; this one speaks {supported}"
        if join.server_id == core.server_id:
            return f"another server also has the id {core.server_id}; give it an id of its own"
        if join.config_version > max(core.config.version, core.pending.config.version if core.pending else 0):
            return f"server {join.server_id} has a newer configuration (version {join.config_version:#x})"
        # Failed elections can put a member's promise ahead of ours. A server without an ensemble id gets no margin.
        gap_max = EPOCH_GAP_MAX if join.ensemble_id else 0
        if core.config.version and join.promised_epoch > core.last_promise + gap_max:
            return (
                f"server {join.server_id} has promised epoch {join.promised_epoch}, which is none of this ensemble: its"
                " data was restored, or is damaged (see `zkstore manual recovery`)"
            )
        return None

    @property
    def had_participants(self) -> bool:
        """Whether enough voters for a quorum have joined, with or without a vote."""
        return self.phase != GATHERING or self._core.has_quorum(set(self._took_part))

    def needs(self, server_id: int) -> bool:
        """Return whether the epoch was chosen without a quorum of enrolled servers, and relies on this participant."""
        return server_id in self._needed

    @property
    def has_own_vote(self) -> bool:
        """Whether this server's own promise counts."""
        return self._core.is_enrolled or self.kind != QUORUM

    def send_new_epoch(self, handle: LearnerHandler) -> str | None:
        """Send NewEpoch to a learner, if the epoch is on our disk and the learner's promise allows it.

        Return the reason to close the link, or None.
        """
        core, join = self._core, handle.join
        assert join is not None, "a learner joins first"
        if join.promised_epoch > self.epoch:
            facts = join.server_id, join.promised_epoch, self.epoch
            if not core.is_member(join.server_id):
                reason = Reason.HIGHER_PROMISE.text.format(*facts)
                core.send(handle.link, Refusal(REFUSAL, reason))
                return reason
            # This member can never follow our epoch, so a new one is needed.
            core.highest_promise = max(core.highest_promise, join.promised_epoch)
            core.leave(Reason.HIGHER_PROMISE, *facts)
        elif core.highest_promise >= self.epoch:
            core.leave(Reason.EPOCH_USED, core.highest_promise)
        elif self.phase >= ASKING:
            handle.stage = ASKED
            handle.epoch = self.epoch
            core.send(handle.link, NewEpoch(NEW_EPOCH, self.epoch, self._ensemble_id, core.lineage_for(join.server_id)))
        return None

    def promised(self) -> None:
        """Send NewEpoch to the learners, now that our own promise is on disk."""
        self.phase = ASKING
        if self.has_own_vote:
            self._acks.add(self._core.server_id)
        for handle in list(self._handles.values()):
            if handle.stage == JOINED:
                self.send_new_epoch(handle)  # The result is not needed: a learner that gets a Refusal disconnects.
        self._count()

    def resume(self) -> None:
        """Retry after the disk had no space for the promise or for the epoch's adoption."""
        if self._core.promised_epoch < self.epoch:
            self._core.promise(self.epoch)
        else:
            self.promised()

    def acked(self, handle: LearnerHandler, ack: EpochAck) -> None:
        """Process an EpochAck, in which a learner confirms its promise and reports the end of its log."""
        core = self._core
        handle.stage = PLACED
        handle.point = LogPosition(ack.last_zxid, ack.last_crc)
        if self.phase != ASKING:
            return
        # An adopted epoch of -1 means that the promise must not count, for example because the learner had already
        # promised this epoch, perhaps to another leader.
        if ack.adopted_epoch >= 0 and handle.has_vote:
            theirs = (ack.adopted_epoch, ack.last_zxid)
            ours = (core.adopted_epoch, core.end.zxid)
            # A newer history may hold committed txns, which synchronisation would truncate. Servers without weight are
            # exempt: txns that only they hold were never committed, and they cannot be elected.
            if self._has_weight(handle) and theirs > ours:
                core.leave(Reason.NEWER_HISTORY, handle.server_id, *theirs, *ours)
                return
            self._acks.add(handle.server_id)
        self._count()

    def _has_weight(self, handle: LearnerHandler) -> bool:
        """Return whether the learner's acknowledgement can have helped to commit a txn that this server lacks.

        The learner may know that our pending configuration is committed. All later txns have then needed a quorum of
        that one. If it gives the learner no weight, the learner no longer stands for election, so giving up for its
        sake would only get this server elected again. But if too few servers are enrolled for a quorum, the others may
        have been wiped, and the learner may hold the last copy of a txn.
        """
        pending, join = self._core.pending, handle.join
        if self.kind == QUORUM and pending and join and join.config_version == pending.config.version:
            return pending.config.weight(handle.server_id) > 0
        return self._core.has_weight(handle.server_id)

    def _count(self) -> None:
        """Adopt the epoch once enough promises count. Give up if a quorum has replied, but too few promises count."""
        core = self._core
        if self._are_enough_servers(self._acks):
            self.phase = ADOPTING
            self.note_step()
            core.adopt(self.epoch)
            return
        joined = [handle for handle in self._handles.values() if handle.join is not None]
        replied = {handle.server_id for handle in joined if handle.stage != ASKED}
        if len(replied) == len(joined) and self._are_enough_servers({core.server_id} | replied):
            core.leave(Reason.EPOCH_TAKEN, self.epoch)

    def _are_enough_servers(self, ids: set[int]) -> bool:
        core = self._core
        return ids >= core.voters if self.kind == EVERYBODY else core.has_quorum(ids)
