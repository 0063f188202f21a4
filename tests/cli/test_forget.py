"""`zkstore forget` on a data directory and on a running server: permissions, output, and that no value remains."""

import json
import shutil
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from tests.storage.secret_search import SECRET, findings, holding, usual
from zkstore.cli.main import main
from zkstore.client import Client, connect, connect_blocking
from zkstore.control import super_requests
from zkstore.errors import NoAuthError
from zkstore.model.acl import digest_id
from zkstore.model.forget_requests import FORGOTTEN, ForgetReport
from zkstore.offline.inspection.source import open_source
from zkstore.server.access import owner_token
from zkstore.storage import forgetting
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough

SUPER = b"super:who may all"
FOURTH = (1 << 32) + 4
"""The zxid at which the secret was written."""


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    usual(tmp_path / "data")
    return tmp_path / "data"


@pytest.fixture
def server(directory: Path) -> Iterator[Server]:
    with Server(directory, tick_ms=200, history_enabled=True, super_digest=digest_id(SUPER)) as server:
        yield server


@pytest.fixture
def as_super(tmp_path: Path) -> list[str]:
    file = tmp_path / "super.auth"
    file.write_bytes(b"digest:" + SUPER + b"\n")
    file.chmod(0o600)
    return ["--auth-file", str(file)]


def ask(server: Server, use: Callable[[Client], Awaitable[None]], *, is_super: bool = False) -> None:
    async def run() -> None:
        async with connect(server.address, auth=[("digest", SUPER)] if is_super else []) as client:
            await use(client)

    trio.run(run)


def test_a_stopped_directory_forgets(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["forget", "/app/db", "--data-dir", str(directory)]) == 0
    assert capsys.readouterr().out == "forgotten: 3 earlier versions of /app/db\n"
    assert holding(directory, SECRET) == []
    assert main(["forget", "/app/db", "--data-dir", str(directory)]) == 0
    assert capsys.readouterr().out == (
        "nothing to forget: history has no earlier versions of /app/db;"
        " znodes below it were not searched, so add -R for those\n"
    )
    assert findings(directory) == []


