"""A model of the parts of an Apache ensemble that matter to a takeover: leader, logs and acknowledged txns.

The state is immutable, and each function returns the state after one event. As in Apache's servers:

- A leader commits what a quorum of voters has logged.
- The queue to each learner is FIFO, and also carries the replies to the learner's requests.
- A learner that joins is sent everything that its leader has proposed.
- A deposed leader continues until it notices.

Unlike in Apache's servers, a disk write is atomic, and so is an election together with the sync of its quorum.
"""

from typing import Any, Final, NamedTuple

from zkstore.model.zxid import make

NOBODY: Final = -1
BARRIER_REPLY: Final = 0
"""The reply to a barrier request. Other items from the leader are a proposal's zxid or a commit's negated zxid."""

BARRIER_REQUEST: Final = 0
"""A barrier request. Other items to the leader are acknowledged zxids."""


class OldVoter(NamedTuple):
    """One of Apache's voters.

    Attributes:
        log: the zxids of its txns.
        epoch: the newest epoch that it has accepted.
        leader: the voter that it follows: itself if it leads, and NOBODY while it is looking.
        is_alive: its process exists.
        is_frozen: its process is stopped, and can be continued.
    """

    log: tuple[int, ...] = ()
    epoch: int = 0
    leader: int = NOBODY
    is_alive: bool = True
    is_frozen: bool = False

    @property
    def runs(self) -> bool:
        """Whether its process is alive and not stopped."""
        return self.is_alive and not self.is_frozen


class LearnerLink(NamedTuple):
    """The connection between a leader and one learner.

    Attributes:
        leader: the leader, which leads `epoch`.
        down: proposals, commits and replies in flight to the learner.
        up: acks and requests in flight to the leader.
        acked: the last zxid that the leader knows the learner to have logged.
    """

    leader: int
    epoch: int
    down: tuple[int, ...] = ()
    up: tuple[int, ...] = ()
    acked: int = 0


class OldEnsemble(NamedTuple):
    """The whole Apache ensemble.

    Attributes:
        links: each learner's link, or None. The voters come first, then the non-voting servers.
        acknowledged: every txn that a client may have seen succeed.
    """

    voters: tuple[OldVoter, ...]
    links: tuple[LearnerLink | None, ...]
    acknowledged: frozenset[int] = frozenset()

    @property
    def quorum(self) -> int:
        """The number of voters in a majority."""
        return len(self.voters) // 2 + 1

    def leads(self, number: int) -> bool:
        """Return whether this voter is running and believes that it leads."""
        return self.voters[number].leader == number and self.voters[number].runs


def initial_ensemble(voters: int, learners: int) -> OldEnsemble:
    """Return an empty ensemble in which the last voter leads and all other servers have joined it."""
    old = elect(OldEnsemble((OldVoter(),) * voters, (None,) * (voters + learners)), tuple(range(voters)))
    for learner in range(voters, voters + learners):
        old = join(old, learner, voters - 1)
    return old


# --- a leader's work ------------------------------------------------------------------------------


def propose(old: OldEnsemble, leader: int) -> OldEnsemble:
    """Log a client's write at the leader, and send it to all of its learners."""
    voter = old.voters[leader]
    zxid = max(last_zxid(voter.log), make(voter.epoch, 0)) + 1
    links = tuple(
        link and (link._replace(down=(*link.down, zxid)) if link.leader == leader else link) for link in old.links
    )
    return _changed(old, leader, log=(*voter.log, zxid))._replace(links=links)


def hear(old: OldEnsemble, learner: int) -> OldEnsemble:
    """Deliver a learner's oldest message to its leader, which commits what a quorum has logged."""
    link = old.links[learner]
    assert link is not None
    message, up = link.up[0], link.up[1:]
    if message == BARRIER_REQUEST:
        return _linked(old, learner, link._replace(up=up, down=(*link.down, BARRIER_REPLY)))
    old = _linked(old, learner, link._replace(up=up, acked=message))
    acked = sorted(
        last_zxid(voter.log) if number == link.leader else each.acked if each and each.leader == link.leader else 0
        for number, (voter, each) in enumerate(zip(old.voters, old.links, strict=False))
    )
    return _commit(old, link.leader, acked[-old.quorum])


