"""A simulated server without clients: only consensus, on a minimal state machine.

The state is a hash of all applied segments, so equal states imply equal histories.
"""

from __future__ import annotations

from collections import deque
from struct import Struct
from typing import Final

from tools.harness.checkers.invariants import InvariantChecker
from tools.sim.world.disk import CheckpointImage, Row, Sessions, SimulatedDisk
from zkstore.consensus import membership as memberships
from zkstore.consensus.effects import (
    Committed,
    Confirmed,
    DiskEffect,
    Dropped,
    Effect,
    Follow,
    Lead,
    Learned,
    Look,
    ProposeNoop,
    Relay,
    Replaced,
)
from zkstore.consensus.log_reader import LogPosition
from zkstore.consensus.membership import Membership
from zkstore.consensus.peer import Peer
from zkstore.consensus.reconfiguration import apply_bulk, apply_incremental
from zkstore.consensus.settings import PeerSettings
from zkstore.errors import ConfigError
from zkstore.model.txns import SET_DATA, SetDataTxn
from zkstore.model.zxid import counter_of, epoch_of
from zkstore.protocol import segment as segments_
from zkstore.protocol.messages import LEADING, LeaseMessage, LinkMessage, Vote
from zkstore.protocol.segment import Segment

CONFIG_PATH: Final = b"/zookeeper/config"

_MASK: Final = (1 << 64) - 1
_STATE: Final = Struct(">Q")
_DIGESTS_KEPT: Final = 256
_WAITING_MAX: Final = 256
_FILL_BYTES: Final = 20
_FILLER_ROWS: Final = 40
_FILLER: Final = b"f" * 400


class BareState:
    """The minimal state machine's state: a hash and the configuration."""

    def __init__(self, digest: int, config: bytes) -> None:
        self.digest = digest
        self.config = config

    def rows(self) -> list[Row]:
        """Return the snapshot rows, padded so that sending them takes a while."""
        filler = [(b"filler%d" % number, _FILLER) for number in range(_FILLER_ROWS)]
        return [(b"state", _STATE.pack(self.digest)), *filler, (b"config", self.config)]


class BareImages:
    """The `HostImages` for `BareState`."""

    def built(self, zxid: int, crc: int, digest: int, rows: list[Row], sessions: Sessions) -> CheckpointImage | None:
        """See `disk.ImageBuilder`."""
        found = dict(rows)
        if len(found) != _FILLER_ROWS + 2 or _STATE.unpack(found[b"state"])[0] != digest:
            return None
        return CheckpointImage(zxid, crc, digest, BareState(digest, found[b"config"]))

    def blank(self, config: Membership) -> CheckpointImage:
        """Return the image from before the first transaction."""
        return CheckpointImage(0, 0, 0, BareState(0, config.format().encode()))

    def rows(self, image: CheckpointImage) -> list[Row]:
        """Return the rows that a snapshot of this image sends."""
        state = image.content
        assert isinstance(state, BareState)
        return state.rows()

    def sessions(self, image: CheckpointImage) -> Sessions:
        """Return no sessions, because there are no clients."""
        return ()


