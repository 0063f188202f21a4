"""Regenerates data/samples/apache-3.8.0/ with the locally installed Apache ZooKeeper.

    python -m tests.offline.backup.make_samples

Each sample is a dataDir and a file seen.json, which holds everything that a client saw before the server was killed.
"""

import json
import shutil
import tempfile
from pathlib import Path

from kazoo.client import KazooClient

from tests.offline.backup.apache_server import ApacheServer
from tests.waiting import DEADLINE_S
from tools.harness.raw_client import RawClient
from tools.harness.sample_tree import SeenZnode, as_json, fill, read_tree
from zkstore.testing.ports import free_ports

SAMPLES = Path(__file__).parents[3] / "data" / "samples" / "apache-3.8.0"
SMALL = {"preAllocSize": "4"}


def main() -> None:
    """Generate all samples."""
    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        for name, method in (("plain", ""), ("gz", "gz"), ("snappy", "snappy")):
            keep(name, *standalone(home / name, method))
        keep("ensemble", *member(home / "ensemble"))


def standalone(home: Path, method: str) -> tuple[Path, dict[str, SeenZnode]]:
    """Run a standalone server, kill it, restart it so that it writes a snapshot, write some more, and kill it again."""
    server = ApacheServer(home, settings={**SMALL, "snapshot.compression.method": method} if method else SMALL)
    server.start()
    fill_at(server.hosts, server.port)
    server.kill()
    server.start()
    return server.data_dir, finished([server])


def member(home: Path) -> tuple[Path, dict[str, SeenZnode]]:
    """Make a sample from one member of an ensemble of three."""
    ports = [tuple(free_ports(2)) for _ in range(3)]
    lines = {f"server.{number}": f"127.0.0.1:{quorum}:{vote}" for number, (quorum, vote) in enumerate(ports, 1)}
    servers = []
    for number in (1, 2, 3):
        settings = {**SMALL, **lines, "initLimit": "10", "syncLimit": "5"}
        server = ApacheServer(home / str(number), settings=settings)
        server.data_dir.mkdir(parents=True)
        (server.data_dir / "myid").write_text(f"{number}\n")
        servers.append(server)
    for server in servers:
        server.launch()
    for server in servers:
        server.wait_until_serves()
    fill_at(servers[0].hosts, servers[0].port)
    return servers[0].data_dir, finished(servers)


def fill_at(hosts: str, port: int) -> None:
    """Fill the tree as the tests do. The raw client's session stays open."""
    client = KazooClient(hosts, timeout=20)
    client.start(timeout=DEADLINE_S)
    with RawClient(port) as raw:
        raw.handshake(40_000)
        fill(client, raw)
    client.stop()


def finished(servers: list[ApacheServer]) -> dict[str, SeenZnode]:
    """Return the final state of the tree, after all clients have gone."""
    client = KazooClient(servers[0].hosts, timeout=20)
    client.start(timeout=DEADLINE_S)
    client.set("/app", b"three")
    client.stop()
    seen = read_tree(servers[0].hosts)
    for server in servers:
        server.kill()
    return seen


def keep(name: str, data_dir: Path, seen: dict[str, SeenZnode]) -> None:
    """Save a sample."""
    shutil.rmtree(SAMPLES / name, ignore_errors=True)
    shutil.copytree(data_dir, SAMPLES / name / "data")
    lines = [json.dumps(path) + ": " + json.dumps(as_json(znode)) for path, znode in sorted(seen.items())]
    (SAMPLES / name / "seen.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    main()
