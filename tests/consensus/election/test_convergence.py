"""A bad network only delays an election."""

import random
from dataclasses import dataclass, field

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.consensus.election.voting import SETTINGS, members
from tests.trials import trials
from zkstore.consensus.election import FastLeaderElection
from zkstore.consensus.membership import Membership
from zkstore.protocol.messages import Vote

STEP_MS = 20
PATIENCE_MS = 600


@dataclass
class Host:
    """One server: its election, and a minimal model of the role that follows it."""

    election: FastLeaderElection
    position: tuple[int, int]
    waiting_since_ms: int = 0
    epoch: int | None = None

    def look(self, now_ms: int) -> None:
        self.epoch, self.waiting_since_ms = None, now_ms
        self.election.start(now_ms, *self.position)

    @property
    def leader(self) -> int | None:
        return self.election.decision.leader if self.election.decision else None


@dataclass
class Net:
    """Servers and their gossip, which is dropped, duplicated and delayed while the network is bad."""

    config: Membership
    dice: random.Random
    hosts: dict[int, Host] = field(default_factory=dict)
    now_ms: int = 0
    is_well: bool = False
    sent: list[tuple[int, int, Vote]] = field(default_factory=list)
    epochs: int = 10

    def boot(self, server_id: int, position: tuple[int, int]) -> None:
        host = self.hosts[server_id] = Host(FastLeaderElection(server_id, SETTINGS), position)
        host.election.configure(self.config)
        host.look(self.now_ms)

    def step(self) -> None:
        self.now_ms += STEP_MS
        due = [item for item in self.sent if item[0] <= self.now_ms]
        self.sent = [item for item in self.sent if item[0] > self.now_ms]
        self.dice.shuffle(due)
        for _, to, what in due:
            self.hosts[to].election.receive_vote(what, self.now_ms)
        for host in self.hosts.values():
            host.election.tick(self.now_ms)
            self._afterwards(host)
        for host in self.hosts.values():
            for to, what in host.election.gossip:
                self._send(to, what)
            host.election.gossip.clear()

    def _send(self, to: int, what: Vote) -> None:
        copies = 1 if self.is_well else self.dice.choice((0, 0, 1, 1, 2))
        for _ in range(copies):
            delay_ms = self.dice.randint(1, STEP_MS) if self.is_well else self.dice.choice((1, 30, 300, 3000))
            self.sent.append((self.now_ms + delay_ms, to, what))

    def _afterwards(self, host: Host) -> None:
        """Model the consensus layer: establish a decision that a quorum shares, and abandon any other."""
        if host.leader is None:
            host.waiting_since_ms = self.now_ms
            return
        with_leader = self.hosts[host.leader]
        followers = {n for n, other in self.hosts.items() if other.leader == host.leader}
        holds = with_leader.leader == host.leader and self.config.has_quorum(followers)
        if holds and host is with_leader and host.epoch is None:
            self.epochs += 1
            host.epoch = self.epochs
            host.election.establish(self.epochs)
        elif holds and host.epoch != with_leader.epoch and with_leader.epoch is not None:
            host.epoch = with_leader.epoch
            host.election.establish(host.epoch)
        if holds:
            host.waiting_since_ms = self.now_ms
        elif host.election.failure_reason() or self.now_ms - host.waiting_since_ms > PATIENCE_MS:
            host.look(self.now_ms)

    @property
    def is_settled(self) -> bool:
        return len({(host.leader, host.epoch) for host in self.hosts.values()}) == 1 and None not in {
            host.epoch for host in self.hosts.values()
        }


@settings(max_examples=trials(150))
@given(
    seed=st.integers(0, 1 << 32),
    voters=st.sampled_from([3, 4, 5]),
    observers=st.integers(0, 1),
    bad_steps=st.integers(0, 200),
)
def test_elections_converge_once_the_network_heals(seed: int, voters: int, observers: int, bad_steps: int) -> None:
    dice = random.Random(seed)
    net = Net(members(voters, observers), dice)
    positions = {n: (dice.randint(0, 2), dice.randint(0, 3)) for n in range(1, voters + observers + 1)}
    for server_id, position in positions.items():
        net.boot(server_id, position)
    for _ in range(bad_steps):
        net.step()
        if dice.random() < 0.02:
            net.boot(dice.choice(list(positions)), positions[dice.choice(list(positions))])
    net.is_well = True
    # Allow for late votes, a resend at the longest interval, and one abandoned attempt.
    steps_max = (3000 + 3 * SETTINGS.resend_max_ms + 2 * PATIENCE_MS) // STEP_MS
    for _ in range(steps_max):
        if net.is_settled and not net.sent:
            break
        net.step()
    assert net.is_settled, {n: (h.leader, h.election.round, h.election.state) for n, h in net.hosts.items()}
    leader = net.hosts[1].leader
    for _ in range(3 * SETTINGS.resend_max_ms // STEP_MS):
        net.step()
    assert net.is_settled
    assert net.hosts[1].leader == leader, "an established leader is not disturbed"
