"""What the web UI shows of locks and services, and to whom."""

from pathlib import Path
from shutil import copytree, ignore_patterns
from typing import Any

import pytest
import trio

from tests.web.in_process import OWNER, ApiCaller, live_web_ui
from zkstore.client import Acl
from zkstore.web import factory, recipes

pytestmark = pytest.mark.trio

CLOSED = (Acl(31, "ip", "192.0.2.99"),)


def states(response: Any) -> list[tuple[str | None, str]]:
    return [(row.get("name"), row["state"]) for row in response["use"]["rows"]]


async def test_each_user_sees_only_the_contenders_whose_znodes_it_may_see(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", history_enabled=True) as live:
        client, owner, stranger = live.client, live.browser(), live.browser("192.0.2.1")
        await owner.order("login", **OWNER)
        await client.ensure_path("/lock")
        await client.ensure_path("/hidden/lock")
        await client.create("/hidden/lock/a__lock__", ephemeral=True, sequential=True)
        await client.set_acl("/hidden", CLOSED)
        first = await client.create("/lock/a__lock__", b"a", ephemeral=True, sequential=True)
        await client.create("/lock/b__lock__", b"b", acl=CLOSED, ephemeral=True, sequential=True)
        await client.create("/lock/c__lock__", b"c", ephemeral=True, sequential=True)

        now, strangers = await owner.ask("recipe", path="/lock"), await stranger.ask("recipe", path="/lock")
        assert states(now) == [("a", "holds"), ("b", "waits"), ("c", "waits")]
        assert states(strangers) == [("a", "holds"), (None, "waits"), ("c", "waits")]
        row = now["use"]["rows"][0]
        assert (row["session"], int(row["fence"])) == (hex(client.session_id), (await client.get(first))[1].czxid)
        assert row["address"].startswith("127.0.0.1:") and not strangers["use"]["rows"][0]["address"]
        assert [use["path"] for use in (await owner.ask("recipes"))["uses"]] == ["/hidden/lock", "/lock"]
        assert [use["path"] for use in (await stranger.ask("recipes"))["uses"]] == ["/lock"]
        cut = (await owner.ask("recipe", path="/lock", count=1))["use"]
        assert (len(cut["rows"]), cut["total"], cut["summary"]) == (1, 3, "1 holds, 2 wait")

        await client.delete(first)
        assert await owner.ask("recipe", path="/lock", at=now["zxid"]) == now
        # The holder at that time is hidden from this user, and the next contender must not be shown as the holder.
        then = await stranger.ask("recipe", path="/lock", at=now["zxid"])
        assert (states(then), then["use"]["summary"]) == ([(None, ""), ("c", "")], "")
        assert not then["use"]["rows"][1]["address"]


async def test_the_filter_finds_nothing_that_is_hidden_from_the_user(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        owner, stranger = live.browser(), live.browser("192.0.2.1")
        await owner.order("login", **OWNER)
        await live.client.ensure_path("/lock")
        await live.client.create("/lock/a__lock__", b"public", ephemeral=True, sequential=True)
        await live.client.create("/lock/b__lock__", b"secret", acl=CLOSED, ephemeral=True, sequential=True)

        for text, is_public in (("public", True), ("secret", False), ("127.0.0.1:", False)):
            assert (await owner.ask("recipes", filter=text))["uses"]
            assert bool((await stranger.ask("recipes", filter=text))["uses"]) == is_public


async def test_a_lock_is_found_in_a_tree_that_is_too_large_to_read_and_in_its_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recipes, "_SCANNED_MAX", 1000)
    async with live_web_ui(tmp_path / "data") as live:
        transaction = live.client.transaction()
        for number in range(2500):
            transaction.create(f"/a{number}")
        await transaction.commit()
        for path in ("/lock", "/locked/inner"):
            await live.client.ensure_path(path)
            await live.client.create(f"{path}/a__lock__", ephemeral=True, sequential=True)

        found = await live.browser().ask("recipes")
        assert ([use["path"] for use in found["uses"]], found["is_cut"]) == (["/lock", "/locked/inner"], True)
        assert [use["path"] for use in (await live.browser().ask("recipes", path="/lock"))["uses"]] == ["/lock"]
        copytree(tmp_path / "data", tmp_path / "copy", ignore=ignore_patterns("*.sock*"))

    opened = factory.for_files(tmp_path / "copy", None)
    address = found["uses"][0]["rows"][0]["address"]
    assert address.startswith("127.0.0.1:")
    assert await ApiCaller(opened).ask("recipes", filter=address) == found | {"is_cut": False}
    await trio.to_thread.run_sync(opened.app.trees.close)


async def test_the_empty_writes_of_a_holder_are_neither_changes_nor_marks_on_the_timeline(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, zxids = live.browser(), []
        for name in "ab":
            zxids.append(hex((await live.client.create_with_stat(f"/{name}"))[1].czxid))
            for _ in range(3):
                await live.client.transaction().check("/", version=-1).commit()
        assert [txn["zxid"] for txn in (await browser.ask("txns"))["txns"]] == zxids[::-1]
        assert [zxid for zxid, _ in (await browser.ask("reach"))["ticks"][1:-1]] == zxids
