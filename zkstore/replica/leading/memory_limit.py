"""Decides whether the leader refuses writes that grow the tree, because it or another voter is low on memory.

Every member applies every txn, so a follower cannot protect itself by refusing only its own clients. Instead, each
learner reports in every heartbeat whether it is at its memory limit. The leader refuses growth for all clients while
it, or any voter in sync with it, is at the limit. Otherwise the operating system would kill that voter, which could not
restart because its tree no longer fits. The ensemble would tolerate one failure fewer, and the voter with the next
smallest memory would be killed next.

Observers are ignored. Losing one affects only its own clients, and a small read-only machine should not limit how much
the ensemble can store.
"""

from zkstore.consensus.membership import Membership
from zkstore.replica.leading.reserve import Reserve
from zkstore.replica.role import OtherServers
from zkstore.replica.state import ReplicaState


class MemoryLimit:
    """Collects the learners' memory reports, and sets `Replica.refuses_growth` from them.

    Attributes:
        reserve: the allowance for small writes while growth is refused, and None otherwise.
    """

    __slots__ = ("_at_limit", "_ensemble", "_replica", "_reported", "reserve")

    def __init__(self, replica: ReplicaState, ensemble: OtherServers) -> None:
        self._replica = replica
        self._ensemble = ensemble
        self._at_limit: set[int] = set()
        self._reported: list[int] = []
        self.reserve: Reserve | None = None
        self._set_refuses_growth(replica.is_memory_tight)

    def _set_refuses_growth(self, refuses_growth: bool) -> None:
        self._replica.refuses_growth = refuses_growth
        if not refuses_growth:
            self.reserve = None
        elif self.reserve is None:
            self.reserve = Reserve(self._replica)

    def on_report(self, server_id: int, *, is_tight: bool) -> None:
        """Record whether a learner is at its memory limit."""
        if is_tight:
            self._at_limit.add(server_id)
        else:
            self._at_limit.discard(server_id)

    def tick(self, members: Membership | None) -> None:
        """Re-evaluate the limit. Forget the reports of learners that are out of sync, which would never be revoked."""
        replica = self._replica
        if self._at_limit:
            self._at_limit &= self._ensemble.synced_learners()
        voters_at_limit = sorted(self._at_limit & members.voters) if members is not None else []
        self._set_refuses_growth(replica.is_memory_tight or bool(voters_at_limit))
        if voters_at_limit != self._reported:
            self._reported = voters_at_limit
            if voters_at_limit:
                named = " and ".join(f"server {each}" for each in voters_at_limit)
                verb = "is" if len(voters_at_limit) == 1 else "are"
                replica.notice(f"writes that grow the tree are refused: {named} {verb} at the memory limit")
            elif not replica.refuses_growth:
                replica.notice("all writes are served again: no voter is at the memory limit any more")
