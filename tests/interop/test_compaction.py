"""`zkstore scrub --compact` on real servers, while kazoo holds a lock and writes."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.interop.conftest import Connect, Servers, StartServer
from tests.waiting import wait_until
from zkstore.cli.main import main
from zkstore.storage.lmdb_rewrite import REWRITE_TEMP_NAME
from zkstore.testing.servers import Ensemble, Server

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

VALUE = bytes(500_000)


def fill(client: KazooClient, count: int) -> None:
    for number in range(count):
        client.create(f"/large/{number}", VALUE, makepath=True)


@pytest.mark.parametrize("size", [1, 3])
def test_a_lock_holder_and_a_writer_notice_nothing(
    connect: Connect, tmp_path: Path, capsys: pytest.CaptureFixture[str], size: int
) -> None:
    with ExitStack() as stack:
        if size == 1:
            address = stack.enter_context(
                Server(tmp_path, admin_port=0, tick_ms=1000, history_bytes_max=1 << 20)
            ).address
        else:
            address = stack.enter_context(
                Ensemble(3, tmp_path, admin_port=0, tick_ms=1000, history_bytes_max=1 << 20)
            ).address
        writer = connect(Servers(address))
        stack.callback(writer.stop)
        fill(writer, 30)
        writer.delete("/large", recursive=True)
        wait_until(lambda: main(["scrub", address]) == 0)
        capsys.readouterr()
        states: list[str] = []
        holders = [connect(Servers(each), timeout=2) for each in address.split(",")]
        for number, holder in enumerate(holders):
            stack.callback(holder.stop)
            holder.add_listener(states.append)
            assert holder.Lock(f"/lock{number}").acquire()

        written = set()
        command = stack.enter_context(ThreadPoolExecutor()).submit(main, ["scrub", "--compact", "--json", address])
        while not command.done():
            written.add(writer.create("/jobs/", sequence=True, makepath=True).rpartition("/")[2])
        reports = json.loads(capsys.readouterr().out)["servers"]
        assert (command.result(), len(reports)) == (0, size), reports
        assert all(each["after"]["total_bytes"] < each["before"]["total_bytes"] / 2 for each in reports)
        for number, holder in enumerate(holders):
            assert not writer.Lock(f"/lock{number}").acquire(blocking=False)
            holder.sync("/")
            assert set(holder.get_children("/jobs")) == written
        assert states == []
    assert [main(["verify", str(file.parent)]) for file in tmp_path.rglob("format")] == [0] * size


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.parametrize("folder", ["tree", "log"])
def test_a_server_that_ends_during_a_copy_keeps_its_writes_and_locks(
    start_server: StartServer, connect: Connect, folder: str, how: signal.Signals
) -> None:
    server = start_server("--admin-enabled=true", "--admin-port=0", "--history-bytes-max=1M")
    client = connect(server)
    fill(client, 20)
    assert client.Lock("/lock").acquire()
    copy = server.data_dir / folder / REWRITE_TEMP_NAME
    version = 0

    def bloat_and_compact() -> int:
        for number in range(60):
            client.set(f"/large/{number % 20}", VALUE)
        return main(["scrub", "--compact", server.hosts])

    with ThreadPoolExecutor() as pool:
        command = pool.submit(bloat_and_compact)
        while not copy.exists():
            if command.done():  # A busy machine can miss the moment.
                assert command.result() == 0
                command = pool.submit(bloat_and_compact)
            version = client.set("/large", b"").version
        server.send(how)
        assert server.wait() == (0 if how == signal.SIGTERM else -how)
    server.start()
    rival = connect(server)
    stat = rival.exists("/large")
    assert (stat.version, stat.numChildren) == (version, 20) and not copy.exists()
    assert not rival.Lock("/lock").acquire(blocking=False)
    for each in (client, rival):
        each.stop()
    assert (server.stop(), main(["verify", str(server.data_dir)])) == (0, 0)
