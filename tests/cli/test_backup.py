"""`zkstore backup` of running servers: where it ends, who may make it, and what the servers learn of it."""

import logging
import os
import re
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from importlib import resources
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.storage.histories import flip
from tests.trials import require
from tests.waiting import wait_until
from zkstore.admin import four_letter_words
from zkstore.admin.commands import transfers
from zkstore.cli import backup as program
from zkstore.cli.common.screen import time_text
from zkstore.cli.main import main as zkstore
from zkstore.client import Acl, connect_blocking
from zkstore.control import committed, local_servers
from zkstore.errors import ConnectionLossError, HistoryError, NoAuthError
from zkstore.model.acl import ALL, digest_id
from zkstore.offline.inspection.source import open_source
from zkstore.storage import backup_markers
from zkstore.storage.disk_space import DiskSpace
from zkstore.storage.lock import DirectoryLock
from zkstore.testing.servers import Ensemble, Server

SUPER = b"super:pw"
STRANGER = "--auth=digest:stranger:pw"


def newest_ms(server: Server) -> int | None:
    return server.run(lambda service: service.view.warnings.backups.newest_ms())


def holds(file: Path, path: bytes) -> bool:
    with open_source(file) as source:
        return source.view().get(path) is not None


@pytest.mark.heavy
def test_a_member_is_backed_up_to_its_last_commit_and_all_members_learn_of_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(committed, "COMMIT_WAIT_S", 60)
    with Ensemble(3, tmp_path / "three") as ensemble:
        follower = ensemble.followers()[0]
        with connect_blocking(follower.address) as client:
            client.create("/zookeeper/backup", b"1")
            assert newest_ms(follower) is None, "anybody can write this znode"
            client.create("/last")  # No later txn shows that this one is committed.
            assert program.main([str(follower.data_dir), str(tmp_path / "a.zkb")]) == 0
            assert capsys.readouterr().err == ""
            assert holds(tmp_path / "a.zkb", b"/last")
            made_ms = backup_markers.read_last_backup(follower.data_dir)
            assert made_ms is not None
            wait_until(lambda: {newest_ms(each) for each in ensemble.servers.values()} == {made_ms})
            client.delete("/zookeeper/backup")
            wait_until(lambda: client.exists("/zookeeper/backup"))
            with pytest.raises(NoAuthError):
                client.set("/zookeeper/backup", b"1")
            leader_dir = ensemble.leader().data_dir
            (leader_dir / backup_markers.SYNCED).unlink()  # It is then asked at its client port.
            assert zkstore(["restore", str(leader_dir), str(tmp_path / "restored")]) == 0
            said = capsys.readouterr()
            assert "warning" not in said.err
            assert "zkstore serve" not in said.out
            assert "stop all members" in said.out
            assert holds(tmp_path / "restored", b"/last")
            client.create("/unconfirmed")
            zxid = follower.run(lambda service: service.replica.tree.zxid)
            temporary = shutil.ignore_patterns("*.draft")  # The running server may rename these files meanwhile.
            copy = shutil.copytree(follower.data_dir, tmp_path / "copy", ignore=temporary)

    assert program.main([str(copy), str(tmp_path / "crashed.zkb")]) == 0
    assert "is not known to be committed" in capsys.readouterr().err
    assert holds(tmp_path / "crashed.zkb", b"/unconfirmed")
    assert backup_markers.read_last_backup(copy) == made_ms, "a stopped server's directory is not changed"

    monkeypatch.setattr(committed, "COMMIT_WAIT_S", 0)
    backup_markers.write_committed(copy, zxid - 1)
    lock = DirectoryLock(copy)  # as if its server ran, and had lost its leader
    try:
        assert program.main(["--allow-stale", str(copy), str(tmp_path / "cut.zkb")]) == 0
    finally:
        lock.release()
    assert f"--at {zxid:#x} includes them" in capsys.readouterr().err
    assert holds(tmp_path / "cut.zkb", b"/last")
    assert not holds(tmp_path / "cut.zkb", b"/unconfirmed")


