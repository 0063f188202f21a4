"""One server's replica of the state: the tree, what has been learned and awaits its commit, and its clients.

What is the same on every server stands here; what differs is in `role`: the leader makes segments of
what clients ask for, a learner forwards it and learns the segments. Either way they await their commit in one queue,
and are applied, and answered, by the same code (`commit`).

    expect() or learn()    a segment, of which nothing has happened yet
    commit_to(zxid)        a quorum has all up to there: apply it, watch events, answers
    drop_after(zxid)       segments after that zxid will never be committed
    settle()               after each event from outside: go on with what clients sent and what had to wait

The server sets `now_ms` (a clock that does not jump, for sessions and latencies) and `time_ms` (wall clock, for
txns) before each turn, and calls `tick` now and then.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Final, cast

from zkstore import limits
from zkstore.errors import InvariantError, ProtocolError
from zkstore.model.sessions import SessionTracker
from zkstore.model.tree import Tree, sum_up
from zkstore.model.txns import Txn
from zkstore.replica import compiled
from zkstore.replica.clients import answers, connecting, newcomers, requests
from zkstore.replica.clients.request_throttle import RequestThrottle
from zkstore.replica.commit import Commits
from zkstore.replica.conversation import Conversation
from zkstore.replica.leading.leader import Leading
from zkstore.replica.leading.reconfig import Reconfiguration
from zkstore.replica.learning import Learning
from zkstore.replica.read_only import PATIENCE_MS, ReadOnly
from zkstore.replica.role import ALONE, Claim, Idle, OtherServers
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConversationState
from zkstore.wire import segment as segments
from zkstore.wire.segment import Segment
from zkstore.zab.membership import Membership

_SIZE: Final = attrgetter("size")
_DIGESTS_KEPT: Final = 1024
_SERVING: Final = ConversationState.SERVING  # Python 3.11 is slow to find an enum's members.


class Replica(ReplicaState):
    """One server's state, and what happens to it."""

    __slots__ = (
        "_answers_early", "_commits", "_has_tree", "_idle_since_ms", "_recent", "_serve", "_serve_all", "_throttle",
    )  # fmt: skip

    def __init__(
        self,
        tree: Tree,
        settings: ReplicaSettings,
        *,
        now_ms: int,
        time_ms: int,
        last_crc: int,
        make_password: Callable[[], bytes],
    ) -> None:
        """Start from a recovered tree, idle; `last_crc` is of the segment that it ends with, 0 if there is none."""
        super().__init__(tree, settings, now_ms=now_ms, time_ms=time_ms, last_crc=last_crc, make_password=make_password)
        self._throttle = None if settings.requests is None else RequestThrottle(self, settings.requests)
        self._serve = requests.serve if self._throttle is None else self._throttle.serve
        sees_each = self._throttle is not None or settings.refuses_early
        self._serve_all = None if self.passes is None or sees_each else self.passes.serve_all
        self._idle_since_ms = now_ms
        self._answers_early = False

    def _set_tree(self, tree: Tree, crc: int) -> None:
        super()._set_tree(tree, crc)
        self._has_tree = True
        self._recent: deque[tuple[int, int]] = deque([(tree.zxid, tree.digest)], maxlen=_DIGESTS_KEPT)
        self._commits = Commits(self)

    # --- roles ------------------------------------------------------------------------------------

    def lead(self, epoch: int = 0, ensemble: OtherServers = ALONE, members: Membership | None = None) -> Leading:
        """All that was learned is committed: propose. `epoch` 0 and no members are those of a server alone."""
        assert not self._pending, "a leader begins with what is committed"
        self._end_read_only()
        self.local.restart(self.now_ms)
        reconfiguration = Reconfiguration(self, ensemble, members)
        self.epoch_zxid = epoch << 32
        # An ensemble's leader tells its learners first, so that the writer seldom finds them behind.
        self._answers_early = members is None
        self.role = leading = Leading(self, epoch, ensemble, reconfiguration)
        newcomers.go_on(self)
        return leading

    def follow(self, ensemble: OtherServers, link: int, epoch: int = 0) -> Learning:
        """In step with the leader of `epoch` at the other end of the link."""
        self._end_read_only()
        self.local.restart(self.now_ms)
        self.epoch_zxid = epoch << 32
        self._answers_early = True
        self.role = learning = Learning(self, ensemble, link)
        newcomers.go_on(self)
        return learning

    def look(self, reason: str, *, expects_leader: bool = False) -> None:
        """Neither: end every conversation that has a session, and those that want one, too, unless this server soon
        `expects_leader`. What was learned may yet be committed.

        A server in read-only mode stays in it: it has no leader, as before.
        """
        if not self.role.is_read_only:
            newcomers.expect_leader(self, expects_leader or self.held is not None)
            self._serve_nobody(reason)

    def part(self, is_parting: bool) -> None:
        """Whether this server is about to be in another ensemble: a client that asks for a session meanwhile waits, at
        most a tick from the last call, so that it need not connect twice."""
        newcomers.part(self, is_parting)

    def _serve_nobody(self, reason: str) -> None:
        self.role = Idle(reason)
        self.epoch_zxid = 0
        self._idle_since_ms = self.now_ms
        stay = self.newcomers if newcomers.are_held(self) else {}
        ended = [each for each in self.conversations if each.state != ConversationState.GREETING and each not in stay]
        for conversation in ended:
            conversation.end(None)
        if ended:
            self.notice(f"{len(ended)} clients' connections closed: {reason}")
        for _, proposals in self._pending:
            for proposal in proposals:
                proposal.conversation = None
                proposal.size = 0
        self.outstanding.clear()
        self.outstanding_bytes = 0
        self.syncs.waiting.clear()
        self.joined.clear()
        self.tracker = SessionTracker(self.settings.tick_ms)

    def rely_on_tree(self, has_tree: bool) -> None:
        """Whether the tree may be read. The server empties it where the leader's tree does not fit beside it."""
        self._has_tree = has_tree
        if not has_tree:
            self._end_read_only()

    def _end_read_only(self) -> None:
        if self.role.is_read_only:
            self._serve_nobody("read-only mode ends")

    def tick(self) -> None:
        """Do what is due by `now_ms`."""
        self.role.tick()
        newcomers.give_up(self)
        self.mirrors.tick()
        if self.local and self.role.is_serving:
            connecting.expire_local(self)
        self.settle()
        if self.settings.read_only_mode and type(self.role) is Idle and self._has_tree:
            idle_ms = self.now_ms - self._idle_since_ms
            if idle_ms >= max(PATIENCE_MS, self.settings.tick_ms):
                self.local.restart(self.now_ms)
                self.role = ReadOnly(self, self.role.reason)
                self.notice(f"no leader for {idle_ms} ms: read-only mode begins")

    def postpone(self, by_ms: int) -> None:
        """The server itself stood still for so long and heard nobody: sessions get this much longer."""
        self.tracker.postpone(by_ms)
        self.local.tracker.postpone(by_ms)

    # --- clients ----------------------------------------------------------------------------------

    def converse(self, peer: tuple[str, int], fixed_bytes: int = limits.CONNECTION_BYTES) -> Conversation:
        """A client has connected from `peer`. Its connection takes `fixed_bytes` of memory while it is idle."""
        conversation = Conversation(peer, self.ready, self.leave, self.time_ms, self.memory, fixed_bytes)
        self.conversations[conversation] = None
        self.memory.enter(conversation)
        return conversation

    def receive(self, conversation: Conversation, data: bytes) -> None:
        """Take what a client sent; b"" to go on with what was left while the conversation was blocked.

        Raises nothing: a client's fault ends the conversation, with the reason in `end_reason`.
        """
        if self._serve_all is None or self.outstanding_bytes > self.outstanding_bytes_max:
            requests.receive(self, conversation, data, self._serve)
        else:
            self._serve_all(self, ((conversation, data),), self._receive)

    def receive_all(self, arrivals: Iterable[tuple[Conversation, bytes]]) -> None:
        """`receive` for several clients. Most have their session and no bytes left over, and go straight to `serve`."""
        if self._serve_all is not None and self.outstanding_bytes <= self.outstanding_bytes_max:
            self._serve_all(self, arrivals, self._receive)
            return
        serve = self._serve
        for conversation, data in arrivals:
            if conversation.inbox or conversation.state is not _SERVING:
                self._receive(conversation, data)
                continue
            try:
                serve(self, conversation, data)
            except ProtocolError as error:
                conversation.end(str(error))

    def _receive(self, conversation: Conversation, data: bytes) -> None:
        requests.receive(self, conversation, data, self._serve)

    def is_blocked(self, conversation: Conversation) -> bool:
        """Whether a client's bytes should stay in the socket until answers have gone out."""
        return requests.is_blocked(self, conversation)

    def settle(self) -> None:
        """Something has happened: let in requests that waited for others, and go on with what clients sent after their
        ConnectRequest. To be called after each event that is no client's."""
        if self._throttle is not None:
            self._throttle.advance()
        if self.stalled and self.outstanding_bytes <= self.outstanding_bytes_max:
            self.ready.update(self.stalled)  # The socket's owner sees that they may go on.
            self.stalled.clear()
        while self.joined:
            conversation, _ = self.joined.popitem()
            if conversation.has_input:
                self.receive(conversation, b"")

    # --- segments ---------------------------------------------------------------------------------

    def learn(self, segment: Segment, claims: tuple[Claim, ...] = ()) -> list[Txn]:
        """A segment from the leader, or from the log: it follows what was learned before; gives its txns.

        Raises InvariantError and DamageError where it does not, or cannot be understood.
        """
        if (segment.prev_zxid, segment.prev_crc) != (self.learned_zxid, self.learned_crc):
            raise InvariantError(
                "I8",
                segment.first_zxid,
                f"the segment continues {segment.prev_zxid:#x}, crc {segment.prev_crc:08x}; what was learned ends at"
                f" {self.learned_zxid:#x}, crc {self.learned_crc:08x}",
            )
        txns = segments.txns(segment)
        if self.role.is_serving:  # What it catches up with is older.
            self.figures.note_learned(len(txns), self.time_ms - txns[-1].time_ms)
        self.expect(segment, self.role.claim(txns, claims))
        return txns

    def drop_after(self, zxid: int) -> None:
        """What was learned after `zxid`, the end of a segment, was never committed."""
        if zxid < self.tree.zxid:
            raise InvariantError("I14", self.tree.zxid, f"committed, and to be cut off at {zxid:#x}")
        while self._pending and self._pending[-1][0].last_zxid > zxid:
            _, proposals = self._pending.pop()
            self.pending_count -= len(proposals)
        self._end_at_last()

    def replace(self, tree: Tree, crc: int) -> None:
        """Another tree takes the place of all that is here: a snapshot, which ends with a segment of that CRC."""
        self._end_read_only()
        assert not self.role.is_serving, "the tree is replaced under clients' feet"
        self._pending.clear()
        self.pending_count = 0
        self._set_tree(tree, crc)

    def commit_to(self, zxid: int) -> None:
        """Everything up to `zxid`, which ends a segment, is on a quorum's disks: apply it and answer.

        Raises InvariantError where the digest that a segment names is not this tree's.
        """
        tree, pending, syncs, recent = self.tree, self._pending, self.syncs, self._recent
        commits, witness, mirrors = self._commits, self.witness, self.mirrors
        while pending and pending[0][0].last_zxid <= zxid:
            segment, proposals = pending[0]
            while recent[0][0] < segment.digest_zxid and len(recent) > 1:
                recent.popleft()  # Segments name later and later ends.
            if recent[0][0] == segment.digest_zxid and recent[0][1] != segment.digest:
                text = f"the tree's digest is {recent[0][1]:016x}, the leader's was {segment.digest:016x}"
                raise InvariantError("I15", segment.digest_zxid, text)
            pending.popleft()
            self.pending_count -= len(proposals)
            self.outstanding_bytes -= sum(map(_SIZE, proposals))
            self.applied_crc = segment.crc
            if self.audit is not None:
                self.audit(proposals)
            tells_each = mirrors.announce(segment, proposals) if mirrors.feeds else False
            if syncs.waiting or witness is not None or tells_each:
                for number, proposal in enumerate(proposals, segment.first_zxid):
                    syncs.answer_before(number)
                    if isinstance(proposal.conversation, Conversation):
                        answers.answer_syncs(self, proposal.conversation)
                    opened = mirrors.before(number, proposal.txn) if tells_each else None
                    if witness is None:
                        commits.commit(proposal, number)
                    else:
                        txn = cast("Txn", proposal.txn)  # Bare fields are made by leaders only.
                        witness.before(txn)
                        commits.commit(proposal, number)
                        witness.after(number, txn)
                    if opened:
                        mirrors.after(opened)
                if tells_each:
                    mirrors.finish()
            else:
                commits.commit_all(proposals, segment.first_zxid)
            if len(self.ready) == 1 and self._answers_early and self.send_early is not None:
                self.send_early()  # The client need not wait for the rest. Several would keep the server busy anyway.
            if self.role.is_serving:
                self.figures.note_committed(
                    len(proposals),
                    self.time_ms - proposals[0].txn[3],
                    self.time_ms - proposals[-1].txn[3],
                    leads=type(self.role) is Leading,
                )
            tree.seal(sum_up if self.passes is None else self.passes.sum_up)
            recent.append((tree.zxid, tree.digest))
            if tree.zxid >= self._digest_due_zxid:
                self._keep_digest()
        if syncs.waiting:
            syncs.answer_due(tree.zxid)
        assert pending or not len(self.outstanding) or self.role.open_count, "prospects outlive what they were made of"


compiled.bind(Replica)