class PeerHost:
    """A `SimulatedHost` with only a `Peer`. The constructor raises DamageError if the disk is corrupt."""

    def __init__(
        self,
        settings: PeerSettings,
        config: Membership,
        disk: SimulatedDisk,
        observer: InvariantChecker,
        life: int,
        now_ms: int,
    ) -> None:
        self.server_id = settings.server_id
        self._disk = disk
        self._observer = observer
        self._life = life
        self._images = BareImages()
        self._time_ms = 0
        self._count = 0
        self._learned: deque[Segment] = deque()
        self._waiting: deque[tuple[int, int]] = deque()
        self._own: deque[int] = deque()
        self._digests: dict[int, int] = {}
        segments = disk.log.all()
        image = disk.checkpoint or self._images.blank(config)
        self._become(image)
        observer.booted(self.server_id, *self.applied)
        tail = [segment for segment in segments if segment.last_zxid > image.zxid]
        committed = max(image.zxid, segments[-1].digest_zxid if segments else 0)
        for segment in tail:
            self._learned.append(segment)
        self._apply_to(committed)
        state = disk.durable_state(self.applied[0])
        self.peer = Peer(settings, self._config, state, disk.log, now_ms)
        self._is_ready = True
        for segment in self._learned:
            self._look_for_config(segment)

    _is_ready = False

    def _become(self, image: CheckpointImage) -> None:
        state = image.content
        assert isinstance(state, BareState)
        self.applied: LogPosition = (image.zxid, image.crc)
        self.digest = state.digest
        self._digests = {image.zxid: state.digest}
        self._config_text = state.config
        self._config = memberships.parse(state.config)

    # --- the world's calls ------------------------------------------------------------------------

    def set_time(self, now_ms: int, time_ms: int) -> None:
        """Implements `SimulatedHost`, as do the following methods."""
        self.peer.now_ms = now_ms
        self._time_ms = time_ms

    def start(self) -> None:
        self.peer.start()

    def tick(self) -> None:
        self.peer.tick()

    def on_vote(self, vote: Vote) -> None:
        self.peer.on_vote(vote)

    def on_lease_message(self, server_id: int, message: LeaseMessage) -> None:
        raise AssertionError("a world without clients has no sessions")

    def dialled(self, link: int, server_id: int) -> None:
        self.peer.on_dialled(link, server_id)

    def accepted(self, link: int) -> None:
        self.peer.on_accepted(link)

    def received(self, link: int, message: LinkMessage) -> None:
        self.peer.on_message(link, message)

    def broke(self, link: int) -> None:
        self.peer.on_link_broken(link)

    def disk_done(self, effects: list[DiskEffect]) -> None:
        for effect in effects:
            self.peer.on_disk_done(effect)

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        self.peer.on_disk_failed(effect, is_full, text)
        if self.peer.role == LEADING:
            self._observer.rolled_back(self.server_id, self.peer.epoch, self.peer.logged_zxid)

    def disk_ok(self) -> None:
        self.peer.on_disk_ok()

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        self.peer.on_snapshot_sent(link, zxid, crc)

    def write(self, count: int, size: int) -> bool:
        """Queue a write until the peer can propose it. Return False if it does not lead, or the queue is full."""
        if self.peer.role != LEADING or len(self._waiting) >= _WAITING_MAX:
            return False
        self._waiting.append((count, size))
        self._propose()
        return True

    def sync(self) -> bool:
        """Start a leadership confirmation for the observer to check. Return False if this server does not lead."""
        if self.peer.role != LEADING:
            return False
        self._observer.confirm_requested(self.server_id, self._life, self.peer.confirm())
        return True

    def reconfigure(self, joining: str | None, leaving: str | None, new_members: str | None = None) -> bool:
        """Propose new members. Return False while writes are queued, or if no new quorum is in sync."""
        peer = self.peer
        if peer.role != LEADING or not peer.can_propose or peer.pending_config is not None or self._waiting:
            return False
        new = _changed(self._config, joining, leaving, new_members, self._next_zxid())
        if new is None:
            return False
        learners = [learner for learner in peer.learners() if learner.is_up_to_date and learner.is_enrolled]
        in_sync = {self.server_id} | {learner.server_id for learner in learners}
        if not new.has_quorum(in_sync):
            return False
        txn = SetDataTxn(SET_DATA, 0, 0, self._time_ms, CONFIG_PATH, new.format().encode(), 0)
        self._seal([txn], new)
        return True

    def image(self) -> CheckpointImage:
        return CheckpointImage(*self.applied, self.digest, BareState(self.digest, self._config_text))

    # --- proposing --------------------------------------------------------------------------------

    def _end(self) -> LogPosition:
        return (self._learned[-1].last_zxid, self._learned[-1].crc) if self._learned else self.applied

    def _next_zxid(self) -> int:
        zxid = self._end()[0]
        epoch = self.peer.epoch
        return zxid + 1 if epoch_of(zxid) == epoch else epoch << 32 | 1

    def _propose(self) -> None:
        peer = self.peer
        while self._waiting and peer.role == LEADING and peer.can_propose:
            count, size = self._waiting.popleft()
            txns = []
            for _ in range(count):
                self._count += 1
                data = b"%d.%d.%d" % (self.server_id, self._life, self._count)
                txns.append(SetDataTxn(SET_DATA, 0, 0, self._time_ms, b"/x", data.ljust(size, b"."), 0))
            self._seal(txns, None)

    def _seal(self, txns: list[SetDataTxn], new_config: Membership | None) -> None:
        prev_zxid, prev_crc = self._end()
        segment = segments_.encode(
            txns,
            prev_zxid=prev_zxid,
            first_zxid=self._next_zxid(),
            digest_zxid=self.applied[0],
            digest=self.digest,
            prev_crc=prev_crc,
        )
        if counter_of(segment.last_zxid) < len(txns):
            return  # The epoch's counter is exhausted, and the peer will start a new epoch.
        self._observer.proposed(self.server_id, segment, new_config)
        self._learned.append(segment)
        self._own.append(segment.last_zxid)
        self.peer.propose(segment, None, new_config)

    # --- effects ----------------------------------------------------------------------------------

    def take_effects(self) -> list[Effect]:
        """Handle the state machine's effects, and return the rest for the world."""
        left: list[Effect] = []
        peer = self.peer
        while True:
            effects = peer.effects
            if effects:
                peer.effects = []
                left += [effect for effect in effects if not self._take(effect)]
            elif self._waiting and peer.can_propose and peer.role == LEADING:
                self._propose()
            else:
                return left

    def _take(self, effect: Effect) -> bool:
        """Handle an effect, and return whether it is consumed. Role changes also go to the world."""
        observer, server_id = self._observer, self.server_id
        if isinstance(effect, Learned):
            self._learned.append(effect.segment)
            self._look_for_config(effect.segment)
        elif isinstance(effect, Committed):
            self._apply_to(effect.zxid)
            while self._own and self._own[0] <= effect.zxid:
                observer.acknowledged(server_id, self._own.popleft())
        elif isinstance(effect, Dropped):
            while self._learned and self._learned[-1].last_zxid > effect.zxid:
                self._learned.pop()
            while self._own and self._own[-1] > effect.zxid:
                self._own.pop()
        elif isinstance(effect, Replaced):
            image = self._disk.checkpoint
            assert image is not None and image.zxid == effect.zxid, "the snapshot was installed"
            self._learned.clear()
            self._become(image)
            observer.installed(server_id, *self.applied)
            self.peer.config_committed(self._config)
        elif isinstance(effect, ProposeNoop):
            if not self._waiting:
                self._waiting.append((1, _FILL_BYTES))
        elif isinstance(effect, Confirmed):
            observer.confirmed(server_id, self._life, effect.ticket)
        elif isinstance(effect, Lead):
            observer.led(server_id, effect.epoch)
            return False
        elif isinstance(effect, Follow):
            observer.followed(server_id, effect.epoch, effect.leader)
            return False
        elif isinstance(effect, Look):
            self._own.clear()
            self._waiting.clear()
            observer.discard_confirms(server_id)
            return False
        else:
            return isinstance(effect, Relay)
        return True

    def _apply_to(self, zxid: int) -> None:
        observer = self._observer
        while self._learned and self._learned[0].last_zxid <= zxid:
            segment = self._learned.popleft()
            known = self._digests.get(segment.digest_zxid)
            if known is not None and known != segment.digest:
                observer.violate("I15", self.server_id, segment.first_zxid, "the leader's digest differs")
            observer.applied(self.server_id, segment)
            self.applied = (segment.last_zxid, segment.crc)
            self.digest = folded(self.digest, segment)
            self._digests[segment.last_zxid] = self.digest
            if len(self._digests) > _DIGESTS_KEPT:
                del self._digests[next(iter(self._digests))]
            observer.digest(self.server_id, segment.last_zxid, self.digest)
            text = _config_in(segment)
            if text is not None:
                self._config_text = text
                self._config = memberships.parse(text)
                if self._is_ready:
                    self.peer.config_committed(self._config)

    def _look_for_config(self, segment: Segment) -> None:
        text = _config_in(segment)
        if text is not None:
            self.peer.config_logged(memberships.parse(text), segment.last_zxid)


def folded(digest: int, segment: Segment) -> int:
    """Return the state after applying a segment."""
    return (digest * 1_000_003 + segment.crc + segment.last_zxid) & _MASK


def _config_in(segment: Segment) -> bytes | None:
    """Return the configuration in a segment, if any. A reconfiguration is always its segment's only txn."""
    if segment.last_zxid != segment.first_zxid or CONFIG_PATH not in segment.data:
        return None
    (txn,) = segments_.txns(segment)
    return txn.data if isinstance(txn, SetDataTxn) and txn.path == CONFIG_PATH else None


def _changed(
    current: Membership, joining: str | None, leaving: str | None, new_members: str | None, version: int
) -> Membership | None:
    try:
        if new_members is not None:
            return apply_bulk(new_members, version=version)
        return apply_incremental(current, joining, leaving, version=version)
    except ConfigError:
        return None
