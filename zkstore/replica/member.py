"""One server of an ensemble: its part in agreement and its replica of the state, in one pure piece.

A `Peer` decides what is agreed on, a `Replica` what that means; here they are put together, and neither knows the
other. Events go in as calls, effects come out: those of `zab.effects` that concern the network and the disk, the log
and people. Those that concern the state machine are carried out here. A server alone is a member,
too: see `server_alone`.

    the world      dialled, accepted, received, broke, heard, done, failed, tick ...      as `Peer` takes them
    clients        `replica.converse(...)` gives a conversation, which is fed bytes; then `flush`
    the owner      after each of these takes `effects`, and the conversations in `replica.ready`
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Set
from dataclasses import replace
from typing import Any, Final

from zkstore.errors import ConfigError, DamageError, FormatTooNewError, InvariantError, PeerMessageError
from zkstore.model.downgrade_order import ORDER
from zkstore.model.sessions import first_session_id
from zkstore.model.tree import Tree
from zkstore.model.txns import ReconfigTxn
from zkstore.replica import server_writes
from zkstore.replica.leading.downgrade import ENDING
from zkstore.replica.leading.leader import Leading
from zkstore.replica.leading.reconfig import members_in
from zkstore.replica.learning import Learning
from zkstore.replica.read_only import ReadOnly
from zkstore.replica.replica import Replica
from zkstore.wire import versions
from zkstore.wire.messages import FOLLOWING, LEADING, LinkMessage, Pong, Vote
from zkstore.wire.opcodes import Opcode
from zkstore.wire.segment import Segment
from zkstore.wire.versions import attainable
from zkstore.zab import membership
from zkstore.zab.effects import (
    Committed,
    Confirmed,
    DiskEffect,
    Dropped,
    Effect,
    Fill,
    Follow,
    GoOver,
    HangUp,
    Install,
    Lead,
    Learned,
    Look,
    Relay,
    Replaced,
    RowSlices,
    Send,
    Stop,
)
from zkstore.zab.log_reader import SegmentChain
from zkstore.zab.membership import Membership
from zkstore.zab.own_lines import is_elsewhere
from zkstore.zab.peer import Peer
from zkstore.zab.settings import DurableState, PeerSettings

_STALL_MS: Final = 500
_STALLS_PER_TICK: Final = 4
"""A call of `tick` later than that was the server's own standstill, and not its clients' silence."""


_TRY_AGAIN_MS: Final = 5_000


class StateMachine:
    """A peer and a replica.

    Attributes:
        effects: what the owner is to do, in order; it empties the list.
        peer, replica: to be read, and the replica's conversations to be fed.
        members: the configuration that is committed.
        is_stopped: a Stop was among the effects, and nothing is taken any more.
    """

    def __init__(
        self,
        settings: PeerSettings,
        members: Membership,
        state: DurableState,
        history: SegmentChain,
        replica: Replica,
        tail: Iterable[Segment] = (),
        *,
        names_members: bool = True,
    ) -> None:
        """`replica` holds the tree as of `state.committed_zxid`; `tail` is what the log holds after it, not known to
        be committed. `members` are those that the server was started with: they count until an ensemble has agreed on
        others, which its first leader has it do if it `names_members`. What a tree names that came from elsewhere, as
        a restored one does, says nothing here; nor does it to a server alone.

        Raises InvariantError, DamageError and ConfigError where these do not fit each other.
        """
        self.replica = replica
        self.members = (members_in(replica.tree) if names_members and state.ensemble_id else None) or members
        self.peer = Peer(settings, self.members, state, history, replica.now_ms)
        self.effects: list[Effect] = []
        self.is_stopped = False
        self._names_members = names_members
        self._leading: Leading | None = None
        self._installed: tuple[Tree, int] | None = None
        self._changes: deque[tuple[int, Membership]] = deque()
        self._last_tick_ms = replica.now_ms
        self._end_downgrade_ms = 0
        self._noted = GoOver(self.members.ensemble_version, replica.tree.overflowed_zxid)
        self._handlers: dict[type[Any], Callable[[Any], None]] = {
            Learned: self._learned,
            Committed: self._committed,
            Dropped: self._dropped,
            Replaced: self._replaced,
            Lead: self._lead,
            Follow: self._follow,
            Look: self._look,
            Relay: self._relay,
            Fill: self._fill,
            Confirmed: self._confirmed,
            Send: self._send,
            Stop: self._stop,
        }
        for segment in tail:
            self._learn(segment, ())

    def begin_own(
        self, settings: PeerSettings, members: Membership, state: DurableState, history: SegmentChain
    ) -> None:
        """Be a server of another ensemble, which goes on with this tree: one that has taken Apache's place. There is no
        role, and nothing is under way; then `start`."""
        replica = self.replica
        self.members = members
        self.peer = Peer(settings, members, state, history, replica.now_ms)
        self._names_members = True
        self._changes.clear()
        replica.witness = None
        replica.settings = replace(replica.settings, server_id=settings.server_id)
        replica.next_session_id = first_session_id(settings.server_id, replica.time_ms)

    # --- the world's events -----------------------------------------------------------------------

    def set_clocks(self, now_ms: int, time_ms: int) -> None:
        """The time, before any other call: a clock that never goes back, and the wall's."""
        self.peer.now_ms = self.replica.now_ms = now_ms
        self.replica.time_ms = time_ms

    def start(self) -> None:
        """Start the peer and carry out what it asks for."""
        self.peer.start()
        self._carry_out()

    def tick(self) -> None:
        """Time has passed; about every tenth of a tick."""
        replica = self.replica
        gap_ms = replica.now_ms - self._last_tick_ms
        self._last_tick_ms = replica.now_ms
        if gap_ms > max(_STALL_MS, replica.settings.tick_ms // _STALLS_PER_TICK):
            replica.notice(f"the server stood still for {gap_ms} ms; sessions get this much longer")
            replica.postpone(gap_ms)
        self.peer.znode_count = len(replica.tree.records)
        self.peer.tick()
        self._carry_out()
        if not self.is_stopped:
            replica.tick()
            self._end_downgrade()

    def _end_downgrade(self) -> None:
        """Once all others have gone back to the release before, they keep the ensemble's version without an order; and
        servers that upgrade again later must not be held up by an old one."""
        replica = self.replica
        if ORDER not in replica.tree.records or not replica.role.is_serving or replica.now_ms < self._end_downgrade_ms:
            return
        others = self.members.by_id.keys() - {replica.settings.server_id}
        before, abilities = versions.SPOKEN_BEFORE.most, self.peer.abilities
        if others and all(each in abilities and abilities[each].versions.most <= before for each in others):
            self._end_downgrade_ms = replica.now_ms + _TRY_AGAIN_MS
            server_writes.write(replica, Opcode.MULTI, ENDING)

    def heard(self, vote: Vote) -> None:
        """A vote of another server has arrived."""
        self.peer.heard(vote)
        self._carry_out()

    def dialled(self, link: int, server_id: int) -> None:
        """A Dial has succeeded."""
        self.peer.dialled(link, server_id)
        self._carry_out()

    def accepted(self, link: int) -> None:
        """Another server has opened a link."""
        self.peer.accepted(link)
        self._carry_out()

    def received(self, link: int, message: LinkMessage) -> None:
        """A message on a link."""
        self.peer.received(link, message)
        self._carry_out()

    def brought(self, link: int, slices: RowSlices) -> None:
        """The rows of a snapshot that has begun on a link: all of them, as this server has them in memory."""
        self.peer.brought(link, slices)
        self._carry_out()

    def broke(self, link: int) -> None:
        """A link is gone, or a Dial has failed."""
        self.peer.broke(link)
        self._carry_out()

    def done(self, effect: DiskEffect) -> None:
        """A disk effect is on disk. An Install is reported by `installed`."""
        self.peer.done(effect)
        self._carry_out()

    def installed(self, effect: Install, tree: Tree, crc: int) -> None:
        """An Install is on disk: its tree, as of the end of a segment with that CRC."""
        self._installed = tree, crc
        self.peer.done(effect)
        self._carry_out()

    def failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        """A disk effect, and with it every one asked for after it, has not been carried out and never will be."""
        self.peer.failed(effect, is_full, text)
        self._carry_out()
        self.effects.append(self._noted)  # It may have been among them.

    def heed_memory(self) -> None:
        """`Replica.is_memory_tight` has changed."""
        role = self.replica.role
        if isinstance(role, Leading) or (isinstance(role, Learning) and self.peer.role == FOLLOWING):
            role.heed_memory()
            self._carry_out()

    def disk_ok(self) -> None:
        """Tell the peer that the disk takes writes again."""
        self.peer.disk_ok()
        self._carry_out()

    def snapshot_sent(self, link: int, zxid: int, crc: int) -> None:
        """A SendSnapshot was carried out."""
        self.peer.snapshot_sent(link, zxid, crc)
        self._carry_out()

    def hand_over(self, *, retires: bool = False) -> None:
        """Stop leading, in order; if it `retires`, because this server is about to stop."""
        self.peer.hand_over(retires=retires)
        self._carry_out()

    # --- clients' requests ------------------------------------------------------------------------

    def pass_on(self) -> None:
        """After conversations were fed: send what is for others, and refuse the writes of read-only mode."""
        self._carry_out()
        if type(self.replica.role) is ReadOnly:
            self.replica.role.answer()

    def flush(self) -> None:
        """As `pass_on`; and propose what this leader was asked for."""
        self.pass_on()
        while self.propose_next():
            pass

    def propose_next(self) -> bool:
        """Propose one segment; False where there is none, this server does not lead, or too much is in flight."""
        leading = self._leading
        if leading is None or not leading.open_count:
            return False
        if not self.peer.can_propose:
            if self.peer.only_reads:
                leading.lose_proposals()
            return False
        segment = leading.next_segment()
        if segment is None:
            return False
        brings = leading.brings
        if brings is not None:
            self._changes.append((segment.last_zxid, brings))
            self._rise(brings)
        self.peer.propose(segment, leading.claims, brings)
        self._carry_out()
        return True

    # --- what roles ask of the others: `role.OtherServers` --------------------------------------------

    def relay(self, link: int, message: LinkMessage) -> None:
        """Send a message on a link; nothing happens if it is gone."""
        self.peer.relay(link, message)

    def confirm(self) -> int:
        """Have a quorum confirm that this server leads; 0 where that goes without saying."""
        return 0 if self.peer.settings.is_alone else self.peer.confirm()

    def is_supported(self, members: Membership, without: Set[int] = frozenset()) -> bool:
        """Whether a quorum of these members is in step with this leader, not counting those `without`."""
        return members.has_quorum(self.in_step() - without | {self.replica.settings.server_id})

    def in_step(self) -> set[int]:
        """The ids of the learners that are in step with this leader; their word counts if they are voters."""
        learners = self.peer.learners()
        return {learner.server_id for learner in learners if learner.is_up_to_date and learner.is_enrolled}

    def away(self) -> set[int]:
        """The ids of members that are not in step with this leader, or have not said what they speak."""
        here = {learner.server_id for learner in self.peer.learners() if learner.is_up_to_date}
        return self.members.by_id.keys() - {self.replica.settings.server_id} - (here & self.peer.abilities.keys())

    def attainable_version(self, *, goes_back: bool = False) -> int:
        """The version that the ensemble could go over to now; its present one where there is none."""
        own, now, before = self.peer.settings.ability, self.members.ensemble_version, versions.SPOKEN_BEFORE.most
        own = own._replace(holds=own.holds or goes_back)
        if now <= before if own.holds else now >= own.versions.most:
            return now
        if self.away():
            return now
        others = [self.peer.abilities[each] for each in self.members.by_id if each != self.replica.settings.server_id]
        return attainable(now, before, [own, *(each._replace(holds=each.holds or goes_back) for each in others)])

    def go_over_alone(self, version: int) -> bool:
        """Have the data directory say which version is written in it, and then write that."""
        if version != self.members.ensemble_version:
            self.members = replace(self.members, ensemble_version=version)
            self._note_version()
            self.replica.notice(f"this server goes over to version {version} of what servers write")
        return True

    def wanted_members(self) -> Membership | None:
        """Those that this server's lines name, if the same lines are a quorum's of the present members; else None."""
        wanted = self.peer.wanted
        if wanted is None or wanted.has_same_members(self.members):
            return None
        like_minded = {learner.server_id for learner in self.peer.learners() if learner.wish == wanted.members_crc}
        like_minded = like_minded & self.in_step() | {self.replica.settings.server_id}
        return wanted if self.members.has_quorum(like_minded) else None

    def is_moving(self) -> bool:
        """Whether the ensemble has yet to agree on where its servers are, because all of them have moved."""
        wanted = self.peer.wanted
        return wanted is not None and self.members.version > 0 and is_elsewhere(wanted, self.members)

    # --- effects ----------------------------------------------------------------------------------

    def _carry_out(self) -> None:
        """Do what concerns the state machine, leave the rest to the owner; until the peer asks for nothing more."""
        peer, handlers = self.peer, self._handlers
        while True:
            role = self.replica.role
            if type(role) is Learning:
                role.send()
            effects = peer.take_effects()
            if not effects or self.is_stopped:
                return
            for effect in effects:
                handle = handlers.get(type(effect))
                if handle is None:
                    self.effects.append(effect)
                    continue
                try:
                    handle(effect)
                except InvariantError as error:
                    self._stop(Stop(error.invariant, error.zxid, error.text))
                    return
            self.replica.settle()

    def _learned(self, effect: Learned) -> None:
        self._learn(effect.segment, effect.claims)

    def _learn(self, segment: Segment, claims: tuple[tuple[int, int, int, bytes], ...]) -> None:
        try:
            txns = self.replica.learn(segment, claims)
            for txn in txns:
                if isinstance(txn, ReconfigTxn):
                    changed = membership.parse(txn.data, f"the change of members at {segment.last_zxid:#x}")
                    self._changes.append((segment.last_zxid, changed))
                    self._rise(changed)
                    self.peer.config_logged(changed, segment.last_zxid)
        except (DamageError, FormatTooNewError, ConfigError) as error:
            raise InvariantError("I6", segment.first_zxid, str(error)) from error

    def _rise(self, changed: Membership) -> None:
        """The members are about to change, and with them what may be written."""
        self._note_version()
        if changed.ensemble_version > self.members.ensemble_version:
            self._see_off(changed.ensemble_version)

    def _note_version(self) -> None:
        """Have the disk say what an older release may find there: a later version before anything can be written in
        it, a lower one once no other is under way."""
        proposed = [changed for _, changed in self._changes]
        version = max(members.ensemble_version for members in (self.members, *proposed))
        noted = GoOver(version, self.replica.tree.overflowed_zxid)
        if noted != self._noted:
            self._noted = noted
            self.effects.append(noted)

    def _see_off(self, version: int) -> None:
        """Drop learners that do not speak that version. They are no members yet, only about to be."""
        for learner in self.peer.learners():
            ability = self.peer.abilities.get(learner.server_id)
            if ability is not None and ability.versions.most < version:
                why = f"it speaks {ability.versions}, and the ensemble goes over to version {version}"
                self.effects.append(HangUp(learner.link, f"server {learner.server_id}: {why}"))
                self.peer.broke(learner.link)

    def _committed(self, effect: Committed) -> None:
        self.replica.commit_to(effect.zxid)
        while self._changes and self._changes[0][0] <= effect.zxid:
            self.members = self._changes.popleft()[1]
            self._note_version()
            self.peer.config_committed(self.members)
        if self.replica.tree.overflowed_zxid > self._noted.overflowed_zxid:
            self._note_version()

    def _dropped(self, effect: Dropped) -> None:
        if self._leading is not None and self.peer.role == LEADING:
            self._leading.lose_proposals()  # It leads on, so nobody else has seen them.
        else:
            self.replica.drop_after(effect.zxid)
        while self._changes and self._changes[-1][0] > effect.zxid:
            self._changes.pop()
        self._note_version()

    def _replaced(self, effect: Replaced) -> None:
        assert self._installed is not None, "a snapshot was installed, but nobody gave its tree"
        tree, crc = self._installed
        self._installed = None
        self.replica.replace(tree, crc)
        self._changes.clear()
        named = members_in(tree) if self._names_members else None
        if named is not None:
            self.members = named
            self.peer.config_committed(named)
        self._note_version()

    def _lead(self, effect: Lead) -> None:
        """Where the log held a change that takes this server's vote, it has handed leadership over already, and `Look`
        follows."""
        if self.peer.role != LEADING:
            return
        has_members = self._names_members and not self.peer.settings.is_alone
        self.members = self.peer.config  # Before any were agreed on, the peer may have heard more of them.
        self._leading = self.replica.lead(effect.epoch, self, self.members if has_members else None)
        self.effects.append(effect)

    def _follow(self, effect: Follow) -> None:
        learning = self.replica.follow(self, effect.link, effect.epoch)
        self.effects.append(effect)
        if self.replica.is_memory_tight and self.peer.role == FOLLOWING:
            learning.heed_memory()

    def _look(self, effect: Look) -> None:
        self._leading = None
        self.replica.look(effect.reason, expects_leader=self.peer.takes_part)
        self.effects.append(effect)

    def _relay(self, effect: Relay) -> None:
        role = self.replica.role
        try:
            if self._leading is not None:
                self._leading.take(effect.link, effect.server_id, effect.message)
            elif isinstance(role, Learning):
                role.take(effect.message)
        except PeerMessageError as error:
            self.effects.append(HangUp(effect.link, f"server {effect.server_id}: {error}"))
            self.peer.broke(effect.link)

    def _send(self, effect: Send) -> None:
        """A Pong takes along which clients were heard of here, and whether memory is left; the peer knows neither."""
        message, role = effect.message, self.replica.role
        if type(message) is Pong and isinstance(role, Learning):
            effect = Send(
                effect.link, message._replace(touched=role.take_touched(), is_tight=self.replica.is_memory_tight)
            )
        self.effects.append(effect)

    def _fill(self, effect: Fill) -> None:
        if self._leading is not None:
            self._leading.fill()

    def _confirmed(self, effect: Confirmed) -> None:
        if self._leading is not None:
            self._leading.confirmed(effect.ticket)

    def _stop(self, effect: Stop) -> None:
        self.is_stopped = True
        self._leading = None
        self.effects.append(effect)
        self.replica.look(f"this server stops: {effect.text}")
