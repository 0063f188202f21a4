"""Quorum systems: which sets of servers may decide. `membership` builds them from a configuration.

Safety depends on any two quorums of one configuration intersecting. The same holds across consecutive configurations,
because a `Joint` quorum decides during the change.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Protocol, final

from zkstore.native import compiled, use_compiled


class Quorums(Protocol):
    """A quorum system over server ids, like ZooKeeper's QuorumVerifier. Ids of non-voters are ignored."""

    @property
    def voters(self) -> frozenset[int]:
        """The servers that may vote, including those of weight 0."""

    def has_quorum(self, ids: Set[int]) -> bool:
        """Return whether these servers form a quorum."""

    def weight(self, server_id: int) -> int:
        """Return the server's weight. A server of weight 0 must not be elected."""


@compiled
@final
@dataclass(slots=True, unsafe_hash=True)  # Hashing is safe, because an instance is never modified.
class Majority:
    """A quorum is more than half of the voters, all of equal weight."""

    voters: frozenset[int]

    @compiled
    def has_quorum(self, ids: Set[int]) -> bool:
        return len(self.voters & ids) * 2 > len(self.voters)

    def weight(self, server_id: int) -> int:
        return int(server_id in self.voters)


@dataclass(frozen=True)
class Hierarchical:
    """ZooKeeper's hierarchical quorums: more than half of the weight in more than half of the groups.

    Groups of weight 0 are ignored. `groups` are disjoint sets of voters, and `weights` has a (server id, weight) for
    each voter.
    """

    groups: tuple[frozenset[int], ...]
    weights: tuple[tuple[int, int], ...]
    _weight_of: dict[int, int] = field(init=False, repr=False, compare=False)
    _totals: tuple[tuple[frozenset[int], int], ...] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        weight_of = dict(self.weights)
        totals = [(group, sum(weight_of[server_id] for server_id in group)) for group in self.groups]
        # Precomputed, because every acknowledgement needs them.
        object.__setattr__(self, "_weight_of", weight_of)
        object.__setattr__(self, "_totals", tuple((group, total) for group, total in totals if total))

    @property
    def voters(self) -> frozenset[int]:
        return frozenset().union(*self.groups)

    def has_quorum(self, ids: Set[int]) -> bool:
        groups_won = 0
        for group, total in self._totals:
            weight = sum(self.weight(server_id) for server_id in group & ids)
            if weight * 2 > total:
                groups_won += 1
        return groups_won * 2 > len(self._totals)

    def weight(self, server_id: int) -> int:
        return self._weight_of.get(server_id, 0)


@dataclass(frozen=True)
class Joint:
    """A quorum of both the old and the new configuration, required while a reconfiguration is uncommitted."""

    old: Quorums
    new: Quorums

    @property
    def voters(self) -> frozenset[int]:
        return self.old.voters | self.new.voters

    def has_quorum(self, ids: Set[int]) -> bool:
        return self.old.has_quorum(ids) and self.new.has_quorum(ids)

    def weight(self, server_id: int) -> int:
        return max(self.old.weight(server_id), self.new.weight(server_id))


@compiled
def agreed_point(quorums: Quorums, points: Mapping[int, int]) -> int | None:
    """Return the highest point that a quorum has reached, given each server's point, or None without a quorum.

    A point is a zxid or a time. If three equal voters are at 9, 7 and 4, the result is 7.
    """
    reached: set[int] = set()
    for server_id in sorted(points, key=points.__getitem__, reverse=True):
        reached.add(server_id)
        if quorums.has_quorum(reached):
            return points[server_id]
    return None


use_compiled(__name__)
