"""Enumerates the corruptions of a small store. Each one is a set of changes to the store's files.

Single files are corrupted bit by bit and page by page. Whole files are missing, empty, foreign, truncated or swapped.
A file or a folder is older, comes from a restored copy, or belongs to another user. Parts of the directory are lost, or
restored from an older copy as an operator might do, in every combination.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from tools.crash.corruption.sample_store import CRASHED, RUNNING, STOPPED, Sample
from zkstore.storage.journal import SECTOR_BYTES

PAGE_BYTES: Final = 4096
META_BYTES: Final = 168  # the part of a meta page that LMDB reads
PARTS: Final = ("log/", "tree/", "snapshots/", "clean", "format", "log-end")
"""The parts of a data directory that an operator might restore separately."""

_NOW, _OLDER, _MISSING = "now", "older", "missing"
_META_NUMBERS: Final = (80, 128, 144)  # the roots of the free list and the list of tables, and the transaction
_NODE_COUNT_AT: Final = 12
_JOURNAL_PAGES: Final = 10  # The sample's newest records end before this.
_VALUE_BYTES: Final = {
    b"epochs": 3, b"enrolment": 1, b"start": 15, b"settled_epoch": 1, b"format_version": 1, b"zxid": 9, b"crc": 5,
    b"restarts_log": 1,
}  # fmt: skip
_ROWS: Final = re.compile(b"|".join(_VALUE_BYTES))
_SNAPSHOTS: Final = "snapshots/"
_CHECKPOINT: Final = "tree/data.mdb"


class FileChange(NamedTuple):
    """Replaces a file with `content`, or overwrites its bytes from offset `at`. A content of None deletes the file."""

    file: str
    content: bytes | None
    at: int | None = None


class DirectoryDamage(NamedTuple):
    """One corruption, applied before a start.

    Attributes:
        file: the corrupted file, or a description of several.
        changes: the changes to the files.
        armed: a failpoint to arm for the start.
        unreadable: a page of `file` that cannot be read.
        is_denied: `file` belongs to another user, so it cannot be opened.
        may_be_older: nothing left in the directory reveals the newer state, so startup may recover an older one.
        is_read: `verify` must report the corruption, whatever startup does.
    """

    file: str
    kind: str
    changes: tuple[FileChange, ...] = ()
    armed: str = ""
    unreadable: int | None = None
    is_denied: bool = False
    may_be_older: bool = False
    is_read: bool = False


def damages(sample: Sample, random: Random, flips: int) -> Iterator[DirectoryDamage]:
    """Yield every corruption, and then `flips` single-bit flips at random positions."""
    for file, content in sample.files.items():
        yield from _whole(sample, file, content, random)
        yield from _sectors(file, content)
        if len(content) <= PAGE_BYTES or file.endswith("generation"):
            for at in range(len(content)) if len(content) < PAGE_BYTES else (*range(33), *range(4096, 4096 + 33)):
                for bit in range(8):
                    yield _flip(file, "byte", content, at, bit)
    for file in sorted(file for file in sample.files if file.endswith("data.mdb")):
        content = sample.files[file]
        for at in range(min(2 * PAGE_BYTES, len(content))):
            # A snapshot has a checksum, which treats all bytes alike.
            is_read = at % PAGE_BYTES < META_BYTES and not file.startswith(_SNAPSHOTS)
            for bit in range(8) if is_read else (random.randrange(8),):
                yield _flip(file, "meta bit", content, at, bit)
        for page in range(len(content) // PAGE_BYTES):
            yield from _page(file, content, page, random)
        if not file.startswith(_SNAPSHOTS):
            yield from _unchecked(file, content)
    for name in sorted({*PARTS, *sample.files}):
        for kind, files in sample.versions.items():
            if _below(files, name) and (changes := tuple(_replaced(sample, name, files))):
                yield DirectoryDamage(name, kind, changes)
        if sample.state != RUNNING and _below(sample.files, name):
            yield DirectoryDamage(name, "another owner", is_denied=True)
    if sample.state in (STOPPED, CRASHED):
        yield from _mixtures(sample)
    names = sorted(sample.files)
    sizes = [len(sample.files[name]) for name in names]
    for _ in range(flips):
        (file,) = random.choices(names, sizes)
        content = sample.files[file]
        if content:
            yield _flip(file, "bit", content, random.randrange(len(content)), random.randrange(8))


def some_of_each(every: Iterable[DirectoryDamage], count: int, random: Random) -> list[DirectoryDamage]:
    """Return up to `count` corruptions of each kind and each kind of file."""
    groups: dict[tuple[str, str], list[DirectoryDamage]] = {}
    for damage in every:
        groups.setdefault((kind_of_file(damage), damage.kind), []).append(damage)
    return [damage for group in groups.values() for damage in random.sample(group, min(count, len(group)))]


def kind_of_file(damage: DirectoryDamage) -> str:
    """Return the name of the damaged file, without a snapshot's zxid."""
    if damage.kind == "mixture":
        return "several"
    return re.sub("[0-9a-f]{16}/", "", damage.file)


