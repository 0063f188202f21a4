"""Apache's servers as far as a takeover meets them: who leads, what is in their logs, and what has been acknowledged.

A value: each function gives the state after one thing that happens. Kept as in Apache's servers are: a leader commits
what a quorum of voters has logged, the queue to each learner is first in, first out, and also answers its questions;
a learner that comes is sent all that its leader has proposed; one that was deposed goes on until it notices. Simpler
than there: an election and the synchronisation of its quorum happen at once, and so does writing to a disk.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from zkstore.model.zxid import make

NOBODY: Final = -1
ANSWER: Final = 0
"""In a queue from the leader, where a number is the zxid of a proposal, and minus the zxid that of a commit."""

QUESTION: Final = 0
"""In a queue to the leader, where a number is the zxid that is acknowledged."""


class OldVoter(NamedTuple):
    """One of Apache's voters.

    Attributes:
        log: the zxids of its txns.
        epoch: the newest that it has accepted.
        leader: whom it follows; itself where it leads, NOBODY while it looks for somebody.
        is_alive: its process is there.
        is_frozen: its process is stopped, and can be continued.
    """

    log: tuple[int, ...] = ()
    epoch: int = 0
    leader: int = NOBODY
    is_alive: bool = True
    is_frozen: bool = False

    @property
    def runs(self) -> bool:
        """Whether it can do anything."""
        return self.is_alive and not self.is_frozen


class LearnerLink(NamedTuple):
    """What is under way between a leader and one that learns from it.

    Attributes:
        leader: whom it leads to; `epoch` is the one it leads.
        down: proposals and answers; `up`: acknowledgements and questions.
        acked: up to which zxid the leader knows the learner's log to reach.
    """

    leader: int
    epoch: int
    down: tuple[int, ...] = ()
    up: tuple[int, ...] = ()
    acked: int = 0


class OldEnsemble(NamedTuple):
    """All of them.

    Attributes:
        links: that of each learner, None where it has none: first the voters', then those of servers without a vote.
        acknowledged: all txns that any client may have been told to be done.
    """

    voters: tuple[OldVoter, ...]
    links: tuple[LearnerLink | None, ...]
    acknowledged: frozenset[int] = frozenset()

    @property
    def quorum(self) -> int:
        """How many voters it takes."""
        return len(self.voters) // 2 + 1

    def leads(self, number: int) -> bool:
        """Whether this voter believes that it leads, and can act upon it."""
        return self.voters[number].leader == number and self.voters[number].runs


def beginning(voters: int, learners: int) -> OldEnsemble:
    """The last voter leads, everybody else has joined it, and nothing was written."""
    old = elect(OldEnsemble((OldVoter(),) * voters, (None,) * (voters + learners)), tuple(range(voters)))
    for learner in range(voters, voters + learners):
        old = join(old, learner, voters - 1)
    return old


# --- a leader's work ------------------------------------------------------------------------------


def propose(old: OldEnsemble, leader: int) -> OldEnsemble:
    """A client writes: the leader logs it, and sends it to all who learn from it."""
    voter = old.voters[leader]
    zxid = max(last_zxid(voter.log), make(voter.epoch, 0)) + 1
    links = tuple(
        link and (link._replace(down=(*link.down, zxid)) if link.leader == leader else link) for link in old.links
    )
    return _changed(old, leader, log=(*voter.log, zxid))._replace(links=links)


def hear(old: OldEnsemble, learner: int) -> OldEnsemble:
    """A leader takes the oldest thing that a learner has said, and commits what a quorum has logged."""
    link = old.links[learner]
    assert link is not None
    said, up = link.up[0], link.up[1:]
    if said == QUESTION:
        return _linked(old, learner, link._replace(up=up, down=(*link.down, ANSWER)))
    old = _linked(old, learner, link._replace(up=up, acked=said))
    acked = sorted(
        last_zxid(voter.log) if number == link.leader else each.acked if each and each.leader == link.leader else 0
        for number, (voter, each) in enumerate(zip(old.voters, old.links, strict=False))
    )
    return _commit(old, link.leader, acked[-old.quorum])


def _commit(old: OldEnsemble, leader: int, zxid: int) -> OldEnsemble:
    """All up to there is acknowledged. Observers are told; what voters make of it changes nothing."""
    if zxid <= committed_zxid(old, leader):
        return old
    links = list(old.links)
    for learner, link in enumerate(links):
        if learner >= len(old.voters) and link is not None and link.leader == leader:
            links[learner] = link._replace(down=(*link.down, -zxid))
    done = {each for each in old.voters[leader].log if each <= zxid}
    return old._replace(acknowledged=old.acknowledged | done, links=tuple(links))


def committed_zxid(old: OldEnsemble, leader: int) -> int:
    """The newest txn of this leader's log that is acknowledged."""
    return max(old.acknowledged.intersection(old.voters[leader].log), default=0)


