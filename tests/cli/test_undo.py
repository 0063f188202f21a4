"""`zkstore undo` against a live server: preview, apply, and refusal after concurrent changes."""

import json
import re
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl

from tests.interop.processes import ServerProcess
from tests.replica.keeper.frames import remove_recursive
from tests.waiting import DEADLINE_S
from tools.harness.raw_client import RawClient, request
from zkstore.cli import push, undo
from zkstore.client import Client, connect_blocking
from zkstore.client.history import History
from zkstore.control import local_servers
from zkstore.deploy.formats import listing
from zkstore.errors import ConnectionLossError
from zkstore.model.acl import digest_id
from zkstore.offline.inspection.overlay import Overlay
from zkstore.testing.servers import Server

Captured = pytest.CaptureFixture[str]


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
    client.create("/app", b"root")
    client.create("/app/a", b"1")
    client.create("/app/b/c", b"deep", makepath=True)
    yield client
    client.delete("/app", recursive=True)
    client.stop()
    client.close()


def to(server: ServerProcess) -> list[str]:
    return ["--to", f"127.0.0.1:{server.port}"]


def last_zxid(client: KazooClient) -> str:
    return hex(client.create("/mark", include_data=True)[1].czxid)


@pytest.fixture
def since(client: KazooClient) -> Iterator[str]:
    yield last_zxid(client)
    client.delete("/mark")


def disturb(client: KazooClient) -> None:
    client.set("/app/a", b"2")
    client.delete("/app/b", recursive=True)
    client.create("/app/new/er", b"x", makepath=True)
    client.set_acls("/app", [make_acl("world", "anyone", all=True), make_acl("ip", "127.0.0.1", read=True)])


def test_a_subtree_is_previewed_and_undone(
    server: ServerProcess, client: KazooClient, since: str, capsys: Captured
) -> None:
    disturb(client)
    asked = [str(server.data_dir), "--subtree", "/app", "--since", since]
    assert undo.main(asked) == 0
    shown = capsys.readouterr().out
    assert "delete /app/new/er  (is x, version 0)\ndelete /app/new  (is empty, version 0)\n" in shown
    assert "create /app/b empty\ncreate /app/b/c deep\nset /app/a 1  (is 2, version 1)\nsetAcl /app " in shown
    assert "nothing was done" in shown
    assert client.get("/app/a")[0] == b"2"
    assert undo.main([*asked, *to(server), "--apply"]) == 0
    assert capsys.readouterr().out.endswith(f"back to {since}: 6 writes: done\n")
    assert client.get("/app/a")[0] == b"1"
    assert client.get("/app/b/c")[0] == b"deep"
    assert client.exists("/app/new") is None
    assert len(client.get_acls("/app")[0]) == 1


def test_one_txn_is_undone(server: ServerProcess, client: KazooClient, capsys: Captured) -> None:
    with client.transaction() as multi:
        multi.set_data("/app/a", b"multi")
        multi.create("/app/m", b"m")
    zxid = hex(client.exists("/app/m").czxid)
    client.set("/app/b/c", b"stays")
    assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), "--apply", "--json"]) == 0
    value = json.loads(capsys.readouterr().out)
    assert [(step["do"], step["path"], step["version"]) for step in value["steps"]] == [
        ("delete", "/app/m", 0),
        ("set", "/app/a", 1),
    ]
    assert value["is_applied"] is True
    assert (client.get("/app/a")[0], client.get("/app/b/c")[0]) == (b"1", b"stays")
    assert client.exists("/app/m") is None


