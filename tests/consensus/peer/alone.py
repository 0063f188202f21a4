"""Runs server 1 of a world alone, so that a test can play the other servers."""

from tests.consensus.election.voting import vote
from tests.consensus.harness import Node, World, make_chain, members
from tests.consensus.script import ENSEMBLE
from zkstore.consensus.membership import Membership
from zkstore.model.zxid import make
from zkstore.protocol.messages import ENROLLED, LEADING, Vote

STORED = members(1, 2, 3, version=make(1, 0))
LAST_ZXID = make(1, 2)
ANNOUNCEMENT = vote(2, 2, state=LEADING, round=3, epoch=2)


def restarted(config: Membership = STORED, enrolment: int = ENROLLED, **settings: object) -> Node:
    """Return a member that looks for a leader. Its log has two txns of epoch 1, and no client's write."""
    node = World(config, **settings)[1]
    disk = node.disk
    disk.segments = make_chain(make(1, 1), LAST_ZXID)
    disk.promised, disk.adopted, disk.ensemble_id, disk.enrolment = 1, 1, ENSEMBLE, enrolment
    node.boot()
    return node


def pass_ms(node: Node, duration_ms: int) -> None:
    """Advance the clock and run this server's timers, but deliver nothing."""
    node.world.now_ms += duration_ms
    node.call("tick")


def votes_to(node: Node, server_id: int) -> list[Vote]:
    """Return the votes that are on their way to a server, and lose all messages."""
    votes = [message for to, _, message in node.world.queue if to == server_id and isinstance(message, Vote)]
    node.world.queue.clear()
    return votes
