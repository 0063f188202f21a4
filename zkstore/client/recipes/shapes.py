"""How locks, elections, semaphores and services are recognised by their znodes, whichever client made them.

The page and the shell both show what `look_at` finds. Nothing here does I/O: the caller supplies a `VisibleZnodes`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

from zkstore.client.chroot import child_of
from zkstore.client.recipes.sequence_numbers import NUMBER
from zkstore.model.stat import Stat

if TYPE_CHECKING:
    from zkstore.client.recipes.service_formats import Instance

Kind = Literal["exclusive", "read", "lease"]


class Shape(NamedTuple):
    """One way to name a contender.

    Attributes:
        mark: a pattern for what stands before the sequence number.
        recipe: what such contenders make of their parent.
        style: the clients that use this name.
        is_common: other znodes may have such a name by chance, so it takes an ephemeral to make a line of them.
    """

    mark: str
    kind: Kind
    recipe: str
    style: str
    is_common: bool = False


_EITHER: Final = "lock or election"
_READ_WRITE: Final = "read-write lock"
_ELECTION: Final = "election"
_SEMAPHORE: Final = "semaphore"
_SERVICE: Final = "service"

_OURS: Final = (
    Shape("__lock__", "exclusive", _EITHER, "zkstore or kazoo"),
    Shape("-lock-", "exclusive", _EITHER, "Curator"),  # InterProcessMutex and LeaderSelector
    Shape("__rlock__", "read", _READ_WRITE, "zkstore or kazoo"),
    Shape("__lease[1-9][0-9]{0,99}__", "lease", _SEMAPHORE, "zkstore"),
)
_SHAPES: Final = (
    *_OURS,
    Shape("__WRIT__", "exclusive", _READ_WRITE, "Curator"),
    Shape("__READ__", "read", _READ_WRITE, "Curator"),
    Shape("-latch-", "exclusive", _ELECTION, "Curator"),
    Shape("^x--?[0-9]+-", "exclusive", "lock", "ZooKeeper", is_common=True),
    Shape("^lock-", "exclusive", "lock", "ZooKeeper", is_common=True),
    Shape("(?:^|-)write-", "exclusive", _READ_WRITE, "ZooKeeper", is_common=True),
    Shape("(?:^|-)read-", "read", _READ_WRITE, "ZooKeeper", is_common=True),
    Shape("(?:^|-)n_", "exclusive", _ELECTION, "ZooKeeper", is_common=True),
)


class Pool(NamedTuple):
    """A semaphore that keeps its leases in one znode, and its waiters at a lock in another.

    `leases` and `waiters` follow the semaphore's path, and `lease` is a pattern for the name of a lease.
    """

    leases: str
    lease: str
    waiters: str
    style: str


_POOLS: Final = (
    Pool("", r"[0-9a-f]{32}", "-__lock__", "kazoo"),
    Pool("/leases", f".*lease-{NUMBER}", "/locks", "Curator"),
)

_SEQUENCE: Final = rf"(?={NUMBER}\Z)"
_INSTANCE_NAME: Final = r"(?:member|instance)_|[0-9a-f]{8}-[0-9a-f]{4}-"
_LAST_NAME: Final = r"[_-][0-9]{9,10}\Z|/[0-9a-f]{32}\Z"
_PROBES: Final = 4
_SAMPLE: Final = 1000
DATA_BYTES_MAX: Final = 64 << 10
"""A znode with more data is not taken for an instance."""
_NAME_BYTES_MAX: Final = 200


def _pattern(shapes: Sequence[Shape]) -> str:
    """The number of the group that matches tells the shape."""
    return f"(?:{'|'.join(f'{shape.mark}()' for shape in shapes)}){_SEQUENCE}"


# --- the line at a lock ---------------------------------------------------------------------------


class Place(NamedTuple):
    """What the name of a znode says about its contender. `leases` is 0 unless it uses one of our semaphores."""

    znode: str
    kind: Kind
    leases: int
    sequence: int
    shape: Shape


_OUR_PATTERN: Final = _pattern(_OURS)
_ANY_PATTERN: Final = _pattern(_SHAPES)


def places_of(names: Iterable[str], *, of_any_client: bool = False) -> list[Place]:
    """The contenders among a znode's children, by sequence number. By default, only those that our locks heed."""
    search = re.compile(_ANY_PATTERN if of_any_client else _OUR_PATTERN).search
    places = []
    for name in names:
        if (match := search(name)) and match.lastindex:
            shape = _SHAPES[match.lastindex - 1]
            leases = int(match[0].strip("_").removeprefix("lease")) if shape.kind == "lease" else 0
            places.append(Place(name, shape.kind, leases, int(name[match.end() :]), shape))
    return sorted(places, key=lambda place: place.sequence)