def apply(sample: Sample, damage: DirectoryDamage, root: Path) -> None:
    """Corrupt a copy of the sample in place, so that a server which has the files open sees it."""
    for name, content, at in damage.changes:
        file = root / name
        if content is None:
            file.unlink()
            if file.parent != root and not any(file.parent.iterdir()):
                file.parent.rmdir()
        elif at is None:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(file.read_bytes()[: len(content)] if damage.kind == "truncated" else content)
        else:
            with file.open("r+b", buffering=0) as opened:
                old = os.pread(opened.fileno(), 1, at)[0] ^ sample.files[name][at]  # A running server has its own key.
                os.pwrite(opened.fileno(), bytes([content[0] ^ old]) if len(content) == 1 else content, at)


def _sectors(file: str, content: bytes) -> Iterator[DirectoryDamage]:
    """Yield each sector zeroed. The few where a journal's record can begin are kinds of their own."""
    for at in range(0, len(content), SECTOR_BYTES):
        here = content[at : at + SECTOR_BYTES]
        is_head = file == "log/journal" and at in range(0, _JOURNAL_PAGES * PAGE_BYTES, PAGE_BYTES)
        if any(here):
            yield _of(file, "zeroed record" if is_head else "zeroed sector", (FileChange(file, bytes(len(here)), at),))
        if is_head:
            yield from (_flip(file, "record's bit", content, at + offset, offset % 8) for offset in range(0, 140, 7))


def _unchecked(file: str, content: bytes) -> Iterator[DirectoryDamage]:
    """Yield the flips in an LMDB file that no checksum covers, and that may show an older state which looks sound."""
    for at, offset, bit in product((0, PAGE_BYTES), _META_NUMBERS, range(4)):
        yield _flip(file, "txnid" if offset == _META_NUMBERS[-1] else "root page", content, at + offset, bit)
    for at, bit in product(range(2 * PAGE_BYTES, len(content), PAGE_BYTES), (1, 2)):
        if any(content[at : at + _NODE_COUNT_AT]):
            yield _flip(file, "node count", content, at + _NODE_COUNT_AT, bit)
    # Old pages have copies of these rows. The same flip in all of them is sure to hit the one in use.
    copies: dict[bytes, list[int]] = {}
    for row in _ROWS.finditer(content):
        copies.setdefault(row[0], []).append(row.start())
    for name, starts in copies.items():
        for offset, bit in product(range(len(name) - 1, len(name) + _VALUE_BYTES[name]), range(8)):
            flips = (_flip(file, "", content, at + offset, bit) for at in starts if at + offset < len(content))
            yield _of(file, "metadata", tuple(flip.changes[0] for flip in flips))


