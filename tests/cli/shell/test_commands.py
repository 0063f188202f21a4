"""Shell commands against an in-memory tree: the client calls that they make, and what they print."""

import json
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import pytest
import trio

from zkstore.cli.shell import program
from zkstore.cli.shell.commands import execute
from zkstore.cli.shell.live_shell import LiveShell
from zkstore.cli.shell.quotas import QuotaLimits
from zkstore.cli.shell.shell import Settings
from zkstore.cli.shell.syntax import split
from zkstore.client import OPEN_ACL, Acl, Stat
from zkstore.errors import NoAuthError, NodeExistsError, NoNodeError, NotEmptyError, ReconfigDisabledError, RequestError
from zkstore.protocol.opcodes import AddWatchMode

STAT = Stat(1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1)


class FakeClient:
    """The part of `Client` that the commands under test use, on a dict."""

    def __init__(self) -> None:
        self.data: dict[str, bytes | None] = {}
        self.acls: dict[str, tuple[Acl, ...]] = {}
        self.config: bytes | None = None
        self.asked: dict[str, Any] = {}
        self.watched: list[str] = []
        self.closed: set[str] = set()
        for path in ("/", "/zookeeper", "/zookeeper/quota", "/a", "/a/b", "/a/b/c", "/a/d"):
            self.data[path] = b""

    async def children(self, path: str, *, watch: Any = None) -> list[str]:
        self._check(path)
        if watch is not None:
            self.watched.append(path)
        prefix = path.rstrip("/") + "/"
        return sorted(
            p[len(prefix) :] for p in self.data if p.startswith(prefix) and "/" not in p[len(prefix) :] and p != "/"
        )

    async def children_of(self, paths: Sequence[str], *, watch: Any) -> list[list[str] | RequestError]:
        found: list[list[str] | RequestError] = []
        for path in paths:
            try:
                found.append(await self.children(path, watch=watch))
            except RequestError as error:
                found.append(error)
        return found

    async def children_and_stat(self, path: str, *, watch: Any) -> tuple[list[str], Stat]:
        return await self.children(path), STAT

    async def get_acl(self, path: str) -> tuple[tuple[Acl, ...], Stat]:
        _, stat = await self.get(path)
        return OPEN_ACL, stat

    async def exists(self, path: str, *, watch: Any = None) -> Stat | None:
        return STAT if path in self.data else None

    async def get(self, path: str, *, watch: Any = None) -> tuple[bytes | None, Stat]:
        self._check(path)
        return self.data[path], STAT

    async def set(self, path: str, data: bytes, *, version: int) -> Stat:
        self._check(path)
        self.data[path] = data
        return STAT

    async def create(self, path: str, data: bytes | None, *, acl: tuple[Acl, ...] = OPEN_ACL, **kinds: Any) -> str:
        if path in self.data:
            raise NodeExistsError(path)
        self.data[path], self.acls[path] = data, acl
        return path

    async def delete(self, path: str, *, version: int = -1) -> None:
        if await self.children(path):
            raise NotEmptyError(path)
        del self.data[path]

    async def get_config(self, *, watch: Any) -> tuple[bytes | None, Stat]:
        return self.config, STAT

    async def reconfigure(self, **asked: Any) -> tuple[bytes | None, Stat]:
        if self.config is None:
            raise ReconfigDisabledError
        self.asked = asked
        return self.config, STAT

    async def add_auth(self, scheme: str, credential: bytes | None) -> None:
        self.asked = {scheme: credential}

    async def set_acl(self, path: str, acl: tuple[Acl, ...], *, version: int) -> Stat:
        self._check(path)
        self.acls[path] = acl
        return STAT

    async def add_watch(self, path: str, mode: AddWatchMode, *, watch: Any) -> None:
        self.asked = {path: mode}

    def _check(self, path: str) -> None:
        if path not in self.data:
            raise NoNodeError(path)
        if path in self.closed:
            raise NoAuthError(path)


