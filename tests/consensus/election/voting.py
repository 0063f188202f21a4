"""Helpers that create elections and deliver votes between them."""

from zkstore.consensus.election import ElectionSettings, FastLeaderElection
from zkstore.consensus.membership import Membership, parse
from zkstore.protocol.messages import LOOKING, VOTE, Vote

SETTINGS = ElectionSettings(finalize_ms=100, resend_min_ms=200, resend_max_ms=2000)


def members(voters: int, observers: int = 0, extra: str = "") -> Membership:
    """Return servers 1, 2 and so on, the voters first. `extra` holds more configuration lines."""
    roles = ["participant"] * voters + ["observer"] * observers
    return parse("\n".join(f"server.{n}=h{n}:1:2:{role}" for n, role in enumerate(roles, 1)) + "\n" + extra)


def looking(server_id: int, config: Membership, adopted_epoch: int = 0, last_zxid: int = 0) -> FastLeaderElection:
    """Return an election that has just started."""
    election = FastLeaderElection(server_id, SETTINGS)
    election.configure(config)
    election.start(0, adopted_epoch, last_zxid)
    return election


def vote(sender: int, leader: int, *, state: int = LOOKING, round: int = 1, epoch: int = 0, zxid: int = 0) -> Vote:
    """Return a vote from `sender` for `leader`."""
    return Vote(VOTE, sender, state, round, leader, epoch, zxid, 0)


def sent_votes(election: FastLeaderElection) -> dict[int, Vote]:
    """Return the newest vote sent to each server since the last call."""
    newest = {gossip.to: gossip.vote for gossip in election.gossip}
    election.gossip.clear()
    return newest


def deliver(elections: dict[int, FastLeaderElection], now_ms: int) -> None:
    """Deliver votes until none are left."""
    while gossip := [item for election in elections.values() for item in election.gossip]:
        for election in elections.values():
            election.gossip.clear()
        for to, what in gossip:
            if to in elections:
                assert elections[to].receive_vote(what, now_ms) is None
