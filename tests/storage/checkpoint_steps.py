"""Builds, writes and loads checkpoints."""

from zkstore.model.record import make
from zkstore.model.stat import Stat
from zkstore.model.tree import Tree
from zkstore.storage.checkpoint import Checkpoint
from zkstore.storage.tree_image import ImageMark

STAT = Stat(1, 1, 5, 5, 0, 0, 0, 0, 0, 0, 1)


def changed(tree: Tree, znodes: dict[bytes, bytes | None], zxid: int) -> list[tuple[bytes, bytes | None]]:
    """Change a tree in memory, and return the changes as a capture would."""
    for path, record in znodes.items():
        if record is None:
            tree.remove(path, b"/")
        elif path in tree.records:
            tree.put(path, record)
        else:
            tree.add(path, b"/", record)
    tree.seal()
    tree.zxid = zxid
    capture = tree.begin_capture()
    taken = capture.take(1_000_000)
    tree.end_capture()
    return taken


def write(checkpoint: Checkpoint, tree: Tree, znodes: list[tuple[bytes, bytes | None]]) -> None:
    checkpoint.begin()
    for at in range(0, len(znodes), 50):
        checkpoint.put(znodes[at : at + 50])
    checkpoint.finish(ImageMark(tree.zxid, tree.digest, crc=7), tree.sessions)


def loaded(checkpoint: Checkpoint) -> Tree:
    found = checkpoint.load()
    assert found is not None
    return found[0]


def record(data: bytes | None) -> bytes:
    return make(data, STAT)
