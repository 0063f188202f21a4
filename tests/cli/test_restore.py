"""`zkstore backup` and `zkstore restore` with a live server."""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli import backup, restore
from zkstore.cli.common import progress
from zkstore.cli.main import main
from zkstore.testing.servers import Server


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    server = ServerProcess(tmp_path_factory.mktemp("live") / "data")
    server.start()
    yield server
    server.close()


@pytest.fixture
def client(server: ServerProcess) -> Iterator[KazooClient]:
    client = KazooClient(f"127.0.0.1:{server.port}")
    client.start(DEADLINE_S)
    yield client
    for name in ("app", "copy"):
        client.delete(f"/{name}", recursive=True)
    client.stop()
    client.close()


@pytest.fixture
def saved(server: ServerProcess, client: KazooClient, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Path:
    """A backup of /app with three children and an ephemeral, made beside the running server."""
    client.create("/app", b"root")
    for number in range(3):
        client.create(f"/app/{number}", b"%d" % number)
    client.create("/app/mine", b"", ephemeral=True)
    file = tmp_path / "saved.zkb"
    assert backup.main([str(server.data_dir), str(file)]) == 0
    assert f"backed up to {file}: " in capsys.readouterr().out
    return file


def at(server: ServerProcess) -> list[str]:
    return ["--to", f"127.0.0.1:{server.port}"]


def test_a_subtree_comes_back_beside_what_is_there(
    server: ServerProcess, client: KazooClient, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert restore.main([str(saved), "--subtree", "/app", "--as", "/copy", *at(server)]) == 0
    assert client.get("/copy")[0] == b"root"
    assert {name: client.get(f"/copy/{name}")[0] for name in client.get_children("/copy")} == {
        "0": b"0",
        "1": b"1",
        "2": b"2",
    }
    assert capsys.readouterr().out.endswith(
        " to /copy; writes done: 4 create\nnote: left out 1 ephemeral, because ephemerals belong to their sessions\n"
    )


def test_a_long_restore_into_a_server_tells_how_far_it_is(
    server: ServerProcess, saved: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "_INITIAL_DELAY_S", 0)
    monkeypatch.setattr(restore, "_PROGRESS_INTERVAL", 1)
    assert restore.main([str(saved), "--subtree", "/app", "--overwrite", "--as", "/slow", *at(server)]) == 0
    told = capsys.readouterr().err
    assert "1 znode read from the source" in told
    assert "4 of 4 writes are made" in told


def test_existing_znodes_are_not_overwritten_by_default(
    server: ServerProcess, client: KazooClient, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    client.set("/app/1", b"later")
    assert restore.main([str(saved), "--subtree", "/app", *at(server)]) == 1
    assert "/app is on the server already" in capsys.readouterr().err
    assert client.get("/app/1")[0] == b"later"


def test_the_root_is_not_overwritten_by_default(
    server: ServerProcess, client: KazooClient, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    client.create("/copy", b"made after the backup")
    for whole in (["--subtree", "/"], ["--subtree", "/app", "--as", "/"]):
        assert restore.main([str(saved), *whole, *at(server)]) == 1
        assert "there are znodes on the server already" in capsys.readouterr().err
    assert client.get("/copy")[0] == b"made after the backup"


def test_an_unused_server_takes_the_whole_backup_without_a_flag(saved: Path, tmp_path: Path) -> None:
    with Server(tmp_path / "unused") as unused:
        to = ["--to", unused.address]
        assert restore.main([str(saved), "--subtree", "/", *to]) == 0
        client = KazooClient(unused.address)
        client.start(DEADLINE_S)
        assert client.get("/app/1")[0] == b"1"
        assert restore.main([str(saved), "--subtree", "/app", "--as", "/", "--overwrite", *to]) == 0
        assert client.get("/")[0] == b"root"
        assert sorted(client.get_children("/")) == ["0", "1", "2", "zookeeper"]
        client.stop()
        client.close()


def test_a_dry_run_shows_and_overwrite_makes_it_what_it_was(
    server: ServerProcess, client: KazooClient, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    client.set("/app/1", b"later")
    client.delete("/app/2")
    client.create("/app/new", b"")
    arguments = [str(saved), "--subtree", "/app", *at(server), "--overwrite"]
    assert restore.main([*arguments, "--dry-run"]) == 0
    shown = capsys.readouterr().out.splitlines()
    assert shown[:3] == ["set /app/1 1  (is later)", "create /app/2 2", "delete /app/new  (is empty)"]
    assert "would be done: 1 create, 1 set, 1 delete" in shown[3]
    assert client.get("/app/1")[0] == b"later"
    assert restore.main(arguments) == 0
    assert client.get("/app/1")[0] == b"1"
    assert sorted(client.get_children("/app")) == ["0", "1", "2", "mine"]
    capsys.readouterr()
    assert restore.main([*arguments, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["steps"] == []


@pytest.mark.parametrize("flag", [["--dry-run"], ["--overwrite"], ["--as", "/copy"]])
def test_options_for_a_live_server_create_no_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], flag: list[str]
) -> None:
    with pytest.raises(SystemExit) as stopped:
        restore.main([str(tmp_path), str(tmp_path / "new"), *flag])
    assert stopped.value.code == 2
    assert "are for a live server" in capsys.readouterr().err


def test_a_restore_that_is_interrupted_while_it_reads_has_written_nothing(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(restore, "open_for_copy", interrupted)
    assert restore.main(["saved.zkb", "--to", "a:1", "--subtree", "/a"]) == 1
    assert capsys.readouterr().err == "zkstore restore: stopped\n"


def test_newer_znodes_are_deleted_unless_they_have_a_live_ephemeral_below(
    server: ServerProcess, client: KazooClient, saved: Path
) -> None:
    client.create("/app/workers/group/w1", ephemeral=True, makepath=True)
    client.create("/app/workers/done", b"")
    assert restore.main([str(saved), "--subtree", "/app", *at(server), "--overwrite"]) == 0
    assert sorted(client.get_children("/app")) == ["0", "1", "2", "mine", "workers"]
    assert client.get_children("/app/workers") == ["group"]


def test_a_living_ephemeral_in_the_way_is_named_before_anything_is_written(
    server: ServerProcess, client: KazooClient, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    client.set("/app", b"later")
    client.delete("/app/1")
    client.create("/app/1", ephemeral=True)
    assert restore.main([str(saved), "--subtree", "/app", *at(server), "--overwrite"]) == 1
    assert "/app/1 is ephemeral on the server, and its session is still open" in capsys.readouterr().err
    assert client.get("/app")[0] == b"later"


@pytest.mark.parametrize("command", [backup.main, restore.main])
def test_incomplete_credentials_are_refused(command: Callable[[list[str]], int], saved: Path) -> None:
    for wrong in ("digest", ":me:secret"):
        with pytest.raises(SystemExit) as stop:
            command([str(saved), "out", "--auth", wrong])
        assert stop.value.code == 2


def test_bad_input_gets_one_line(
    server: ServerProcess, saved: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for arguments, message in (
        ([str(saved), "--subtree", "/none", *at(server)], "there is no /none at 0x"),
        ([str(saved), "--subtree", "/app", "--as", "/no/where", *at(server)], "/no, below which /no/where"),
        ([str(tmp_path / "nothing"), str(tmp_path / "new")], "there is no such file or directory"),
        ([str(saved), str(tmp_path)], "is not empty"),
        ([str(saved), "--at", "soon", str(tmp_path / "new")], "soon"),
        ([str(saved), "--at", "0x1", str(tmp_path / "new")], "cannot be seen any more"),
    ):
        assert restore.main(arguments) == 1
        error = capsys.readouterr().err
        assert message in error
        assert error.startswith("zkstore restore: ") and error.count("\n") == 1, error
    with pytest.raises(SystemExit):
        restore.main([str(saved)])


def test_a_file_is_replaced_only_by_force(
    server: ServerProcess, saved: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert backup.main([str(server.data_dir), str(saved)]) == 1
    assert "the file already exists" in capsys.readouterr().err
    assert backup.main([str(server.data_dir), str(saved), "--force", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["znodes"] >= 5


@pytest.mark.parametrize("force", [[], ["--force"]])
def test_a_pipe_or_a_stream_is_never_replaced_by_a_file(
    server: ServerProcess, tmp_path: Path, capsys: pytest.CaptureFixture[str], force: list[str]
) -> None:
    pipe, stream = tmp_path / "pipe", tmp_path / "stream"
    os.mkfifo(pipe)
    with (tmp_path / "out").open("wb") as out:
        stream.symlink_to(f"/proc/self/fd/{out.fileno()}")
        assert backup.main([str(server.data_dir), str(pipe), *force]) == 1
        assert "no file may replace" in capsys.readouterr().err
        assert backup.main([str(server.data_dir), str(stream), *force]) == 1
    assert pipe.is_fifo()
    assert stream.is_symlink()


@pytest.mark.parametrize("force", [[], ["--force"]])
def test_a_directory_is_never_replaced_by_a_file(
    server: ServerProcess, tmp_path: Path, capsys: pytest.CaptureFixture[str], force: list[str]
) -> None:
    assert backup.main([str(server.data_dir), str(tmp_path), *force]) == 1
    assert f"Name a file in it: {tmp_path}/NAME" in capsys.readouterr().err


@pytest.mark.thorough
def test_a_client_that_has_seen_undone_writes_goes_on_with_a_new_session(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path / "data")
    server.start()
    client = KazooClient(f"127.0.0.1:{server.port}", timeout=4)
    seen: list[bytes | None] = []
    try:
        client.start(DEADLINE_S)
        client.create("/config", b"of the night")
        client.create("/mine", ephemeral=True)
        session = client.client_id
        assert backup.main([str(server.data_dir), str(tmp_path / "night.zkb")]) == 0
        for number in range(20):
            client.set("/config", b"%d" % number)
        client.DataWatch("/config", lambda data, stat: seen.append(data))
        server.stop()
        assert restore.main([str(tmp_path / "night.zkb"), str(tmp_path / "restored")]) == 0
        again = ServerProcess(tmp_path / "restored", "--client-port", str(server.port))
        try:
            again.start()
            wait_until(lambda: seen[-1] == b"of the night")
            assert client.client_id != session
            assert not client.exists("/mine")
            assert client.create("/new") == "/new"
        finally:
            again.close()
    finally:
        client.stop()
        client.close()
        server.close()


def test_without_its_log_a_directory_is_not_copied_as_if_it_were_whole(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data, logs = tmp_path / "data", tmp_path / "logs"
    with Server(data, data_log_dir=logs) as server:
        zookeeper = KazooClient(server.address)
        zookeeper.start()
        zookeeper.create("/old")
        server.restart()  # which leaves a checkpoint
        zookeeper.retry(zookeeper.create, "/new")
        server.crash()
        zookeeper.stop()
        zookeeper.close()
    commands = {
        "diff": [str(data), str(data)],
        "backup": [str(data), str(tmp_path / "saved.zkb")],
        "export": ["--format", "jsonl", str(data), str(tmp_path / "tree.jsonl")],
        "restore": [str(data), str(tmp_path / "restored")],
    }
    for command, arguments in commands.items():
        assert main([command, *arguments]) in (1, 2)
        told = capsys.readouterr().err
        assert "there is no log. If it is kept elsewhere, name that directory with --log-directory" in told
        newest = told.rsplit(None, 1)[-1]
        assert len(list(tmp_path.iterdir())) == 2, "nothing was written"
    assert main(["backup", *commands["backup"], "--at", newest]) == 0
    assert main(["restore", *commands["restore"], "--log-directory", str(logs)]) == 0
    capsys.readouterr()
    assert main(["diff", str(data), "--from", newest, "--log-directory", str(logs)]) == 1
    assert capsys.readouterr().out.startswith("+ /new\n")
    assert main(["inspect", str(tmp_path / "restored"), "ls", "/"]) == 0
    assert capsys.readouterr().out.split() == ["new", "old", "zookeeper"]