# --- a learner's work -----------------------------------------------------------------------------


def take(old: OldEnsemble, learner: int) -> tuple[OldEnsemble, int]:
    """A learner takes the oldest thing that its leader has said, which is also given back. A voter logs it."""
    link = old.links[learner]
    assert link is not None
    said, down = link.down[0], link.down[1:]
    old = _linked(old, learner, link._replace(down=down))
    if learner < len(old.voters) and said != ANSWER:
        old = say(_changed(old, learner, log=(*old.voters[learner].log, said)), learner, said)
    return old, said


def say(old: OldEnsemble, learner: int, said: int) -> OldEnsemble:
    """A learner acknowledges a txn, or asks."""
    link = old.links[learner]
    assert link is not None
    return _linked(old, learner, link._replace(up=(*link.up, said)))


def join(old: OldEnsemble, learner: int, leader: int) -> OldEnsemble:
    """A learner comes to whom it takes for the leader, and gets its log: that of a voter is the same from then on."""
    voter = old.voters[leader]
    if learner < len(old.voters):
        old = _changed(old, learner, log=voter.log, epoch=voter.epoch, leader=leader)
    return _linked(old, learner, LearnerLink(leader, voter.epoch, acked=last_zxid(voter.log)))


def lose(old: OldEnsemble, learner: int) -> OldEnsemble:
    """A learner's connection ends, with all that was under way."""
    old = _linked(old, learner, None)
    return _changed(old, learner, leader=NOBODY) if learner < len(old.voters) else old


# --- who leads ------------------------------------------------------------------------------------


def elect(old: OldEnsemble, group: tuple[int, ...]) -> OldEnsemble:
    """These voters, a quorum that looks for a leader, take the one with the newest log, and have its log."""
    leader = max(group, key=lambda number: (old.voters[number].epoch, last_zxid(old.voters[number].log), number))
    epoch = max(old.voters[number].epoch for number in group) + 1
    old = _changed(old, leader, epoch=epoch, leader=leader)
    for number in group:
        if number != leader:
            old = join(old, number, leader)
    return old._replace(acknowledged=old.acknowledged | set(old.voters[leader].log))


def resign(old: OldEnsemble, leader: int) -> OldEnsemble:
    """A leader sees that it has no quorum, and ends all connections."""
    for learner, link in enumerate(old.links):
        if link is not None and link.leader == leader:
            old = lose(old, learner)
    return _changed(old, leader, leader=NOBODY)


# --- what is done to them -------------------------------------------------------------------------


def freeze(old: OldEnsemble, number: int) -> OldEnsemble:
    """SIGSTOP."""
    return _changed(old, number, is_frozen=True)


def thaw(old: OldEnsemble, number: int) -> OldEnsemble:
    """SIGCONT."""
    return _changed(old, number, is_frozen=False)


def kill(old: OldEnsemble, number: int) -> OldEnsemble:
    """SIGKILL: what it had sent still arrives."""
    return _changed(old, number, is_alive=False, is_frozen=False, leader=NOBODY)


def start(old: OldEnsemble, number: int) -> OldEnsemble:
    """A process with what the last one had on disk; it looks for a leader."""
    return _changed(lose(old, number), number, is_alive=True)


def last_zxid(log: tuple[int, ...]) -> int:
    """Of a log; 0 where it is empty."""
    return log[-1] if log else 0


def _changed(old: OldEnsemble, number: int, **what: Any) -> OldEnsemble:
    voters = list(old.voters)
    voters[number] = voters[number]._replace(**what)
    return old._replace(voters=tuple(voters))


def _linked(old: OldEnsemble, learner: int, link: LearnerLink | None) -> OldEnsemble:
    links = list(old.links)
    links[learner] = link
    return old._replace(links=tuple(links))