def test_a_path_alone_finds_the_local_server_and_its_last_change(
    server: ServerProcess, client: KazooClient, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = [each for each in local_servers.running() if each.data_dir == server.data_dir]
    monkeypatch.setattr(local_servers, "running", lambda: here)
    monkeypatch.setattr("zkstore.history.undo._FIRST_SPAN_TXNS", 1)
    zxid = client.set("/app/a", b"2").mzxid
    client.create("/app/ab")
    assert undo.main(["/app/a"]) == 0
    assert f"is --txn {zxid:#x}\nset /app/a 1  (is 2, version 1)\n" in capsys.readouterr().out
    assert client.get("/app/a")[0] == b"2"
    assert undo.main(["/app/a", "--apply"]) == 0
    assert client.get("/app/a")[0] == b"1"
    assert undo.main([str(server.data_dir), "--subtree", "/app/ab", "--apply"]) == 0
    assert client.exists("/app/ab") is None
    client.create("/app/lock", ephemeral=True)
    assert undo.main(["/app"]) == 0
    assert "to undo an earlier change" in capsys.readouterr().out
    assert undo.main(["/never"]) == 1
    assert "no change at or below /never" in capsys.readouterr().err
    here *= 2
    with pytest.raises(SystemExit):
        undo.main(["/app/a", "--apply"])
    assert "several servers run here" in capsys.readouterr().err


def test_a_recursive_delete_is_undone(server: ServerProcess, client: KazooClient) -> None:
    with RawClient(server.port) as raw:
        raw.handshake()
        reply = raw.call(request(1, *remove_recursive(b"/app")))
    assert (reply.code, client.exists("/app")) == (0, None)
    assert undo.main([str(server.data_dir), "--txn", hex(reply.zxid), *to(server), "--apply"]) == 0
    assert [client.get(path)[0] for path in ("/app", "/app/a", "/app/b/c")] == [b"root", b"1", b"deep"]


def test_a_create_is_not_undone_if_the_znode_has_newer_children(
    server: ServerProcess, client: KazooClient, capsys: Captured
) -> None:
    zxid = hex(client.exists("/app/b").czxid)
    for asked in (["--apply"], []):
        assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), *asked]) == 1
        assert "/app/b cannot be deleted: 1 of its children came later" in capsys.readouterr().err
    assert client.exists("/app/b/c") is not None


def test_a_deleted_znode_is_not_restored_before_its_deleted_parent(
    server: ServerProcess, client: KazooClient, capsys: Captured
) -> None:
    client.delete("/app/b/c")
    zxid = hex(client.exists("/app/b").pzxid)
    client.delete("/app/b")
    for asked in (["--apply"], []):
        assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), *asked]) == 1
        assert "/app/b/c cannot be recreated, because /app/b is gone, too. Undo that first" in capsys.readouterr().err
    zxids = [hex(client.exists("/app").pzxid), zxid]
    for zxid in zxids:
        assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), "--apply"]) == 0
    assert client.get("/app/b/c")[0] == b"deep"


def test_the_ancestors_of_a_live_ephemeral_stay(
    server: ServerProcess, client: KazooClient, since: str, capsys: Captured
) -> None:
    client.create("/app/workers/group/w1", ephemeral=True, makepath=True)
    client.create("/app/new", b"")
    asked = [str(server.data_dir), "--subtree", "/app", "--since", since, *to(server), "--apply"]
    assert undo.main(asked) == 0
    out = capsys.readouterr().out
    assert f"back to {since}: 1 write: done" in out
    assert "left out 1 ephemeral," in out
    assert sorted(client.get_children("/app")) == ["a", "b", "workers"]


def test_a_txn_whose_znodes_were_changed_since_is_refused(
    server: ServerProcess, client: KazooClient, capsys: Captured
) -> None:
    zxid = hex(client.set("/app/a", b"2").mzxid)
    client.set("/app/a", b"3")
    for asked in (["--apply"], []):
        assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), *asked]) == 1
        errors = capsys.readouterr().err
        assert "/app/a was changed: its data was last written at 0x" in errors
    assert client.get("/app/a")[0] == b"3"
    zxid = hex(client.set("/app/a", b"4").mzxid)
    client.delete("/app/a")
    client.create("/app/a", b"anew")
    assert undo.main([str(server.data_dir), "--txn", zxid, *to(server), "--apply"]) == 1
    assert "/app/a is another one: created at " in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments",
    [["d"], ["d", "--txn", "1", "--since", "1"], ["d", "--since", "1"], ["d", "--txn", "1", "--apply"]],
)
def test_wrong_usage_exits_with_two(arguments: list[str]) -> None:
    with pytest.raises(SystemExit) as stop:
        undo.main(arguments)
    assert stop.value.code == 2