def holder_count(line: Sequence[Place]) -> int:
    """How many at the head of a line hold the lock."""
    for count, place in enumerate(line):
        first = line[0]
        shares = place.kind != "exclusive" and (place.kind, place.leases) == (first.kind, first.leases)
        if count and (not shares or count == place.leases):
            return count
    return len(line)


# --- what a znode is used for ---------------------------------------------------------------------


class VisibleZnodes(Protocol):
    """Znodes, as far as the caller may see them."""

    def names(self, path: str) -> Sequence[str] | None:
        """The sorted names of a znode's children; None if it is missing or closed."""

    def read(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | None]:
        """The data and Stat of each znode. A closed one has None, and a missing one is left out."""


class Participant(NamedTuple):
    """A contender, or an instance of a service.

    Attributes:
        state: `holds`, `leads` or `waits`; for an instance, its status in lower case.
        mode: `read` or `write` at a read-write lock.
        name: a contender's data, cut short, or an instance's address.
        stat: None if the znode is closed. Its czxid is a contender's fence.
    """

    path: str
    state: str
    mode: str
    name: str
    stat: Stat | None
    instance: Instance | None = None

    @property
    def details(self) -> str:
        """An instance's further endpoints, shard and metadata in one line, cut short."""
        if (instance := self.instance) is None:
            return ""
        shard = [] if instance.shard is None else [("shard", instance.shard)]
        pairs = (*instance.endpoints.items(), *shard, *instance.metadata.items())
        words = (f"{key}={'...' if isinstance(value, dict | list) else value}" for key, value in pairs)
        return " ".join(words)[:_NAME_BYTES_MAX]


class Use(NamedTuple):
    """What a znode is used for. `leases` is a semaphore's size, or 0 if its znodes do not tell."""

    path: str
    recipe: str
    style: str
    participants: list[Participant]
    leases: int = 0

    @property
    def summary(self) -> str:
        """How many are in which state, such as `1 holds, 2 wait`."""
        states = [each.state for each in self.participants]
        counts = {state: states.count(state) for state in dict.fromkeys(states)}
        is_verb = self.recipe != _SERVICE
        parts = [f"{count:,} {state[:-1] if is_verb and count > 1 else state}" for state, count in counts.items()]
        return ", ".join([*parts, f"at most {self.leases:,} at once"] if self.leases else parts)


def _owners_of(path: str) -> list[str]:
    """The semaphores that a znode may be a part of, and then the znode itself."""
    ends = (end for pool in _POOLS for end in (pool.leases, pool.waiters) if end and path.endswith(end))
    return [*(owner for end in ends if (owner := path.removesuffix(end)) and not owner.endswith("/")), path]


def may_take_part(path: str, data: bytes) -> bool:
    """A quick test for a search: False means that a znode is neither a contender, nor a lease, nor an instance."""
    return b'"host"' in data or b'"address"' in data or re.search(_LAST_NAME, path[-33:]) is not None


def look_at(path: str, source: VisibleZnodes) -> Use | None:
    """What a znode is used for right now; None if it has no contenders and no instances."""
    return lock_at(path, source) or service_at(path, source)


def lock_at(path: str, source: VisibleZnodes) -> Use | None:
    """The lock, election or semaphore at `path`, or the semaphore that it is a part of."""
    for owner in _owners_of(path):
        for pool in _POOLS:
            is_part = owner == path or path in (owner + pool.leases, owner + pool.waiters)
            if is_part and (use := _pool_at(owner, pool, source)):
                return use
    line = _line_at(path, source)
    if not line:
        return None
    places = [place for place, _ in line]
    shape = next((place.shape for place in places if place.shape.recipe != _EITHER), places[0].shape)
    holders, holds = holder_count(places), "leads" if shape.recipe == _ELECTION else "holds"
    modes = {"exclusive": "write", "read": "read"} if shape.recipe == _READ_WRITE else {}
    participants = [
        each._replace(state=holds if number < holders else "waits", mode=modes.get(place.kind, ""))
        for number, (place, each) in enumerate(line)
    ]
    return Use(path, shape.recipe, shape.style, participants, places[0].leases)


