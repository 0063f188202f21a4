"""The locks that a search has found are read again by their paths."""

from pathlib import Path
from typing import Any

import pytest

from tests.web.in_process import OWNER, live_web_ui
from zkstore.client import Acl
from zkstore.history.access import HistoryAccess
from zkstore.history.trees import TreeInMemory
from zkstore.model.acl import SUPER
from zkstore.web import recipes
from zkstore.web.reading import UserView

pytestmark = pytest.mark.trio

CLOSED = (Acl(31, "ip", "192.0.2.99"),)


def names(found: Any) -> dict[str, list[str | None]]:
    return {use["path"]: [row.get("name") for row in use["rows"]] for use in found["uses"]}


async def test_listed_locks_have_their_present_holders_and_no_tree_is_searched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, browser = live.client, live.browser()
        holders = []
        for path in ("/busy", "/idle", "/unlisted"):
            await client.ensure_path(path)
            holders.append(await client.create(f"{path}/a__lock__", b"a", ephemeral=True, sequential=True))
        await client.create("/busy/b__lock__", b"b", ephemeral=True, sequential=True)
        searched = await browser.ask("recipes")
        monkeypatch.delattr(TreeInMemory, "slices")
        assert await browser.order("recipes", paths=list(names(searched))) == searched

        await client.delete(holders[0])
        await client.delete(holders[1])
        assert names(await browser.order("recipes", paths=["/busy", "/idle", "/missing"])) == {"/busy": ["b"]}


async def test_a_listed_path_tells_nothing_that_is_closed_to_the_user(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, owner, stranger = live.client, live.browser(), live.browser("192.0.2.1")
        await owner.order("login", **OWNER)
        for path in ("/closed", "/open"):
            await client.ensure_path(path)
            await client.create(f"{path}/a__lock__", b"a", ephemeral=True, sequential=True)
        await client.create("/open/b__lock__", b"b", acl=CLOSED, ephemeral=True, sequential=True)
        await client.set_acl("/closed", CLOSED)

        paths = ["/closed", "/open"]
        assert names(await owner.order("recipes", paths=paths)) == {"/closed": ["a"], "/open": ["a", "b"]}
        found = await stranger.order("recipes", paths=paths)
        assert names(found) == {"/open": ["a", None]}
        assert not found["uses"][0]["rows"][0]["address"]
        assert await stranger.order("recipes", paths=["/closed"]) == await stranger.order("recipes", paths=["/missing"])


@pytest.mark.parametrize("paths", [None, "/lock", [7], [f"/{number}" for number in range(201)]])
async def test_anything_but_a_short_list_of_paths_is_refused(tmp_path: Path, paths: Any) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        refusal = await live.browser().order("recipes", paths=paths)
        assert refusal["error"] == "paths has to be a list of at most 200 paths"


async def test_a_search_does_not_claim_a_txn_that_came_while_it_ran(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.ensure_path("/lock")
        holder, stat = await live.client.create_with_stat("/lock/a__lock__", ephemeral=True, sequential=True)
        app = live.web_ui.app
        reader = UserView(app.trees, HistoryAccess((SUPER,)))
        search = recipes.below(reader, b"/", "", recipes.Filter(), live.view.ephemerals())
        next(search)
        await live.client.delete(holder)
        *_, found = search
        assert (list(names(found)), found["zxid"]) == (["/lock"], hex(stat.czxid))
