"""The znodes that a queue stores below its path. This module does no I/O.

    items/item-0000000007               an item; its version counts how often it was claimed
    items/item-0000000007/unseen-1      claim 1 does not count as a try: no body saw the item, or it was requeued
    claims/item-0000000007.2            ephemeral: the consumer that made claim 2 is working on the item
    claims/item-0000000007.2.<guid>     ephemeral, and brief: identifies a claim if a full quota forbids data in it
    delays/item-0000000007.2.<at>.<ms>  claim 2 ended at time <at>, and the item is delayed for <ms>
    dead/item-0000000007                an item that has used up its tries
    errors/item-0000000007              why its last try failed
    waiting                             its data is the `Cursor`
    waiting/waiter-0000000012           ephemeral: a waiting consumer

One transaction increments an item's version and creates the claim for that version. So a claim's name is never reused,
and an item is free once the claim for its version is gone. That alone keeps two consumers from taking one item. The
cursor and the waiters only save requests.
"""

import json
import math
import re
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from typing import Final, NamedTuple

from zkstore.client.recipes.sequence_numbers import NUMBER, oldest_first, steps
from zkstore.model.stat import Stat, wrap32
from zkstore.model.text_paths import child_of

ITEM: Final = re.compile(f"item-(?P<number>{NUMBER})")
DEAD_ITEM: Final = re.compile(f"{ITEM.pattern}(?:-{NUMBER})?")  # A second number is added if the name is already taken.

CURSOR_MS = 2000
"""How long a cursor is trusted. If a consumer dies, its item is free again, but an existing cursor omits it."""

_MS_PER_NAME: Final = 0.2  # Long queues are listed less often, so that listing takes a small share of the time.
_RANGES_MAX: Final = 200
# The name of a child of `delays`, as shown above.
_DELAY: Final = re.compile(rf"(?P<item>item-{NUMBER})\.-?[0-9]+\.(?P<since_ms>[0-9]+)\.(?P<delay_ms>[0-9]+)")
# "unseen-120.101" stands for 101 claims that do not count as tries, of which claim 120 was the last.
_UNSEEN_SUM: Final = re.compile(r"unseen-[0-9]+\.(?P<count>[0-9]+)")


class QueuePaths(NamedTuple):
    """The paths of a queue's children."""

    items: str
    claims: str
    delays: str
    dead: str
    errors: str
    waiting: str

    @classmethod
    def below(cls, path: str) -> QueuePaths:
        return cls(*(child_of(path, name) for name in cls._fields))


class FreeItem(NamedTuple):
    """A free item as it was read. `unseen` has the names of its children."""

    name: str
    data: bytes
    stat: Stat
    unseen: list[str]

    @property
    def unseen_count(self) -> int:
        """How many of its claims do not count as tries. A child `unseen-V.N` stands for N of them."""
        matches = map(_UNSEEN_SUM.fullmatch, self.unseen)
        return sum(int(match["count"]) if match else 1 for match in matches)

    @property
    def tries(self) -> int:
        return max(0, self.stat.version - self.unseen_count)  # A restored item's version starts again at 0.

    @property
    def claim(self) -> str:
        """The name of its next claim."""
        return f"{self.name}.{self.stat.version + 1}"


def item_name(number: int) -> str:
    """Return the name that a server gives to the item with this sequence number."""
    return f"item-{number:010d}"


def time_left_ms(since_ms: int, length_ms: int, now_ms: int) -> int:
    """Return how much is left of a period of `length_ms` that began at `since_ms`.

    `since_ms` may come from another machine's clock. Clock skew can at most double the period.
    """
    return since_ms + length_ms - now_ms if abs(now_ms - since_ms) < length_ms else 0


def delay_name(found: FreeItem, now_ms: int, delay_ms: float) -> str:
    """Return the name of the znode that delays an item after its next claim."""
    return f"{found.claim}.{now_ms}.{math.ceil(delay_ms)}"


def read_delays(names: Iterable[str], now_ms: int) -> tuple[dict[str, int], list[str]]:
    """Return the remaining milliseconds of each delayed item, and the names of the expired delays."""
    left: dict[str, int] = {}
    over = []
    for match in filter(None, map(_DELAY.fullmatch, names)):
        if left_ms := time_left_ms(int(match["since_ms"]), int(match["delay_ms"]), now_ms):
            left[match["item"]] = left_ms
        else:
            over.append(match[0])
    return left, over


@dataclass
class Cursor:
    """A shared index of the free items: one consumer's listing, minus what was claimed since. Each claim stores it.

    Attributes:
        free: the first and the last sequence number of each run of free items, oldest first.
        next: the sequence number of the next item to be put; None if more items are free than `free` lists.
        size: how many names the listing had.
        claims_zxid: the pzxid of `claims` at the time of the listing.
        since_ms, length_ms: from when, by the wall clock, and for how long the cursor may be trusted.
        waiter: the name of the first waiter, if that waiter stored the cursor.
    """

    free: list[list[int]]
    next: int | None
    size: int
    claims_zxid: int
    since_ms: int
    length_ms: int
    waiter: str = ""

    @classmethod
    def of(
        cls, names: list[str], stat: Stat, claimed: set[str], claims_zxid: int, delays: dict[str, int], now_ms: int
    ) -> Cursor:
        """Build a cursor from the children and Stat of `items`, the claimed items, and the result of `read_delays`."""
        numbers = oldest_first(names, ITEM)
        free: list[list[int]] = []  # runs of consecutive numbers, each as [first, last]
        for name, number in numbers.items():
            if name not in claimed and name not in delays:
                if free and free[-1][1] + 1 == number:
                    free[-1][1] = number
                else:
                    free.append([number, number])

        # `cversion` is the creates plus the deletes, and `num_children` is the creates minus the deletes.
        created = (stat.cversion + stat.num_children) // 2
        newest = next(reversed(numbers.values()), 0)
        # `created` is right only modulo 2^31, so count on from the newest item to get the next sequence number.
        following = wrap32(newest + steps(newest, created)) if len(free) <= _RANGES_MAX else None
        size = len(names) + len(delays)
        # The cursor expires early if a delay ends, but it lasts at least `_MS_PER_NAME` for each listed name.
        length_ms = max(min([CURSOR_MS, *delays.values()]), int(size * _MS_PER_NAME))
        return cls(free[:_RANGES_MAX], following, size, claims_zxid, now_ms, length_ms)

    @classmethod
    def decode(cls, data: bytes | None) -> Cursor | None:
        """Parse a cursor. Returns None if the data is not a valid one."""
        try:
            cursor = cls(**json.loads(data or b""))
            numbers = [number for first, last in cursor.free for number in (first, last)]
        except ValueError, TypeError, RecursionError:
            return None
        numbers += [cursor.size, cursor.claims_zxid, cursor.since_ms, cursor.length_ms]
        return cursor if all(type(each) is int for each in numbers) and isinstance(cursor.next, int | None) else None

    def encode(self) -> bytes:
        return json.dumps(asdict(self), separators=(",", ":")).encode()

    def left_ms(self, now_ms: int) -> int:
        """Return how much longer the cursor may be trusted."""
        return time_left_ms(self.since_ms, self.length_ms, now_ms)

    @property
    def first(self) -> int | None:
        """The sequence number of the item to try first, which may not have been put yet."""
        return self.free[0][0] if self.free else self.next

    def advance(self) -> None:
        """Skip the first item."""
        if not self.free:
            self.next = None if self.next is None else wrap32(self.next + 1)
            return
        first, last = self.free[0]
        if first < last:
            self.free[0] = [first + 1, last]
        else:
            del self.free[0]
