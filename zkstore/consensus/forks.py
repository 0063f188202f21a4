"""Forks: histories that went on outside their ensemble. A server ignores the votes and the epoch of such a peer.

Zab trusts the highest epoch, which is safe only among logs of one history. So every Vote, Join and NewEpoch carries its
sender's `lineage`, and `find` compares it with the receiver's. Both sides come to the same result. A fork that has
another ensemble id, as after a standalone run, does not even pass the handshake.

After a forced change of members, it depends on the omitted servers which side is the fork. If they have gone on, they
were never lost, and the forced history is. Otherwise they must not start a second history: they follow the survivors,
or wait if that would cost them a txn. Only this choice compares clocks, and no data depends on it.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple

from zkstore.consensus import lineage
from zkstore.model.zxid import epoch_of
from zkstore.protocol.messages import EpochStart, Lineage

MEMORY_MS: Final = 10_000
"""How long a fork is remembered after its last message. A looking server repeats its vote far more often."""


class ForkKind(IntEnum):
    """What has happened to the odd server."""

    RESTORED = 0  # Its data was restored, imported or written standalone, and the ensemble did not begin with it.
    COPIED = 1  # Its data has gone on in an ensemble at other addresses.
    FORCED = 2  # It has forced new members, but the omitted servers have gone on.
    OMITTED = 3  # Others have forced new members, and lack some of its txns.
    DIVERGED = 4  # One of the two lacks what the other has committed. The logs do not tell which is the odd one.


class Fork(NamedTuple):
    """Why two servers cannot work together. `is_here` means that this server is known to be the odd one."""

    kind: ForkKind
    is_here: bool = False


def find(own: Lineage, other: Lineage) -> Fork | None:
    """Return the fork between two logs, or None if they may be of one history."""
    if own.is_outsider or other.is_outsider:
        is_foreign = _is_foreign(own, other) if own.is_outsider else _is_foreign(other, own)
        return Fork(ForkKind.RESTORED, own.is_outsider) if is_foreign else None
    newer, older = (own, other) if own.config_version > other.config_version else (other, own)
    if newer.is_moving and not older.is_moving and newer.config_version > older.config_version > 0:
        return Fork(ForkKind.COPIED, newer is own)
    for forced, omitted in ((newer, older), (older, newer)):
        start = forced_start(forced, omitted)
        if start is not None:
            has_more = omitted.last_zxid > start.prev_zxid
            if omitted.served_ms > start.time_ms or (has_more and omitted.written_ms > start.time_ms):
                return Fork(ForkKind.FORCED, forced is own)
            if has_more:
                return Fork(ForkKind.OMITTED, omitted is own)
    if lineage.has_skipped_commits_of(own, other) or lineage.has_skipped_commits_of(other, own):
        return Fork(ForkKind.DIVERGED)
    return None


def _is_foreign(outsider: Lineage, member: Lineage) -> bool:
    """Return whether the member's ensemble cannot have begun with the outsider's data, or with a newer state of it."""
    if not member.config_version:
        return False
    first_epoch = min([epoch_of(member.config_version), *(each.epoch for each in member.starts if each.sets_members)])
    return outsider.promised_epoch >= first_epoch or lineage.has_commits_of(member, outsider) is False


def forced_start(log: Lineage, other: Lineage) -> EpochStart | None:
    """Return the first epoch in which `log` has forced new members, and which `other` does not have."""
    if not other.config_version:
        return None
    later = (start for start in log.starts if start.sets_members and start.epoch > epoch_of(other.config_version))
    return next((start for start in later if start not in other.starts), None)


class ForkedPeer(NamedTuple):
    """Another server, with which this one has a fork.

    Attributes:
        lineage: The last one that it has sent, or None if the fork showed only when it tried to change this log.
        is_committing: Whether it was seen to lead and commit, so that a quorum lives on its side.
    """

    fork: Fork
    lineage: Lineage | None
    heard_ms: int
    is_committing: bool = False

    @property
    def makes_us_wait(self) -> bool:
        """Whether this server must not serve even with a quorum, because then two trees would take writes."""
        return self.fork.is_here and (self.is_committing or self.fork.kind is ForkKind.OMITTED)


class ForkedPeers:
    """The forks that one server knows of.

    Attributes:
        by_id: The other servers. One that makes this server wait stays until it shows another history.
        served_ms: The last wall-clock time at which this server, or a peer of the same history, had a leader.
        is_outnumbered: This server is a sole voter, and a quorum of its `server.N` lines belongs to other ensembles.
    """

    def __init__(self) -> None:
        self.by_id: dict[int, ForkedPeer] = {}
        self.served_ms = 0
        self.is_outnumbered = False

    @property
    def must_wait(self) -> bool:
        """Whether this server has to stay out of elections."""
        return self.is_outnumbered or any(peer.makes_us_wait for peer in self.by_id.values())

    def compare(self, server_id: int, own: Lineage, other: Lineage, now_ms: int, *, leads: bool) -> None:
        """Record what a peer's lineage shows. `leads` means that the peer claims to be the leader."""
        fork, known = find(own, other), self.by_id.get(server_id)
        if fork is not None:
            before = known.lineage if known is not None else None
            has_advanced = leads and before is not None and other.committed_zxid > before.committed_zxid
            is_committing = has_advanced or (known is not None and known.is_committing)
            self.by_id[server_id] = ForkedPeer(fork, other, now_ms, is_committing)
        elif known is None or known.lineage is not None or not other.last_zxid:
            self.by_id.pop(server_id, None)
            if own.config_version and other.served_ms > self.served_ms and forced_start(other, own) is None:
                self.served_ms = other.served_ms
                self._reconsider(own._replace(served_ms=other.served_ms))

    def _reconsider(self, own: Lineage) -> None:
        for server_id, peer in self.by_id.items():
            if peer.lineage is not None:
                self.by_id[server_id] = peer._replace(fork=find(own, peer.lineage) or peer.fork)

    def add_diverged(self, server_id: int, now_ms: int) -> None:
        """Record a leader that would discard committed txns, although no lineage has shown a fork."""
        self.by_id[server_id] = ForkedPeer(Fork(ForkKind.DIVERGED), None, now_ms)

    def expire(self, now_ms: int) -> None:
        """Forget the peers that have been silent. They may have been cured."""
        for server_id, peer in list(self.by_id.items()):
            if now_ms - peer.heard_ms >= MEMORY_MS and not peer.makes_us_wait:
                del self.by_id[server_id]
