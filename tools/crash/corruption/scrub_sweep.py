"""Flips one bit in a file of an open store, scrubs it, and checks what a start after a crash finds.

    python -m tools test-scrub --flips 5000 --seed 7

The server's own scrubber and checkpoints run on a real store. Most bytes of a file are values or unused, so most flips
are aimed at LMDB's meta pages, page headers, nodes and keys. Exits with 0 if all trials passed, and 1 otherwise.
"""

import argparse
import logging
import shutil
import tempfile
from collections import Counter
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import Final

import trio

from tools.crash.corruption.sample_store import MAP_BYTES, SampleWriter, checkpoint
from zkstore.errors import DamageError, StorageError
from zkstore.model.tree import Tree
from zkstore.server.health.scrubs import ScrubStatus
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.scrubber import Scrubber
from zkstore.storage import snapshots
from zkstore.storage.lmdb_file.page_file import PageFile
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

_SEGMENTS: Final = 120
_META_BYTES: Final = 152
_MYID: Final = b"2\n"


def build(root: Path) -> None:
    """Make a store with two snapshots, a later checkpoint, and a log whose beginning is purged."""
    with closing(Store.open(root, map_bytes=MAP_BYTES)) as store:
        store.directory.myid.write_bytes(_MYID)
        writer = SampleWriter(store.recover().tree, 0)
        store.log.set_epochs(Epochs(7, 6), enrols=True)
        store.log.set_ensemble_id(b"an ensemble's id")
        for number in range(_SEGMENTS):
            writer.add(store, number)
            if number in (40, 70, 100):
                checkpoint(writer.tree, store)
            if number in (40, 70):
                store.take_snapshot()
        store.log.drop_before(store.snapshots.all()[0].zxid, _SEGMENTS)


