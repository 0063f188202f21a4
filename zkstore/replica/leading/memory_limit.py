"""Whether a leader refuses writes that grow the tree, because it or a voter is short of memory.

Every member applies every txn. So it would not help a follower at the limit of its memory to refuse its own clients:
what the others' clients write grows its tree as well. Each learner says with every heartbeat whether it is at its
limit, and the leader refuses growth for all while a voter in step with it, or itself, says so. Otherwise the
system would end that voter. It could not come back, because its tree would not fit when loaded, and the ensemble would
go on with one failure less to spare, until the next smallest voter follows.

Observers do not count: nothing is lost with one but its own clients' way in, and a small machine that only reads must
not decide how much all others may keep.
"""

from __future__ import annotations

from zkstore.replica.leading.reserve import Reserve
from zkstore.replica.role import OtherServers
from zkstore.replica.state import ReplicaState
from zkstore.zab.membership import Membership


class MemoryLimit:
    """What learners have said; `Replica.refuses_growth` is what follows from it.

    Attributes:
        reserve: for small writes, while growth is refused; else None.
    """

    __slots__ = ("_ensemble", "_replica", "_reported", "_tight", "reserve")

    def __init__(self, replica: ReplicaState, ensemble: OtherServers) -> None:
        self._replica = replica
        self._ensemble = ensemble
        self._tight: set[int] = set()
        self._reported: list[int] = []
        self.reserve: Reserve | None = None
        self._refuse(replica.is_memory_tight)

    def _refuse(self, refuses_growth: bool) -> None:
        self._replica.refuses_growth = refuses_growth
        self.reserve = (self.reserve or Reserve(self._replica)) if refuses_growth else None

    def heard(self, server_id: int, *, is_tight: bool) -> None:
        """A learner has said how it is."""
        if is_tight:
            self._tight.add(server_id)
        else:
            self._tight.discard(server_id)

    def tick(self, members: Membership | None) -> None:
        """Decide anew; one that is not in step any more says nothing when it is better."""
        replica = self._replica
        if self._tight:
            self._tight &= self._ensemble.in_step()
        tight_voters = sorted(self._tight & members.voters) if members is not None else []
        self._refuse(replica.is_memory_tight or bool(tight_voters))
        if tight_voters != self._reported:
            self._reported = tight_voters
            if tight_voters:
                named = " and ".join(f"server {each}" for each in tight_voters)
                replica.notice(f"writes that grow the tree are refused: {named} is at the limit of its memory")
            elif not replica.refuses_growth:
                replica.notice("all writes are served again: no voter is at the limit of its memory any more")