def _commit(old: OldEnsemble, leader: int, zxid: int) -> OldEnsemble:
    """Acknowledge everything up to `zxid`. Only observers are sent the commit; for voters it changes nothing here."""
    if zxid <= committed_zxid(old, leader):
        return old
    links = list(old.links)
    for learner, link in enumerate(links):
        if learner >= len(old.voters) and link is not None and link.leader == leader:
            links[learner] = link._replace(down=(*link.down, -zxid))
    done = {each for each in old.voters[leader].log if each <= zxid}
    return old._replace(acknowledged=old.acknowledged | done, links=tuple(links))


def committed_zxid(old: OldEnsemble, leader: int) -> int:
    """Return the newest acknowledged zxid in this leader's log."""
    return max(old.acknowledged.intersection(old.voters[leader].log), default=0)


# --- a learner's work -----------------------------------------------------------------------------


def take(old: OldEnsemble, learner: int) -> tuple[OldEnsemble, int]:
    """Deliver the leader's oldest message to a learner, and return it too. A voter logs and acks a proposal."""
    link = old.links[learner]
    assert link is not None
    message, down = link.down[0], link.down[1:]
    old = _linked(old, learner, link._replace(down=down))
    if learner < len(old.voters) and message != BARRIER_REPLY:
        old = send_to_leader(_changed(old, learner, log=(*old.voters[learner].log, message)), learner, message)
    return old, message


def send_to_leader(old: OldEnsemble, learner: int, message: int) -> OldEnsemble:
    """Queue an ack or a barrier request from a learner."""
    link = old.links[learner]
    assert link is not None
    return _linked(old, learner, link._replace(up=(*link.up, message)))


def join(old: OldEnsemble, learner: int, leader: int) -> OldEnsemble:
    """Connect a learner to a leader. A voter's log is replaced by the leader's."""
    voter = old.voters[leader]
    if learner < len(old.voters):
        old = _changed(old, learner, log=voter.log, epoch=voter.epoch, leader=leader)
    return _linked(old, learner, LearnerLink(leader, voter.epoch, acked=last_zxid(voter.log)))


def lose(old: OldEnsemble, learner: int) -> OldEnsemble:
    """Close a learner's connection, and lose the messages in flight."""
    old = _linked(old, learner, None)
    return _changed(old, learner, leader=NOBODY) if learner < len(old.voters) else old


# --- elections ------------------------------------------------------------------------------------


def elect(old: OldEnsemble, group: tuple[int, ...]) -> OldEnsemble:
    """Elect the voter with the newest log from `group`, a quorum of looking voters, and sync the others to it."""
    leader = max(group, key=lambda number: (old.voters[number].epoch, last_zxid(old.voters[number].log), number))
    epoch = max(old.voters[number].epoch for number in group) + 1
    old = _changed(old, leader, epoch=epoch, leader=leader)
    for number in group:
        if number != leader:
            old = join(old, number, leader)
    return old._replace(acknowledged=old.acknowledged | set(old.voters[leader].log))


def resign(old: OldEnsemble, leader: int) -> OldEnsemble:
    """Make a leader without a quorum step down and close its connections."""
    for learner, link in enumerate(old.links):
        if link is not None and link.leader == leader:
            old = lose(old, learner)
    return _changed(old, leader, leader=NOBODY)


# --- process control ------------------------------------------------------------------------------


def freeze(old: OldEnsemble, number: int) -> OldEnsemble:
    """Stop a voter, as with SIGSTOP."""
    return _changed(old, number, is_frozen=True)


def thaw(old: OldEnsemble, number: int) -> OldEnsemble:
    """Continue a voter, as with SIGCONT."""
    return _changed(old, number, is_frozen=False)


def kill(old: OldEnsemble, number: int) -> OldEnsemble:
    """Kill a voter, as with SIGKILL. Messages that it has already sent still arrive."""
    return _changed(old, number, is_alive=False, is_frozen=False, leader=NOBODY)


def start(old: OldEnsemble, number: int) -> OldEnsemble:
    """Restart a voter from its disk. It looks for a leader."""
    return _changed(lose(old, number), number, is_alive=True)


def last_zxid(log: tuple[int, ...]) -> int:
    """Return the last zxid of a log, or 0 if it is empty."""
    return log[-1] if log else 0


def _changed(old: OldEnsemble, number: int, **what: Any) -> OldEnsemble:
    voters = list(old.voters)
    voters[number] = voters[number]._replace(**what)
    return old._replace(voters=tuple(voters))


def _linked(old: OldEnsemble, learner: int, link: LearnerLink | None) -> OldEnsemble:
    links = list(old.links)
    links[learner] = link
    return old._replace(links=tuple(links))
