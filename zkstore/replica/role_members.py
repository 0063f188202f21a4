"""Lets a change of a role's members take effect on this server's open connections, at exactly its txn.

Most checks look up roles anew, and need nothing from here (`model.roles`). Three things outlast a check:

- A mirror's stream keeps the roles with which it was opened. It ends before the segment, and the client reopens it.
- A crowd's events are checked when they are sent (`fan_out`). So those of earlier txns are sent before the change.
- A withheld event waits for the right to read its znode (`clients.events`). A new member gets it after the change.
"""

from collections.abc import Sequence

from zkstore.model import roles
from zkstore.model.acl import Identity
from zkstore.model.txns import Txn
from zkstore.replica.clients.events import release_withheld
from zkstore.replica.connection import ClientConnection
from zkstore.replica.fan_out import FanOut
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState


class MemberChanges:
    """The changes of members in one segment. Create this before the segment is published or applied."""

    def __init__(self, replica: ReplicaState, fan_out: FanOut, proposals: Sequence[Proposal]) -> None:
        self._replica = replica
        self._fan_out = fan_out
        self._by_login: dict[Identity, list[ClientConnection]] = {}
        self._changing: list[ClientConnection] = []  # in the current txn

        logins = {login for each in proposals for login in self._logins_of(each.txn)}
        if not logins:
            return
        for connection in [each for each in replica.connections if not logins.isdisjoint(each.identities)]:
            replica.mirrors.restart(connection)
            for login in connection.identities:
                self._by_login.setdefault(login, []).append(connection)

    def _logins_of(self, txn: Txn) -> set[Identity]:
        index = self._replica.tree.roles
        return {login for path, acl in roles.acls_set_by(txn) for login in index.affected_by(path, acl)}

    def before(self, txn: Txn) -> None:
        """Call this before each txn is applied."""
        if self._by_login:
            logins = sorted(self._logins_of(txn))  # A set's order would differ between two runs of the simulator.
            self._changing = [each for login in logins for each in self._by_login.get(login, ())]
        if self._changing:
            self._fan_out.flush()

    def after(self) -> None:
        """Call this after each txn is applied, and before its reply."""
        for connection in self._changing:
            if connection.withheld and connection in self._replica.connections:
                self._fan_out.catch_up(connection)
                release_withheld(self._replica, connection)
