"""New, Copy and Move create missing parents, as `put` does."""

from pathlib import Path

import pytest

from tests.web.in_process import live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.client import OPEN_ACL, Acl
from zkstore.model import acl as acls
from zkstore.web import values

pytestmark = pytest.mark.trio

NEW_PATHS = ["/prod/a", "/prod/a/b", "/prod/a/b/new"]


async def test_new_creates_the_parents_in_one_txn_with_the_acl_of_the_nearest(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.add_auth("digest", b"alice:pw")
        await live.client.create("/prod", acl=ALICE)
        alice = await live.browser_of("alice")
        made = await alice.order("create", path="/prod/a/b/n-", data=b"x", mode="ephemeral", sequential=True)
        assert made == {"path": "/prod/a/b/n-0000000000"}
        paths = [*NEW_PATHS[:2], made["path"]]
        found = [await live.client.get(path) for path in paths]
        assert [(data, bool(stat.ephemeral_owner)) for data, stat in found] == [(b"", False)] * 2 + [(b"x", True)]
        assert len({stat.czxid for _, stat in found}) == 1
        assert {live.stored_acl(path) for path in paths} == {ALICE}


async def test_a_named_acl_is_that_of_the_parents_too(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        alice = await live.browser_of("alice")
        await alice.order("create", path=NEW_PATHS[-1], acl=values.acl_value(ALICE))
        assert {live.stored_acl(path) for path in ("/prod", *NEW_PATHS)} == {ALICE}


async def test_a_create_that_fails_leaves_no_parent(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        browser = live.browser()
        refused = await browser.order("create", path="/a/b", acl=values.acl_value(acls.READ_ACL))
        assert refused["kind"] == "NoAuth"
        assert (await browser.order("create", path="/a" * 100_000))["kind"] == "MarshallingError"
        assert (await browser.order("create", path="/a" * 900, data=bytes(500_000)))["kind"] == "MarshallingError"
        assert await live.client.exists("/a") is None


async def test_no_parent_is_created_with_a_guessed_acl(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/old")
        await live.client.create("/prod", acl=(*ALICE_AND_OPS, Acl(acls.READ | acls.CREATE, "world", "anyone")))
        browser = live.browser()
        for refused in (
            await browser.order("create", path=NEW_PATHS[-1]),
            await browser.order("copy", path="/old", target=NEW_PATHS[-1]),
        ):
            assert refused["error"].startswith("/prod/a needs an ACL of its own")
        assert await live.client.children("/prod") == []


@pytest.mark.parametrize("moves", [False, True])
async def test_a_copy_below_new_closed_parents_asks_before_it_opens_anything(tmp_path: Path, moves: bool) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.add_auth("digest", b"alice:pw")
        await live.client.create("/old", b"value")
        await live.client.create("/prod", acl=ALICE)
        alice = await live.browser_of("alice")
        order = {"path": "/old", "target": NEW_PATHS[-1], "moves": moves}
        shown = await alice.order("preview/copy", **order)
        assert [step["path"] for step in shown["steps"] if step["do"] == "create"] == NEW_PATHS
        assert shown["is_at_once"] and NEW_PATHS[-1] in shown["openings"]
        assert (await alice.order("copy", **order))["kind"] == "Conflict"
        assert await live.client.children("/prod") == []

        await alice.order("copy", **order, old_acls=True)
        assert [live.stored_acl(path) for path in NEW_PATHS] == [ALICE, ALICE, OPEN_ACL]
        assert len({(await live.client.get(path))[1].czxid for path in NEW_PATHS}) == 1
        assert (await live.client.exists("/old") is None) == moves
