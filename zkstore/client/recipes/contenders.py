"""A lock's wait queue: how the contenders' znodes are named and ordered, and which one waits for which.

    <guid>__lock__0000000007       exclusive: a lock, a writer or a candidate, as kazoo names them
    _c_<guid>-lock-0000000007      the same, as Curator's InterProcessMutex names it
    <guid>__rlock__0000000007      a reader, as kazoo names it
    <guid>__lease3__0000000007     one user of a semaphore with 3 leases

Other children of the lock's path are ignored. `detection` parses these names, and those of other clients.
"""

import uuid
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Literal, NamedTuple

from zkstore.client.operations import Operations
from zkstore.client.recipes.detection import ContenderName, Kind, holder_count, parse_contenders
from zkstore.client.recipes.protected import read_children_or_empty, retry
from zkstore.errors import NotReadOnlyError
from zkstore.model.text_paths import child_of

Naming = Literal["kazoo", "curator"]

_SEQUENCE_MAX: Final = 2**31 - 1


class Contender(NamedTuple):
    """A client that holds a lock or waits for it.

        for contender in await client.lock("/locks/report").contenders():
            print(contender.name, "holds" if contender.is_holder else "waits")

    Attributes:
        name: the `name` that the contender passed to the lock. For a kazoo lock, this is its `identifier`.
        fence: the value of `held.fence` for this contender. It is assigned when the contender starts to wait.
        path: its znode. If you delete this znode, the contender loses the lock.
    """

    name: str
    is_holder: bool
    kind: Kind
    fence: int
    session_id: int
    path: str


def new_prefix(kind: Kind, leases: int, naming: Naming) -> str:
    """Return the name of a new contender's znode, without the sequence number."""
    guid = uuid.uuid4()
    if naming == "curator":
        return f"_c_{guid}-lock-"
    return guid.hex + {"exclusive": "__lock__", "read": "__rlock__", "lease": f"__lease{leases}__"}[kind]


async def in_order(ops: Operations, path: str, names: Iterable[str], czxids: dict[str, int]) -> list[ContenderName]:
    """Return the contenders among `names`, oldest first. `czxids` caches the czxids that were read, across calls.

    At 2^31, sequence numbers turn negative or stop rising. From then on, only the czxids give the order.
    """
    places = parse_contenders(names)
    if len(places) < 2:
        return places
    lowest, highest = places[0].sequence, places[-1].sequence
    # A gap of half the range is taken as a sign that the counter has wrapped around between the two.
    are_numbers_in_order = lowest >= 0 and highest < _SEQUENCE_MAX and highest - lowest < _SEQUENCE_MAX // 2
    if are_numbers_in_order:
        return places
    for place in places:
        if place.znode not in czxids:
            stat = await retry(partial(ops.exists, child_of(path, place.znode)))
            if stat is not None:
                czxids[place.znode] = stat.czxid
    return sorted((place for place in places if place.znode in czxids), key=lambda place: czxids[place.znode])


def blocker_of(own: ContenderName, ahead: Sequence[ContenderName]) -> ContenderName | None:
    """Return the nearest contender that blocks `own`, or None if it is the turn of `own`."""
    for place in reversed(ahead):
        if own.kind == "exclusive" or (place.kind, place.leases) != (own.kind, own.leases):
            return place
        if own.kind == "lease" and len(ahead) >= own.leases:
            return place
    return None


async def read_contenders(ops: Operations, path: str) -> list[Contender]:
    """Read the holders of the lock at `path` and its waiters, in order."""

    async def catch_up() -> None:
        with suppress(NotReadOnlyError):  # A read-only server cannot sync, so its list may be out of date.
            await ops.sync()

    await retry(catch_up)
    znodes = await read_children_or_empty(ops, path, lambda names: [place.znode for place in parse_contenders(names)])
    czxids = {name: stat.czxid for name, (_, stat) in znodes.items()}
    line = sorted(parse_contenders(znodes), key=lambda place: czxids[place.znode])
    holders = holder_count(line)

    contenders = []
    for position, place in enumerate(line):
        data, stat = znodes[place.znode]
        contender = Contender(
            name=(data or b"").decode("utf-8", "replace"),
            is_holder=position < holders,
            kind=place.kind,
            fence=stat.czxid,
            session_id=stat.ephemeral_owner,
            path=child_of(path, place.znode),
        )
        contenders.append(contender)
    return contenders