class OpenStore:
    """A directory from `build`, with the parts of a server that work on its files."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = Store.open(root, map_bytes=MAP_BYTES)
        self.tree = self.store.recover().tree
        self.checkpoints = Checkpoints(self.tree, RealMachine(self.store), checkpoint_txns=1_000)
        self.status = ScrubStatus()
        self.scrubber = Scrubber(self.store, self.checkpoints, self.status, 0)
        self._writer = SampleWriter(self.tree, self.store.log.end.crc)
        self._metadata = _metadata(self.store)
        self._number = _SEGMENTS

    def write(self, count: int) -> None:
        """Append and apply segments."""
        for _ in range(count):
            self._number += 1
            self._writer.add(self.store, self._number)

    def check_restart(self, *, loses_checkpoint: bool = False) -> None:
        """Start on what a crash would leave now. Raises AssertionError and StorageError unless all is there."""
        copy = Path(shutil.copytree(self.root, self.root.with_name("crashed")))
        try:
            if loses_checkpoint:
                shutil.rmtree(copy / "tree")
            with closing(Store.open(copy, map_bytes=MAP_BYTES)) as store:
                recovered = store.recover()
                assert _content(recovered.tree) == _content(self.tree), "the tree differs"
                assert loses_checkpoint or not recovered.report.warnings, recovered.report.warnings
                assert (_metadata(store), store.myid_content) == (self._metadata, _MYID), "the metadata differs"
                for segment in store.log.read(store.log.start.zxid):
                    assert store.log.read_some(segment.prev_zxid, 0) == [segment], "a segment cannot be looked up"
                for snapshot in store.snapshots.all():
                    snapshots.load(snapshot)
        finally:
            shutil.rmtree(copy)

    def close(self) -> None:
        """Close the files, as a crash would."""
        self.store.abandon()


def _content(tree: Tree) -> object:
    return tree.zxid, tree.records, tree.sessions


def _metadata(store: Store) -> dict[bytes, bytes]:
    with store.log.frozen() as state:
        return state.metadata | {b"start": b""}


def flip(file: Path, at: int, bit: int = 0) -> None:
    """Flip one bit in place."""
    with file.open("r+b") as opened:
        opened.seek(at)
        byte = opened.read(1)[0]
        opened.seek(at)
        opened.write(bytes([byte ^ 1 << bit]))


def flip_any(root: Path, random: Random) -> tuple[str, str]:
    """Flip a bit in some file. Return the kind of the file, and of the position."""
    files = sorted(file for file in root.rglob("*") if file.is_file() and file.stat().st_size)
    [file] = random.choices(files, [12 if file.match("[lt]*/data.mdb") else 1 for file in files])
    spans = {"anywhere": [(0, file.stat().st_size)]}
    if file.name == "data.mdb":
        spans |= _structures(file)
    elif file.parent.name == "log":
        spans["header"] = [(0, 40), (4096, 40)]
    kind = random.choice(sorted(spans))
    at, length = random.choice(spans[kind])
    flip(file, at + random.randrange(length), random.randrange(8))
    parts = file.relative_to(root).parts
    return "/".join(parts[:1] + parts[1:][-1:]), kind


def _structures(file: Path) -> dict[str, list[tuple[int, int]]]:
    """Return the offsets and lengths of LMDB's own structures, by kind."""
    with PageFile(file) as pages:
        size, meta = pages.page_bytes, pages.newest()
        names = {meta.free.page: "free list", meta.main.page: "list of tables"}
        spans = {"meta page": [(0, _META_BYTES), (size, _META_BYTES)], "page header": []}
        for number in range(2, pages.size_bytes // size):
            spans["page header"].append((number * size, 24))
            with suppress(DamageError):
                page = pages.page(number)
                first = min(page.offsets)
                is_metadata = b"format_version" in page.content[first:]
                name = "metadata" if is_metadata else names.get(number, "" if page.is_leaf else "branch")
                if name:
                    spans.setdefault(name, []).append((number * size + first, size - first))
                else:
                    spans.setdefault("node and key", []).extend((number * size + at, 16) for at in page.offsets)
        return spans


async def trial(sample: Path, seed: int) -> tuple[str, str, str]:
    """Run one trial on a copy of `sample`. Return what was flipped, and "repaired", "harmless" or what went wrong."""
    random = Random(seed)
    with (
        tempfile.TemporaryDirectory(dir=sample.parent) as scratch,
        closing(OpenStore(Path(shutil.copytree(sample, Path(scratch, "data"))))) as server,
    ):
        server.write(random.choice((0, 5)))
        file, kind = flip_any(server.root, random)
        damage = server.store.damage
        try:
            assert await server.scrubber.scrub(share=1), server.status.failure
            assert not damage.places, f"{damage.places[0]} was not repaired"
            found = damage.counts.total()
            server.check_restart()
            # A flip that the scrub has let pass must not harm later work either.
            server.write(5)
            server.store.history_bytes_max = 0
            assert await server.checkpoints.write(with_snapshot=True), "no checkpoint was written"
            server.write(2)
            server.check_restart(loses_checkpoint=random.random() < 0.5)
            assert damage.counts.total() == found, "the scrub has missed damage"
        except (AssertionError, StorageError) as error:
            return file, kind, f"seed {seed}: {error}"
        return file, kind, "repaired" if found else "harmless"


def main(arguments: Sequence[str]) -> int:
    """Run the trials and print the results. Return 1 if any failed."""
    parser = argparse.ArgumentParser(
        description="Flip bits under an open store, scrub it, and check the next start.",
        epilog="example: python -m tools test-scrub --flips 5000 --seed 7",
    )
    parser.add_argument("--flips", type=int, default=1_000, metavar="N", help="trials (default 1000)")
    parser.add_argument("--seed", type=int, default=0, help="seed of the first trial (default 0)")
    parser.add_argument("--directory", type=Path, metavar="DIR", help="work directory (default: a temporary one)")
    options = parser.parse_args(arguments)
    logging.getLogger("zkstore").addHandler(logging.NullHandler())
    with tempfile.TemporaryDirectory(prefix="zkstore-scrub-", dir=options.directory) as scratch:
        build(sample := Path(scratch, "sample"))
        counts = Counter(trio.run(trial, sample, options.seed + number) for number in range(options.flips))
    for (file, kind, outcome), count in sorted(counts.items()):
        print(f"{file:<20} {kind:<16} {count:>6} {outcome}")
    failed = sum(outcome not in ("repaired", "harmless") for _, _, outcome in counts)
    print(f"{options.flips} flips; {failed} of them failed")
    return 1 if failed else 0
