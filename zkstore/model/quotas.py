"""Quotas: the limits on a subtree, and its current usage. ZooKeeper stores both in znodes:

    /zookeeper/quota<path>/zookeeper_limits   written by clients: "count=10,bytes=-1", optionally with hard limits
    /zookeeper/quota<path>/zookeeper_stats    created by clients, then maintained by the servers

Creating the limits znode activates the quota. From then on, every server updates the stats znode as it applies a change
at or below `<path>`, without a new version, zxid or watch event. A change counts only towards the deepest quota above
it. `replica.leading.prepare` enforces the limits. See "Quotas" in ZooKeeper's administrator's guide.
"""

import re
from typing import Final, NamedTuple

from zkstore.model import record as records_
from zkstore.model.quota_paths import LIMITS_NAME, QUOTA_ROOT, STATS_NAME, governed_by
from zkstore.model.stat import MTIME_FROM_END, MZXID_FROM_END, VERSION_FROM_END
from zkstore.model.subtree_totals import SubtreeTotals
from zkstore.model.tree import Tree
from zkstore.model.txns import Change, CreateTxn
from zkstore.native import compiled, use_compiled
from zkstore.native.primitives import has_at, int32_at, int64_at

_NUMBER: Final = re.compile(rb"-?[0-9]{1,19}")
# Every write below a quota is checked against its limits and stats znodes, so the check parses only this many bytes of
# each. A text with all four limits takes about 120 bytes.
_PARSED_BYTES_MAX: Final = 256


class Quota(NamedTuple):
    """The znode count and data bytes in a limits or stats znode. -1 means no limit."""

    znodes: int = -1
    data_bytes: int = -1
    znodes_hard: int = -1
    data_bytes_hard: int = -1


@compiled
def parse(text: bytes | None) -> Quota:
    """Parse a znode's data. Malformed fields mean no limit, because there is no client to report an error to."""
    values: dict[bytes, int] = {}
    # With hard limits, the text looks like "count=-1,bytes=-1=;byteHardLimit=100;countHardLimit=5".
    for item in (text or b"").replace(b"=;", b";").replace(b";", b",").split(b","):
        key, _, value = item.partition(b"=")
        value = value.strip().rstrip(b"=")
        if _NUMBER.fullmatch(value):
            values[key.strip()] = int(value)
    return Quota(
        values.get(b"count", -1),
        values.get(b"bytes", -1),
        values.get(b"countHardLimit", -1),
        values.get(b"byteHardLimit", -1),
    )


def usage_text(count: int, bytes_: int) -> bytes:
    """Return the data of a stats znode."""
    return b"count=%d,bytes=%d" % (count, bytes_)


@compiled
def governing(tree: Tree, path: bytes) -> bytes | None:
    """Return the deepest path at or above `path` that has an active quota, if any."""
    above = tree.quota_trie.at_or_above(path)
    return above[-1] if above else None


@compiled
def limits(tree: Tree, path: bytes) -> Quota:
    """Return the limits of a path that has an active quota."""
    return _parse_head(tree, QUOTA_ROOT + path + LIMITS_NAME) or Quota()


@compiled
def usage(tree: Tree, path: bytes) -> Quota | None:
    """Return the usage in a path's stats znode, or None if there is no such znode and usage is not tracked."""
    return _parse_head(tree, QUOTA_ROOT + path + STATS_NAME)


@compiled
def _parse_head(tree: Tree, path: bytes) -> Quota | None:
    """Parse only the first bytes of a quota znode's data. Return None if the znode does not exist."""
    record = tree.records.get(path)
    # A record is a znode as bytes. It begins with the data's length in 4 bytes, and the data follows.
    return None if record is None else parse(record[4 : 4 + min(_PARSED_BYTES_MAX, int32_at(record, 0))])


# --- while applying -----------------------------------------------------------------------------


@compiled
def begin_multi(tree: Tree, changes: tuple[Change, ...]) -> None:
    """Set `tree.totals` if a multi creates several stats znodes, so that their subtrees are counted together.

    Otherwise each create would count its own subtree, and nested subtrees would be counted repeatedly.
    """
    tops: list[bytes] = []
    change: Change
    for change in changes:
        if type(change) is CreateTxn and has_at(change.path, QUOTA_ROOT, 0) and change.path.endswith(STATS_NAME):
            tops.append(governed_by(change.path) or b"")
    if len(tops) > 1:
        tree.totals = SubtreeTotals(tree.records, tree.children, filter(None, tops))


@compiled
def created(tree: Tree, path: bytes, data_bytes: int) -> None:
    """Update the quotas after a znode was created."""
    _add_to_totals(tree, path, 1, data_bytes)
    governed = governed_by(path) if path.startswith(QUOTA_ROOT) else None
    if governed is not None:
        if path.endswith(LIMITS_NAME):
            tree.quotas[governed] = None
            tree.quota_trie.add(governed)
        else:
            totals = tree.totals or _count(tree, governed)
            znodes, subtree_bytes = totals.by_top[governed]
            _put_usage(tree, path, usage_text(znodes, subtree_bytes))
    _adjust(tree, path, 1, data_bytes)


def _count(tree: Tree, top: bytes) -> SubtreeTotals:
    tree.flush_writes()
    return SubtreeTotals(tree.records, tree.children, (top,))


@compiled
def deleted(tree: Tree, path: bytes, data_bytes: int) -> None:
    """Update the quotas after a znode was deleted."""
    _add_to_totals(tree, path, -1, -data_bytes)
    governed = governed_by(path) if path.endswith(LIMITS_NAME) else None
    if governed is not None and governed in tree.quotas:
        del tree.quotas[governed]
        tree.quota_trie.remove(governed)
    _adjust(tree, path, -1, -data_bytes)


@compiled
def resized(tree: Tree, path: bytes, difference_bytes: int) -> None:
    """Update the quotas after a znode's data changed in size."""
    if difference_bytes:
        _add_to_totals(tree, path, 0, difference_bytes)
        _adjust(tree, path, 0, difference_bytes)


@compiled
def _add_to_totals(tree: Tree, path: bytes, count: int, bytes_: int) -> None:
    if tree.totals is not None:
        tree.totals.add(path, count, bytes_)


@compiled
def _adjust(tree: Tree, path: bytes, count: int, bytes_: int) -> None:
    governed = governing(tree, path)
    if governed is not None:
        stats_path = QUOTA_ROOT + governed + STATS_NAME
        if stats_path in tree.records:
            # Parse the whole text, as older releases do, or servers would compute different trees. A long text costs
            # time only once, because `_put_usage` replaces it with a short one.
            used = parse(records_.data_of(tree.image(stats_path)))
            _put_usage(tree, stats_path, usage_text(used.znodes + count, used.data_bytes + bytes_))


@compiled
def _put_usage(tree: Tree, stats_path: bytes, text: bytes) -> None:
    """Replace a stats znode's data, and keep its mzxid, mtime and version."""
    record: bytes = tree.image(stats_path)
    end = records_.image_end(record)  # where the Stat ends
    mzxid = int64_at(record, end - MZXID_FROM_END)
    mtime_ms = int64_at(record, end - MTIME_FROM_END)
    tree.put_data(stats_path, text, mzxid, mtime_ms, int32_at(record, end - VERSION_FROM_END))
    # The old data had `end - IMAGE_OVERHEAD` bytes.
    _add_to_totals(tree, stats_path, 0, len(text) + records_.IMAGE_OVERHEAD - end)


use_compiled(__name__)