def test_an_interrupted_run_on_a_directory_says_to_run_it_again(
    directory: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patches:
        patches.setattr(forgetting, "_rewrite_snapshots", interrupted)
        assert main(["forget", "/app/db", "--data-dir", str(directory)]) == 1
    assert "stopped; run the command once more" in capsys.readouterr().err
    assert holding(directory, SECRET) != []
    assert main(["forget", "/app/db", "--data-dir", str(directory)]) == 0
    assert holding(directory, SECRET) == []


def test_a_running_server_forgets_and_records_the_requester(
    server: Server, as_super: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    async def look_back(client: Client) -> None:
        assert (await client.history.get_at("/app/db", FOURTH))[0] == SECRET

    ask(server, look_back, is_super=True)
    assert holding(server.data_dir, SECRET)
    assert main(["forget", "/app/db", "-server", server.address, *as_super]) == 0
    assert capsys.readouterr().out == "forgotten: 3 earlier versions of /app/db, on server 1\n"
    assert holding(server.data_dir, SECRET) == []

    async def look(client: Client) -> None:
        assert (await client.get("/app/db"))[0] == b"clean"
        (name,) = await client.children(FORGOTTEN.decode())
        order, _ = await client.get(f"{FORGOTTEN.decode()}/{name}")
        assert json.loads(order or b"")["path"] == "/app/db"
        assert (await client.history.get_at("/app/db", FOURTH))[0] == b"(forgott"

    ask(server, look, is_super=True)
    server.stop()
    assert findings(server.data_dir) == []
    assert holding(server.data_dir, SECRET) == []


def test_all_below_a_path_by_a_chroot_and_for_programs(
    server: Server, as_super: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["forget", "/", "-R", "-server", f"{server.address}/app", "--json", *as_super]) == 0
    found = json.loads(capsys.readouterr().out)
    assert found["servers"]["1"]["versions"] == 3
    assert found["missing"] == []
    assert holding(server.data_dir, SECRET) == []


def test_a_server_with_the_number_zero_is_named_too(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    reports = {0: ForgetReport(3, copies=("/a/copy",)), 1: ForgetReport(3)}
    monkeypatch.setattr(super_requests, "forget", AsyncMock(return_value=super_requests.ForgetResult(reports)))
    assert main(["forget", "/app/db"]) == 1
    assert capsys.readouterr().out.splitlines() == [
        "forgotten: 3 earlier versions of /app/db, on server 0, 1",
        "note: server 0: /a/copy is a copy that mentions it, too, and was left alone;"
        " delete it if you no longer need it",
    ]


@pytest.mark.parametrize(("flags", "code"), [([], 1), (["--json"], 1), (["-R"], 0)])
def test_a_forgotten_value_that_is_current_fails_only_a_single_znode(
    tmp_path: Path, flags: list[str], code: int
) -> None:
    with Server(tmp_path) as server, connect_blocking(server.address) as client:
        client.create("/token", b"leaked")
        client.set("/token", b"other")
        client.set("/token", b"leaked")
        assert main(["forget", "/token", "--server", server.address, *flags]) == code
        assert client.get("/token")[0] == b"leaked"


@pytest.mark.parametrize(("data", "log"), [("a", "a/log2"), ("a", "a/disk/log"), ("a/data", "a")])
def test_only_a_real_copy_fails_it_and_that_stays(tmp_path: Path, data: str, log: str) -> None:
    data_dir, log_dir = tmp_path / data, tmp_path / log
    with Server(data_dir, data_log_dir=log_dir) as server, connect_blocking(server.address) as client:
        client.create("/token", b"leaked")
        client.set("/token", b"new")
    command = ["forget", "/token", "--data-dir", str(data_dir), "--log-directory", str(log_dir)]
    copy = shutil.copytree(log_dir / "log", data_dir / "former-log")
    assert main(command) == main([*command, "-R"]) == 1
    shutil.rmtree(copy)
    assert main(command) == 0


def test_the_owner_of_a_server_forgets_without_a_login(server: Server) -> None:
    assert main(["forget", "/db", "-server", f"{server.address}/app"]) == 0
    assert not holding(server.data_dir, SECRET)


def test_only_super_and_the_owner_may_forget(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    command = ["forget", "/app/db", "-server", server.address]
    assert main([*command, "--auth", "digest:bob:builder"]) == 1
    (server.data_dir / owner_token.TOKEN_FILE).unlink()  # Another user cannot read it.
    assert main(command) == 1
    assert capsys.readouterr().err.count("only the user super may") == 2
    assert holding(server.data_dir, SECRET)


def test_other_users_cannot_create_or_cancel_a_forget_request_by_hand(server: Server, as_super: list[str]) -> None:
    assert main(["forget", "/other", "-server", server.address, *as_super]) == 0

    async def meddle(client: Client) -> None:
        with pytest.raises(NoAuthError):
            await client.create(f"{FORGOTTEN.decode()}/by-hand", b'{"path": "/app/db"}')
        with pytest.raises(NoAuthError):
            await client.children(FORGOTTEN.decode())
        with pytest.raises(NoAuthError):
            await client.set(FORGOTTEN.decode(), b"")

    ask(server, meddle)


def test_a_path_that_never_existed_is_reported(
    server: Server, as_super: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["forget", "/app/bd", "-server", server.address, *as_super]) == 1
    assert "/app/bd was never there, as far as history reaches; is the path right?" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        (["/a", "-server", "x:1", "--data-dir", "d"], 2, "say where: -server for running servers, or --data-dir"),
        (["/a", "--log-directory", "d"], 2, "--log-directory belongs to --data-dir"),
        (["app/db", "--data-dir", "d"], 1, "'app/db' is not a znode path; a path begins with a slash"),
        (["/zookeeper/config", "--data-dir", "d"], 1, "the history of ZooKeeper's own znodes cannot be erased"),
        (["/a", "--data-dir", "/nowhere"], 1, "there is no directory /nowhere"),
    ],
)
def test_invalid_arguments_are_reported(
    arguments: list[str], code: int, said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    try:
        assert main(["forget", *arguments]) == code
    except SystemExit as ended:
        assert ended.code == code
    assert said in capsys.readouterr().err


def test_a_directory_in_use_is_left_alone(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["forget", "/app/db", "--data-dir", str(server.data_dir)]) == 1
    assert "in use" in capsys.readouterr().err


def test_inspect_tells_that_something_was_forgotten(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    main(["forget", "/app/db", "--data-dir", str(directory)])
    capsys.readouterr()
    for command in (["summary"], ["history", "/app/db"]):
        assert main(["inspect", str(directory), *command]) == 0
        assert "3 earlier versions of /app/db, by " in capsys.readouterr().out
    assert main(["inspect", str(directory), "log", "--path", "/zookeeper/forgotten"]) == 0
    assert "/app/db" in capsys.readouterr().out
    assert main(["inspect", str(directory), "--json", "summary"]) == 0
    (note,) = json.loads(capsys.readouterr().out)["forgotten"]
    assert (note["path"], note["versions"]) == ("/app/db", 3)
    with open_source(directory) as source:
        assert source.report.findings == []