@pytest.fixture
async def shell(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[LiveShell]:
    """A shell whose client is a `FakeClient`."""
    settings = Settings(servers="fake:1", timeout_ms=1, read_only=False, wait=False, as_json=False)
    shell = LiveShell(settings, nursery, prints_states=False)
    monkeypatch.setattr(shell, "_client", FakeClient())
    yield shell


@pytest.mark.trio
@pytest.mark.parametrize(
    ("line", "status", "out", "err"),
    [
        ("create /n 'some data'", 0, "", "Created /n\n"),
        ("create /a", 1, "", "Node already exists: /a\n"),
        ("create n", 2, "", "Path must start with / character\n"),
        (
            "create -c -s /n",
            2,
            "",
            "-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.\n",
        ),
        ("get /a", 0, "\n", ""),
        ("get /nope", 1, "", "Node does not exist: /nope\n"),
        ("set /a x", 0, "", ""),
        ("set -b /a x", 2, "", "the data is not base64: "),
        ("set -v 2147483648 /a x", 2, "", "-v takes a number up to 2147483647, not 2147483648\n"),
        ("set -v 1_0 /a x", 2, "", "-v takes a number, not '1_0'\n"),
        ("create -t 9223372036854775808 /n x", 2, "", "-t takes a number up to 9223372036854775807, not"),
        ("create -t 2147483648 /n x", 0, "", "Created /n\n"),
        ("setquota -b 9223372036854775808 /a", 2, "", "-b takes a number up to 9223372036854775807, not"),
        ("stat /nope", 1, "", "Node does not exist: /nope\n"),
        ("ls /a", 0, "[b, d]\n", ""),
        ("ls /a/d", 0, "[]\n", ""),
        ("ls -R /a", 0, "/a\n/a/b\n/a/d\n/a/b/c\n", ""),
        ("ls -R /nope", 1, "", "Node does not exist: /nope\n"),
        ("tree /a", 0, "/a\n├── b\n│   └── c\n└── d\n", ""),
        ("tree /a --depth 1", 0, "/a\n├── b\n└── d\n", ""),
        ("delete /a", 1, "", "Node not empty: /a\n"),
        ("printwatches", 0, "printwatches is on\n", ""),
        ("addWatch -m persistent /a", 0, "", ""),
        ("addWatch -m ever /a", 2, "", "-m takes PERSISTENT or PERSISTENT_RECURSIVE, not ever\n"),
        ("nonsense", 2, "", "Command not found nonsense"),
        ("listquota /a", 1, "", "quota for /a does not exist.\n"),
        ("delquota /a", 1, "", "Quota does not exist for /a\n"),
        ("setquota -n 0 /a", 2, "", "the num quota must be greater than zero\n"),
        ("setquota -n 1 -b 1 /a", 2, "", "setquota takes one of"),
        ("setquota -n 1 /nope", 1, "", "/nope does not exist.\n"),
        ("redo 5", 2, "", "Command index out of range\n"),
        ("config", 0, "\n", ""),
        ("config -c", 0, " \n", ""),
        ("reconfig -add server.5=a:1:2;3", 1, "", "KeeperErrorCode = Reconfig is disabled\n"),
        ("reconfig", 2, "", "reconfig [-s] [-v version] [[-file path] | "),
        ("reconfig -s", 2, "", "reconfig [-s] [-v version] [[-file path] | "),
        ("reconfig -add", 2, "", "Missing argument for option: -add\n"),
        ("reconfig -v xyz -remove 1", 2, "", "-v must be followed by a long (configuration version)\n"),
        ("reconfig -v ffffffffffffffff -remove 1", 2, "", "-v must be followed by a long (configuration version)\n"),
        ("reconfig -add a -members b", 2, "", "Can't use -file or -members together with -add or -remove (mixing"),
        ("reconfig -file a -members b", 2, "", "Can't use -file and -members together (conflicting"),
        ("reconfig -file /nowhere/at/all", 2, "", "Error processing /nowhere/at/all: "),
    ],
)
async def test_a_command_prints_its_result(
    shell: LiveShell, capsys: pytest.CaptureFixture[str], line: str, status: int, out: str, err: str
) -> None:
    assert await execute(shell, split(line)) == status
    captured = capsys.readouterr()
    assert captured.out == out
    assert err in captured.err and bool(err) == bool(captured.err)


@pytest.mark.trio
@pytest.mark.parametrize("word", ["aGVsbG8=", "aGVsbG8"])
async def test_base64_padding_is_optional(shell: LiveShell, word: str) -> None:
    client: Any = shell.client
    assert await execute(shell, ["set", "-b", "/a", word]) == 0
    assert client.data["/a"] == b"hello"


@pytest.mark.trio
async def test_a_recursive_listing_watches_every_znode(shell: LiveShell) -> None:
    client: Any = shell.client
    assert await execute(shell, split("ls -R /a")) == 0
    assert client.watched == []
    assert await execute(shell, split("ls -R -w /a")) == 0
    assert sorted(client.watched) == ["/a", "/a/b", "/a/b/c", "/a/d"]


@pytest.mark.trio
async def test_an_unreadable_znode_hides_no_others(shell: LiveShell, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = shell.client
    client.closed.add("/a/b")
    for line, shown in (("ls -R /a", "/a\n/a/b\n/a/d\n"), ("tree /a", "/a\n├── b\n└── d\n")):
        assert await execute(shell, split(line)) == 1
        assert capsys.readouterr() == (shown, "Insufficient permission : /a/b\n")


@pytest.mark.trio
async def test_members_are_changed_and_shown(shell: LiveShell, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = shell.client
    client.config = b"server.1=One:2888:3888:participant;0.0.0.0:2181\nversion=100000003"
    line = "reconfig -s -v 1F -add server.2=Two:1:2;3 -remove 7 -add server.3=Three:1:2;3 -remove 8"
    assert await execute(shell, split(line)) == 0
    assert client.asked == {
        "joining": "server.2=two:1:2;3,server.3=three:1:2;3",
        "leaving": "7,8",
        "members": None,
        "from_version": 0x1F,
    }
    out = capsys.readouterr().out
    assert out.startswith(f"Committed new configuration:\n{client.config.decode()}\ncZxid = 0x1\n")
    assert await execute(shell, ["config", "-c"]) == 0
    assert capsys.readouterr().out == "100000003 One:2181\n"


@pytest.mark.trio
@pytest.mark.parametrize(
    ("member", "address"),
    [
        ("one:2888:3888:participant;0.0.0.0:2181;0.0.0.0:2281", "one:2181"),
        ("one:2888:3888:participant;;0.0.0.0:2281", "one:2281"),
        ("[fd00::1]:2888:3888|[fd00::2]:2888:3888:participant;0.0.0.0:2181", "[fd00::1]:2181"),
    ],
)
async def test_the_client_address_of_each_member_is_shown(
    shell: LiveShell, capsys: pytest.CaptureFixture[str], member: str, address: str
) -> None:
    client: Any = shell.client
    client.config = f"server.1={member}\nversion=1f".encode()
    assert await execute(shell, ["config", "-c"]) == 0
    assert capsys.readouterr().out == f"1f {address}\n"


@pytest.mark.trio
async def test_members_may_come_from_a_file(
    shell: LiveShell, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    client: Any = shell.client
    client.config = b"version=1"
    path = tmp_path / "zoo.cfg.dynamic"
    text = "# all\nserver.1=a:2888:3888:participant;2181\nserver.2 = B:2888:3888;2181\nversion=100000000\n"
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        path.write_bytes(text.encode(encoding))
        assert await execute(shell, ["reconfig", "-file", str(path)]) == 0
        assert client.asked["members"] == "server.1=a:2888:3888:participant;2181\nserver.2=B:2888:3888;2181"
    for content, complaint in (
        (b"server.1=a\n", "does not have the form"),
        (b"version=1\n", "it names no server"),
        (b"server.1=b\xfccher:2888:3888;2181\n", "it is not UTF-8"),
    ):
        path.write_bytes(content)
        assert await execute(shell, ["reconfig", "-file", str(path)]) == 2
        assert complaint in capsys.readouterr().err


@pytest.mark.trio
async def test_an_identity_may_be_asked_for_without_saying_more(shell: LiveShell) -> None:
    client: Any = shell.client
    assert await execute(shell, ["addauth", "x509"]) == 0
    assert client.asked == {"x509": None}
    assert await execute(shell, ["addauth", "digest", "a:b"]) == 0
    assert client.asked == {"digest": b"a:b"}


@pytest.mark.trio
async def test_quotas_are_set_changed_shown_and_removed(shell: LiveShell, capsys: pytest.CaptureFixture[str]) -> None:
    client: Any = shell.client
    limits, stats = "/zookeeper/quota/a/b/zookeeper_limits", "/zookeeper/quota/a/b/zookeeper_stats"
    await execute(shell, ["setquota", "-n", "2", "/a/b"])
    assert client.data[limits] == b"count=2,bytes=-1=;byteHardLimit=-1;countHardLimit=-1"
    assert client.data[stats] == b"count=0,bytes=0"
    client.data[stats] = b"count=3,bytes=5"
    await execute(shell, ["setquota", "-B", "4", "/a/b"])
    assert client.data[limits] == b"count=2,bytes=-1=;byteHardLimit=4;countHardLimit=-1"
    assert "less than the existing bytes:5" in capsys.readouterr().err
    await execute(shell, ["listquota", "/a/b"])
    assert capsys.readouterr().out == (
        "Output quota for /a/b count=2,bytes=-1=;byteHardLimit=4;countHardLimit=-1\n"
        "Output stat for /a/b count=3,bytes=5\n"
    )
    await execute(shell, ["delquota", "-n", "/a/b"])
    assert client.data[limits] == b"count=-1,bytes=-1=;byteHardLimit=4;countHardLimit=-1"
    await execute(shell, ["delquota", "/a/b"])
    assert [path for path in client.data if path.startswith("/zookeeper/quota/")] == []


@pytest.mark.trio
async def test_quotas_do_not_nest(shell: LiveShell, capsys: pytest.CaptureFixture[str]) -> None:
    await execute(shell, ["setquota", "-n", "2", "/a/b"])
    assert await execute(shell, ["setquota", "-n", "2", "/a/b/c"]) == 1
    assert "/a/b/c has a parent /a/b which has a quota" in capsys.readouterr().err
    assert await execute(shell, ["setquota", "-n", "2", "/a"]) == 1
    assert "/a has a child /a/b which has a quota" in capsys.readouterr().err
    assert await execute(shell, ["setquota", "-n", "2", "/a/d"]) == 0


@pytest.mark.trio
@pytest.mark.parametrize("path", ["/", "/zookeeper/quota"])
async def test_a_quota_that_no_server_keeps_is_refused(
    shell: LiveShell, capsys: pytest.CaptureFixture[str], path: str
) -> None:
    client: Any = shell.client
    before = dict(client.data)
    assert await execute(shell, ["setquota", "-N", "2", path]) == 1
    assert f"cannot set a quota for {path}: " in capsys.readouterr().err
    assert client.data == before


@pytest.mark.trio
async def test_history_with_a_path_says_where_the_history_of_a_znode_is(
    shell: LiveShell, capsys: pytest.CaptureFixture[str]
) -> None:
    await execute(shell, ["history", "/app"])
    assert "  zkstore history --server HOST:PORT /PATH\n" in capsys.readouterr().err


@pytest.mark.trio
async def test_redo_repeats_a_command_and_stands_for_it_in_the_history(shell: LiveShell) -> None:
    shell.history = ["create /n", "redo 0"]
    assert await execute(shell, ["redo", "0"]) == 0
    assert shell.history == ["create /n", "create /n"]
    shell.history.append("redo 2")
    assert await execute(shell, ["redo", "2"]) == 2


@pytest.mark.trio
async def test_json_output_is_one_line_per_result(shell: LiveShell, capsys: pytest.CaptureFixture[str]) -> None:
    shell.settings = shell.settings._replace(as_json=True)
    for line in ("get /a", "ls /a", "tree /a", "delete /a/d"):
        await execute(shell, split(line))
    data, names, tree, nothing = map(json.loads, capsys.readouterr().out.splitlines())
    assert (data["path"], data["data"], data["stat"]["czxid"]) == ("/a", "", 1)
    assert names == ["b", "d"]
    assert tree == {"/a": {"b": {"c": {}}, "d": {}}}
    assert nothing is None


def test_a_quota_is_read_back_and_older_text_without_hard_limits_too() -> None:
    quota = QuotaLimits(1, 2, 3, 4)
    assert QuotaLimits.parse(quota.encode()) == quota
    assert QuotaLimits.parse(b"count=5,bytes=-1") == QuotaLimits(5, -1, -1, -1)
    assert QuotaLimits.parse(b"rubbish") == QuotaLimits.parse(None) == QuotaLimits(-1, -1, -1, -1)


def test_a_command_without_need_of_a_server_runs_without_one(capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["version"]) == 0
    assert capsys.readouterr().out.startswith("ZooKeeper CLI version: ")


def test_two_dashes_may_stand_before_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["-timeout", "1000", "--", "version"]) == 0
    assert capsys.readouterr().out.startswith("ZooKeeper CLI version: ")


def test_an_unknown_command_and_an_unknown_option_are_usage_errors(capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["frobnicate"]) == 2
    with pytest.raises(SystemExit) as caught:
        program.main(["-frobnicate"])
    assert caught.value.code == 2


def test_invalid_servers_are_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["-server", "host:nonsense", "ls", "/"]) == 2
    assert "'host:nonsense'" in capsys.readouterr().err


def test_help_has_an_example(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as caught:
        program.main(["--help"])
    assert caught.value.code == 0
    assert "zkstore shell -server 127.0.0.1:2181 ls /" in capsys.readouterr().out
