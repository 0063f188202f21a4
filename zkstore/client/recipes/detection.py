"""Recognises locks, elections, semaphores and services by their znodes, whichever client created them.

The web UI and the shell both show what `detect` finds. This module does no I/O: the caller supplies a `VisibleZnodes`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final, Literal, NamedTuple, Protocol

from zkstore.client.recipes.sequence_numbers import NUMBER
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of
lazy from zkstore.client.recipes.service_formats import Instance, read_instance

Kind = Literal["exclusive", "read", "lease"]


class NamingScheme(NamedTuple):
    """One naming scheme for the znodes of contenders.

    Attributes:
        mark: a regular expression for the text before the sequence number.
        recipe: the recipe that uses such names.
        style: the clients that use such names.
        is_common: whether unrelated znodes may have such a name. If so, znodes with such names count as contenders
            only if at least one of them is ephemeral.
    """

    mark: str
    kind: Kind
    recipe: str
    style: str
    is_common: bool = False


_LOCK_OR_ELECTION: Final = "lock or election"
_READ_WRITE: Final = "read-write lock"
_ELECTION: Final = "election"
_SEMAPHORE: Final = "semaphore"
_SERVICE: Final = "service"
_PLURALS: Final = {"holds": "hold", "leads": "lead", "waits": "wait"}

_OUR_SCHEMES: Final = (
    NamingScheme("__lock__", "exclusive", _LOCK_OR_ELECTION, "zkstore or kazoo"),
    NamingScheme("-lock-", "exclusive", _LOCK_OR_ELECTION, "Curator"),  # InterProcessMutex and LeaderSelector
    NamingScheme("__rlock__", "read", _READ_WRITE, "zkstore or kazoo"),
    NamingScheme("__lease[1-9][0-9]{0,99}__", "lease", _SEMAPHORE, "zkstore"),
)
_SCHEMES: Final = (
    *_OUR_SCHEMES,
    NamingScheme("__WRIT__", "exclusive", _READ_WRITE, "Curator"),
    NamingScheme("__READ__", "read", _READ_WRITE, "Curator"),
    NamingScheme("-latch-", "exclusive", _ELECTION, "Curator"),
    NamingScheme("^x--?[0-9]+-", "exclusive", "lock", "ZooKeeper", is_common=True),  # x-<signed session id>-
    NamingScheme("^lock-", "exclusive", "lock", "ZooKeeper", is_common=True),
    NamingScheme("(?:^|-)write-", "exclusive", _READ_WRITE, "ZooKeeper", is_common=True),
    NamingScheme("(?:^|-)read-", "read", _READ_WRITE, "ZooKeeper", is_common=True),
    NamingScheme("(?:^|-)n_", "exclusive", _ELECTION, "ZooKeeper", is_common=True),
)


class SemaphoreLayout(NamedTuple):
    """The layout of a semaphore that keeps its leases below one znode, and uses another as a lock for its waiters.

    `leases` and `waiters` are suffixes of the semaphore's path. `lease` is a regular expression for a lease's name.
    """

    leases: str
    lease: str
    waiters: str
    style: str


_SEMAPHORE_LAYOUTS: Final = (
    SemaphoreLayout("", r"[0-9a-f]{32}", "-__lock__", "kazoo"),
    SemaphoreLayout("/leases", f".*lease-{NUMBER}", "/locks", "Curator"),
)

# A look-ahead for the sequence number that ends a name.
_SEQUENCE: Final = rf"(?={NUMBER}\Z)"
# How the names of service instances usually begin: with "member_", "instance_" or a UUID.
_INSTANCE_NAME: Final = r"(?:member|instance)_|[0-9a-f]{8}-[0-9a-f]{4}-"
# How the path of a contender or a lease ends: in a sequence number, or in a name of 32 hex digits.
_PATH_END: Final = r"[_-][0-9]{9,10}\Z|/[0-9a-f]{32}\Z"
_PATH_END_CHARS_MAX: Final = 33  # the longest match of `_PATH_END`: a slash and 32 digits
_PROBES: Final = 4  # `_probes_of` picks this many names from each end of a listing, and this many typical names.
_SAMPLE: Final = 1000  # A quick first check of a long listing looks at no more than this many names at each end.
DATA_BYTES_MAX: Final = 64 << 10
"""A znode with more data than this is not treated as a service instance."""
_SHOWN_LENGTH_MAX: Final = 200  # Names, statuses and details are cut to this length for display.


def _pattern(shapes: Sequence[NamingScheme]) -> str:
    """Return a regular expression for all `shapes`. The number of the matching group identifies the scheme."""
    alternatives = "|".join(f"{shape.mark}()" for shape in shapes)
    return f"(?:{alternatives}){_SEQUENCE}"


# --- the contenders of a lock ---------------------------------------------------------------------


class ContenderName(NamedTuple):
    """The parsed name of a contender's znode. `leases` is 0 unless it belongs to a zkstore semaphore."""

    znode: str
    kind: Kind
    leases: int
    sequence: int
    shape: NamingScheme


