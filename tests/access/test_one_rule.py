"""No tool lets the public read or write what the parent keeps from it, unless the user names that ACL."""

import json
import os
import re

import pytest
import trio

from tests import documented
from tests.waiting import until
from tests.web.in_process import OWNER, live_web_ui
from tools.harness.servers.under_test import CHECKOUT
from zkstore.cli.main import main
from zkstore.client import OPEN_ACL, READ_ACL, Acl, connect, digest_acl
from zkstore.deploy.follow.folder_follower import FolderFollower, Task
from zkstore.deploy.follow.versions import Versions
from zkstore.model.acl import ALL
from zkstore.model.record import acl_of

QUOTAS = "/zookeeper/quota"
LOGIN = "ops:pw"


class Tools:
    """Each method tries to create the znode `new` below the parent, and names no ACL."""

    def __init__(self, live, folder, parent, *, has_login):
        self.live, self.folder, self.parent, self.has_login = live, folder, parent, has_login
        self.new = f"{parent}/new"
        self.address = f"127.0.0.1:{live.port}"
        self.data_dir = str(live.view.config().data_dir)

    async def prepare(self, acl):
        """Leave an open /new, and a deleted open znode below the parent, which then gets `acl`."""
        client = self.live.client
        await client.ensure_path(self.parent)
        await client.create("/new", b"value")
        if self.parent != QUOTAS:
            await client.create(self.new, b"value")
            self.before = hex(self.live.view.overview().zxid)
            await client.delete(self.new)
            self.deletion = hex(self.live.view.overview().zxid)
        await client.set_acl(self.parent, acl)
        self.browser = await self.live.browser_of("ops") if self.has_login else self.live.browser()

    async def _run(self, *words, server="--server"):
        login = ["--auth", f"digest:{LOGIN}"] if self.has_login else []
        await trio.to_thread.run_sync(main, [*words, server, self.address, *login])

    async def put(self):
        await self._run("put", self.new, "value")

    async def push(self):
        (self.folder / "site").mkdir()
        (self.folder / "site/file").write_text("value")
        await self._run("push", str(self.folder / "site"), self.new, "--apply")

    async def setquota(self):
        await self._run("shell", "setquota", "-n", "5", "/new")

    async def follow(self):
        async with connect(self.address, auth=[("digest", LOGIN.encode())] if self.has_login else []) as client:
            with Versions(self.folder / "live", 0o600) as versions:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(
                        FolderFollower(client, Task("/new", is_file=True, group=self.new), versions, print).follow
                    )
                    await until(self.created)
                    nursery.cancel_scope.cancel()

    async def undo(self):
        await self._run("undo", self.data_dir, "--txn", self.deletion, "--apply", server="--to")

    async def restore(self):
        await self._run("restore", self.data_dir, "--subtree", self.new, "--at", self.before, server="--to")

    async def web_new(self):
        await self.browser.order("create", path=self.new)

    async def web_copy(self):
        await self.browser.order("copy", path="/new", target=self.new)

    async def web_import(self):
        await self.browser.upload("import", json.dumps({"path": "/new", "acl": OPEN_ACL}).encode(), path=self.new)

    async def web_import_without_acl(self):
        await self.browser.upload("import", json.dumps({"path": self.new}).encode(), path=self.new)

    async def web_bring_back(self):
        await self.browser.order("login", **OWNER)  # Nobody else may see the history.
        which = {"what": "gone", "path": self.new, "at": self.before}
        await self.browser.order(
            "take-back", **which, mark=(await self.browser.order("preview/take-back", **which))["mark"]
        )

    def created(self):
        """Return the ACL of the new znode, or None."""
        record = self.live.view.member.replica.tree.records.get(self.new.encode())
        return record and acl_of(record)


ASKS = {
    "put": ["read-only"],
    "push": ["read-only"],
    "setquota": [],
    "follow": [],
    "undo": ["read-only", "closed"],
    "restore": ["read-only", "closed"],
    "web_new": [],
    "web_copy": ["read-only", "closed"],
    "web_import": [],
    "web_import_without_acl": [],
    "web_bring_back": ["read-only", "closed"],
}
"""The parents below which each tool writes nothing until the user has chosen an ACL."""


@pytest.mark.trio
@pytest.mark.parametrize("has_login", [True, False], ids=["login", "no login"])
@pytest.mark.parametrize("kind", ["open", "read-only", "closed"])
@pytest.mark.parametrize("tool", ASKS)
async def test_a_new_znode_gets_its_parents_acl_or_the_tool_asks(tool, kind, has_login, tmp_path):
    # Without a login, the user is admitted by address.
    user = digest_acl("ops", "pw") if has_login else (Acl(ALL, "ip", "127.0.0.1"),)
    acl = {"open": OPEN_ACL, "read-only": user + READ_ACL, "closed": user}[kind]
    async with live_web_ui(tmp_path / "data") as live:
        tools = Tools(live, tmp_path, QUOTAS if tool == "setquota" else "/parent", has_login=has_login)
        await tools.prepare(acl)
        await getattr(tools, tool)()
        if kind in ASKS[tool]:
            assert tools.created() is None
        else:
            assert tools.created() == acl


@pytest.mark.thorough
@pytest.mark.interop
def test_the_readmes_commands_work_with_a_login_and_a_strict_umask(tmp_path, monkeypatch):
    text = re.sub("(?s)## (Kill the leader|If you run).*?(?=\n## )", "", (CHECKOUT / "README.md").read_text())
    monkeypatch.setenv("ZKSTORE_AUTH", f"digest:{LOGIN}")
    monkeypatch.setenv("ZKSTORE_HISTORY_ENABLED", "true")  # A password without a role may not undo otherwise.
    umask = os.umask(0o077)
    try:
        documented.run(text, tmp_path)
    finally:
        os.umask(umask)
