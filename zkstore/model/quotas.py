"""Quotas: the limits on a subtree, and its current usage. ZooKeeper stores both in znodes:

    /zookeeper/quota<path>/zookeeper_limits   written by clients: "count=10,bytes=-1", optionally with hard limits
    /zookeeper/quota<path>/zookeeper_stats    created by clients, then maintained by the servers

Creating the limits znode activates the quota. From then on, every server updates the stats znode as it applies a change
at or below `<path>`, without a new version, zxid or watch event. A change counts only towards the deepest quota above
it. `replica.leading.prepare` enforces the limits. See "Quotas" in ZooKeeper's administrator's guide.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from zkstore.model import record as records_
from zkstore.model.paths import ancestors
from zkstore.model.quota_paths import LIMITS_NAME, QUOTA_ROOT, STATS_NAME, governed_by
from zkstore.model.tree import Tree

_SEPARATORS: Final = re.compile(rb"[,;]+")
_NUMBER: Final = re.compile(rb"-?[0-9]{1,19}")


class Quota(NamedTuple):
    """The znode count and data bytes in a limits or stats znode. -1 means no limit."""

    znodes: int = -1
    data_bytes: int = -1
    znodes_hard: int = -1
    data_bytes_hard: int = -1

    @classmethod
    def parse(cls, text: bytes | None) -> Quota:
        """Parse a znode's data. Malformed fields mean no limit, because there is no client to report an error to."""
        values: dict[bytes, int] = {}
        for item in _SEPARATORS.split((text or b"").replace(b"=;", b";")):
            key, _, value = item.partition(b"=")
            value = value.strip().rstrip(b"=")
            if _NUMBER.fullmatch(value):
                values[key.strip()] = int(value)
        return cls(
            values.get(b"count", -1),
            values.get(b"bytes", -1),
            values.get(b"countHardLimit", -1),
            values.get(b"byteHardLimit", -1),
        )


def usage_text(count: int, bytes_: int) -> bytes:
    """Return the data of a stats znode."""
    return b"count=%d,bytes=%d" % (count, bytes_)


def governing(tree: Tree, path: bytes) -> bytes | None:
    """Return the deepest path at or above `path` that has an active quota, if any."""
    if path in tree.quotas:
        return path
    for ancestor in ancestors(path):
        if ancestor in tree.quotas:
            return ancestor
    return None


def limits(tree: Tree, path: bytes) -> Quota:
    """Return the limits of a path that has an active quota."""
    return Quota.parse(_data(tree, QUOTA_ROOT + path + LIMITS_NAME))


def usage(tree: Tree, path: bytes) -> Quota | None:
    """Return the usage in a path's stats znode, or None if there is no such znode and usage is not tracked."""
    stats_path = QUOTA_ROOT + path + STATS_NAME
    return Quota.parse(_data(tree, stats_path)) if stats_path in tree.records else None


# --- while applying -----------------------------------------------------------------------------


def created(tree: Tree, path: bytes, data_bytes: int) -> None:
    """Update the quotas after a znode was created."""
    governed = governed_by(path)
    if governed is not None:
        if path.endswith(LIMITS_NAME):
            tree.quotas[governed] = None
        else:
            _put_usage(tree, governed, *_count(tree, governed))
    _adjust(tree, path, 1, data_bytes)


def deleted(tree: Tree, path: bytes, data_bytes: int) -> None:
    """Update the quotas after a znode was deleted."""
    governed = governed_by(path)
    if governed is not None and path.endswith(LIMITS_NAME):
        tree.quotas.pop(governed, None)
    _adjust(tree, path, -1, -data_bytes)


def resized(tree: Tree, path: bytes, difference_bytes: int) -> None:
    """Update the quotas after a znode's data changed in size."""
    if difference_bytes:
        _adjust(tree, path, 0, difference_bytes)


def _adjust(tree: Tree, path: bytes, count: int, bytes_: int) -> None:
    governed = governing(tree, path)
    if governed is not None:
        used = usage(tree, governed)
        if used is not None:
            _put_usage(tree, governed, used.znodes + count, used.data_bytes + bytes_)


def _count(tree: Tree, path: bytes) -> tuple[int, int]:
    """Return the number of znodes at and below `path`, and the total size of their data."""
    count = bytes_ = 0
    generation = [path] if path in tree.records else []
    while generation:
        count += len(generation)
        bytes_ += records_.data_bytes_of(map(tree.records.__getitem__, generation))
        parents = filter(tree.children.__contains__, generation)
        generation = [child for parent in parents for child in tree.children[parent]]
    return count, bytes_


def _put_usage(tree: Tree, path: bytes, count: int, bytes_: int) -> None:
    stats_path = QUOTA_ROOT + path + STATS_NAME
    record = tree.records.get(stats_path)
    if record is None:
        return
    data = usage_text(count, bytes_)
    before = records_.data_of(record) or b""
    stat = records_.stat_of(record)._replace(data_length=len(data))
    after = records_.make(
        data,
        stat,
        tree.acl(stats_path),
        tree.stored_owner(stats_path),
        has_overflowed=stats_path in tree.overflowed,
    )
    tree.put(stats_path, after)
    tree.data_bytes += len(data) - len(before)


def _data(tree: Tree, path: bytes) -> bytes | None:
    record = tree.records.get(path)
    return None if record is None else records_.data_of(record)
