"""Makes what a release leaves with its users, with the code that runs here, into data/samples/released/NAME:

    python tools/release_samples.py NAME

To be run once for each release, on its commit. tests/released opens all of them with every later version.
"""

from __future__ import annotations

import json
import tarfile
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from kazoo.client import KazooClient

from tools.harness.old_releases import SAMPLES
from tools.harness.raw_client import RawClient
from tools.harness.sample_tree import as_json, everything, fill
from tools.release.surface import surface
from zkstore.cli.main import main as zkstore
from zkstore.testing.servers import Ensemble, Server

SUPER_DIGEST = "super:lK75jTNcA+U9vtVEw5vB51mj/w4="
"""Of the one who sees everything for `everything`."""


def main(arguments: Sequence[str]) -> int:
    """All of them; 2 without a name, or where there are some already."""
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print("usage: python -m tools.release_samples NAME")
        return 0 if "--help" in arguments else 2
    kept = SAMPLES / arguments[0]
    if kept.exists():
        print(f"{kept} is there already; samples of a release are never made again")
        return 2
    kept.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        alone(home, kept)
        members(home, kept)
    (kept / "surface.json").write_text(json.dumps(surface(kept / "stopped.tar.gz"), indent=1) + "\n")
    return 0


def alone(home: Path, kept: Path) -> None:
    """A server that crashes, and the same once it was stopped in order; and what commands make of that."""
    data = home / "data"
    server = Server(data, super_digest=SUPER_DIGEST)
    server.start()
    fill_and_see([server], kept / "crashed.json", server.crash)
    keep(data, kept / "crashed.tar.gz")
    server.start()
    see([server], kept / "stopped.json")
    server.stop()
    keep(data, kept / "stopped.tar.gz")
    zkstore(["backup", str(data), str(kept / "plain.zkb")])
    zkstore(["backup", str(data), str(kept / "history.zkb"), "--history"])
    zkstore(["export", str(data), str(kept / "tree.jsonl"), "--format", "jsonl"])


def members(home: Path, kept: Path) -> None:
    """Three servers that crash at once."""
    data = home / "ensemble"
    with closing(Ensemble(3, data, super_digest=SUPER_DIGEST)) as ensemble:
        ensemble.start()
        fill_and_see(list(ensemble.servers.values()), kept / "ensemble.json", ensemble.close)
    for settings in data.glob("*.cfg"):
        settings.unlink()
    keep(data, kept / "ensemble.tar.gz")


def fill_and_see(servers: Sequence[Server], seen: Path, crash: Callable[[], None]) -> None:
    """With clients that are still there, and have ephemerals, when the servers crash."""
    client = KazooClient(servers[0].address, timeout=20)
    client.start()
    with RawClient(servers[-1].port) as raw:
        raw.hello(40_000)
        fill(client, raw)
        see(servers, seen)
        crash()
    client.stop()
    client.close()


def see(servers: Sequence[Server], seen: Path) -> None:
    """What clients see, as a file."""
    znodes = {path: as_json(znode) for path, znode in sorted(everything(servers[0].address).items())}
    text = ",\n".join(f"{json.dumps(path)}: {json.dumps(znode)}" for path, znode in znodes.items())
    sessions = json.dumps(servers[0].sessions)
    seen.write_text(f'{{"znodes": {{\n{text}\n}},\n"sessions": {sessions}}}\n')


def keep(data: Path, archive: Path) -> None:
    """A data directory, packed: its files are mostly empty."""
    with tarfile.open(archive, "w:gz") as packed:
        packed.add(data, archive.name.partition(".")[0])
