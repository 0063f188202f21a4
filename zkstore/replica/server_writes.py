"""Writes that a server makes on its own behalf, as the super user. They go through the leader like any other.

They get no reply. The caller checks the tree later to see whether the write took place.
"""

from zkstore.model.acl import SUPER
from zkstore.replica.clients.sessions import new_session_id
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.learning import LearnerRole
from zkstore.replica.replica import Replica


def write(replica: Replica, opcode: int, body: bytes) -> None:
    """Submit one write. It is dropped if there is no leader."""
    role = replica.role
    if isinstance(role, LeaderRole):
        role.propose_own(opcode, body)
    elif isinstance(role, LearnerRole):
        role.forward_own(new_session_id(replica), opcode, body, (SUPER,))


def propose_noop(replica: Replica) -> None:
    """If this server is the leader, make sure that another txn follows the latest one."""
    if isinstance(replica.role, LeaderRole):
        replica.role.queue.propose_noop()
