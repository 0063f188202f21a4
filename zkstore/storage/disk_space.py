"""How much of a disk must stay free. The server's health checks use these rules, as do backups to the same disk."""

import shutil
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.storage.retention import PURGE_DIVISOR

# A disk is full if less than 1/32 of it is free. That threshold stays between 2 MiB and 64 MiB.
_FULL_BYTES_MIN: Final = 2 << 20  # Two writes of the largest size.
_FULL_BYTES_MAX: Final = 64 << 20
_FULL_DIVISOR: Final = 32
# A disk is low if less than a fifth of it, and less than 2 GiB, is free. A large tree raises that threshold.
_LOW_BYTES_MAX: Final = 2 << 30
_LOW_DIVISOR: Final = 5
_ALIKE_DIVISOR: Final = 100  # Free space within 1 % counts as equal, because other programs keep writing.
_ZNODE_BYTES: Final = 240  # What a snapshot takes for a znode, beside its path and data.
_TREE_COPIES_MAX: Final = 5  # Up to three versions of each checkpoint page, plus the old and the new snapshot.


def tree_bytes(znodes: int, data_bytes: int) -> int:
    """Estimate the size of one copy of a tree on disk."""
    return data_bytes + _ZNODE_BYTES * znodes


def growth_bytes(used_bytes: int, tree_bytes: int, history_bytes_max: int) -> int:
    """Return how much a data directory can still grow if its tree keeps its size.

    The result is at least the size of one copy of the tree.
    """
    # Between two purges, the history exceeds its budget by one part in PURGE_DIVISOR.
    largest_bytes = _TREE_COPIES_MAX * tree_bytes + history_bytes_max + history_bytes_max // PURGE_DIVISOR
    return max(largest_bytes - used_bytes, tree_bytes)


def shares_space(one: Path, other: Path) -> bool:
    """Return whether a write at one path takes space from the other. Raises OSError.

    Device numbers alone do not tell: each Btrfs subvolume and ZFS dataset has its own, and ZFS reports different totals
    too. So equal free space also counts as sharing.
    """
    first, second = DiskSpace.at(one), DiskSpace.at(other)
    is_alike = abs(first.free_bytes - second.free_bytes) <= first.free_bytes // _ALIKE_DIVISOR
    return bool(first.total_bytes) and (is_alike or one.stat().st_dev == other.stat().st_dev)


class DiskSpace(NamedTuple):
    """The space of a file system. One that reports a total of 0 never counts as low or full."""

    free_bytes: int
    total_bytes: int

    @classmethod
    def at(cls, path: Path) -> DiskSpace:
        """Measure the file system of `path`. Blocks that are reserved for root are not free. Raises OSError."""
        usage = shutil.disk_usage(path)
        return cls(usage.free, usage.total)

    @property
    def full_bytes(self) -> int:
        """With less than this free, the next writes may fail."""
        if not self.total_bytes:
            return 0
        return min(max(self.total_bytes // _FULL_DIVISOR, _FULL_BYTES_MIN), _FULL_BYTES_MAX)

    @property
    def is_full(self) -> bool:
        """Whether the next writes may fail."""
        return self.free_bytes < self.full_bytes

    def needed_bytes(self, tree_bytes: int) -> int:
        """Return the free space that a server needs for its next writes, checkpoint and snapshot."""
        if not self.total_bytes:
            return 0
        return self.full_bytes + 2 * tree_bytes

    def low_bytes(self, tree_bytes: int) -> int:
        """Return the free space below which an operator should act."""
        return max(min(self.total_bytes // _LOW_DIVISOR, _LOW_BYTES_MAX), self.needed_bytes(tree_bytes))

    def __str__(self) -> str:
        return f"{mib_text(self.free_bytes)} of {mib_text(self.total_bytes)} free"


def mib_text(size_bytes: int) -> str:
    """Format a size on disk."""
    decimals = 1 if size_bytes < 10 << 20 else 0
    return f"{size_bytes / (1 << 20):,.{decimals}f} MiB"
