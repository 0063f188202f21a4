"""Writes the samples of a queue whose sequence numbers have passed 2147483647 to data/samples/overflowed.

    python -m tools record-overflow

tests/released/test_overflowed.py opens all of them.
"""

import json
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tools.release.samples import keep
from zkstore.cli.main import main as zkstore
from zkstore.storage.store import Store
from zkstore.testing.servers import Server

OVERFLOWED: Final = Path(__file__).parents[2] / "data" / "samples" / "overflowed"
QUEUE: Final = "/queue"
_LINES: Final = (
    {"format": "zkstore tree", "version": 1, "zxid": "0x10"},
    {"path": "/"},
    {"path": QUEUE, "stat": {"cversion": -4}},  # 2147483646 children were created in it
)


def main(arguments: Sequence[str]) -> int:
    """Regenerate the samples, replacing the existing ones."""
    if arguments:
        print("usage: python -m tools record-overflow")
        return 0 if "--help" in arguments else 2
    shutil.rmtree(OVERFLOWED, ignore_errors=True)
    OVERFLOWED.mkdir()
    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        data = home / "data"
        import_queue(data)
        store = Store.open(data)
        store.recover()
        store.take_snapshot()  # so that there is history to read
        store.close()
        server = Server(data)
        server.start()
        for _ in range(4):
            zkstore(["shell", "--server", server.address, "create", "-s", f"{QUEUE}/n-", "x"])
        server.crash()
        keep(data, OVERFLOWED / "crashed.tar.gz")
        server.start()
        server.stop()
        keep(data, OVERFLOWED / "stopped.tar.gz")
        zkstore(["backup", str(data), str(OVERFLOWED / "history.zkb"), "--history"])
        zkstore(["export", str(data), str(OVERFLOWED / "tree.jsonl"), "--format", "jsonl"])
        zkstore(["export", str(data), str(home / "apache"), "--format", "apache"])
        keep(home / "apache", OVERFLOWED / "apache.tar.gz")
    return 0


def import_queue(data: Path) -> None:
    """Create a data directory with a queue whose second new child gets the number 2147483647."""
    lines = data.with_suffix(".jsonl")
    lines.write_text("".join(json.dumps(line) + "\n" for line in _LINES))
    assert zkstore(["import", str(lines), str(data)]) == 0
