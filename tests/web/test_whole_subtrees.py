"""Delete and the ACL editor in the web UI, with their previews."""

import json
from pathlib import Path

import pytest

from tests.web.in_process import live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.client import OPEN_ACL, Acl
from zkstore.model import acl as acls
from zkstore.web import values

pytestmark = pytest.mark.trio

CLOSE = {"path": "/app", "acl": values.acl_value(ALICE), "with_subtree": True, "version": -1}


async def test_a_delete_names_a_held_lock_and_spares_a_znode_that_was_not_shown(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        client, browser = live.client, live.browser()
        await client.transaction().create("/app").create("/app/lock", ephemeral=True).commit()
        shown = await browser.order("preview/delete", path="/app")
        assert shown["live_ephemerals"][0].endswith("a second holder: /app/lock")
        await client.transaction().delete("/app/lock").create("/app/unseen").commit()
        assert (await browser.order("delete", path="/app", mark=shown["mark"]))["kind"] == "StalePreview"
        assert (await browser.order("delete", path="/app", version=7, count=2))["kind"] == "BadVersion"
        shown = await browser.order("preview/delete", path="/app")
        assert await browser.order("delete", path="/app", mark=shown["mark"]) == {"count": 2}
        assert "belongs to the server" in (await browser.order("delete", path="/", version=-1, count=4))["error"]


async def test_a_busy_subtree_can_be_closed_but_an_acl_that_was_not_shown_stays(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        client, browser = live.client, await live.browser_of("alice")
        await client.transaction().create("/app").create("/app/lock-1", ephemeral=True).commit()
        shown = await browser.order("preview/acl", **CLOSE)
        assert shown["access"][0] == "world:anyone loses all permissions on /app, /app/lock-1"
        await client.create("/app/shared", acl=ALICE_AND_OPS)
        assert (await browser.order("acl", **CLOSE, mark=shown["mark"]))["kind"] == "StalePreview"
        await client.transaction().delete("/app/shared").delete("/app/lock-1").commit()
        await client.transaction().create("/app/job").create("/app/lock-2", ephemeral=True).commit()
        assert await browser.order("acl", **CLOSE, mark=shown["mark"]) == {"count": 3}
        assert live.stored_acl("/app/job") == ALICE


async def test_a_forbidden_child_is_named_but_neither_revealed_nor_in_the_way(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        for path in ("/app", "/app/a", "/app/a/secret", "/app/z"):
            await live.client.create(path, b"secret")
        await live.client.set_acl("/app/a", [Acl(acls.ALL, "digest", acls.digest_id(b"secret:pw"))])
        browser = await live.browser_of("alice")
        orders = {"acl": CLOSE, "delete": {"path": "/app"}, "copy": {"path": "/app", "target": "/b"}}
        shown = [await browser.order(f"preview/{name}", **body) for name, body in orders.items()]
        assert "secret" not in json.dumps(shown)
        assert shown[0]["omissions"] == ["/app/a: you may not change its ACL"]
        assert [each["kind"] for each in shown[1:]] == ["NoAuth", "NoAuth"]
        assert (await browser.order("acl", **CLOSE))["error"].startswith("2 done, but 1 left out, such as /app/a")
        assert live.stored_acl("/app/z") == ALICE


async def test_only_a_password_that_the_user_has_entered_is_hashed(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        browser = live.browser()
        stored = (*OPEN_ACL, Acl(1, "digest", "old:no hash"), Acl(1, "digest", "app:x"))
        await live.client.create("/app", acl=stored)
        entries = values.acl_value(stored)
        for route, body in (("acl", {"path": "/app", "version": 0}), ("create", {"path": "/app/child"})):
            refused = await browser.order(route, acl=entries, **body)
            assert "Enter that user's password" in refused["error"]
        entries[-1]["password"] = like_a_hash = "A" * 27 + "="
        assert await browser.order("acl", path="/app", acl=entries, version=0) == {"count": 1}
        assert live.stored_acl("/app") == (*stored[:2], Acl(1, "digest", acls.digest_id(f"app:{like_a_hash}".encode())))
