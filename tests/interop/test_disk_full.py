"""On a full disk, a server refuses writes and keeps serving reads. Writes resume once there is space."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, SystemZookeeperError

from tests import small_disk as disks
from tests.interop.conftest import Connect, StartServer
from tests.interop.processes import run_zkstore
from tests.waiting import wait_until
from tools.harness.raw_client import RawClient, connect_request

pytestmark = [pytest.mark.interop, pytest.mark.thorough]

_BALLAST_BYTES = 8 << 20


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A disk of 24 MB."""
    with disks.small_disk(tmp_path, 24) as path:
        yield path


def test_writes_are_refused_while_the_disk_is_full_and_go_on_by_themselves(
    start_server: StartServer, connect: Connect, small_disk: Path, tmp_path: Path
) -> None:
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(_BALLAST_BYTES))
    server = start_server("--tick-ms", "500", data_dir=small_disk / "data", log_file=tmp_path / "log")
    client = connect(server)
    client.create("/brief", b"still here", ephemeral=True)
    client.create("/full")
    acknowledged = 0
    with pytest.raises(SystemZookeeperError):
        for acknowledged in range(1000):
            client.create(f"/full/n{acknowledged:04}", bytes(100_000))
    assert acknowledged > 20
    for _ in range(3):  # reads, pings and refusals go on
        assert client.get("/brief")[0] == b"still here"
        assert client.exists(f"/full/n{acknowledged:04}") is None
        with pytest.raises(SystemZookeeperError):
            client.create("/large", bytes(500_000))
    assert len(server.logged("writes are refused until there is space")) == 1
    assert client.connected
    session = client.client_id
    ballast.unlink()

    wait_until(lambda: is_created(client, "/after", b"space"))
    assert server.logged("the disk takes writes again")
    server.kill()
    server.start()
    assert client.retry(client.get, "/after")[0] == b"space"
    assert sorted(client.get_children("/full")) == [f"n{number:04}" for number in range(acknowledged)]
    assert client.client_id == session
    assert client.get("/brief")[0] == b"still here"


def test_a_server_on_a_full_disk_can_be_stopped_and_started(
    start_server: StartServer, connect: Connect, small_disk: Path, tmp_path: Path
) -> None:
    ballast = small_disk / "ballast"
    ballast.write_bytes(bytes(_BALLAST_BYTES))
    server = start_server(
        "--tick-ms", "500", "--checkpoint-txns", "20", data_dir=small_disk / "data", log_file=tmp_path / "log"
    )
    client = connect(server)
    client.create("/full")
    acknowledged = 0
    with pytest.raises(KazooException):
        for acknowledged in range(1000):
            client.create(f"/full/n{acknowledged:04}", bytes(100_000))
    assert server.stop() == 0
    client.stop()
    server.start()
    reader = server.port
    with RawClient(reader) as refused:
        refused.send(connect_request())
        refused.receive_frame()  # a session is a write: it is refused until there is space
    ballast.unlink()
    again = connect(server)
    assert sorted(again.get_children("/full")) == [f"n{number:04}" for number in range(acknowledged)]
    again.create("/after")


@pytest.mark.parametrize(("kind", "megabytes"), [("ext4", 64), ("btrfs", 256), ("xfs", 320)])
def test_a_full_disk_of_any_kind_costs_writes_and_nothing_else(
    start_server: StartServer, connect: Connect, tmp_path: Path, kind: str, megabytes: int
) -> None:
    """Some file systems need free space to overwrite data: btrfs always, and XFS after files were copied."""
    with disks.disk_of(tmp_path, kind, megabytes) as disk:
        server = start_server("--tick-ms", "2000", data_dir=disk / "data", log_file=tmp_path / "log")
        client = connect(server)
        client.create("/kept")
        subprocess.run(["cp", "-r", "--reflink=auto", str(disk / "data"), str(disk / "copy")], check=True)
        ballast = disks.fill(disk)
        acknowledged = 0
        with pytest.raises(SystemZookeeperError):
            for acknowledged in range(1000):
                client.create(f"/kept/n{acknowledged}", bytes(10_000))
        assert client.get("/kept")[1].children_count == acknowledged

        ballast.unlink()
        wait_until(lambda: is_created(client, "/kept/after"))
        disks.fill(disk)
        server.kill()
        server.start()
        assert server.ask(b"srvr").endswith(b"Node count: %d\n" % (acknowledged + 7))
        assert server.stop() == 0
        server.start()

        ballast.unlink()
        wait_until(lambda: is_created(client, "/kept/at the end"))
        assert client.get("/kept")[1].children_count == acknowledged + 2
        client.stop()
        assert server.stop() == 0
        assert run_zkstore("verify", str(disk / "data")).returncode == 0


def is_created(client: KazooClient, path: str, data: bytes = b"") -> bool:
    try:
        client.retry(client.create, path, data)
    except SystemZookeeperError:
        return False
    return True
