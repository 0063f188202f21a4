"""Fast leader election. Its result is only a hint that speeds up consensus; safety never depends on it.

A *looking* server, which has no leader, sends its vote to all voters. It first votes for itself, then switches to any
better candidate. Candidates are compared by adopted epoch, then by last zxid, then by id. Within a round a server's
vote only improves, so votes may be lost, duplicated, reordered or delayed. The best vote from each sender counts, and
all connected servers converge on one candidate.

For example, servers 1 and 2 have both adopted epoch 4, but the log of server 1 is one txn longer. Each votes for
itself. Server 2 receives the better vote, and switches to server 1. That makes two of three voters, so both wait
`finalize_ms` in case server 3 has a still better log, and then decide.

During a reconfiguration, servers disagree about who the voters are. A server counts only votes from voters that it
knows, but accepts any candidate: a server with a better log has the newer configuration, and discovery checks again. A
server that believes it is not a voter still votes, though never for itself, because servers with a newer configuration
may need its vote.

The votes of the current round are kept apart from the reports of servers that already have a leader (ZOOKEEPER-3537).
Those reports are compared only by leader and epoch, because their rounds and zxids come from earlier elections
(ZOOKEEPER-1732, 1805, 1818).

In a partial partition, votes spread through servers that reach both sides, and may elect a server that most cannot
reach. So after a while, a server that has not heard from a quorum withdraws its candidacy, and believes a server that
claims to lead even if no quorum confirms it.
"""

from collections.abc import Iterable, Set
from typing import Final, NamedTuple

from zkstore.consensus.effects import Gossip
from zkstore.consensus.membership import Membership
from zkstore.consensus.quorums import Joint, Quorums
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, OBSERVING, VOTE, Vote

ROUND_MAX: Final = 1 << 60
"""Votes with a higher round are ignored. Otherwise one bad message could exhaust the round numbers."""


_OVERDUE_FACTOR: Final = 8
"""An election is overdue once the resend interval has grown by this factor: the vote was sent four times in vain."""

NON_VOTERS_MAX: Final = 64
"""The most non-voters that get our votes. They may be voters in a newer configuration, which adds only a few."""


class Candidate(NamedTuple):
    """A possible leader. The greater tuple is the better one. The zxid is the end of its log on disk."""

    adopted_epoch: int
    last_zxid: int
    leader: int


NOBODY: Final = Candidate(adopted_epoch=-1, last_zxid=0, leader=0)
"""The vote of a server that cannot be a candidate and knows of no other. A negative epoch identifies it."""


class ElectionSettings(NamedTuple):
    """The timing of an election, in milliseconds.

    Attributes:
        finalize_ms: How long to wait for the remaining voters once a quorum agrees.
        resend_min_ms, resend_max_ms: The bounds of the interval for resending a vote, which doubles each time.
    """

    finalize_ms: int = 100
    resend_min_ms: int = 200
    resend_max_ms: int = 2_000


class Decision(NamedTuple):
    """The elected leader, which may be this server, and a reason for the diagnostic log."""

    leader: int
    reason: str


