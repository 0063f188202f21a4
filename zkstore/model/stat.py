"""Stat, a znode's metadata, as defined in zookeeper.jute. It always takes 68 bytes."""

from struct import Struct
from typing import Final, NamedTuple

from zkstore.native import compiled, i64, use_compiled

STAT: Final = Struct(">qqqqiiiqiiq")
STAT_BYTES: Final[i64] = STAT.size
assert STAT_BYTES == 68

# Field offsets from the end of a Stat, which is also the end of most records.
MZXID_FROM_END: Final = 60
MTIME_FROM_END: Final = 44
VERSION_FROM_END: Final = 36
CVERSION_FROM_END: Final = 32
OWNER_FROM_END: Final = 24
PZXID_FROM_END: Final = 8

COUNTER_MAX: Final = 0x7FFFFFFF
"""The highest value of the sequence counter, after which it wraps to the lowest 32-bit integer."""


class Stat(NamedTuple):
    """A znode's metadata, with the same eleven fields as in ZooKeeper.

        data, stat = await client.get("/settings")
        await client.set("/settings", b"fast", version=stat.version)

    Attributes:
        czxid, mzxid, pzxid: The zxids that created the znode, last set its data, and last added or removed a child.
        ctime_ms, mtime_ms: The leader's clock at czxid and mzxid, in milliseconds since 1970-01-01 UTC.
        version, aversion: The number of changes to the data and to the ACL. Both wrap at 32 bits.
        cversion: The number of children created plus the number deleted. It wraps at 32 bits.
        ephemeral_owner: The session that owns an ephemeral znode, and 0 for every other kind.
        data_length: The size of the data in bytes, and 0 for null.
        num_children: The current number of children.
    """

    czxid: int
    mzxid: int
    ctime_ms: int
    mtime_ms: int
    version: int
    cversion: int
    aversion: int
    ephemeral_owner: int
    data_length: int
    num_children: int
    pzxid: int


ZERO_STAT: Final = Stat(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0)
"""Stands in for a Stat that is unknown, or that a znode does not have yet."""


@compiled
def children_created(cversion: i64, num_children: i64, *, has_overflowed: bool = False) -> i64:
    """Return how many children a znode has ever had. This is its sequence counter, which wraps at 32 bits.

    ZooKeeper stores this number, and shows cversion = 2 x created - present. zkstore stores the shown value and inverts
    the formula. That loses the sign, so the record has a separate `has_overflowed` flag.
    """
    created = ((cversion + num_children) >> 1) & COUNTER_MAX
    return created - COUNTER_MAX - 1 if has_overflowed else created


@compiled
def next_version(version: i64) -> i64:
    """Return the version after a change. It wraps at 32 bits and skips -1, which means "any" in a request."""
    version += 1
    if version > COUNTER_MAX:
        return -COUNTER_MAX - 1
    return version if version != -1 else 0


def wrap32(number: int) -> int:
    """Wrap `number` to a signed 32-bit integer."""
    return ((number + 0x80000000) & 0xFFFFFFFF) - 0x80000000


use_compiled(__name__)
