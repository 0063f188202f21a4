"""No write of an old state to a live server brings a leaver back into a role. Copies of the whole tree warn."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest

from zkstore.cli.main import main
from zkstore.client import Acl, BlockingClient, connect_blocking
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.control.admin_ports import AdminClient, AdminPort
from zkstore.model.acl import ALL, READ, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.testing.servers import Server

Captured = pytest.CaptureFixture[str]

ROLE = "/zookeeper/roles/shop"
TODAY = [Acl(READ, "digest", digest_id(b"lead:pw"))]
THEN = [*TODAY, Acl(READ, "digest", digest_id(b"leaver:pw"))]


class Past(NamedTuple):
    """A server whose role lost a member at the zxid `removal`. `backup` is from just before."""

    server: Server
    root: BlockingClient
    backup: str
    removal: int

    @property
    def to(self) -> list[str]:
        return ["--to", self.server.address, "--auth", "digest:super:pw"]

    def post(self, url: str, body: str | bytes) -> dict:
        running = next(each for each in local_servers.running() if self.server.port in each.addresses.client_ports)
        port = AdminPort(Address("127.0.0.1", urlsplit(running.link).port), running.token)
        return json.loads(AdminClient(60).fetch(port, url, body)[1])


@pytest.fixture
def past(tmp_path: Path) -> Iterator[Past]:
    backup = str(tmp_path / "then.zkb")
    with (
        Server(tmp_path / "data", super_digest=digest_id(b"super:pw"), admin_port=0) as server,
        connect_blocking(server.address, auth=[("digest", b"super:pw")]) as root,
    ):
        root.create("/zookeeper/roles", acl=ROLES_ACL)
        root.create(ROLE, acl=THEN)
        root.create("/shop", b"old", acl=[Acl(ALL, "role", "shop")])
        for path in ("/copy", "/copy/roles"):
            root.create(path)
        for path in ("/copy/roles/shop", "/copy/roles/new"):
            root.create(path, acl=THEN)
        assert main(["backup", str(server.data_dir), backup]) == 0
        root.set_acl(ROLE, TODAY)
        yield Past(server, root, backup, root.set("/shop", b"new").mzxid - 1)
        assert list(root.get_acl(ROLE)[0]) == TODAY
        assert root.children("/zookeeper/roles") == ["shop"]


def test_undo_and_a_live_restore_of_the_whole_tree_skip_roles(past: Past) -> None:
    assert main(["undo", "/", "--since", hex(past.removal - 1), "--old-acls", "--apply", *past.to]) == 0
    assert past.root.get("/shop")[0] == b"old"
    past.root.set("/shop", b"new")
    assert main(["restore", past.backup, "--subtree", "/", "--overwrite", *past.to]) == 0
    assert past.root.get("/shop")[0] == b"old"
    assert main(["restore", past.backup, "--subtree", "/copy", "--as", "/zookeeper", "--merge", *past.to]) == 0


def test_a_command_that_aims_at_a_role_says_what_to_use(past: Past, capsys: Captured) -> None:
    for command in (
        ["undo", ROLE, "--apply"],
        ["undo", "--txn", hex(past.removal), "--apply"],
        ["undo", ROLE, "--since", hex(past.removal - 1), "--apply"],
        ["restore", past.backup, "--subtree", ROLE, "--overwrite"],
        ["restore", past.backup, "--subtree", "/copy/roles/shop", "--as", ROLE, "--overwrite"],
    ):
        assert main([*command, "--old-acls", *past.to]) == 1
        assert "zkstore access role:NAME" in capsys.readouterr().err, command


def test_the_web_ui_writes_no_role(past: Past) -> None:
    line = json.dumps({"path": "/shop", "acl": THEN})
    for url, body in (
        ("/api/preview/take-back", json.dumps({"what": "txn", "at": hex(past.removal)})),
        ("/api/copy", json.dumps({"path": "/copy/roles/new", "target": "/zookeeper/roles/new"})),
        (f"/api/import?path={ROLE}&file_acls=true", line),
    ):
        assert "leave roles alone" in past.post(url, body)["error"], url
    for which in ({"what": "since", "path": "/"}, {"what": "gone", "path": "/"}, {"what": "gone", "path": ROLE}):
        preview = past.post("/api/preview/take-back", json.dumps(which | {"at": hex(past.removal - 1)}))
        assert ROLE not in [step["path"] for step in preview["steps"]]


def test_a_restore_over_http_says_that_it_keeps_the_members(past: Past, tmp_path: Path) -> None:
    assert main(["export", "--format", "apache", past.backup, str(tmp_path / "apache")]) == 0
    (snapshot,) = (tmp_path / "apache").rglob("snapshot.*")
    (warning,) = past.post("/commands/restore", snapshot.read_bytes())["warnings"]
    assert "each role keeps today's members" in warning
    assert past.root.get("/shop")[0] == b"old"


def test_a_full_restore_and_an_export_warn(past: Past, tmp_path: Path, capsys: Captured) -> None:
    assert main(["restore", past.backup, str(tmp_path / "restored")]) == 0
    assert "anybody who was removed since is back" in capsys.readouterr().err
    assert main(["inspect", str(tmp_path / "restored"), "acl", ROLE]) == 0
    assert "leaver" in capsys.readouterr().out
    for kind in ("apache", "jsonl"):
        assert main(["export", "--format", kind, past.backup, str(tmp_path / kind)]) == 0
        assert "refuses their members" in capsys.readouterr().err

    before_roles = ["--at", "0x1", str(past.server.data_dir)]
    assert main(["restore", *before_roles, str(tmp_path / "early")]) == 0
    assert main(["export", "--format", "jsonl", *before_roles, str(tmp_path / "early.jsonl")]) == 0
    assert "role" not in capsys.readouterr().err.replace(str(tmp_path), "")