def test_an_invalid_source_is_reported(tmp_path: pytest.TempPathFactory, capsys: Captured) -> None:
    assert undo.main([f"{tmp_path}/nothing", "--txn", "1"]) == 1
    assert "nothing" in capsys.readouterr().err


def test_a_txn_is_named_by_its_zxid_alone(server: ServerProcess, capsys: Captured) -> None:
    assert undo.main([str(server.data_dir), "--txn", "2h ago"]) == 1
    assert "'2h ago' is not a zxid; " in capsys.readouterr().err


def test_a_quota_is_brought_back_and_counts_what_is_there_now(
    server: ServerProcess, client: KazooClient, capsys: Captured
) -> None:
    quota = "/zookeeper/quota/app"
    client.create(quota)
    client.create(f"{quota}/zookeeper_limits", b"count=9,bytes=-1")
    client.create(f"{quota}/zookeeper_stats", b"count=0,bytes=0")
    since = last_zxid(client)
    client.delete("/mark")
    client.delete(quota, recursive=True)
    client.create("/app/more", b"1234")
    asked = [str(server.data_dir), "--subtree", "/zookeeper", "--since", since]
    assert undo.main([*asked, *to(server), "--apply"]) == 0
    assert client.get(f"{quota}/zookeeper_limits")[0] == b"count=9,bytes=-1"
    assert client.get(f"{quota}/zookeeper_stats")[0] == b"count=5,bytes=13"
    capsys.readouterr()
    assert undo.main(asked) == 0
    assert capsys.readouterr().out.endswith("0 writes: nothing to do\n")


@pytest.mark.thorough
def test_super_gets_the_same_plans_from_a_server_as_from_its_directory(tmp_path: Path, capsys: Captured) -> None:
    with (
        Server(tmp_path / "data", super_digest=digest_id(b"super:pw")) as server,
        connect_blocking(server.address) as client,
    ):
        # The values fill several slices, and /app-old sorts between /app and its children.
        paths = ["/ap", "/app", "/app-old", *(f"/app/{number}" for number in range(5)), "/app0"]
        since = hex([client.create(path, bytes(600_000)) and client.exists(path).czxid for path in paths][-1])
        multi = client.transaction()
        for path in paths:
            multi.set(path, b"new")
        multi.delete("/app/4").create("/app/new").commit()
        txn = hex(client.exists("/app/new").czxid)
        live = ["--to", server.address, "--auth", "digest:super:pw"]
        for asked in (
            ["--txn", txn],
            ["--subtree", "/", "--since", since],
            ["--subtree", "/app", "--since", "1d ago"],
            ["--subtree", "/app", "--since", since],
        ):
            assert undo.main([str(server.data_dir), *asked, "--json"]) == 0
            from_files = capsys.readouterr().out
            assert undo.main([*live, *asked, "--json"]) == 0
            other = {"command": "names the source"}
            assert json.loads(capsys.readouterr().out) | other == json.loads(from_files) | other
        assert undo.main([*live, "--txn", "0x999"]) == undo.main([*live[:3], "digest:a:b", *asked, "--apply"]) == 1
        assert re.search("there is no txn 0x999 .*you are not super.*no HTTP port", capsys.readouterr().err, re.DOTALL)
        assert undo.main([*live, *asked, "--apply"]) == 0
        assert [path for path in paths if client.get(path)[0] == b"new"] == ["/ap", "/app-old", "/app0"]


