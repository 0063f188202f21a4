"""Inspection of randomly corrupted directories shows correct data or reports damage, and never crashes."""

import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.offline.inspection.command_line import run
from tests.offline.inspection.directories import Made, make
from tests.trials import trials
from zkstore.errors import StorageError
from zkstore.model.txns import Txn
from zkstore.offline.inspection.source import open_source
from zkstore.protocol import segment as segments_

COMMANDS = (
    ["summary", "--full"],
    ["tree"],
    ["ls", "/many", "-l"],
    ["get", "/app/a"],
    ["stat", "/app/big"],
    ["acl", "/app/a"],
    ["sessions"],
    ["find", "n0"],
    ["grep", "content"],
    ["du", "--depth", "2"],
    ["top"],
    ["log"],
    ["history", "/app/a", "--children"],
    ["blame", "/app/a"],
    ["verify"],
    ["verify", "--json"],
)


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("sound") / "data")


def _flip(rng: random.Random, content: bytearray) -> None:
    for _ in range(rng.choice((1, 1, 3, 20))):
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)


def _flip_in_head(rng: random.Random, content: bytearray) -> None:
    page = rng.randrange(len(content) // 4096 or 1) * 4096
    content[min(page + rng.randrange(48), len(content) - 1)] ^= 1 << rng.randrange(8)


def _blank(rng: random.Random, content: bytearray) -> None:
    at = rng.randrange(len(content) // 4096 or 1) * 4096
    content[at : at + 4096] = bytes(len(content[at : at + 4096]))


def _noise(rng: random.Random, content: bytearray) -> None:
    at, length = rng.randrange(len(content)), rng.choice((8, 100, 4096))
    content[at : at + length] = rng.randbytes(len(content[at : at + length]))


def _swap(rng: random.Random, content: bytearray) -> None:
    pages = len(content) // 4096 or 1
    one, other = (rng.randrange(pages) * 4096 for _ in range(2))
    content[one : one + 4096], content[other : other + 4096] = (
        content[other : other + 4096],
        content[one : one + 4096],
    )


def _number(rng: random.Random, content: bytearray) -> None:
    """Write a length or pointer that is far out of range."""
    at = rng.randrange(0, max(len(content) - 8, 1), 2)
    content[at : at + 8] = rng.choice((b"\xff" * 8, b"\0" * 8, b"\xff\xff\0\0\0\0\0\x7f"))[: len(content) - at]


def _cut(rng: random.Random, content: bytearray) -> None:
    del content[rng.randrange(len(content) + 1) :]


def _lengthen(rng: random.Random, content: bytearray) -> None:
    content += rng.randbytes(rng.choice((1, 4096, 10_000)))


KINDS: tuple[Callable[[random.Random, bytearray], None], ...] = (
    _flip,
    _flip,
    _flip_in_head,
    _blank,
    _noise,
    _swap,
    _number,
    _cut,
    _lengthen,
)


def corrupt(root: Path, rng: random.Random) -> str:
    """Corrupt one or more files, and return a description of the damage."""
    files = sorted(path for path in root.rglob("*") if path.is_file())
    done = []
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        file = rng.choice([path for path in files if path.name == "data.mdb"] if rng.random() < 0.85 else files)
        if rng.random() < 0.04:
            file.unlink(missing_ok=True)
            done.append(f"no {file.relative_to(root)}")
        elif file.exists() and file.stat().st_size:
            content = bytearray(file.read_bytes())
            kind = rng.choice(KINDS)
            kind(rng, content)
            file.write_bytes(content)
            done.append(f"{kind.__name__} {file.relative_to(root)}")
    return ", ".join(done)


def check(made: Made, place: Path, seed: int) -> None:
    """Check one corrupted copy: every command exits cleanly, and the library returns correct data or reports damage."""
    rng = random.Random(seed)
    shutil.rmtree(place, ignore_errors=True)
    shutil.copytree(made.root, place)
    what = f"seed {seed}: {corrupt(place, rng)}"
    for command in COMMANDS if seed % 5 == 0 else rng.sample(COMMANDS, 3):
        code, _, errors = run([str(place), *command])
        assert code in (0, 1), f"{what}: {command} ended with {code}: {errors}"
    try:
        with open_source(place) as source:
            view = source.view()
            found = dict(view.znodes())
            is_reported = bool(source.report.findings)
            assert is_reported or found == made.states[view.zxid], f"{what}: the tree at {view.zxid:#x} is another one"
            before = len(source.damage)
            txns = dict(source.txns())
            is_reported = is_reported or len(source.damage) > before
            written = written_txns(made)
            for zxid, txn in txns.items():
                assert written.get(zxid) == txn, f"{what}: the txn {zxid:#x} is another one"
            assert is_reported or list(txns) == [zxid for zxid in written if zxid <= view.zxid], (
                f"{what}: txns are missing"
            )
    except StorageError as error:
        assert str(error), what


def written_txns(made: Made) -> dict[int, Txn]:
    return {
        zxid: txn
        for segment in made.history.segments
        for zxid, txn in enumerate(segments_.txns(segment), segment.first_zxid)
    }


@pytest.mark.thorough
def test_damaged_copies_are_shown_as_far_as_they_can_be_read(made: Made, tmp_path: Path) -> None:
    for seed in range(trials(60)):
        check(made, tmp_path / "copy", seed)


@pytest.mark.long
def test_ten_thousand_damaged_copies_are_shown_as_far_as_they_can_be_read(made: Made, tmp_path: Path) -> None:
    for seed in range(10_000):
        check(made, tmp_path / "copy", seed)


def test_an_intact_copy_is_shown_completely(made: Made) -> None:
    for command in COMMANDS:
        code, out, errors = run([str(made.root), *command])
        assert code == 0, f"{command}: {errors}"
        assert out
        if command[0] == "grep":
            assert errors.endswith("were not searched; --history searches them too\n") and errors.count("\n") == 1
        else:
            assert not errors
