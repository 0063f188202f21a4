"""Writes sample data directories and backups of the current code to data/samples/released/NAME.

    python -m tools record-release NAME

Run this once for each release, on its commit. tests/released opens all samples with every later version.
"""

import json
import tarfile
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from kazoo.client import KazooClient

from tools.harness.old_releases import SAMPLES
from tools.harness.raw_client import RawClient
from tools.harness.sample_tree import as_json, fill, read_tree
from tools.release.surface import surface
from zkstore.cli.main import main as zkstore
from zkstore.testing.servers import Ensemble, Server

SUPER_DIGEST = "super:lK75jTNcA+U9vtVEw5vB51mj/w4="
"""The digest of the super user as which `sample_tree` reads the tree."""


def main(arguments: Sequence[str]) -> int:
    """Write all samples. Return 2 if the name is missing or its samples already exist."""
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print("usage: python -m tools record-release NAME")
        return 0 if "--help" in arguments else 2
    kept = SAMPLES / arguments[0]
    if kept.exists():
        print(f"{kept} already exists; a release's samples are never regenerated")
        return 2
    kept.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        write_standalone_samples(home, kept)
        members(home, kept)
    (kept / "surface.json").write_text(json.dumps(surface(kept / "stopped.tar.gz"), indent=1) + "\n")
    return 0


def write_standalone_samples(home: Path, kept: Path) -> None:
    """Write a standalone server's directory after a crash and after a clean stop, and its backups and export."""
    data = home / "data"
    server = Server(data, super_digest=SUPER_DIGEST)
    server.start()
    fill_and_record([server], kept / "crashed.json", server.crash)
    keep(data, kept / "crashed.tar.gz")
    server.start()
    record_tree([server], kept / "stopped.json")
    server.stop()
    keep(data, kept / "stopped.tar.gz")
    zkstore(["backup", str(data), str(kept / "plain.zkb")])
    zkstore(["backup", str(data), str(kept / "history.zkb"), "--history"])
    zkstore(["export", str(data), str(kept / "tree.jsonl"), "--format", "jsonl"])


def members(home: Path, kept: Path) -> None:
    """Write the directories of three servers that crashed at once."""
    data = home / "ensemble"
    with closing(Ensemble(3, data, super_digest=SUPER_DIGEST)) as ensemble:
        ensemble.start()
        fill_and_record(list(ensemble.servers.values()), kept / "ensemble.json", ensemble.close)
    for settings in data.glob("*.cfg"):
        settings.unlink()
    keep(data, kept / "ensemble.tar.gz")


def fill_and_record(servers: Sequence[Server], seen: Path, crash: Callable[[], None]) -> None:
    """Fill the tree, save what clients see, and crash the servers while sessions with ephemerals are open."""
    client = KazooClient(servers[0].address, timeout=20)
    client.start()
    with RawClient(servers[-1].port) as raw:
        raw.handshake(40_000)
        fill(client, raw)
        record_tree(servers, seen)
        crash()
    client.stop()
    client.close()


def record_tree(servers: Sequence[Server], seen: Path) -> None:
    """Save the znodes and sessions that clients see as a JSON file."""
    znodes = {path: as_json(znode) for path, znode in sorted(read_tree(servers[0].address).items())}
    text = ",\n".join(f"{json.dumps(path)}: {json.dumps(znode)}" for path, znode in znodes.items())
    sessions = json.dumps(servers[0].sessions)
    seen.write_text(f'{{"znodes": {{\n{text}\n}},\n"sessions": {sessions}}}\n')


def keep(data: Path, archive: Path) -> None:
    """Pack a data directory into a compressed archive. Its files are mostly empty."""
    with tarfile.open(archive, "w:gz") as packed:
        packed.add(data, archive.name.partition(".")[0])
