"""What the web UI's API says of a txn: all its changes, its label, what it undoes, and whether it can be undone."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.client.recipes import offering
from tests.web.in_process import OWNER, ApiCaller, LiveWebUi, live_web_ui
from zkstore.client import Acl, connect
from zkstore.deploy.formats.reports import Report
from zkstore.history import deploys
from zkstore.model.acl import ALL
from zkstore.web import history

pytestmark = pytest.mark.trio

CLOSED = (Acl(ALL, "ip", "10.0.0.1"),)


class Shop:
    """A server on which /shop has had the push v1, and the owner's view of it."""

    def __init__(self, web: LiveWebUi, owner: ApiCaller) -> None:
        self.web, self.client, self.owner = web, web.client, owner

    async def push(self, label: str, **files: bytes) -> str:
        await offering.push(self.client, "/shop", files, label)
        return await self.last_write("/shop")

    async def last_write(self, path: str) -> str:
        return hex((await self.client.exists(path)).mzxid)

    async def undo(self, at: str, what: str = "txn", path: str = "/shop") -> None:
        plan = await self.owner.ask("plan", what=what, at=at, path=path)
        assert "error" not in await self.owner.order("take-back", what=what, at=at, path=path, mark=plan["mark"])

    async def newest(self, caller: ApiCaller | None = None, path: str = "/") -> Any:
        return (await (caller or self.owner).ask("txns", path=path))["txns"][0]

    async def undone(self, caller: ApiCaller | None = None) -> list[tuple[str, bool]]:
        """Return the label or zxid of each txn that the newest one undoes, and whether it undoes all of it."""
        undoes = (await self.newest(caller, "/shop")).get("undoes", [])
        return [(each.get("deploy", each["zxid"]), each["is_whole"]) for each in undoes]


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    async with live_web_ui(tmp_path / "data") as web:
        shop = Shop(web, web.browser())
        await shop.owner.order("login", **OWNER)
        await shop.push("v1", a=b"1", b=b"1")
        yield shop


# --- undos ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("files", [{"a": b"2", "b": b"2"}, {"a": b"1", "b": b"1", "new": b"2"}])
async def test_an_undo_names_its_deploy_in_changes_and_in_a_history(shop: Shop, files: dict[str, bytes]) -> None:
    zxid = await shop.push("v2", **files)
    async with connect(f"127.0.0.1:{shop.web.port}") as pusher:
        await offering.offer(pusher, {"/shop/a": b"bad"})
    await shop.undo(zxid)
    assert await shop.undone() == await shop.undone(shop.web.browser()) == [("v2", True)]
    versions = (await shop.owner.ask("versions", path="/shop"))["versions"]
    assert versions[0]["undoes"] == [{"zxid": zxid, "is_whole": True, "deploy": "v2"}]
    assert [each.get("deploy") for each in versions] == [None, None, "v2", "v1", "v1"]


async def test_an_undo_of_a_deploy_that_only_deleted_a_file_is_named(shop: Shop) -> None:
    data, stat = await shop.client.get("/shop")
    pushed = data.replace(b"\nb\n", b"\n").replace(b"v1", b"v2")
    pushed = pushed.replace(b'"czxid":0,"version":1', b'"czxid":%d,"version":2' % stat.czxid)
    await shop.client.transaction().delete("/shop/b").set("/shop", pushed).commit()
    await shop.undo(await shop.last_write("/shop"))
    assert await shop.undone() == [("v2", True)]


async def test_an_undo_of_several_txns_names_each_and_its_own_undo_names_it(shop: Shop) -> None:
    first = await shop.last_write("/shop")
    await shop.push("v2", a=b"2", b=b"1")
    edit = hex((await shop.client.set("/shop/b", b"by hand")).mzxid)
    await shop.push("v3", a=b"3", b=b"3")
    await shop.undo(first, "since")
    assert await shop.undone() == [("v3", True), (edit, True), ("v2", True)]
    undo = await shop.last_write("/shop")
    await shop.undo(undo)
    assert await shop.undone() == [(undo, True)]


async def test_a_txn_that_puts_back_the_listing_and_one_file_undoes_only_a_part_of_the_deploy(shop: Shop) -> None:
    first_listing, _ = await shop.client.get("/shop")
    await shop.push("v2", a=b"2", b=b"2")
    await shop.client.transaction().set("/shop/a", b"1").set("/shop", first_listing).commit()
    assert await shop.undone() == [("v2", False)]


async def test_a_program_that_flips_a_pushed_flag_undoes_nothing(shop: Shop) -> None:
    await shop.push("v2", a=b"2", b=b"1")
    for value in (b"1", b"2", b"1"):
        await shop.client.transaction().set("/shop/a", value).commit()
        assert await shop.undone() == []
    assert not any("undoes" in each for each in (await shop.owner.ask("versions", path="/shop/a"))["versions"])