def _contender(path: str, state: str, znode: tuple[bytes | None, Stat] | None) -> Participant:
    data, stat = znode or (None, None)
    return Participant(path, state, "", (data or b"")[:_NAME_BYTES_MAX].decode("utf-8", "replace"), stat)


def _line_at(path: str, source: VisibleZnodes) -> list[tuple[Place, Participant]]:
    names = source.names(path) or ()
    if not places_of([*names[:_SAMPLE], *names[_SAMPLE:][-_SAMPLE:]], of_any_client=True):
        return []  # A sample saves going through a million names that are something else.
    places = {child_of(path, place.znode): place for place in places_of(names, of_any_client=True)}
    znodes = source.read(list(places))
    line = [(place, _contender(each, "waits", znodes[each])) for each, place in places.items() if each in znodes]
    if not any(not place.shape.is_common or _is_ephemeral(each.stat) for place, each in line):
        return []
    if all(each.stat for _, each in line):  # The czxids still tell the order after the counter has run over.
        line.sort(key=lambda pair: _czxid(pair[1]))
    return line


def _is_ephemeral(stat: Stat | None) -> bool:
    return stat is not None and stat.ephemeral_owner != 0


def _czxid(participant: Participant) -> int:
    return participant.stat.czxid if participant.stat else 0


def _pool_at(path: str, pool: Pool, source: VisibleZnodes) -> Use | None:
    if source.names(path + pool.waiters) is None:
        return None
    names = filter(re.compile(pool.lease).fullmatch, source.names(path + pool.leases) or ())
    znodes = source.read([child_of(path + pool.leases, name) for name in names])
    holders = sorted((_contender(each, "holds", znode) for each, znode in znodes.items()), key=_czxid)
    if not holders:
        return None
    waiters = [each for _, each in _line_at(path + pool.waiters, source)]
    leases = 0
    if not pool.leases:  # kazoo keeps the size in the semaphore's data, and writes a waiter's name as b'name'
        waiters = [each._replace(name=re.sub(r"\Ab'(.*)'\Z", r"\1", each.name)) for each in waiters]
        data, _ = source.read([path]).get(path) or (None, None)
        leases = int(data) if data and data.isdigit() and len(data) < 10 else 0
    elif waiters and len(holders) > 1:
        # Curator's first waiter creates its lease at once, and then waits until few enough are left.
        newest, first = holders[-1].stat, waiters[0].stat
        if newest and first and newest.ephemeral_owner == first.ephemeral_owner and newest.czxid > first.czxid:
            waiters[0] = holders.pop()._replace(state="waits")
    return Use(path, _SEMAPHORE, pool.style, holders + waiters, leases)


def _probes_of(path: str, names: Sequence[str]) -> list[str]:
    """The few children whose data decides whether a znode is a service."""
    typical = list(filter(re.compile(_INSTANCE_NAME).match, names[:_SAMPLE]))
    return [child_of(path, name) for name in dict.fromkeys([*typical[:_PROBES], *names[:_PROBES], *names[-_PROBES:]])]


def service_at(path: str, source: VisibleZnodes) -> Use | None:
    """The service whose instances are the children of `path`."""
    names = source.names(path) or ()
    if not _instances(_probes_of(path, names), source):
        return None
    found = _instances([child_of(path, name) for name in names], source)
    styles = sorted({each.instance.format for each in found if each.instance})
    return Use(path, _SERVICE, ", ".join(styles), found) if found else None


def _instances(paths: Sequence[str], source: VisibleZnodes) -> list[Participant]:
    from zkstore.client.recipes.service_formats import read_instance  # Locks do without json and dataclasses.

    found = []
    for path, znode in source.read(paths).items():
        if znode is None or not znode[0] or len(znode[0]) > DATA_BYTES_MAX:
            continue
        try:
            instance = read_instance(path.rpartition("/")[2], znode[0], is_expected=_is_ephemeral(znode[1]))
        except ValueError:
            continue
        state = instance.status[:_NAME_BYTES_MAX].lower()
        found.append(Participant(path, state, "", str(instance.address), znode[1], instance))
    return found