def test_a_few_znodes_are_undone_without_a_replay_of_the_whole_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        Server(tmp_path / "data", super_digest=digest_id(b"super:pw")) as server,
        connect_blocking(server.address) as client,
    ):
        for path in ("/app", "/app/setting", "/app/lost", "/other"):
            client.create(path, b"good")
        since = hex(client.exists("/other").czxid)
        client.delete("/app/lost")
        client.set("/app/setting", b"bad")
        client.set("/other", b"later")
        monkeypatch.delattr(Overlay, "_apply")
        login = ["--to", server.address, "--auth", "digest:super:pw"]
        assert undo.main([str(server.data_dir), "--subtree", "/app", "--since", since]) == 0
        assert undo.main([*login, "/app/setting", "--apply"]) == 0
        assert undo.main([*login, "--subtree", "/app", "--since", since, "--apply"]) == 0
        assert [client.get(path)[0] for path in ("/app/setting", "/app/lost", "/other")] == [b"good", b"good", b"later"]


def test_a_deletion_is_undone_although_its_paths_do_not_fit_into_one_request(tmp_path: Path) -> None:
    with (
        Server(tmp_path / "data", super_digest=digest_id(b"super:pw"), frame_bytes_max=2000) as server,
        connect_blocking(server.address) as client,
    ):
        paths = ["/app", *(f"/app/{number:0200}" for number in range(12))]
        for path in paths:
            client.create(path, b"good")
        first_zxid = client.exists(paths[-1]).czxid + 1
        for path in reversed(paths):
            client.delete(path)
        deleted = f"{first_zxid:#x}..{first_zxid + len(paths) - 1:#x}"
        login = ["--to", server.address, "--auth", "digest:super:pw"]
        assert undo.main([*login, "--subtree", "/app", "--deleted", deleted, "--apply"]) == 0
        assert len(client.children("/app")) == 12


def test_an_undo_ends_if_its_server_goes_away_while_it_finds_a_znode(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Captured
) -> None:
    async def lose_server(*_: object) -> None:
        server.stop()
        monkeypatch.setattr(Client, "timeout_ms", 0)
        raise ConnectionLossError("the server closed the connection")

    with Server(tmp_path / "data", super_digest=digest_id(b"super:pw")) as server:
        with connect_blocking(server.address) as client:
            client.create("/app")
        monkeypatch.setattr(History, "records_at", lose_server)
        assert undo.main(["/app", "--to", server.address, "--auth", "digest:super:pw"]) == 1
    assert "the server closed the connection" in capsys.readouterr().err


def test_a_merging_undo_names_a_znode_that_its_user_may_not_read_and_does_the_rest(
    server: ServerProcess, client: KazooClient, since: str, capsys: Captured
) -> None:
    client.set("/app/a", b"spoilt")
    until = hex(client.set("/app/b/c", b"spoilt").mzxid)
    client.set_acls("/app/a", [make_acl("world", "anyone", admin=True)])
    selection = ["--subtree", "/app", "--since", since, "--until", until]
    code = undo.main([str(server.data_dir), *selection, *to(server), "--auth", "digest:bob:pw", "--merge", "--apply"])
    client.set_acls("/app/a", [make_acl("world", "anyone", all=True)])
    assert (code, client.get("/app/a")[0], client.get("/app/b/c")[0]) == (1, b"spoilt", b"deep")
    assert "/app/a: you may not read it" in capsys.readouterr().err


