"""Damage to a small store: what is spoilt in turn.

A damage is some changes of the store's files. Bit by bit and page by page single files are spoilt; whole files are
missing, empty, foreign, shortened, another's; and an operator has brought an older copy of a part of the directory
back, or of several, or has lost them, in every combination.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from tools.crash.corruption.sample_store import Sample

PAGE_BYTES: Final = 4096
META_BYTES: Final = 168  # of a meta page: all that LMDB reads there
PARTS: Final = ("log/", "tree/", "snapshots/", "clean", "format")
"""What an operator may bring back by itself."""

_NOW, _OLDER, _MISSING = "now", "older", "missing"
_SNAPSHOTS: Final = "snapshots/"
_CHECKPOINT: Final = "tree/data.mdb"


class FileChange(NamedTuple):
    """`content` takes the place of a file, or, where `at` is given, of as many bytes there; None: the file is gone."""

    file: str
    content: bytes | None
    at: int | None = None


class DirectoryDamage(NamedTuple):
    """What is done before a start.

    Attributes:
        file: which is spoilt, or several.
        changes: of files.
        armed: a failpoint for the start.
        unreadable: a page of `file` whose reading fails.
        may_be_older: nothing in the directory says that there was ever more than some time before.
        is_read: `verify` has to find it whatever a start makes of it.
    """

    file: str
    kind: str
    changes: tuple[FileChange, ...] = ()
    armed: str = ""
    unreadable: int | None = None
    may_be_older: bool = False
    is_read: bool = False


def damages(sample: Sample, random: Random, flips: int) -> Iterator[DirectoryDamage]:
    """Every damage in turn; `flips` single bits besides, anywhere."""
    for file, content in sample.files.items():
        yield from _whole(sample, file, content, random)
        if len(content) <= PAGE_BYTES or file.endswith("generation"):
            for at in range(len(content) if len(content) < PAGE_BYTES else 80):
                for bit in range(8):
                    yield _flip(file, "byte", content, at, bit)
    for file in sorted(file for file in sample.files if file.endswith("data.mdb")):
        content = sample.files[file]
        for at in range(min(2 * PAGE_BYTES, len(content))):
            # A snapshot has a checksum, before which all bytes are alike.
            is_read = at % PAGE_BYTES < META_BYTES and not file.startswith(_SNAPSHOTS)
            for bit in range(8) if is_read else (random.randrange(8),):
                yield _flip(file, "meta bit", content, at, bit)
        for page in range(len(content) // PAGE_BYTES):
            yield from _page(file, content, page, random)
    yield from _mixtures(sample)
    names = sorted(sample.files)
    sizes = [len(sample.files[name]) for name in names]
    for _ in range(flips):
        (file,) = random.choices(names, sizes)
        content = sample.files[file]
        if content:
            yield _flip(file, "bit", content, random.randrange(len(content)), random.randrange(8))


def unreadable(sample: Sample) -> Iterator[DirectoryDamage]:
    """Every page of every file in turn cannot be read."""
    for file, content in sample.files.items():
        if file == "clean":
            continue  # a start removes it, and nobody can remove what is mounted
        for page in range((len(content) + PAGE_BYTES - 1) // PAGE_BYTES):
            yield _of(file, "unreadable page", (), unreadable=page)


def _of(file: str, kind: str, changes: tuple[FileChange, ...], *, unreadable: int | None = None) -> DirectoryDamage:
    """A snapshot is looked at where there is no checkpoint, which has gone then."""
    if not file.startswith(_SNAPSHOTS):
        return DirectoryDamage(file, kind, changes, unreadable=unreadable)
    return DirectoryDamage(file, kind, (*changes, FileChange(_CHECKPOINT, None)), unreadable=unreadable, is_read=True)


def _whole(sample: Sample, file: str, content: bytes, random: Random) -> Iterator[DirectoryDamage]:
    """The file as a whole."""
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
    if sample.older.get(file, content) != content:
        yield _of(file, "older", (FileChange(file, sample.older[file]),))
    for other, foreign in sample.files.items():
        if other != file and Path(other).name == Path(file).name:
            yield _of(file, "another's", (FileChange(file, foreign),))


def _page(file: str, content: bytes, page: int, random: Random) -> Iterator[DirectoryDamage]:
    """One page of an LMDB file."""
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
    for offset in range(64):  # the header and the first offsets of nodes
        yield _flip(file, "page's head", content, at + offset, random.randrange(8))
    yield DirectoryDamage(file, "failing read", armed=f"environment.read=fail(EIO)@{page + 1}")


def _flip(file: str, kind: str, content: bytes, at: int, bit: int) -> DirectoryDamage:
    return _of(file, kind, (FileChange(file, bytes([content[at] ^ 1 << bit]), at),))


def _mixtures(sample: Sample) -> Iterator[DirectoryDamage]:
    """Each part as it is, as it was, or gone; not all of them gone, for that is a new directory."""
    for states in product((_NOW, _OLDER, _MISSING), repeat=len(PARTS)):
        chosen = dict(zip(PARTS, states, strict=True))
        changes = tuple(change for part, state in chosen.items() for change in _part(sample, part, state))
        gone = {change.file for change in changes if change.content is None}
        if changes and not set(sample.files) <= gone:
            told = ", ".join(f"{part} {state}" for part, state in chosen.items() if state != _NOW)
            yield DirectoryDamage(told, "mixture", changes, may_be_older=_may_be_older(sample, chosen))


def _part(sample: Sample, part: str, state: str) -> Iterator[FileChange]:
    now, older = _below(sample.files, part), _below(sample.older, part)
    if state == _NOW:
        return
    for file in sorted({*now, *older}):
        content = older.get(file) if state == _OLDER else None
        if content != now.get(file):
            yield FileChange(file, content)


def _may_be_older(sample: Sample, chosen: Mapping[str, str]) -> bool:
    """The log is the older one, and so is all that would give it away."""
    tells: Sequence[str] = ("tree/", _SNAPSHOTS, *(("clean",) if "clean" in sample.files else ()))
    return chosen["log/"] == _OLDER and all(chosen[part] != _NOW for part in tells)


def _below(files: Mapping[str, bytes], part: str) -> dict[str, bytes]:
    return {file: content for file, content in files.items() if file.startswith(part)}
