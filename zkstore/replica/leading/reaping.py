"""Deletes containers that have lost their last child and expired TTL znodes, like ZooKeeper's ContainerManager."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final

from zkstore.model.record import CONTAINER_OWNER, ttl_ms_of
from zkstore.replica.state import ReplicaState

_MINUTE_MS: Final = 60_000
_CHECKS_PER_TICK: Final = 5_000  # Bounds the work per tick, because all clients wait during it.


class Reaper:
    """Sweeps over all container and TTL znodes periodically, in batches, because there may be millions.

    `reap` proposes to delete one znode in a txn of its own, and returns whether it did.
    """

    __slots__ = ("_left", "_next_sweep_ms", "_paths", "_reap", "_replica")

    def __init__(self, replica: ReplicaState, reap: Callable[[bytes], bool]) -> None:
        self._replica = replica
        self._reap = reap
        self._paths: Iterator[bytes] = iter(())
        self._left = 0
        self._next_sweep_ms = replica.now_ms + replica.settings.container_check_interval_ms

    def tick(self) -> None:
        """Continue the sweep, and propose deletions up to the configured rate per minute."""
        replica = self._replica
        paths = list(islice(self._paths, _CHECKS_PER_TICK))
        if not paths:
            if replica.now_ms < self._next_sweep_ms:
                return
            interval_ms = replica.settings.container_check_interval_ms
            self._next_sweep_ms = replica.now_ms + interval_ms
            self._left = max(1, replica.settings.container_reaps_per_minute * interval_ms // _MINUTE_MS)
            self._paths = iter(list(replica.tree.reapable))
            paths = list(islice(self._paths, _CHECKS_PER_TICK))
        for path in paths:
            owner = replica.tree.reapable.get(path)
            if owner is None or path in replica.tree.children or not _is_due(replica, path, owner):
                continue
            if self._reap(path):
                replica.stats.ttl_reaped += owner != CONTAINER_OWNER
            self._left -= 1
            if not self._left:
                self._paths = iter(())
                return


def _is_due(replica: ReplicaState, path: bytes, owner: int) -> bool:
    """Return whether a childless container or TTL znode is due for deletion."""
    stat = replica.tree.stat(path)
    age_ms = replica.time_ms - stat.mtime_ms
    if owner == CONTAINER_OWNER:
        return stat.cversion > 0 or 0 < replica.settings.container_never_used_ms < age_ms
    ttl_ms = ttl_ms_of(owner)
    assert ttl_ms is not None, f"{path!r} is neither a container nor a TTL znode"
    return age_ms > ttl_ms