_OUR_PATTERN: Final = _pattern(_OUR_SCHEMES)
_ANY_PATTERN: Final = _pattern(_SCHEMES)


def parse_contenders(names: Iterable[str], *, of_any_client: bool = False) -> list[ContenderName]:
    """Return the contenders among `names`, by sequence number. By default, only those that our locks respect."""
    search = re.compile(_ANY_PATTERN if of_any_client else _OUR_PATTERN).search
    places = []
    for name in names:
        if (match := search(name)) and match.lastindex:
            shape = _SCHEMES[match.lastindex - 1]
            leases = int(match[0].strip("_").removeprefix("lease")) if shape.kind == "lease" else 0
            places.append(ContenderName(name, shape.kind, leases, int(name[match.end() :]), shape))
    return sorted(places, key=lambda place: place.sequence)


def holder_count(line: Sequence[ContenderName]) -> int:
    """Return how many contenders at the head of `line` hold the lock."""
    for count, place in enumerate(line):
        first = line[0]
        shares = place.kind != "exclusive" and (place.kind, place.leases) == (first.kind, first.leases)
        # The first contender always holds the lock. Later ones hold it too if they can share it with the first,
        # until a semaphore's leases are used up.
        if count and (not shares or count == place.leases):
            return count
    return len(line)


# --- what a znode is used for ---------------------------------------------------------------------


class VisibleZnodes(Protocol):
    """Read access to the znodes that the caller may see."""

    def names(self, path: str) -> Sequence[str] | None:
        """Return the sorted names of a znode's children, or None if it is missing or unreadable."""

    def read(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | None]:
        """Return the data and Stat of each znode. An unreadable one maps to None, and a missing one is omitted."""


class Participant(NamedTuple):
    """A contender, or an instance of a service.

    Attributes:
        state: `holds`, `leads` or `waits`; for an instance, its status in lower case.
        mode: `read` or `write` at a read-write lock.
        name: a contender's data, truncated, or an instance's address.
        stat: None if the znode is unreadable. Its czxid is a contender's fence.
    """

    path: str
    state: str
    mode: str
    name: str
    stat: Stat | None
    instance: Instance | None = None

    @property
    def details(self) -> str:
        """An instance's additional endpoints, shard and metadata in one line, truncated."""
        if (instance := self.instance) is None:
            return ""
        shard = [] if instance.shard is None else [("shard", instance.shard)]
        pairs = (*instance.endpoints.items(), *shard, *instance.metadata.items())
        words = (f"{key}={'...' if isinstance(value, dict | list) else value}" for key, value in pairs)
        return " ".join(words)[:_SHOWN_LENGTH_MAX]


class DetectedRecipe(NamedTuple):
    """The recipe that a znode is used for. `leases` is a semaphore's size, or 0 if its znodes do not show it."""

    path: str
    recipe: str
    style: str
    participants: list[Participant]
    leases: int = 0

    @property
    def summary(self) -> str:
        """The number of participants in each state, such as `1 holds, 2 wait`."""
        return self._counted([each.state for each in self.participants])

    @property
    def caption(self) -> str:
        """Like `summary`, but says `holds or leads` where a lock looks the same as an election."""
        names = {"holds": "holds or leads"} if self.recipe == _LOCK_OR_ELECTION else {}
        return self._counted([names.get(each.state, each.state) for each in self.participants])

    def _counted(self, states: list[str]) -> str:
        counts = {state: states.count(state) for state in dict.fromkeys(states)}
        parts = []
        for state, count in counts.items():
            word = _PLURALS.get(state, state) if count > 1 else state
            parts.append(f"{count:,} {word}")
        if self.leases:
            parts.append(f"at most {self.leases:,} at once")
        return ", ".join(parts)


def _owners_of(path: str) -> list[str]:
    """Return the paths of the semaphores that a znode may be part of, followed by the znode's own path."""
    owners = []
    for layout in _SEMAPHORE_LAYOUTS:
        for suffix in (layout.leases, layout.waiters):
            owner = path.removesuffix(suffix)
            if owner and owner != path and not owner.endswith("/"):
                owners.append(owner)
    return [*owners, path]


def may_be_participant(path: str, data: bytes) -> bool:
    """A cheap filter for searches. False means that the znode is not a contender, a lease or an instance."""
    return b'"host"' in data or b'"address"' in data or re.search(_PATH_END, path[-_PATH_END_CHARS_MAX:]) is not None


def detect(path: str, source: VisibleZnodes) -> DetectedRecipe | None:
    """Return what a znode is used for right now, or None if it has no contenders and no instances."""
    return detect_lock(path, source) or detect_service(path, source)


