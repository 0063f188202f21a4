"""`zkstore crash-test` finds a loss where there is one, and leaves nothing behind otherwise."""

import json
import os
import pty
import shutil
import signal
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import trio

from tests.small_disk import fill, small_disk
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli.crash_test import _as_text, _remote_caveat, main
from zkstore.client import connect, connect_blocking, digest_acl
from zkstore.errors import ConnectionLossError
from zkstore.testing.crash_test import local
from zkstore.testing.crash_test.ledger import Ledger
from zkstore.testing.process import ChildServer
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.thorough

_ACKNOWLEDGES_WITHOUT_WRITING = """
from zkstore.storage.end_marker import EndMarker
from zkstore.storage.journal import Journal
Journal.write = lambda *_: None
# A marker or a checkpoint that is ahead of the log would make the server notice the loss first, and refuse to start.
EndMarker.write = lambda *_: None
import sys
if "serve" in sys.argv:
    sys.argv += ["--checkpoint-txns=100000000", f"--history-bytes-max={1 << 32}"]
"""

# The fault begins once all members have crashed together. By then, no member has to purge its log any more.
_SERVER_1_ACKNOWLEDGES_WITHOUT_WRITING = f"""
import pathlib, sys
if "--my-id=1" in sys.argv:
    logs = pathlib.Path(__file__).parent.glob("*/server-*.log")
    if sum(log.read_text().count(" serves clients ") for log in logs) >= 5:
        exec({_ACKNOWLEDGES_WITHOUT_WRITING!r})
        from zkstore.server.host.checkpoints import Checkpoints
        Checkpoints._is_due = lambda _: False  # A new epoch makes a checkpoint due, whatever the settings.
"""


@contextmanager
def crash_test(*arguments: object, **variables: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "zkstore", "crash-test", "--json", *map(str, arguments)]
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def report_of(process: subprocess.Popen[str], code: int) -> dict:
    output, _ = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == code, output
    return json.loads(output)


def processes_in(folder: Path) -> list[int]:
    """Return the processes whose arguments name something inside the folder."""
    found = []
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if bytes(folder) + b"/" in (path / "cmdline").read_bytes():
                found.append(int(path.name))
    return found


