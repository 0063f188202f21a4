"""Version negotiation between servers, which lets different releases run in one ensemble.

A release speaks every version from `least` to `most`, and two servers use the highest that both speak. So a message or
field of a later version goes only to a server that speaks it (`Core.version_with`). Before version 7, each such feature
had its own flag in `VersionSupport` instead.

A txn kind or disk format of a later version is written only after the whole ensemble has switched to that version
(`Membership.ensemble_version`). Until then, every server can roll back to its previous release.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.protocol.messages import VERSION


class Versions(NamedTuple):
    """An inclusive range of versions."""

    least: int
    most: int

    def common(self, other: Versions) -> int | None:
        """Return the highest version in both ranges, or None if they do not overlap."""
        most = min(self.most, other.most)
        return most if most >= max(self.least, other.least) else None

    def __str__(self) -> str:
        return f"version {self.most}" if self.least == self.most else f"versions {self.least} to {self.most}"


class VersionSupport(NamedTuple):
    """What a server advertises in the handshake.

    Attributes:
        holds: It pins the ensemble to its current version.
        takes_leader_acks: It understands `messages.LeaderAck`.
        takes_keeper_writes: As the leader, it accepts forwarded writes of ClickHouse Keeper's kinds.
        takes_queries: It understands `messages.Query`.
        takes_lineages: It understands the `lineage` of a Vote, a Join and a NewEpoch.
        keeps_connections: Its settings let connections outlive an election. This feature requires version 7.
    """

    versions: Versions
    holds: bool = False
    takes_leader_acks: bool = False
    takes_keeper_writes: bool = False
    takes_queries: bool = False
    takes_lineages: bool = False
    keeps_connections: bool = False


FIRST: Final = 5
"""The version of servers that advertise no range, and of an ensemble that has never switched."""

OVERFLOWING: Final = 6
"""The version from which sequence counters wrap to negative numbers, using CREATE_OVERFLOWING txns."""

RELEASE_0_6: Final = 7
"""The version of the messages and fields that came with release 0.6.0. It changes nothing on disk."""

RELEASE_0_7: Final = 8
"""The version from which a server gives up a history that has diverged from the others', but has no writes of its own.

See `consensus.fork_notices`. This version also added `messages.OVERTAKEN`, and changes nothing on disk.
"""

RELEASE_0_8: Final = 9
"""The version from which two messages have another field.

`Touched` says which members its sender knows. `UpToDate` says for how long to take a silent leader for slow, not dead.
"""

ENSEMBLE_VERSION_MAX: Final = OVERFLOWING
"""The last version that changed what is stored. Switching to a later one would only lock older releases out."""

SUPPORTED: Final = Versions(FIRST, VERSION)
"""The versions that this release speaks."""

DEFAULT_SUPPORT: Final = VersionSupport(
    SUPPORTED,
    takes_leader_acks=True,
    takes_keeper_writes=True,
    takes_queries=True,
    takes_lineages=True,
    keeps_connections=True,
)
"""What a server of this release advertises by default."""

SUPPORTED_BY_0_1: Final = Versions(FIRST, FIRST)
"""The versions of release 0.1.0. Servers can roll back to it while their ensemble's version is among them."""


def target_version(now: int, before: int, abilities: Sequence[VersionSupport | None]) -> int:
    """Return the version that the ensemble should have: the highest that all members can store, unless one pins it.

    `abilities` has what each member advertises. If all members pin the version, they want to roll back, and the result
    is `before`, the version of the older release. If only some pin it, the result is `now`, the current version.

    A member's entry is None if it is offline or has not advertised its versions. The result is then also `now`, because
    that member may come back as an older release.
    """
    known = [ability for ability in abilities if ability is not None]
    if not known or len(known) < len(abilities):
        return now
    if all(ability.holds for ability in known):
        return min(now, before)
    if any(ability.holds for ability in known):
        return now
    return max(now, min(ENSEMBLE_VERSION_MAX, *(ability.versions.most for ability in known)))