def test_a_terminal_gets_few_writes_and_the_warnings_after_them(
    server: ServerProcess, client: KazooClient, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, *others = (client.create(f"/app/n{number}") for number in range(41))
    client.delete(first)
    first_zxid = client.last_zxid + 1
    for path in others:
        client.delete(path)
    asked = [str(server.data_dir), "--subtree", "/app", "--deleted", f"{first_zxid:#x}..{client.last_zxid:#x}"]
    assert undo.main(asked) == 0
    assert capsys.readouterr().out.count("create /app/n") == 40

    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(sys, "stderr", sys.stdout)
    assert undo.main(asked) == 0
    shown = capsys.readouterr().out
    assert shown.count("\n") < 24
    assert shown.rindex("create /app/n") < shown.index("holds 40 subtrees") < shown.index("warning:")


# --- pushed folders -------------------------------------------------------------------------------


class Pushed:
    """A pushed folder with the files `ours` and `shared`. `push` returns what the command has complained of."""

    def __init__(self, server: ServerProcess, folder: Path, capsys: Captured) -> None:
        self._server, self._folder, self._capsys = server, folder, capsys
        assert not self.push(ours="1", shared="1")

    def push(self, *flags: str, **files: str) -> str:
        folder = Path(tempfile.mkdtemp(dir=self._folder))
        for name, text in files.items():
            (folder / name).write_text(text)
        self._capsys.readouterr()
        push.main([str(folder), "/app/shop", "--server", f"127.0.0.1:{self._server.port}", "--apply", *flags])
        return self._capsys.readouterr().err

    def undo(self, *selection: str) -> None:
        assert undo.main([str(self._server.data_dir), *selection, *to(self._server), "--apply"]) == 0


@pytest.fixture
def pushed(server: ServerProcess, client: KazooClient, tmp_path: Path, capsys: Captured) -> Pushed:
    return Pushed(server, tmp_path, capsys)


def assert_the_programs_value_is_protected(pushed: Pushed, client: KazooClient) -> None:
    assert "/app/shop/shared" in pushed.push(ours="1", shared="1")
    assert client.get("/app/shop/shared")[0] == b"program"
    assert not pushed.push(ours="1", shared="program")
    assert not pushed.push(ours="3", shared="3")


def test_a_programs_value_stays_protected_when_an_earlier_push_is_undone(pushed: Pushed, client: KazooClient) -> None:
    assert not pushed.push(ours="2", shared="1", new="1")
    client.set("/app/shop/shared", b"program")
    pushed.undo("--txn", hex(client.exists("/app/shop/new").czxid))
    assert_the_programs_value_is_protected(pushed, client)


def test_a_programs_value_is_protected_again_when_its_overwrite_is_undone(pushed: Pushed, client: KazooClient) -> None:
    zxid = client.set("/app/shop/shared", b"program").mzxid
    assert not pushed.push("--overwrite", hex(zxid), ours="1", shared="1", new="1")
    pushed.undo("--subtree", "/app/shop", "--since", hex(zxid))
    assert_the_programs_value_is_protected(pushed, client)


def test_a_programs_value_stays_protected_when_a_deletion_is_undone(pushed: Pushed, client: KazooClient) -> None:
    zxid = client.set("/app/shop/shared", b"program").mzxid
    client.delete("/app/shop", recursive=True)
    pushed.undo("--subtree", "/app/shop", "--deleted", f"{zxid + 1:#x}..{client.last_zxid:#x}")
    assert_the_programs_value_is_protected(pushed, client)


def test_listing_1_comes_back_from_a_deletion_without_the_programs_file(pushed: Pushed, client: KazooClient) -> None:
    client.set("/app/shop", listing.encode(["ours", "shared"]))
    zxid = client.set("/app/shop/shared", b"program").mzxid
    client.delete("/app/shop", recursive=True)
    pushed.undo("--subtree", "/app/shop", "--deleted", f"{zxid + 1:#x}..{client.last_zxid:#x}")
    refusal = pushed.push(ours="3", shared="1")
    assert ("/app/shop/shared" in refusal, "/app/shop/ours" in refusal) == (True, False), refusal
    assert not pushed.push(ours="3", shared="program")


def test_an_undone_push_leaves_the_old_listing_if_nobody_else_has_written(pushed: Pushed, client: KazooClient) -> None:
    before = client.get("/app/shop")[0]
    assert not pushed.push("--delete", shared="1", new="1")
    pushed.undo("--subtree", "/app/shop")
    assert client.get("/app/shop")[0] == before
    assert not pushed.push(ours="1", shared="1")
    assert not pushed.push(ours="3", shared="3")


def test_a_push_does_not_replace_an_undone_value_unasked(pushed: Pushed) -> None:
    assert not pushed.push(ours="2", shared="1")
    pushed.undo("--subtree", "/app/shop")
    assert "/app/shop had its listing rewritten by an undo" in pushed.push(ours="2", shared="1")
    assert not pushed.push(ours="1", shared="1")
    assert not pushed.push(ours="3", shared="1")