def test_a_sound_server_loses_nothing_and_ctrl_c_leaves_nothing(tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("untouched")
    with crash_test(tmp_path, "--duration=1h") as process:
        wait_until(lambda: any(log.read_text().count(" serves clients ") > 2 for log in tmp_path.glob("*/server.log")))
        process.send_signal(signal.SIGINT)
        report = report_of(process, 130)
    assert report["acknowledged"] > report["lost"] == 0
    assert sum(report["crashes"].values()) >= 2 and report["recovery_ms"] and report["sync_ms"]
    assert [path.read_text() for path in tmp_path.iterdir()] == ["untouched"]
    assert not processes_in(tmp_path)


def test_a_server_that_acknowledges_before_it_writes_is_caught(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(_ACKNOWLEDGES_WITHOUT_WRITING)
    with crash_test(tmp_path, "--duration=1h", PYTHONPATH=str(tmp_path), ZKSTORE_COMPILED="false") as process:
        report = report_of(process, 1)
    assert "writes were acknowledged, but" in report["problems"][0]
    assert Path(report["kept_folder"], "ledger.json").exists()


def test_a_full_disk_is_no_lost_write(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with small_disk(tmp_path, 64) as disk:
        with crash_test(disk, "--duration=1h") as process:
            wait_until(lambda: any(log.read_text().count(" serves clients ") > 1 for log in disk.glob("*/server.log")))
            # Fill it again whenever the server has made room.
            wait_until(lambda: fill(disk).rename(disk / f"ballast-{uuid.uuid4()}") and process.poll() is not None)
            report = report_of(process, 3)
        assert report["disk_problem"].startswith("the disk is full") and not report["problems"]
        assert not list(disk.glob("zkstore-*"))
        fill(disk)
        with crash_test(disk) as process:
            assert process.wait(DEADLINE_S) == 2
    said = capfd.readouterr().err
    assert f"{disk} is on tmpfs" in said and f"cannot test in {disk}: the disk is full" in said


@pytest.mark.own_process
def test_a_disk_that_hangs_under_the_server_is_no_lost_write(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    class HangsAfterItsCrash(ChildServer):
        def start(self, *_: object) -> None:
            monkeypatch.setattr(local, "_STALL_S_MAX", 0.5 if self.starts else DEADLINE_S)
            super().start("write.before_append=delay(3600000)" if self.starts else "")

    monkeypatch.setattr(local, "ChildServer", HangsAfterItsCrash)
    assert main([str(tmp_path), "--duration=1h"]) == 3
    assert "because the disk is unfit (the server runs, but has finished no write" in capsys.readouterr().out
    assert not list(tmp_path.iterdir())


@pytest.mark.own_process
def test_a_disk_that_hangs_from_the_start_is_unfit(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    released = threading.Event()
    monkeypatch.setattr(local.disk, "time_syncs", lambda *_: released.wait())
    monkeypatch.setattr(local.disk, "HANG_S_MAX", 0.1)
    try:
        assert main([str(tmp_path)]) == 2
    finally:
        released.set()
    assert f"cannot test in {tmp_path}: the disk is unfit (a sync has hung for 0.1 s)" in capsys.readouterr().err


@pytest.mark.own_process
def test_a_closed_or_missing_znode_gets_advice(zk_server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    with connect_blocking(zk_server.address) as client:
        client.set_acl("/", digest_acl("alice", "secret"))
    for chroot, advice in (("", "--server HOST:PORT/ZNODE"), ("/shop", "/shop does not exist; name one")):
        assert main(["--server", zk_server.address + chroot]) == 2
        assert advice in capsys.readouterr().err


@pytest.mark.trio
async def test_an_outage_between_two_writes_is_noticed(zk_server: Server) -> None:
    class BetweenWrites(Ledger):
        async def _write_next(self, client: object, path: str) -> None:
            if path.endswith("/0"):
                await trio.to_thread.run_sync(zk_server.crash)
                with trio.CancelScope(shield=True):
                    await trio.to_thread.run_sync(zk_server.start)
            await trio.sleep_forever()

    async with connect(zk_server.address) as client:
        with trio.fail_after(DEADLINE_S), pytest.raises(ConnectionLossError):
            await BetweenWrites().write(client)


@pytest.mark.parametrize("loses_data", [False, True])
def test_a_running_server_is_checked_after_its_outage(zk_server: Server, loses_data: bool) -> None:
    def wait_for_writes() -> None:
        zxid = zk_server.run(lambda service: service.replica.tree.zxid)
        first = wait_until(lambda: zk_server.run(lambda service: (now := service.replica.tree.zxid) > zxid and now))
        wait_until(lambda: zk_server.run(lambda service: service.replica.tree.zxid) > first + 100)

    with crash_test("--server", zk_server.address) as process:
        wait_for_writes()
        zk_server.crash()
        if loses_data:
            shutil.rmtree(zk_server.data_dir)
        zk_server.start()
        if not loses_data:
            wait_for_writes()
            process.send_signal(signal.SIGINT)
        report = report_of(process, int(loses_data))
    assert report["crashes"] == {"outage": 1}
    assert report["lost"] == (report["acknowledged"] if loses_data else 0)
    with connect_blocking(zk_server.address) as client:
        assert not any("crash-test" in name for name in client.children("/"))


@pytest.mark.trio
async def test_a_change_of_leader_is_reported_although_the_client_saw_no_outage() -> None:
    ledger = Ledger()

    async def caveat_after_a_write(server: Server) -> str:
        async with connect(server.address) as client:
            await ledger._write_next(client, f"{ledger.path}/0")
        return _remote_caveat(ledger.findings)

    with Ensemble() as ensemble:
        assert "no outage" in await caveat_after_a_write(ensemble.leader())
        ensemble.leader().crash()
        assert "a change of leader" in await caveat_after_a_write(ensemble.leader())


# --- with --ensemble ------------------------------------------------------------------------------


def wait_for_a_restart(folder: Path) -> None:
    wait_until(lambda: sum(log.read_text().count(" serves clients ") for log in folder.glob("*/server-*.log")) > 3)


@pytest.mark.heavy
def test_the_shortest_test_of_an_ensemble_has_each_kill_and_each_catch_up(tmp_path: Path, zk_server: Server) -> None:
    with crash_test(tmp_path, "--ensemble=3", "--duration=1s", ZKSTORE_SERVER=zk_server.address) as process:
        report = report_of(process, 0)
    assert report["acknowledged"] > report["lost"] == report["unchecked"] == 0
    ensemble = report["ensemble"]
    assert all(ensemble["kills"][each] and ensemble["pause_ms"][each] for each in ("leader", "follower", "all"))
    assert all(ensemble["catch_ups"][each] and ensemble["catch_up_ms"][each] for each in ("segments", "snapshot"))
    assert sum(ensemble["kills"].values()) == report["crashes"]["kill -9"]
    assert "\nall down       4 times; writes paused for median " in _as_text(report)
    assert not list(tmp_path.glob("zkstore-crash-test-*")) and not processes_in(tmp_path)
    assert zk_server.is_serving and not zk_server.sessions


@pytest.mark.heavy
def test_one_member_that_loses_writes_is_caught_although_its_peers_have_them(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(_SERVER_1_ACKNOWLEDGES_WITHOUT_WRITING)
    variables = {"PYTHONPATH": str(tmp_path), "ZKSTORE_COMPILED": "false"}
    with crash_test(tmp_path, "--ensemble=3", "--duration=1h", **variables) as process:
        report = report_of(process, 1)
    assert report["lost"], report["problems"]
    assert all(problem.startswith("server 1: ") for problem in report["problems"])
    assert "writes were acknowledged, but" in report["problems"][0]
    assert Path(report["kept_folder"], "ledger.json").exists() and not processes_in(tmp_path)


@pytest.mark.heavy
def test_a_member_that_sets_damaged_data_aside_fails_the_test(tmp_path: Path) -> None:
    with crash_test(tmp_path, "--ensemble=3", "--duration=1h") as process:
        (data_dir,) = wait_until(lambda: list(tmp_path.glob("*/data-2")))
        wait_for_a_restart(tmp_path)
        (data_dir / "damaged-log").mkdir()
        report = report_of(process, 1)
    assert report["problems"][0].startswith("server 2 found its data damaged")


@pytest.mark.heavy
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_no_member_outlives_the_command(tmp_path: Path, number: signal.Signals) -> None:
    with crash_test(tmp_path, "--ensemble=3", "--duration=1h") as process:
        wait_for_a_restart(tmp_path)
        wait_until(lambda: len(processes_in(tmp_path)) >= 3)
        process.send_signal(number)
        if number is not signal.SIGKILL:
            assert not report_of(process, 130)["problems"]
            assert not list(tmp_path.iterdir())
    wait_until(lambda: not processes_in(tmp_path))


@pytest.mark.heavy
def test_no_member_outlives_the_terminal(tmp_path: Path) -> None:
    window, terminal = pty.openpty()
    command = ["setsid", "--ctty", sys.executable, "-m", "zkstore", "crash-test", "--ensemble=3", "--duration=1h", "."]
    with subprocess.Popen(command, cwd=tmp_path, stdin=terminal, stdout=terminal, stderr=terminal) as process:
        try:
            os.close(terminal)
            wait_for_a_restart(tmp_path)
            os.close(window)
            process.wait(DEADLINE_S)
        finally:
            process.kill()
    assert not list(tmp_path.iterdir())
    wait_until(lambda: not processes_in(tmp_path))


@pytest.mark.heavy
def test_a_full_disk_under_an_ensemble_is_no_lost_write(tmp_path: Path) -> None:
    with small_disk(tmp_path, 260) as disk, crash_test(disk, "--ensemble=3", "--duration=1h") as process:
        wait_for_a_restart(disk)
        wait_until(lambda: fill(disk).rename(disk / f"ballast-{uuid.uuid4()}") and process.poll() is not None)
        assert report_of(process, 3)["disk_problem"].startswith("the disk is full")
        assert not list(disk.glob("zkstore-*"))


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("--ensemble 3", "zkstore crash-test . --ensemble 3"),
        (". --ensemble 5", "can only be 3"),
        (". --ensemble 0", "can only be 3"),
        (". --ensemble 3 --server {address}", "leave it out"),
        (". --ensemble 3 --auth digest:alice:secret", "no login and no TLS"),
        (". --ensemble 3 --tls", "no login and no TLS"),
    ],
)
def test_options_that_do_not_fit_an_ensemble_are_refused(
    zk_server: Server, capsys: pytest.CaptureFixture[str], arguments: str, advice: str
) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(arguments.format(address=zk_server.address).split())
    assert advice in capsys.readouterr().err
