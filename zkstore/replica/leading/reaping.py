"""Deletes containers that have lost their last child and expired TTL znodes, like ZooKeeper's ContainerManager."""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from zkstore.common.slicing import SLICE_ITEMS
from zkstore.model.large_table import parts_of
from zkstore.model.record import CONTAINER_OWNER, ttl_ms_of
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import NEVER_MS

_MINUTE_MS: Final = 60_000
_CHECKS_PER_TICK: Final = 5_000  # Bounds the deletions in flight, behind which other writes wait.


class Reaper:
    """Sweeps over all container and TTL znodes periodically, in slices, because there may be millions.

    `reap` proposes to delete one znode in a txn of its own, and returns whether it did. `start_job` runs the slices.
    """

    __slots__ = (
        "_deletions_left",
        "_is_running",
        "_next_sweep_ms",
        "_paths",
        "_reap",
        "_replica",
        "_start_job",
        "_unswept",
    )

    def __init__(
        self, replica: ReplicaState, reap: Callable[[bytes], bool], start_job: Callable[[Iterator[None]], None]
    ) -> None:
        self._replica = replica
        self._reap = reap
        self._start_job = start_job
        self._is_running = False
        self._paths: deque[bytes] = deque()
        self._unswept: list[dict[bytes, int]] = []  # The dicts of a large table are copied one at a time.
        self._deletions_left = 0  # How many more deletions the current sweep may attempt.
        self._next_sweep_ms = replica.now_ms + replica.settings.container_check_ms

    @property
    def next_due_ms(self) -> int:
        """When `tick` next has work to do."""
        if self._paths or self._unswept:
            return self._replica.now_ms
        return self._next_sweep_ms if self._replica.tree.reapable else NEVER_MS

    def tick(self) -> None:
        """Continue the sweep, and propose deletions up to the configured rate per minute."""
        replica = self._replica
        if not (self._paths or self._unswept) and replica.now_ms >= self._next_sweep_ms:
            interval_ms = replica.settings.container_check_ms
            self._next_sweep_ms = replica.now_ms + interval_ms
            self._deletions_left = max(1, replica.settings.container_reaps * interval_ms // _MINUTE_MS)
            self._unswept = list(parts_of(replica.tree.reapable))
        while self._unswept and len(self._paths) < _CHECKS_PER_TICK:
            self._paths.extend(self._unswept.pop())
        if self._paths and not self._is_running:
            self._is_running = True
            self._start_job(self._check_batch())

    def _check_batch(self) -> Iterator[None]:
        left = _CHECKS_PER_TICK
        while count := min(left, len(self._paths), SLICE_ITEMS // 2):
            left -= count
            for path in [self._paths.popleft() for _ in range(count)]:
                if self._deletions_left:
                    self._check(path)
            if not self._deletions_left:
                self._paths.clear()
                self._unswept.clear()
            yield
        self._is_running = False

    def _check(self, path: bytes) -> None:
        replica = self._replica
        owner = replica.tree.reapable.get(path)
        if owner is not None and path not in replica.tree.children and _is_due(replica, path, owner):
            is_proposed = self._reap(path)
            if is_proposed and owner != CONTAINER_OWNER:
                replica.stats.ttl_reaped += 1
            self._deletions_left -= 1


def _is_due(replica: ReplicaState, path: bytes, owner: int) -> bool:
    """Return whether a childless container or TTL znode is due for deletion."""
    stat = replica.tree.stat(path)
    age_ms = replica.time_ms - stat.mtime_ms
    if owner == CONTAINER_OWNER:
        has_had_children = stat.cversion > 0
        # A container that has never had a child is deleted only if `container_unused_ms` is set.
        return has_had_children or 0 < replica.settings.container_unused_ms < age_ms
    ttl_ms = ttl_ms_of(owner)
    assert ttl_ms is not None, f"{path!r} is neither a container nor a TTL znode"
    return age_ms > ttl_ms