async def test_other_writes_are_no_undos(shop: Shop) -> None:
    await shop.push("v2", a=b"1", b=b"1", new=b"2")
    await shop.client.transaction().delete("/shop/new").commit()
    assert await shop.undone() == []
    for value in (b"2", b"3", b"1"):
        await shop.client.transaction().set("/shop/a", value).commit()
        assert await shop.undone() == []
    await shop.push("v3", a=b"3", b=b"1")
    assert await shop.undone() == []


async def test_nobody_learns_that_a_closed_file_has_got_an_earlier_value(shop: Shop) -> None:
    await shop.undo(await shop.push("v2", a=b"2", b=b"2"))
    await shop.client.set_acl("/shop/b", CLOSED)
    for caller, count in ((shop.web.browser(), 0), (shop.owner, 1)):
        assert sum("undoes" in txn for txn in (await caller.ask("txns", path="/shop"))["txns"]) == count
        assert sum("undoes" in each for each in (await caller.ask("versions", path="/shop/a"))["versions"]) == count


async def test_a_files_history_has_labels_only_for_the_readers_of_its_listing(shop: Shop) -> None:
    async def labels() -> list[str | None]:
        return [each.get("deploy") for each in (await shop.web.browser().ask("versions", path="/shop/a"))["versions"]]

    await shop.client.set("/shop/a", b"by hand")
    await shop.push("v2", a=b"2", b=b"2")
    assert await labels() == ["v2", None, "v1"]
    await shop.client.set_acl("/shop", CLOSED)
    assert await labels() == [None, None, None]


async def test_the_history_of_a_deleted_folder_and_of_its_files_keeps_its_labels(shop: Shop) -> None:
    await shop.client.transaction().delete("/shop/a").delete("/shop/b").delete("/shop").commit()
    for path in ("/shop", "/shop/a"):
        assert (await shop.owner.ask("versions", path=path))["versions"][-1]["deploy"] == "v1"


async def test_no_labels_are_sought_outside_pushed_folders(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "_notes_of_multis", scan := Mock(return_value={}))
    await shop.client.transaction().create("/plain").set("/plain", b"1").commit()
    assert len((await shop.owner.ask("versions", path="/plain"))["versions"]) == 2
    scan.assert_not_called()


async def test_undo_is_not_offered_where_it_would_write_nothing(shop: Shop) -> None:
    report = Report("/shop", 0, "", "web1").encode()
    async with connect(f"127.0.0.1:{shop.web.port}") as host:
        await host.create("/member_1", report, ephemeral=True)
        await host.set("/member_1", report)
        await host.create("/box", container=True)
    txns = (await shop.owner.ask("txns", path="/"))["txns"][:4]
    assert [txn["is_undoable"] for txn in txns] == [False, True, False, False]
    for txn in txns:
        plan = await shop.owner.ask("plan", what="txn", at=txn["zxid"])
        assert bool(plan.get("count")) == txn["is_undoable"]


# --- changes --------------------------------------------------------------------------------------


async def test_all_visible_changes_of_a_large_txn_can_be_read_page_by_page(shop: Shop) -> None:
    paths = [f"/shop/{number:04}" for number in range(1100)]
    txn = shop.client.transaction().create("/other").create("/shop/secret", acl=CLOSED)
    for path in paths:
        txn.create(path)
    await txn.commit()
    caller = shop.web.browser()
    pages = [await shop.newest(caller, "/shop")]
    while "more" in pages[-1]:
        pages.append(await caller.ask("txn", **pages[-1]["more"]))
    assert [len(page["changes"]) for page in pages] == [20, 1000, 80]
    assert [path for page in pages for _, path in page["changes"]] == paths


async def test_the_znodes_that_advance_a_counter_are_not_listed_but_a_namesake_is(shop: Shop) -> None:
    await shop.client.create("/queue")
    for _ in range(3):
        await shop.client.delete(await shop.client.create("/queue/job-", sequential=True))
    before = hex(shop.web.web_ui.app.trees.end_zxid)
    await shop.client.delete("/queue")
    await shop.undo(before, "gone", "/queue")
    assert (await shop.client.exists("/queue")).cversion > 0
    assert (await shop.newest())["changes"] == [["create", "/queue"]]
    await shop.client.create("/queue/~zkstore")
    assert (await shop.newest())["changes"] == [["create", "/queue/~zkstore"]]


@pytest.mark.parametrize(("problem", "is_listed"), [("", False), ("the disk is full", True)])
async def test_after_many_other_txns_a_report_is_still_listed_only_if_it_has_news(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, problem: str, is_listed: bool
) -> None:
    monkeypatch.setattr(deploys, "_NEARBY_TXNS", 2)
    report = Report("/shop", 1, problem, "web1")
    await shop.client.create("/hosts/member_1", report.encode(), ephemeral=True, makepath=True)
    for number in range(6):
        edit = await shop.client.set("/shop/a", b"%d" % number)
    written = await shop.client.set("/hosts/member_1", report._replace(zxid=edit.mzxid, problem="").encode())
    assert (await shop.newest())["zxid"] == hex(written.mzxid if is_listed else edit.mzxid)