def detect_lock(path: str, source: VisibleZnodes) -> DetectedRecipe | None:
    """Return the lock, election or semaphore at `path`, or the semaphore that `path` is part of."""
    for owner in _owners_of(path):
        for layout in _SEMAPHORE_LAYOUTS:
            is_part = owner == path or path in (owner + layout.leases, owner + layout.waiters)
            if is_part and (use := _semaphore_at(owner, layout, source)):
                return use

    line = _contenders_at(path, source)
    if not line:
        return None
    places = [place for place, _ in line]
    # Prefer a name that tells the exact recipe. For example, one reader shows that the lock is a read-write lock.
    shape = next((place.shape for place in places if place.shape.recipe != _LOCK_OR_ELECTION), places[0].shape)
    holders = holder_count(places)
    holds = "leads" if shape.recipe == _ELECTION else "holds"
    modes = {"exclusive": "write", "read": "read"} if shape.recipe == _READ_WRITE else {}
    participants = [
        each._replace(state=holds if number < holders else "waits", mode=modes.get(place.kind, ""))
        for number, (place, each) in enumerate(line)
    ]
    return DetectedRecipe(path, shape.recipe, shape.style, participants, places[0].leases)


def _contender(path: str, state: str, znode: tuple[bytes | None, Stat] | None) -> Participant:
    data, stat = znode or (None, None)
    return Participant(path, state, "", (data or b"")[:_SHOWN_LENGTH_MAX].decode("utf-8", "replace"), stat)


def _contenders_at(path: str, source: VisibleZnodes) -> list[tuple[ContenderName, Participant]]:
    names = source.names(path) or ()
    first_and_last = [*names[:_SAMPLE], *names[_SAMPLE:][-_SAMPLE:]]
    if not parse_contenders(first_and_last, of_any_client=True):
        return []  # Checking a sample avoids matching a million unrelated names.
    places = {child_of(path, place.znode): place for place in parse_contenders(names, of_any_client=True)}
    znodes = source.read(list(places))
    line = [(place, _contender(each, "waits", znodes[each])) for each, place in places.items() if each in znodes]
    if all(place.shape.is_common and not _is_ephemeral(each.stat) for place, each in line):
        return []
    if all(each.stat for _, each in line):  # The czxids give the right order even if sequence numbers have overflowed.
        line.sort(key=lambda pair: _czxid(pair[1]))
    return line


def _is_ephemeral(stat: Stat | None) -> bool:
    return stat is not None and stat.ephemeral_owner != 0


def _czxid(participant: Participant) -> int:
    return participant.stat.czxid if participant.stat else 0


def _semaphore_at(path: str, layout: SemaphoreLayout, source: VisibleZnodes) -> DetectedRecipe | None:
    if path == "/" and layout.leases:
        return None  # At the top of a tree, /locks and /leases are ordinary names.
    if source.names(path + layout.waiters) is None:
        return None
    names = filter(re.compile(layout.lease).fullmatch, source.names(path + layout.leases) or ())
    znodes = source.read([child_of(path + layout.leases, name) for name in names])
    holders = sorted((_contender(each, "holds", znode) for each, znode in znodes.items()), key=_czxid)
    if not holders:
        return None
    waiters = [each for _, each in _contenders_at(path + layout.waiters, source)]
    leases = 0
    if not layout.leases:  # kazoo keeps the size in the semaphore's data, and writes a waiter's name as b'name'.
        waiters = [each._replace(name=re.sub(r"\Ab'(.*)'\Z", r"\1", each.name)) for each in waiters]
        data, _ = source.read([path]).get(path) or (None, None)
        leases = int(data) if data and data.isdigit() and len(data) < 10 else 0
    elif waiters and len(holders) > 1:
        # Curator's first waiter creates its lease at once, and waits until the number of leases is within the limit.
        newest, first = holders[-1].stat, waiters[0].stat
        if newest and first and newest.ephemeral_owner == first.ephemeral_owner and newest.czxid > first.czxid:
            waiters[0] = holders.pop()._replace(state="waits")
    return DetectedRecipe(path, _SEMAPHORE, layout.style, holders + waiters, leases)


def _probes_of(path: str, names: Sequence[str]) -> list[str]:
    """Return the few children whose data decides whether a znode is a service."""
    typical = list(filter(re.compile(_INSTANCE_NAME).match, names[:_SAMPLE]))
    return [child_of(path, name) for name in dict.fromkeys([*typical[:_PROBES], *names[:_PROBES], *names[-_PROBES:]])]


def detect_service(path: str, source: VisibleZnodes) -> DetectedRecipe | None:
    """Return the service whose instances are the children of `path`, if they are instances."""
    names = source.names(path) or ()
    if not _instances(_probes_of(path, names), source):
        return None
    found = _instances([child_of(path, name) for name in names], source)
    styles = sorted({each.instance.format for each in found if each.instance})
    return DetectedRecipe(path, _SERVICE, ", ".join(styles), found) if found else None


def _instances(paths: Sequence[str], source: VisibleZnodes) -> list[Participant]:
    found = []
    for path, znode in source.read(paths).items():
        data, stat = znode or (None, None)
        if not data or len(data) > DATA_BYTES_MAX:
            continue
        try:
            instance = read_instance(path.rpartition("/")[2], data, is_expected=_is_ephemeral(stat))
        except ValueError:
            continue
        state = instance.status[:_SHOWN_LENGTH_MAX].lower()
        found.append(Participant(path, state, "", str(instance.address), stat, instance))
    return found
