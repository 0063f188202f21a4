"""Converts Apache's tree to zkstore's: the records, the session passwords and the built-in znodes.

Apache stores how many children were ever created under a znode. The cversion that it shows to clients is twice that
number, minus the current number of children. zkstore stores the cversion that clients see.

A *raw* znode is a value of `ApacheTree.nodes`: length-prefixed data, followed by a `tree.RawStat`.
"""

from collections.abc import Callable, Iterator, Mapping
from struct import Struct
from typing import Final, NamedTuple

from zkstore.apache.tree import OPEN_ACL_KEY, ApacheTree, split
from zkstore.errors import DamageError
from zkstore.limits import PASSWORD_BYTES
from zkstore.model import quotas
from zkstore.model import record as records_
from zkstore.model.bulk_load import ChildIndexBuilder
from zkstore.model.paths import CONFIG, ROOT
from zkstore.model.quota_paths import LIMITS_NAME, QUOTA_ROOT, STATS_NAME
from zkstore.model.record import IMAGE_OVERHEAD, digest_of, is_stored_only
from zkstore.model.stat import STAT, STAT_BYTES, ZERO_STAT, wrap32
from zkstore.model.tree import READ_ONLY_ACL, RecordTotals, SessionRecord

EXPORT_SKIPPED_EPOCHS: Final = 100_000
"""How far an export's epoch is ahead of its source's.

The source ensemble may hold more elections after the export, and its clients then see zxids of later epochs. The export
must stay ahead of those, because an Apache server refuses a client that has seen a higher zxid than its own. The gap
also shows whether an Apache server runs on an export, or on its own data from before a takeover.
"""

# What follows a znode's data in a snapshot: the key of its ACL, and a Stat that is all zeros except for aversion.
_CONFIG_KEY_AND_STAT: Final = Struct(">q40xi16x")
_PROGRESS_ZNODES: Final = 100_000
_BATCH_PATHS: Final = 1_000

_PASSWORD_SEED: Final = 0xB3415C00  # Apache's `superSecret`
# java.util.Random keeps 48 bits of state. Each step multiplies by this factor, adds 0xB, and yields the top 32 bits.
_RANDOM_FACTOR: Final = 0x5DEECE66D
_RANDOM_MASK: Final = (1 << 48) - 1


class CleanUpResult(NamedTuple):
    """What `clean_up` removed from a tree.

    Attributes:
        orphans: The ephemerals of sessions that are gone. A ZooKeeper leader also deletes them at startup.
        old_members: The data of /zookeeper/config, which lists the old ensemble's members.
    """

    orphans: list[bytes]
    old_members: bytes


def clean_up(tree: ApacheTree, zxid: int, *, keeps_members: bool = False) -> CleanUpResult:
    """Prepare a replayed tree for serving, as Apache does at startup.

    This deletes ephemerals without a session, recomputes quota usage, and creates any missing built-in znodes. It also
    clears the old membership, unless `keeps_members`, because a new ensemble takes its members from its configuration.
    """
    orphans = tree.orphans()
    for path in orphans:
        tree.delete(zxid, path)

    for path in (b"/zookeeper", QUOTA_ROOT):
        if path not in tree.nodes:
            # Empty data, the open ACL, and a Stat of zeros.
            tree.load(path, bytes(4) + OPEN_ACL_KEY.to_bytes(8, "big", signed=True) + bytes(STAT_BYTES - 8))

    old_members = tree.nodes.get(CONFIG, b"")[4:-STAT_BYTES]  # the data, between its length and the Stat
    if (old_members and not keeps_members) or CONFIG not in tree.nodes:
        if CONFIG in tree.nodes:
            tree.remove(CONFIG)
        tree.load(CONFIG, bytes(4) + _CONFIG_KEY_AND_STAT.pack(tree.acl_key(READ_ONLY_ACL), -1))

    count_quotas(tree)
    return CleanUpResult(orphans, old_members)


def count_quotas(tree: ApacheTree) -> None:
    """Recompute quota usage. A snapshot's values are from an arbitrary point in time, and txns do not update them."""
    quota_root = tree.nodes.get(QUOTA_ROOT)
    if quota_root is None:
        return
    _, stat = split(quota_root)
    if not stat.created:  # No quota has ever been set.
        return
    for stats_path, text in quota_usage(tree.nodes).items():
        tree.rewrite(stats_path, text)


