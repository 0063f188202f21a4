"""Advice that needs running servers is followed while clients go on writing. `cli/test_advice.py` has the list."""

import re
import shutil
import signal
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_MS, wait_until
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.errors import ZkStoreError
from zkstore.testing.servers import Ensemble

pytestmark = pytest.mark.heavy


def write(address: str) -> str:
    with connect_blocking(address, timeout_ms=DEADLINE_MS) as client:
        return client.create("/order-", sequential=True)[1:]


def names(address: str) -> set[str]:
    with connect_blocking(address, timeout_ms=DEADLINE_MS) as client:
        client.sync("/")
        return set(client.children("/")) - {"zookeeper"}


def contents(folder: Path) -> dict[Path, bytes]:
    return {file.relative_to(folder): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.parametrize(
    ("replaced", "has_log_directory"), [("data", False), ("data/log", False), ("data", True), ("logs", True)]
)
def test_other_data_is_moved_away_as_advised_and_no_write_is_lost(
    tmp_path: Path, replaced: str, has_log_directory: bool
) -> None:
    def server_in(home: Path) -> ServerProcess:
        home.mkdir()
        server = ServerProcess(home / "data", *["--data-log-dir", str(home / "logs")] * has_log_directory)
        stack.enter_context(closing(server)).start()
        return server

    with ExitStack() as stack:
        server, other = server_in(tmp_path / "ours"), server_in(tmp_path / "other")
        write(other.hosts)
        assert other.stop() == 0
        client = stack.enter_context(connect_blocking(server.hosts, timeout_ms=DEADLINE_MS))
        acknowledged = {client.create("/before")[1:]}
        place, theirs = tmp_path / "ours" / replaced, contents(tmp_path / "other" / replaced)
        server.send(signal.SIGSTOP)  # It would fill the gap between the two steps.
        wait_until(lambda: Path(f"/proc/{server.pid}/stat").read_text().rpartition(") ")[2].startswith("T"))
        shutil.rmtree(place)
        (tmp_path / "other" / replaced).rename(place)
        server.send(signal.SIGCONT)

        said = wait_until(lambda: server.logged("Move that data away"), server.log_text)[0]
        for number in range(20):
            with suppress(ZkStoreError):  # A server without its log refuses writes.
                acknowledged.add(client.create(f"/meanwhile-{number}")[1:])
        [named] = re.findall(r"(/\S+): other data stands", said)
        Path(named).rename(tmp_path / "away")
        assert contents(tmp_path / "away") == theirs
        wait_until(lambda: server.logged("repaired") and place.exists(), server.log_text)
        acknowledged.add(client.retry(client.create, "/after-", sequential=True)[1:])
        client.close()
        assert server.stop() == 0
        server.start()
        assert names(server.hosts) >= acknowledged


def test_a_cut_off_member_is_copied_as_advised_while_the_others_write(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Ensemble(3, tmp_path / "ensemble") as ensemble:
        leader, (stale, follower) = ensemble.leader(), ensemble.followers()
        before = write(stale.address)
        ensemble.partition([stale], [leader, follower])
        backup = ["backup", str(stale.data_dir), str(tmp_path / "rescue.zkb")]
        assert main(backup) == 1
        flag = capsys.readouterr().err.rpartition("or add ")[2].split()[0]
        meanwhile = write(leader.address)
        assert main([*backup, flag]) == 0
        assert "It may be behind" in capsys.readouterr().err
        assert main(["inspect", backup[-1], "ls", "/"]) == 0
        assert {before, meanwhile} & set(capsys.readouterr().out.split()) == {before}
        ensemble.heal()
        ensemble.wait_until_serving()
        assert names(stale.address) == {before, meanwhile}
