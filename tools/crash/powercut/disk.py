"""A model of a disk at a power cut: what is durable, and what may or may not have reached it.

The model guarantees less than any common file system, so code that survives here survives there:

- A file's content and length are durable after fsync or fdatasync. A directory's entries are durable after the
  directory's own fsync. (ext4, XFS and Btrfs make a new file's name durable with the file. This model does not.)
- Any subset of the sectors written since then may be there. Each sector holds one of the versions that it has had,
  because disks write 512 bytes atomically.
- A length may be there without its content, which then reads as zeros or as stale data (ext4 with data=writeback).
  Content may be there without its length, and is then lost.
- A directory change, such as a rename, is atomic, as in every journaling file system. A rename between two directories
  is durable once both are synced. Any subset of the unsynced changes may be there, even across directories, except that
  changes to the same name keep their order. (ext4 and XFS keep the order of all.)
- A file that was mapped for shared writing may hold anything.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from random import Random
from typing import Final

from tools.crash.powercut.events import ROOT, Create, Event, Mapped, Recording, Remove, Rename, Resize, Sync, Write

SECTOR_BYTES: Final = 512

type DirectoryChange = Create | Rename | Remove
type Image = dict[str, bytes | None]
"""The content at each path. None stands for a directory."""


@dataclass(slots=True)
class FileState:
    """One file. `versions` and `sizes` hold the changes since the last sync with their event numbers, oldest first."""

    durable: bytes = b""
    latest: bytearray = field(default_factory=bytearray)
    versions: dict[int, list[tuple[int, bytes]]] = field(default_factory=dict)
    sizes: list[tuple[int, int]] = field(default_factory=list)

    def changed(self, at: int, first: int, last: int) -> None:
        """Record the current content of the sectors from `first` to `last`, and the length."""
        latest, durable = self.latest, self.durable
        for sector in range(first, last + 1):
            content = bytes(latest[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES]).ljust(SECTOR_BYTES, b"\0")
            versions = self.versions.get(sector)
            if versions:
                before = versions[-1][1]
            else:
                before = durable[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0")
            if content != before:
                self.versions.setdefault(sector, []).append((at, content))
        size = self.sizes[-1][1] if self.sizes else len(durable)
        if len(latest) != size:
            self.sizes.append((at, len(latest)))

    def sync(self) -> None:
        """Make the whole file durable."""
        if self.versions or self.sizes:
            self.durable = bytes(self.latest)
            self.versions, self.sizes = {}, []

    def sync_sectors(self, first: int, last: int) -> None:
        """Make these sectors and the length durable."""
        durable = bytearray(self.durable)
        end = len(self.latest)
        durable = durable.ljust(end, b"\0")[:end]
        for sector in range(first, last + 1):
            self.versions.pop(sector, None)
            durable[sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES] = self.latest[
                sector * SECTOR_BYTES : (sector + 1) * SECTOR_BYTES
            ]
        self.durable, self.sizes = bytes(durable), []


@dataclass(slots=True)
class Choice:
    """A choice of which unsynced changes reached the disk.

    Attributes:
        names: the event numbers of the directory changes that did.
        until: maps a file and a sector to the last event that reached that sector.
        size_until: maps a file to the last event that reached its length.
        lost: the content of sectors within the length that no write reached. Empty means zeros.
        shared: returns the content of a mapped file, given its length.
    """

    names: frozenset[int]
    until: Callable[[int, int], int]
    size_until: Callable[[int], int]
    lost: bytes = b""
    shared: Callable[[int], bytes] = bytes


class RecordedDisk:
    """The disk's state while a recording's events are applied one by one.

    Attributes:
        taken: the number of events applied.
        naming: the unsynced directory changes with their event numbers, oldest first.
    """

    def __init__(self, recording: Recording) -> None:
        self.taken = 0
        self.naming: list[tuple[int, DirectoryChange]] = []
        self.files: dict[int, FileState] = {}
        self._durable: dict[int, dict[str, int]] = {ROOT: {}}
        self._latest: dict[int, dict[str, int]] = {ROOT: {}}
        self._shared: set[int] = set()
        self._unsynced: dict[int, set[int]] = {}
        for parent, name, node, content in recording.before:
            self._durable[parent][name] = self._latest[parent][name] = node
            if content is None:
                self._durable[node], self._latest[node] = {}, {}
            else:
                self.files[node] = FileState(content, bytearray(content))

    def take(self, event: Event) -> None:
        """Apply the next event."""
        if isinstance(event, Write):
            self._write(event)
        elif isinstance(event, Resize):
            self._resize(event)
        elif isinstance(event, Sync):
            self._sync(event.node)
        elif isinstance(event, Create | Rename | Remove):
            if isinstance(event, Create):
                if event.is_directory:
                    self._durable[event.node], self._latest[event.node] = {}, {}
                else:
                    self.files.setdefault(event.node, FileState())
            self.naming.append((self.taken, event))
            self._unsynced[self.taken] = set(parents(event))
            _apply(self._latest, event)
        elif isinstance(event, Mapped):
            self._shared.add(event.node)
        self.taken += 1

    def latest(self) -> Image:
        """Return the files as running programs see them now."""
        return {
            path: None if node in self._latest else bytes(self.files[node].latest)
            for path, node in _walk(self._latest, ROOT, "")
        }

    def unsafe_files(self) -> list[int]:
        """Return the files with unsynced content or length."""
        return [node for node, file in self.files.items() if file.versions or file.sizes]

    def image(self, choice: Choice) -> Image:
        """Return the image that a power cut would leave now."""
        entries = dict(self._durable)
        copied: set[int] = set()
        for number, event in self.naming:
            if number in choice.names:
                for parent in parents(event) - copied:
                    entries[parent] = dict(entries[parent])
                    copied.add(parent)
                _apply(entries, event)
        return {
            path: None if node in entries else self._content(node, choice) for path, node in _walk(entries, ROOT, "")
        }

    # --- helpers ----------------------------------------------------------------------------------

    def _write(self, event: Write) -> None:
        file = self.files[event.node]
        end = event.offset + len(event.data)
        if len(file.latest) < event.offset:
            file.latest.extend(bytes(event.offset - len(file.latest)))
        file.latest[event.offset : end] = event.data
        first, last = event.offset // SECTOR_BYTES, (end - 1) // SECTOR_BYTES
        file.changed(self.taken, first, last)
        if event.is_durable:
            file.sync_sectors(first, last)

    def _resize(self, event: Resize) -> None:
        file = self.files[event.node]
        before = len(file.latest)
        if event.size < before:
            del file.latest[event.size :]
            file.changed(self.taken, event.size // SECTOR_BYTES, (before - 1) // SECTOR_BYTES)
        else:
            file.latest.extend(bytes(event.size - before))
            file.changed(self.taken, 0, -1)

    def _sync(self, node: int) -> None:
        if node in self.files:
            self.files[node].sync()
            return
        left: list[tuple[int, DirectoryChange]] = []
        waiting: set[tuple[int, str]] = set()
        for number, event in self.naming:
            self._unsynced[number].discard(node)
            if self._unsynced[number] or not waiting.isdisjoint(keys(event)):
                waiting.update(keys(event))
                left.append((number, event))
            else:
                _apply(self._durable, event)
        self.naming = left

    def _content(self, node: int, choice: Choice) -> bytes:
        file = self.files[node]
        if node in self._shared:
            return choice.shared(len(file.latest))
        if not file.versions and not file.sizes:
            return file.durable
        size = len(file.durable)
        size_until, until = choice.size_until(node), choice.until
        for number, later in file.sizes:
            if number <= size_until:
                size = later
        content = bytearray(file.durable)
        if len(content) < size:
            content.extend(bytes(size - len(content)))
        for sector, versions in file.versions.items():
            at = sector * SECTOR_BYTES
            last = until(node, sector)
            chosen = None
            for number, version in versions:
                if number <= last:
                    chosen = version
            if chosen is not None:
                if len(content) < at:
                    content.extend(bytes(at - len(content)))
                content[at : at + SECTOR_BYTES] = chosen
            elif choice.lost and len(file.durable) <= at < size:
                content[at : at + SECTOR_BYTES] = choice.lost
        return bytes(content[:size])


def keys(event: DirectoryChange) -> list[tuple[int, str]]:
    """Return the directory entries that a change affects."""
    found = [(event.parent, event.name)]
    if isinstance(event, Rename):
        found.append((event.new_parent, event.new_name))
    return found


def parents(event: DirectoryChange) -> set[int]:
    """Return the directories that must all be synced to make a change durable."""
    return {parent for parent, _ in keys(event)}


def _apply(entries: dict[int, dict[str, int]], event: DirectoryChange) -> None:
    names = entries[event.parent]
    if isinstance(event, Create):
        names[event.name] = event.node
    elif isinstance(event, Rename):
        entries[event.new_parent][event.new_name] = names.pop(event.name)
    else:
        del names[event.name]


def _walk(entries: dict[int, dict[str, int]], node: int, prefix: str) -> Iterator[tuple[str, int]]:
    for name, child in entries[node].items():
        yield f"{prefix}{name}", child
        if child in entries:
            yield from _walk(entries, child, f"{prefix}{name}/")


# --- which unsynced writes reach the disk ---------------------------------------------------------

ALL: Final = "all"
NOTHING: Final = "nothing"
BEFORE: Final = "before"
DRAWN: Final = "drawn"
LENGTHS: Final = "lengths"
NAMES_WITHOUT: Final = "names without"

_PREFIXES_MAX: Final = 12
_PAGE_SECTORS: Final = 4096 // SECTOR_BYTES


def plain_choices(disk: RecordedDisk) -> Iterator[tuple[str, int]]:
    """Yield the deterministic choices: everything (as after a kill), nothing, and some prefixes of the events."""
    yield ALL, 0
    yield NOTHING, 0
    numbers = sorted(
        {number for number, _ in disk.naming}
        | {number for node in disk.unsafe_files() for number in _events(disk, node)}
    )
    step = max(1, len(numbers) // _PREFIXES_MAX)
    for number in numbers[::step]:
        yield BEFORE, number


def harsh_choices(disk: RecordedDisk) -> Iterator[tuple[str, int]]:
    """Yield the choices that reveal a missing sync. They lose all unsynced content.

    Of the unsynced directory changes, they lose all, none, and each one in turn. One keeps the files' lengths too.
    """
    yield NOTHING, 0
    yield LENGTHS, 0
    yield NAMES_WITHOUT, -1
    for number, _ in disk.naming:
        yield NAMES_WITHOUT, number


def make_choice(disk: RecordedDisk, kind: str, number: int) -> Choice:
    """Return the choice that a kind and a number identify. The result is deterministic."""
    last = disk.taken
    if kind == ALL:
        return _up_to(disk, last)
    if kind == NOTHING:
        return _up_to(disk, -1)
    if kind == BEFORE:
        return _up_to(disk, number)
    if kind == LENGTHS:
        return replace(_up_to(disk, last), until=lambda node, sector: -1)
    if kind == NAMES_WITHOUT:
        return replace(_up_to(disk, -1), names=_in_order(disk, lambda each: each != number))
    return _drawn(disk, Random(number))


def _events(disk: RecordedDisk, node: int) -> Iterator[int]:
    file = disk.files[node]
    yield from (number for number, _ in file.sizes)
    for versions in file.versions.values():
        yield versions[-1][0]


def _up_to(disk: RecordedDisk, last: int) -> Choice:
    names = frozenset(number for number, _ in disk.naming if number <= last)
    return Choice(names, lambda node, sector: last, lambda node: last)


def _drawn(disk: RecordedDisk, random: Random) -> Choice:
    until = {node: _until(disk, node, random) for node in disk.unsafe_files()}
    sizes = {node: _size_until(disk, node, random) for node in until}
    lost = random.randbytes(SECTOR_BYTES) if random.random() < 0.1 else b""
    contents: list[Callable[[int], bytes]] = [bytes, bytes, random.randbytes]
    shared = random.choice(contents)
    return Choice(
        _names(disk, random), lambda node, sector: until[node](sector), lambda node: sizes[node], lost, shared
    )


def _names(disk: RecordedDisk, random: Random) -> frozenset[int]:
    """Choose all, none, a prefix or a subset of the directory changes. Changes to one name keep their order."""
    numbers = [number for number, _ in disk.naming]
    how = random.choice(("all", "none", "first", "any", "any", "but one"))
    if not numbers or how == "none":
        return frozenset()
    if how == "all":
        return frozenset(numbers)
    if how == "first":
        return frozenset(numbers[: random.randrange(len(numbers) + 1)])
    share = random.choice((0.2, 0.5, 0.8))
    missing = random.choice(numbers)
    return _in_order(disk, lambda number: number != missing if how == "but one" else random.random() < share)


def _in_order(disk: RecordedDisk, is_wanted: Callable[[int], bool]) -> frozenset[int]:
    """Return the wanted directory changes, except those that follow a lost change to the same name."""
    lost: set[tuple[int, str]] = set()
    kept: set[int] = set()
    for number, event in disk.naming:
        if is_wanted(number) and lost.isdisjoint(keys(event)):
            kept.add(number)
        else:
            lost.update(keys(event))
    return frozenset(kept)


def _until(disk: RecordedDisk, node: int, random: Random) -> Callable[[int], int]:
    """Choose which sectors or pages reach the disk: all, none, some, all but one, one, or a prefix of events."""
    last, versions = disk.taken, disk.files[node].versions
    how = random.choice(("all", "none", "half", "half", "but one", "one", "up to"))
    grain = random.choice((1, _PAGE_SECTORS))
    places = sorted({sector // grain for sector in versions})
    if how == "all" or not places:
        return lambda sector: last
    if how == "none":
        return lambda sector: -1
    if how == "up to":
        number = random.choice(sorted(set(_events(disk, node))))
        torn = random.choice(places)
        return lambda sector: number if sector // grain != torn else last
    if how == "half":
        share = random.choice((0.1, 0.5, 0.5, 0.9))
        reached = {place: _reached(random, share, last) for place in places}
        return lambda sector: reached[sector // grain]
    one = random.choice(places)
    if how == "one":
        return lambda sector: last if sector // grain == one else -1
    return lambda sector: -1 if sector // grain == one else last


def _reached(random: Random, share: float, last: int) -> int:
    """Choose whether a sector or page has its latest content, its old content or, rarely, that of a few events ago."""
    if random.random() < 0.1:
        return last - random.randrange(1, 12)
    return last if random.random() < share else -1


def _size_until(disk: RecordedDisk, node: int, random: Random) -> int:
    sizes = disk.files[node].sizes
    return random.choice([disk.taken, disk.taken, -1, *(number for number, _ in sizes[-4:])])