def unreadable(sample: Sample) -> Iterator[DirectoryDamage]:
    """Yield an I/O error for every page of every file."""
    for file, content in sample.files.items():
        if file in ("clean", "log/journal", "log/generation") or sample.state == RUNNING:
            continue  # A mount point cannot be deleted or replaced, as a start or a repair would do.
        for page in range((len(content) + PAGE_BYTES - 1) // PAGE_BYTES):
            yield _of(file, "unreadable page", (), unreadable=page)


def _of(file: str, kind: str, changes: tuple[FileChange, ...], *, unreadable: int | None = None) -> DirectoryDamage:
    """Build a corruption. For a snapshot, delete the checkpoint too, because startup would not read it otherwise."""
    if not file.startswith(_SNAPSHOTS):
        return DirectoryDamage(file, kind, changes, unreadable=unreadable)
    return DirectoryDamage(file, kind, (*changes, FileChange(_CHECKPOINT, None)), unreadable=unreadable, is_read=True)


def _whole(sample: Sample, file: str, content: bytes, random: Random) -> Iterator[DirectoryDamage]:
    """Yield the corruptions of a whole file."""
    for kind, instead in (
        ("missing", None),
        ("empty", b""),
        ("foreign", b"This is a letter to somebody else.\n" * 300),
        ("random", random.randbytes(max(len(content), 1))),
        ("zeros", bytes(len(content))),
    ):
        yield _of(file, kind, (FileChange(file, instead),))
    for size in {1, len(content) // 2, len(content) - 1, len(content) - PAGE_BYTES, PAGE_BYTES, 2 * PAGE_BYTES}:
        if 0 < size < len(content):
            yield _of(file, "truncated", (FileChange(file, content[:size]),))
    for other, foreign in sample.files.items():
        if other != file and Path(other).name == Path(file).name:
            yield _of(file, "another's", (FileChange(file, foreign),))


def _page(file: str, content: bytes, page: int, random: Random) -> Iterator[DirectoryDamage]:
    """Yield the corruptions of one page of an LMDB file."""
    at = page * PAGE_BYTES
    here = content[at : at + PAGE_BYTES]
    other = random.randrange(len(content) // PAGE_BYTES) * PAGE_BYTES
    for kind, instead in (
        ("page of zeros", bytes(PAGE_BYTES)),
        ("page of ones", b"\xff" * PAGE_BYTES),
        ("page turned over", bytes(byte ^ 0xFF for byte in here)),
        ("page at random", random.randbytes(PAGE_BYTES)),
        ("page from elsewhere", content[other : other + PAGE_BYTES]),
        ("half a page", here[: PAGE_BYTES // 2] + bytes(PAGE_BYTES // 2)),
    ):
        if instead != here:
            yield _of(file, kind, (FileChange(file, instead, at),))
    for offset in range(64):  # the header and the first node offsets
        yield _flip(file, "page's head", content, at + offset, random.randrange(8))
    yield DirectoryDamage(file, "failing read", armed=f"environment.read=fail(EIO)@{page + 1}")


def _flip(file: str, kind: str, content: bytes, at: int, bit: int) -> DirectoryDamage:
    return _of(file, kind, (FileChange(file, bytes([content[at] ^ 1 << bit]), at),))


def _mixtures(sample: Sample) -> Iterator[DirectoryDamage]:
    """Yield every mix of current, older and missing parts, except all missing, which is just a new directory."""
    for states in product((_NOW, _OLDER, _MISSING), repeat=len(PARTS)):
        chosen = dict(zip(PARTS, states, strict=True))
        files = {_NOW: sample.files, _OLDER: sample.older, _MISSING: {}}
        changes = tuple(change for part, state in chosen.items() for change in _replaced(sample, part, files[state]))
        gone = {change.file for change in changes if change.content is None}
        if changes and not set(sample.files) - {"log-end"} <= gone:
            told = ", ".join(f"{part} {state}" for part, state in chosen.items() if state != _NOW)
            yield DirectoryDamage(told, "mixture", changes, may_be_older=_may_be_older(sample, chosen))


def _replaced(sample: Sample, part: str, files: Mapping[str, bytes]) -> Iterator[FileChange]:
    """Yield the changes that make a file or a folder as it is in `files`."""
    now, other = _below(sample.files, part), _below(files, part)
    return (FileChange(file, other.get(file)) for file in sorted({*now, *other}) if other.get(file) != now.get(file))


def _may_be_older(sample: Sample, chosen: Mapping[str, str]) -> bool:
    """Return whether the log, or else a clean shutdown's checkpoint, is the older one, and nothing reveals that."""
    tells: Sequence[str] = ("tree/", _SNAPSHOTS, "log-end", *(("clean",) if "clean" in sample.files else ()))
    is_log_needless = chosen["log/"] == _MISSING and chosen["clean"] == chosen["tree/"] == _OLDER
    return (chosen["log/"] == _OLDER or is_log_needless) and all(chosen[part] != _NOW for part in tells)


def _below(files: Mapping[str, bytes], part: str) -> dict[str, bytes]:
    return {file: content for file, content in files.items() if file.startswith(part)}