@pytest.mark.heavy
@pytest.mark.parametrize("was_leader", [False, True])
def test_a_member_that_is_cut_off_is_backed_up_only_for_a_rescue(
    was_leader: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(committed, "COMMIT_WAIT_S", 0.5)
    file = tmp_path / "a.zkb"
    with Ensemble(3, tmp_path / "three", read_only_mode=True, local_sessions=True, history_enabled=True) as ensemble:
        lonely = ensemble.leader() if was_leader else ensemble.followers()[0]
        with connect_blocking(lonely.address) as client:
            client.create("/before")
        ids = {number for number, each in ensemble.servers.items() if each is lonely}
        ensemble.partition([*ids], [*ensemble.servers.keys() - ids])
        assert program.main([str(lonely.data_dir), str(file)]) == 1
        assert "behind" in capsys.readouterr().err
        assert not file.exists()
        wait_until(lambda: lonely.run(lambda service: service.replica.role.is_read_only))
        for source in (lonely.address, str(lonely.data_dir)):
            assert program.main(["--allow-stale", "--force", source, str(file)]) == 0
            assert "does not count as the last backup" in capsys.readouterr().err
            assert holds(file, b"/before")
        assert backup_markers.read_last_backup(lonely.data_dir) is None


def test_no_password_is_blamed_at_a_server_of_apache(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(four_letter_words, "ZOOKEEPER_VERSION", "3.9.3-c26634f, built on 2024-10-17 23:21 UTC")
    monkeypatch.setattr(local_servers, "running", list)  # An Apache server has no owner's token.
    with Server(tmp_path / "data") as server:
        for login in ([], ["--auth", "digest:super:right"]):
            assert program.main([*login, server.address, str(tmp_path / "a.zkb")]) == 1
            assert "this is not a zkstore server. Back up an observer" in capsys.readouterr().err


def test_the_log_says_why_history_is_refused(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    with Server(tmp_path / "data", history_enabled=True) as server, connect_blocking(server.address) as client:
        client.create("/secret", acl=[Acl(ALL, "ip", "10.9.9.9")])
        assert program.main([STRANGER, server.address, str(tmp_path / "a.zkb")]) == 1
        assert program.main(["--at", "0x999", server.address, str(tmp_path / "a.zkb")]) == 1
        for cause in ("NoAuth: only super", r"BadArguments: .*zkstore\.historyBytesMax"):
            wait_until(lambda cause=cause: re.search(f"history from .* gets {cause}", caplog.text))


def test_only_super_backs_up_a_server_without_history_and_that_is_remembered(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, login = tmp_path / "a.zkb", ["--auth", f"digest:{SUPER.decode()}"]
    with Server(tmp_path / "data", super_digest=digest_id(SUPER)) as server:
        with connect_blocking(server.address) as client:
            client.create("/a")
            with pytest.raises(HistoryError, match="shows no history"):
                client.history.report_backup(1)
            client.create("/b")
        assert program.main([STRANGER, server.address, str(file)]) == 1
        refusal = capsys.readouterr().err
        assert "Log in as super" in refusal
        assert "history" not in refusal
        assert program.main(["--auth", "digest:super:new", server.address, str(file)]) == 1
        assert "password is wrong" in capsys.readouterr().err
        assert program.main([*login, "--at", "0x2", server.address, str(tmp_path / "old.zkb")]) == 0
        assert program.main(["--at", "0x2", str(server.data_dir), str(tmp_path / "older.zkb")]) == 0
        assert program.main([*login, server.address, str(tmp_path / "missing" / "a.zkb")]) == 1
        assert backup_markers.read_last_backup(server.data_dir) is None
        capsys.readouterr()

        assert program.main([*login, "--history", server.address, str(file)]) == 0
        assert capsys.readouterr().err == ""
        assert holds(file, b"/b")
        made_ms = wait_until(lambda: newest_ms(server))
        server.restart()
        assert newest_ms(server) == made_ms


def test_a_backup_finds_the_only_local_server_unless_another_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    running = local_servers.running
    monkeypatch.setattr(local_servers, "running", lambda: [it for it in running() if tmp_path in it.data_dir.parents])
    monkeypatch.chdir(tmp_path)

    def refusal(*words: str) -> str:
        with pytest.raises(SystemExit, match="2"):
            program.main(list(words))
        return capsys.readouterr().err

    assert "no server of yours" in refusal("none.zkb")
    with Server(tmp_path / "one") as one, connect_blocking(one.address) as client:
        client.create("/closed", acl=[Acl(ALL, "ip", "10.9.9.9")])
        assert program.main(["--history", "monday-14:00"]) == 0
        assert holds(Path("monday-14:00"), b"/closed")
        assert program.main(["monday-14:00"]) == 1
        assert "If you meant it as the SOURCE" in capsys.readouterr().err
        assert program.main(["--keep=2", "backups"]) == 0
        for words in (["one"], ["--keep=2", "one"], [one.address]):
            assert "name the new FILE too" in refusal(*words)
        with Server(tmp_path / "two") as two:
            assert "several servers run here" in refusal("both.zkb")
            monkeypatch.setenv("ZKSTORE_SERVER", two.address)
            assert program.main(["two.zkb"]) == program.main([one.address, "one.zkb"]) == 0
    assert holds(Path("one.zkb"), b"/closed")
    assert not holds(Path("two.zkb"), b"/closed")


@pytest.mark.parametrize("words", [["now.zkb"], ["--keep=2", "backups"]])
def test_a_backup_of_the_only_local_server_leaves_it_the_space_that_it_needs(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, words: list[str]
) -> None:
    running = local_servers.running
    monkeypatch.setattr(local_servers, "running", lambda: [it for it in running() if tmp_path in it.data_dir.parents])
    monkeypatch.chdir(tmp_path)
    space = DiskSpace(0, 1 << 30)
    with Server(tmp_path / "data"):
        monkeypatch.setattr(DiskSpace, "at", lambda _: space._replace(free_bytes=space.full_bytes + 1))
        assert program.main(words) == 1
    assert re.search("server .*needs", capsys.readouterr().err)
    assert not list(tmp_path.rglob("*.zkb"))


@pytest.mark.parametrize("command", [["backup"], ["export", "--format=jsonl"]])
def test_a_job_that_names_its_source_may_end_the_new_name_with_a_slash(tmp_path: Path, command: list[str]) -> None:
    with Server() as server:
        assert zkstore([*command, str(server.data_dir), f"{tmp_path}/monday/"]) == 0
    assert (tmp_path / "monday").is_file()


@pytest.mark.parametrize("is_open", [False, True])
def test_a_named_server_gets_the_owners_login_only_if_its_history_is_closed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], is_open: bool
) -> None:
    with Server(history_enabled=is_open) as server:
        assert program.main([server.address, str(tmp_path / "now.zkb")]) == 0
    assert ("sessions have other passwords" in capsys.readouterr().err) == is_open


def test_an_own_server_that_does_not_answer_is_waited_for_only_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def time_out(*_: object, **__: object) -> None:
        raise ConnectionLossError("no answer")

    monkeypatch.setattr(program, "connect_blocking", time_out)
    with Server() as server:
        assert program.main([server.address, str(tmp_path / "now.zkb")]) == 1
        assert f"{server.address}: no answer" in capsys.readouterr().err


def test_only_a_client_that_could_make_a_backup_may_report_one() -> None:
    with Server(history_enabled=True) as server, connect_blocking(server.address) as client:
        client.create("/closed", acl=[Acl(ALL, "digest", digest_id(b"alice:pw"))])
        zxid = client.history.facts().end_zxid
        with pytest.raises(NoAuthError):
            client.history.report_backup(zxid)
        assert backup_markers.read_last_backup(server.data_dir) is None
        client.add_auth("digest", b"alice:pw")
        client.history.report_backup(zxid)
        wait_until(lambda: newest_ms(server))


def test_a_backup_succeeds_even_if_the_server_cannot_be_told(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with Server(tmp_path / "data", history_enabled=True) as server:
        (server.data_dir / backup_markers.LAST_BACKUP).mkdir()
        for source in (str(server.data_dir), server.address):
            assert program.main(["--force", source, str(tmp_path / "a.zkb")]) == 0
            assert "the backup is complete, but the server could not be told" in capsys.readouterr().err
        assert list(server.data_dir.glob("*.draft")) == []


@pytest.mark.thorough
def test_a_snapshot_over_http_counts_as_a_backup(tmp_path: Path) -> None:
    with Server(tmp_path / "data", admin_port=0) as server:
        url, _, token = (server.data_dir / "owner-link").read_text().strip().partition("/?token=")
        with urlopen(Request(f"{url}/commands/snapshot", headers={"Authorization": f"Bearer {token}"})) as response:
            assert response.read()
        wait_until(lambda: newest_ms(server))


@pytest.mark.thorough
def test_a_stale_snapshot_is_sent_only_on_request_and_does_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    export = transfers._export

    async def stale_export(data_dir: Path, log_dir: Path | None, temp_path: Path) -> dict[str, str]:
        return {**await export(data_dir, log_dir, temp_path), "stale": "7 txns behind"}

    monkeypatch.setattr(transfers, "_export", stale_export)
    with Server(tmp_path / "data", admin_port=0) as server:
        url, _, token = (server.data_dir / "owner-link").read_text().strip().partition("/?token=")
        headers = {"Authorization": f"Bearer {token}"}
        with pytest.raises(HTTPError, match="503") as refusal:
            urlopen(Request(f"{url}/commands/snapshot", headers=headers))
        with refusal.value as response:
            assert b"7 txns behind" in response.read()
        with urlopen(Request(f"{url}/commands/snapshot?allow_stale=true", headers=headers)) as response:
            assert response.headers["stale"] == "7 txns behind"
            assert response.read()
    assert backup_markers.read_last_backup(tmp_path / "data") is None


@pytest.mark.thorough
def test_a_snapshot_of_a_damaged_directory_is_refused_and_starts_a_scrub(tmp_path: Path) -> None:
    with Server(tmp_path / "data", admin_port=0) as server:
        url, _, token = (server.data_dir / "owner-link").read_text().strip().partition("/?token=")
        file = server.data_dir / "format"
        intact = file.read_bytes()
        file.write_bytes(flip(intact, 20))
        with pytest.raises(HTTPError, match="503") as refusal:
            urlopen(Request(f"{url}/commands/snapshot", headers={"Authorization": f"Bearer {token}"}))
        with refusal.value as response:
            assert b"a file of this server is damaged" in response.read()
        wait_until(lambda: file.read_bytes() == intact)
    assert backup_markers.read_last_backup(tmp_path / "data") is None


@pytest.mark.thorough
def test_verify_inspect_and_restore_show_the_time_of_the_last_write(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, copy = str(tmp_path / "a.zkb"), str(tmp_path / "b.zkb")
    with Server(tmp_path / "data") as server, connect_blocking(server.address) as client:
        client.create("/app")
        time_ms = client.set("/app", b"new").mtime_ms
        assert program.main([str(server.data_dir), file]) == 0
    when = f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"
    for command in (["verify", file], ["inspect", file, "verify"], ["restore", file, str(tmp_path / "restored")]):
        assert zkstore(command) == 0
        assert f"the last write was at {when}" in capsys.readouterr().out
    assert zkstore(["inspect", file]) == 0
    assert re.search(rf"last write +{re.escape(time_text(time_ms))}", capsys.readouterr().out)
    # Like an older release's backup, a restored directory has no time of a txn.
    assert program.main([str(tmp_path / "restored"), copy]) == zkstore(["verify", copy]) == 0
    assert f"the newest value was written at {when}" in capsys.readouterr().out


# --- the timer's script ---------------------------------------------------------------------------


@pytest.mark.heavy
def test_the_timer_fails_on_a_stopped_member_and_on_a_backup(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(committed, "COMMIT_WAIT_S", 60)
    backups = tmp_path / "backups"
    with Ensemble(3, tmp_path / "three", super_digest=digest_id(SUPER)) as ensemble:
        member = ensemble.followers()[0]
        assert program.main(["--keep=1", "--auth", "digest:super:pw", "--server", member.address, str(backups)]) == 0
        [remote] = backups.iterdir()
        assert "-127.0.0.1-0x" in remote.name
        assert program.main(["--keep=1", str(member.data_dir), str(backups)]) == 0
    [good] = backups.iterdir()
    new = tmp_path / "not started yet"
    assert zkstore(["restore", str(good), str(new)]) == 0
    (new / "myid").write_text("1\n")
    assert zkstore(["backup", str(member.data_dir), str(tmp_path / "stopped.zkb")]) == 0
    assert "this member is stopped. It may be behind" in capsys.readouterr().err
    for source, why in ((member.data_dir, "is stopped"), (new, "is stopped"), (good, "this is a backup")):
        assert program.main(["--keep=1", str(source), str(backups)]) == 1
        assert why in capsys.readouterr().err
    assert list(backups.iterdir()) == [good]


@pytest.mark.thorough
def test_the_timers_script_drops_old_backups_only_after_a_good_one(tmp_path: Path) -> None:
    require("rclone")
    script = resources.files("zkstore.provisioning").joinpath("files/zkstore-backup").read_text()
    here, bucket = tmp_path / "my backups", tmp_path / "bucket"
    rotten, by_hand = "zkstore-20200101.zkb", "zkstore-before-upgrade.zkb"
    for file in (here / rotten, here / "other", *(bucket / name for name in (rotten, by_hand, "zkstore-20190101.zkb"))):
        file.parent.mkdir(exist_ok=True)
        file.write_text(file.parent.name)
    for file in bucket.iterdir():
        os.utime(file, (1, 1))
    environ = {"BACKUPS": str(here), "REMOTE": str(bucket), "HOME": str(tmp_path)}
    environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"

    def run(source: Path) -> int:
        return subprocess.run(["sh", "-c", script, "sh", source], env=os.environ | environ, check=False).returncode

    assert run(tmp_path / "no server") == 1
    assert (len(list(here.iterdir())), len(list(bucket.iterdir()))) == (2, 3)

    with Server(tmp_path / "data") as server, connect_blocking(server.address) as client:
        client.create("/app")
        assert run(server.data_dir) == 0
    *kept, new = sorted(file.name for file in here.iterdir())
    assert kept == ["other", rotten]
    assert sorted(file.name for file in bucket.iterdir()) == [rotten, new, by_hand]
    assert (bucket / rotten).read_text() == "bucket"
    assert holds(bucket / new, b"/app")


def test_a_backup_is_not_written_to_a_terminal(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with Server(tmp_path) as server:
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        with pytest.raises(SystemExit, match="2"):
            program.main([str(tmp_path), "-"])
        assert newest_ms(server) is None
    said = capsys.readouterr()
    assert not said.out
    assert "leave out -t" in said.err


def test_the_owner_is_recognised_at_a_server_that_was_restarting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    owned_at = local_servers.owned_at

    def not_yet(*_: object) -> list[object]:
        monkeypatch.setattr(local_servers, "owned_at", owned_at)
        return []

    with Server(tmp_path / "data") as server:
        monkeypatch.setattr(local_servers, "owned_at", not_yet)
        assert zkstore(["backup", "--server", server.address, str(tmp_path / "now.zkb")]) == 0
    assert local_servers.owned_at is owned_at and holds(tmp_path / "now.zkb", b"/zookeeper")