def quota_usage(nodes: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the correct data of each quota stats znode, by path. Each value in `nodes` starts with its data length."""
    governed = {
        path[len(QUOTA_ROOT) : -len(LIMITS_NAME)]
        for path in nodes
        if path.startswith(QUOTA_ROOT) and path.endswith(LIMITS_NAME)
    }
    counts = {path: 0 for path in governed if path and QUOTA_ROOT + path + STATS_NAME in nodes}
    if not counts:
        return {}

    data_bytes = dict.fromkeys(counts, 0)
    for path, raw in nodes.items():
        above = path
        while above:
            if above in counts:
                counts[above] += 1
                # A raw znode begins with its data's length, which is -1 for null.
                data_bytes[above] += max(int.from_bytes(raw[:4], "big", signed=True), 0)
            above = above.rpartition(b"/")[0]
    return {QUOTA_ROOT + path + STATS_NAME: quotas.usage_text(counts[path], data_bytes[path]) for path in counts}


class Converted(NamedTuple):
    """An Apache tree as zkstore's records.

    Attributes:
        records: The records by path.
        paths: All paths, sorted.
        children: The child paths of each parent. The root is listed as its own child.
        sums: The totals of all records.
    """

    records: dict[bytes, bytes]
    paths: list[bytes]
    children: dict[bytes, dict[bytes, None]]
    sums: RecordTotals


def convert(tree: ApacheTree) -> Converted:
    """Convert the raw znodes to records in place, which consumes the tree.

    Raises DamageError for a znode without a parent, or with an ACL that is missing from the files.
    """
    paths = sorted(tree.nodes)
    paths[0] = ROOT  # Apache's path for the root is b"", which sorts first.
    child_index = ChildIndexBuilder()
    for at in range(0, len(paths), _BATCH_PATHS):
        child_index.add(paths[at : at + _BATCH_PATHS])
    child_index.finish()
    children = child_index.children

    missing = next((parent for parent in children if parent != ROOT and parent not in tree.nodes), None)
    if missing is not None:
        raise DamageError(f"there are children of {missing[:80]!r}, which does not exist")

    counts = {path: len(each) for path, each in children.items()}
    counts[ROOT] -= 1  # the root is not its own child

    # A raw znode does not hold its number of children, so the record of every parent must be rebuilt.
    # `set_apart` adds a path to `tree.odd`, the znodes to rebuild. All others are valid records already.
    tree.set_apart(b"")
    for path in counts.keys() - tree.odd - {ROOT}:
        tree.set_apart(path)

    nodes, tree.nodes = tree.nodes, {}
    odd = sorted(tree.odd)
    tree.odd = set()
    nodes[ROOT] = nodes.pop(b"")
    odd[0] = ROOT  # in place of b""

    extras: dict[int, bytes] = {OPEN_ACL_KEY: b""}
    digest = tree.plain_digest
    data_bytes = tree.plain_bytes
    for path in odd:
        nodes[path] = record = _record(tree, path, nodes[path], counts.get(path, 0), extras)
        digest += digest_of(path, record)
        # IMAGE_OVERHEAD is the size of the data's length and of the Stat.
        data_bytes += len(path) + len(record) - IMAGE_OVERHEAD
    return Converted(nodes, paths, children, RecordTotals(odd, digest, data_bytes))


def records(tree: ApacheTree, progress: Callable[[str], None]) -> Iterator[tuple[bytes, bytes]]:
    """Yield every znode as (path, record) in path order, consuming the tree and freeing its memory on the way.

    Raises DamageError as `convert` does.
    """
    found, paths, *_ = convert(tree)
    for number, path in enumerate(paths, 1):
        yield path, found.pop(path)
        if number % _PROGRESS_ZNODES == 0:
            progress(f"{number:,} znodes written")


def _record(tree: ApacheTree, path: bytes, raw: bytes, count: int, extras_cache: dict[int, bytes]) -> bytes:
    """Build the record of a znode with `count` children. `extras_cache` is keyed by ACL key."""
    content, stat = split(raw)
    key = stat.acl_key
    owner = stat.owner
    has_overflowed = stat.created < 0
    # The stored owner may only mark a container or a TTL znode. Clients see the owner 0 for those.
    shown_owner = owner if owner and not is_stored_only(owner) else 0
    cversion = wrap32(2 * stat.created - count)
    unchanged = stat[:5]  # czxid, mzxid, ctime, mtime and version
    shown = STAT.pack(*unchanged, cversion, stat.aversion, shown_owner, len(content) - 4, count, stat.pzxid)

    extras = extras_cache.get(key)
    if extras is None or owner or has_overflowed:
        extras = _extras(tree, path, key, owner, shown_owner, has_overflowed=has_overflowed)
        if not owner and not has_overflowed:
            extras_cache[key] = extras
    return content + shown + extras


def _extras(tree: ApacheTree, path: bytes, key: int, owner: int, shown_owner: int, *, has_overflowed: bool) -> bytes:
    """Return the extras that follow a record's data and Stat: its ACL and stored owner, or b"" if it needs none."""
    acl = tree.acls.get(key)
    if acl is None:
        raise DamageError(f"the ACL of {path[:80]!r} is number {key}, which the files do not hold")
    stat = ZERO_STAT._replace(ephemeral_owner=shown_owner)
    return records_.make(None, stat, acl, owner, has_overflowed=has_overflowed)[records_.IMAGE_OVERHEAD :]


def sessions(tree: ApacheTree) -> dict[int, SessionRecord]:
    """Return all sessions, with the passwords that their clients hold."""
    return {
        session_id: SessionRecord(timeout_ms, password_of(session_id))
        for session_id, timeout_ms in tree.sessions.items()
    }


def password_of(session_id: int) -> bytes:
    """Return the password that Apache derives from a session id: bytes from a java.util.Random seeded with it.

    This lets a client of the old server reconnect to the new one with its session.
    """
    state = (session_id ^ _PASSWORD_SEED ^ _RANDOM_FACTOR) & _RANDOM_MASK
    password = b""
    while len(password) < PASSWORD_BYTES:
        state = (state * _RANDOM_FACTOR + 0xB) & _RANDOM_MASK
        password += (state >> 16).to_bytes(4, "little")
    return password