class FastLeaderElection:
    """One server's election state, like ZooKeeper's FastLeaderElection.

    Call `configure` and `start`, then `receive_vote` and `tick` until there is a `decision`. Keep calling
    `receive_vote` afterwards, so that looking servers get replies. The owner sends the votes in `gossip` and clears the
    list.

    Attributes:
        state: The state that this server reports in its votes. It is LOOKING until the decision.
        round: The number of this election. Servers that agree have the same round.
    """

    def __init__(self, server_id: int, settings: ElectionSettings) -> None:
        self.server_id = server_id
        self.gossip: list[Gossip] = []
        self.decision: Decision | None = None
        self.state = LOOKING
        self.round = 0
        self._settings = settings
        self._quorums: Quorums
        self._voters: frozenset[int] = frozenset()
        self._observers: frozenset[int] = frozenset()
        self._config_version = 0
        self._choice = NOBODY  # the candidate with which this server begins a round
        self._vote = NOBODY  # the best candidate of this round so far
        # Each voter's candidate in this round.
        self._votes: dict[int, Candidate] = {}
        # The reports of voters that are not looking. After the decision, it holds every voter's latest vote.
        self._settled: dict[int, Vote] = {}
        # Servers that are not voters here. They may be voters in a newer configuration, so they get our votes.
        self._non_voters: set[int] = set()
        # Non-voters that vote for themselves. They have a newer configuration, so our list of voters is incomplete.
        self._contenders: set[int] = set()
        # The last reply to each server, so that two servers that disagree do not reply to each other forever.
        self._last_replies: dict[int, tuple[Vote, Vote]] = {}
        self._gone: set[int] = set()  # the voters whose votes are not awaited, see `start`
        self._heard: set[int] = set()
        self._is_established = self._is_cut_off = self._has_just_started = False
        self._resend_ms = 0
        self._resend_due_ms: int | None = None  # None outside an election
        self._finalize_due_ms: int | None = None  # None unless a quorum agrees, and the other votes are awaited

    @property
    def next_due_ms(self) -> int | None:
        """When `tick` must be called next, or None if no timer is running."""
        dues = [due for due in (self._resend_due_ms, self._finalize_due_ms) if due is not None]
        return min(dues, default=None)

    # --- calls from the owner ---------------------------------------------------------------------

    def configure(self, current: Membership, pending: Membership | None = None) -> None:
        """Set the voters. Call this before `start`, and whenever they change.

        While a change is pending, quorums of both configurations are needed.
        """
        self._quorums = Joint(current.quorums, pending.quorums) if pending else current.quorums
        self._voters = self._quorums.voters
        members = self._voters | current.observers | (pending.observers if pending else frozenset())
        self._observers = members - self._voters
        self._config_version = current.version
        self._non_voters.clear()
        self._contenders.clear()
        if self.state == LOOKING:
            self._votes = {sender: vote for sender, vote in self._votes.items() if sender in self._voters}
            self._finalize_due_ms = None

    def start(
        self,
        running_ms: int,
        adopted_epoch: int,
        last_zxid: int,
        *,
        may_stand: bool = True,
        first_choice: int | None = None,
        gone: Set[int] = frozenset(),
    ) -> None:
        """Start looking for a leader in a new round.

        Args:
            adopted_epoch, last_zxid: The values on this server's disk.
            may_stand: False if the server must not lead. It then votes only for others.
            first_choice: The server to vote for instead of this one, as named by a leader that is handing over.
            gone: Servers whose connection just broke. Their votes are not awaited unless they are heard from again.
        """
        self.round += 1
        self.state = LOOKING
        self.decision = None
        self._has_just_started = self._is_established = self._is_cut_off = False
        self._votes.clear()
        self._settled.clear()
        self._last_replies.clear()
        self._gone = set(gone)
        self._heard = {self.server_id}
        self._finalize_due_ms = None

        choice = self.server_id
        if first_choice is not None and self._may_lead(first_choice):
            choice = first_choice
        is_eligible = (choice != self.server_id or may_stand) and self._may_lead(choice)
        self._choice = Candidate(adopted_epoch, last_zxid, choice) if is_eligible and self._is_voter else NOBODY
        self._vote_for(self._choice)
        self._resend_ms = self._settings.resend_min_ms
        self._resend_due_ms = running_ms + self._staggered(self._resend_ms)
        self._count(running_ms)

    def receive_vote(self, vote: Vote, running_ms: int) -> str | None:
        """Process a vote. If it is invalid, return the reason for the diagnostic log."""
        if vote.sender == self.server_id:
            return "another server sends votes with this server's id; give each its own (myid)"
        if vote.round > ROUND_MAX:
            return f"server {vote.sender} names the impossible round {vote.round}; the vote is not counted"
        if self.state != LOOKING:
            if vote.sender in self._voters or (self.decision and vote.sender == self.decision.leader):
                self._settled[vote.sender] = vote
            if vote.state == LOOKING:
                self._send_vote([vote.sender])
        elif vote.sender in self._voters:
            self._gone.discard(vote.sender)
            self._heard.add(vote.sender)
            self._receive_from_voter(vote, running_ms)
            self._resume_candidacy(running_ms)
        elif vote.sender in self._non_voters or len(self._non_voters) < NON_VOTERS_MAX:
            self._receive_from_non_voter(vote, running_ms)
        return None

    def tick(self, running_ms: int, awaited: Set[int] = frozenset()) -> None:
        """Run the timers that are due. If only a quorum agrees, the decision waits for the `awaited` voters' votes."""
        if self._finalize_due_ms is not None and running_ms >= self._finalize_due_ms and awaited <= self._heard:
            self._decide(self._vote, f"a quorum agrees in round {self.round}")
        elif self._resend_due_ms is not None and running_ms >= self._resend_due_ms:
            self._send_vote(self._voters | self._non_voters)
            self._resend_ms = min(self._resend_ms * 2, self._settings.resend_max_ms)
            self._resend_due_ms = running_ms + self._staggered(self._resend_ms)
            if self._is_late:
                self._handle_overdue()

    def follow(self, leading: Vote) -> None:
        """Accept the sender of this vote as the leader. This server need not have taken part in the election."""
        self._has_just_started = self.round <= 1 and self.decision is None
        self.round = min(leading.round, ROUND_MAX)
        self._is_established = False
        self._decide(Candidate(leading.adopted_epoch, leading.last_zxid, leading.leader), "it is already leading")

    def establish(self, epoch: int) -> None:
        """Record that the elected leader has established `epoch`, and that this server leads it or is in sync.

        All servers, including observers, are notified at once, because looking servers are waiting for this.
        """
        assert self.decision is not None, "a server that looks is not established"
        self._is_established = True
        # Receivers recognise the vote for an established leader by the zxid 0.
        self._vote = Candidate(epoch, last_zxid=0, leader=self.decision.leader)
        self._send_vote(self._voters | self._observers)

    def repeat_vote(self, server_ids: Iterable[int]) -> None:
        """Send the current vote to these servers."""
        self._send_vote(server_ids)

    def abstain(self, server_id: int, in_round: int = 0) -> None:
        """Send a server a vote for nobody. In round 0 it changes nothing; in a new round it withdraws the last vote."""
        vote = Vote(
            VOTE,
            self.server_id,
            LOOKING,
            in_round,
            NOBODY.leader,
            NOBODY.adopted_epoch,
            NOBODY.last_zxid,
            self._config_version,
        )
        self.gossip.append(Gossip(server_id, vote))

    def failure_reason(self) -> str | None:
        """Return why the elected leader can no longer establish itself, or None. Call this after `receive_vote`.

        If the leader or a supporter is looking in a later round, or has another leader, it has changed its vote.
        Waiting for the timeout instead would cost seconds (ZOOKEEPER-3109).
        """
        if self.decision is None or self._is_established:
            return None
        turned = {sender for sender, vote in self._settled.items() if self._has_changed_vote(vote)}
        if self.state != LEADING:
            return f"server {self.decision.leader} does not lead" if self.decision.leader in turned else None
        if self._quorums.has_quorum(self._voters - turned):
            return None
        return f"these servers no longer vote for this one: {', '.join(map(str, sorted(turned)))}"

    # --- this round -------------------------------------------------------------------------------

    def _receive_from_voter(self, vote: Vote, running_ms: int) -> None:
        """Process a vote from a voter, or from a server with a newer configuration."""
        if vote.state == LOOKING:
            self._receive_looking(vote, running_ms)
        else:
            # This includes observers, whose role may have changed in a reconfiguration that we have not seen.
            self._receive_settled(vote, running_ms)

    def _receive_from_non_voter(self, vote: Vote, running_ms: int) -> None:
        """Process a vote from a server that is not a voter in our configuration, but may be one in its own."""
        self._non_voters.add(vote.sender)
        if vote.config_version > self._config_version:
            self._receive_from_voter(vote, running_ms)
        elif vote.state == LEADING:
            self._receive_settled(vote, running_ms)
        elif vote.state == LOOKING and self._is_voter:
            if vote.leader == vote.sender and vote.adopted_epoch >= 0:
                self._contenders.add(vote.sender)
            self._reply_once(vote)

    def _receive_looking(self, vote: Vote, running_ms: int) -> None:
        settled = self._settled.get(vote.sender)
        if settled is not None and settled.round != vote.round:
            # The sender is looking again. A vote of the same round would merely have arrived out of order.
            del self._settled[vote.sender]
        proposed = self._candidate(vote)
        if vote.round < self.round:
            self._reply_once(vote)
            return
        if vote.round > self.round:
            self.round = vote.round
            self._votes.clear()
            self._vote_for(proposed if self._is_cut_off else max(self._choice, proposed))
        elif proposed < self._vote:
            self._reply_once(vote)
        self._record_vote(vote.sender, proposed, running_ms)

    def _record_vote(self, sender: int, proposed: Candidate, running_ms: int) -> None:
        """Record a voter's candidate in this round."""
        if proposed > self._vote:
            self._vote_for(proposed)
        self._votes[sender] = max(self._votes.get(sender, NOBODY), proposed)
        self._count(running_ms)

    def _count(self, running_ms: int) -> None:
        """End the round at once if all voters agree, or after `finalize_ms` if only a quorum does."""
        leader = self._vote.leader
        supporters = {s for s, proposed in self._votes.items() if proposed.leader == leader and proposed != NOBODY}
        if not self._quorums.has_quorum(supporters):
            self._finalize_due_ms = None
        elif supporters >= self._voters - self._gone and not self._contenders:
            self._decide(self._vote, f"all voters agree in round {self.round}")
        elif self._finalize_due_ms is None:
            self._finalize_due_ms = running_ms + self._settings.finalize_ms

    def _vote_for(self, candidate: Candidate) -> None:
        self._vote = candidate
        self._finalize_due_ms = None
        if self._is_voter:
            self._votes[self.server_id] = candidate
        self._send_vote(self._voters | self._non_voters)

    # --- partial partitions -----------------------------------------------------------------------

    @property
    def _is_late(self) -> bool:
        """Whether this server has been looking for a long time."""
        return self._resend_ms >= min(_OVERDUE_FACTOR * self._settings.resend_min_ms, self._settings.resend_max_ms)

    def _handle_overdue(self) -> None:
        """Follow any server that claims to lead, or else withdraw the candidacy if no quorum is reachable.

        Withdrawing needs a new round, because unreachable servers may already hold this server's vote for itself.
        """
        self._consider_all()
        if self.state == LOOKING and not self._is_cut_off and not self._quorums.has_quorum(self._heard):
            self._is_cut_off = True
            if self._choice != NOBODY:
                self.round += 1
                self._votes.clear()
                self._vote_for(NOBODY)

    def _resume_candidacy(self, running_ms: int) -> None:
        """Become a candidate again once a quorum is reachable."""
        if self._is_cut_off and self.state == LOOKING and self._quorums.has_quorum(self._heard):
            self._is_cut_off = False
            if self._choice > self._vote:
                self._vote_for(self._choice)
                self._count(running_ms)

    # --- servers with a leader --------------------------------------------------------------------

    def _receive_settled(self, vote: Vote, running_ms: int) -> None:
        """Process the report of a server that has already chosen a leader."""
        if vote.sender in self._voters and self._is_unknown(vote.leader) and len(self._non_voters) < NON_VOTERS_MAX:
            # The leader is not in our configuration, so it does not know yet that this server is looking.
            self._non_voters.add(vote.leader)
            self._send_vote([vote.leader])
        known = self._settled.get(vote.sender)
        is_outdated = known is not None and _is_same_choice(known, vote) and known.adopted_epoch > vote.adopted_epoch
        if not is_outdated:
            self._settled[vote.sender] = vote
        self._consider_all()
        if self.state == LOOKING and vote.sender in self._voters and vote.round == self.round:
            self._record_vote(vote.sender, self._candidate(vote), running_ms)

    def _consider_all(self) -> None:
        for leading in list(self._settled.values()):
            if leading.state == LEADING and leading.sender == leading.leader != self.server_id:
                self._consider(leading)

    def _consider(self, leading: Vote) -> None:
        """Accept a server's claim to lead if a quorum, counting this server, supports it.

        Also accept it if the claimant has a newer configuration, because the voters known here may all be gone, or if
        the election is overdue, because the claimant's followers may be unreachable.
        """
        claim = (leading.leader, leading.adopted_epoch)
        if self.state != LOOKING or leading.adopted_epoch < 0:
            return
        supporters = {sender for sender, vote in self._settled.items() if (vote.leader, vote.adopted_epoch) == claim}
        supporters |= {self.server_id} & self._voters
        knows_better = leading.config_version > self._config_version
        if self._quorums.has_quorum(supporters) or knows_better or self._is_late:
            # Follow even a leader without weight in our configuration. Its followers use one that we have not seen.
            self.follow(leading)

    def _has_changed_vote(self, vote: Vote) -> bool:
        """Return whether the sender of this vote has stopped supporting the elected leader."""
        assert self.decision is not None
        if vote.state == LOOKING:
            # Votes only improve within a round, so a better vote was sent after our decision.
            return vote.round > self.round or (vote.round == self.round and self._candidate(vote) > self._vote)
        return vote.leader != self.decision.leader and vote.round >= self.round

    # --- sending votes ----------------------------------------------------------------------------

    def _decide(self, candidate: Candidate, reason: str) -> None:
        self._vote = candidate
        self.decision = Decision(candidate.leader, reason)
        if candidate.leader == self.server_id:
            self.state = LEADING
        else:
            self.state = FOLLOWING if self._is_voter else OBSERVING
        self._settled.clear()
        self._finalize_due_ms = self._resend_due_ms = None
        self._send_vote(self._voters | self._non_voters)

    def _reply_once(self, vote: Vote) -> None:
        """Send our vote once to a server that is behind. If it repeats its vote, our periodic resend answers it."""
        reply = (vote, self._own_vote())
        if self._last_replies.get(vote.sender) != reply:
            self._last_replies[vote.sender] = reply
            self._send_vote([vote.sender])

    def _send_vote(self, server_ids: Iterable[int]) -> None:
        vote = self._own_vote()
        self.gossip += [Gossip(to, vote) for to in sorted(server_ids) if to != self.server_id]

    def _own_vote(self) -> Vote:
        return Vote(
            VOTE,
            self.server_id,
            self.state,
            # Round 1 tells the receiver's `suspicion` that this process has just started. Keep reporting that round,
            # because some servers never get this process's first vote.
            1 if self._has_just_started else self.round,
            self._vote.leader,
            self._vote.adopted_epoch,
            self._vote.last_zxid,
            self._config_version,
        )

    def _candidate(self, vote: Vote) -> Candidate:
        """Return a vote's candidate.

        A candidate that cannot lead in our configuration is accepted too, because it has a newer configuration.
        """
        if vote.adopted_epoch < 0:
            return NOBODY
        return Candidate(vote.adopted_epoch, vote.last_zxid, vote.leader)

    def _is_unknown(self, server_id: int) -> bool:
        return server_id not in self._voters and server_id not in self._non_voters and server_id != self.server_id

    def _may_lead(self, server_id: int) -> bool:
        return server_id in self._voters and self._quorums.weight(server_id) > 0

    @property
    def _is_voter(self) -> bool:
        return self.server_id in self._voters

    def _staggered(self, interval_ms: int) -> int:
        """Add 0 to 7 sixteenths to the interval, by server id, so that servers started together drift apart."""
        return interval_ms + interval_ms * (self.server_id % 8) // 16


def _is_same_choice(one: Vote, other: Vote) -> bool:
    return (one.round, one.leader) == (other.round, other.leader)
