"""Undo, diff, restore and the web UI's history after a trial, whose writes must not pass for changes."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.client.recipes.offering import give_turn, offer, push
from tests.web.in_process import OWNER, ApiCaller, LiveWebUi, live_web_ui
from zkstore.cli import undo
from zkstore.cli.diff import program as diff
from zkstore.cli.inspect import program as inspect
from zkstore.client import connect
from zkstore.control import live_plans
from zkstore.deploy.formats import listing, trials
from zkstore.deploy.formats.reports import Answer, Report, Verdict
from zkstore.deploy.formats.trials import Change, Record, TrialStep
from zkstore.restoring import planner, subtrees

pytestmark = pytest.mark.trio

Captured = pytest.CaptureFixture[str]


class Shop:
    """A server on which /shop has had the pushes `first` and `second`, and the owner's view of it."""

    def __init__(self, web: LiveWebUi, owner: ApiCaller, data_dir: Path, capsys: Captured) -> None:
        self.client, self.owner, self.data_dir, self._capsys = web.client, owner, data_dir, capsys
        self.web = web
        self.server = f"127.0.0.1:{web.port}"
        self.first = self.second = 0

    async def push(self, label: str) -> int:
        await push(self.client, "/shop", {"a": label.encode()}, label)
        return (await self.client.exists("/shop")).mzxid

    async def fail_trial(self, changes: Any = None) -> int:
        async with connect(self.server) as pusher:
            trial = await offer(pusher, changes or {"/shop/a": b"bad"})
            zxid = (await pusher.exists(trials.record_path("/hosts", trial))).mzxid
            for member_id, step in (("one", TrialStep.CHECK), ("two", TrialStep.CHECK), ("one", TrialStep.SWITCH)):
                await give_turn(pusher, member_id, step)
            await pusher.delete(trials.turn_path("/hosts", "one"))
        return zxid

    async def run(self, main: Any, *words: object) -> tuple[int, str]:
        self._capsys.readouterr()
        code = await trio.to_thread.run_sync(main, list(map(str, words)))
        return code, "".join(self._capsys.readouterr())

    async def undo(self, *words: object) -> tuple[int, str]:
        return await self.run(undo.main, self.data_dir, *words, "--to", self.server)

    async def changes(self, path: str = "/", **query: str) -> list[list[str]]:
        """Return the changes after the second push, newest first."""
        found = await self.owner.ask("txns", path=path, after=hex(self.second), **query)
        return [change for txn in found["txns"] for change in txn["changes"]]


@pytest.fixture
async def shop(tmp_path: Path, capsys: Captured) -> AsyncIterator[Shop]:
    async with live_web_ui(tmp_path / "data") as web:
        owner = web.browser()
        await owner.order("login", **OWNER)
        shop = Shop(web, owner, tmp_path / "data", capsys)
        await web.client.ensure_path("/hosts/trials")
        shop.first, shop.second = await shop.push("first"), await shop.push("second")
        yield shop


# --- undo -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "selection",
    ["--subtree /shop", "--subtree /", "--txn {second}", "--subtree /shop --since {first} --until {second}"],
)
async def test_the_last_deploy_is_undone_as_if_no_trial_had_failed_since(shop: Shop, selection: str) -> None:
    words = selection.format(first=hex(shop.first), second=hex(shop.second)).split()

    async def preview() -> object:
        found = json.loads((await shop.undo(*words, "--json"))[1])
        return found["command"], [(step["path"], step["data"]) for step in found["steps"]]

    before = await preview()
    for _ in range(3):
        await shop.fail_trial()
        assert await preview() == before
    assert (await shop.undo(*words, "--apply"))[0] == 0
    assert (await shop.client.get("/shop/a"))[0] == b"first"
    assert b'"label":"first"' in (await shop.client.get("/shop"))[0]


async def test_a_deploy_that_added_a_file_or_made_the_folder_is_undone_after_a_trial(shop: Shop) -> None:
    for top, files in (("/shop", {"a": b"second", "b": b"new"}), ("/other", {"b": b"new"})):
        await push(shop.client, top, files)
        await shop.fail_trial({f"{top}/b": b"bad"})
        assert (await shop.undo("--subtree", top, "--apply"))[0] == 0
        assert not await shop.client.exists(f"{top}/b")


async def test_an_undo_is_undone_after_a_trial(shop: Shop) -> None:
    await shop.undo("--subtree", "/shop", "--apply")
    await shop.fail_trial()
    assert (await shop.undo("--subtree", "/shop", "--apply"))[0] == 0
    assert (await shop.client.get("/shop/a"))[0] == b"second"
    assert b'"label":"second"' in (await shop.client.get("/shop"))[0]


async def test_trials_alone_leave_nothing_to_undo(shop: Shop) -> None:
    zxid = await shop.fail_trial()
    assert "nothing to do" in (await shop.undo("--subtree", "/shop", "--since", hex(shop.second)))[1]
    assert "nothing to do" in (await shop.undo("--txn", hex(zxid)))[1]


@pytest.mark.parametrize("path", ["/shop", "/shop/a"])
async def test_a_real_write_between_trials_is_still_a_conflict_and_the_last_change(shop: Shop, path: str) -> None:
    await shop.fail_trial()
    zxid = (await shop.client.set(path, b"by hand")).mzxid
    await shop.fail_trial()
    code, output = await shop.undo("--txn", hex(shop.second), "--apply")
    assert code == 1 and f"{path} was changed" in output
    assert f"is --txn {zxid:#x}" in (await shop.undo("--subtree", "/shop"))[1]


async def test_a_folder_without_a_listing_is_changed_by_a_client_but_not_by_a_trial(shop: Shop) -> None:
    zxid = (await shop.client.set("/shop", b"by hand")).mzxid
    await shop.fail_trial()
    assert (await shop.undo("--txn", hex(zxid)))[0] == 0
    await shop.client.set("/shop", b"by hand")
    await shop.fail_trial()
    assert "/shop was changed" in (await shop.undo("--txn", hex(zxid)))[1]


@pytest.mark.parametrize("what", ["txn", "since"])
async def test_the_web_ui_undoes_a_deploy_after_a_trial(shop: Shop, what: str) -> None:
    await shop.fail_trial()
    which = {"what": what, "path": "/shop", "at": hex(shop.second if what == "txn" else shop.first)}
    plan = await shop.owner.ask("plan", **which)
    assert [step["path"] for step in plan["steps"]] == ["/shop", "/shop/a"]
    assert "error" not in await shop.owner.order("take-back", **which, mark=plan["mark"])
    assert (await shop.client.get("/shop/a"))[0] == b"first"


# --- other readers of the history -----------------------------------------------------------------


async def test_a_diff_shows_a_rewrite_only_with_the_stats(shop: Shop) -> None:
    await shop.fail_trial()
    sides = (f"{shop.data_dir}@{shop.second:#x}", shop.server)
    for first, second in (sides, sides[::-1]):
        assert (await shop.run(diff.main, first, second, "--path", "/shop"))[0] == 0
    assert (await shop.run(diff.main, *sides, "--path", "/shop", "--stat"))[0] == 1


async def test_the_history_of_a_folder_names_a_rewrite(shop: Shop) -> None:
    await shop.fail_trial()
    assert (await shop.run(inspect.main, shop.data_dir, "history", "/shop"))[1].count("began a trial") == 1
    assert "a trial's rewrite" in (await shop.run(inspect.main, shop.data_dir, "blame", "/shop"))[1]
    versions = (await shop.owner.ask("versions", path="/shop"))["versions"]
    assert [each["is_trial"] for each in versions] == [True, False, False, False]


async def test_a_trial_leaves_nothing_under_deleted(shop: Shop) -> None:
    await shop.fail_trial()
    assert (await shop.owner.ask("gone", path="/", all="true"))["gone"] == []
    assert "/hosts" not in (await shop.run(inspect.main, shop.data_dir, "deleted"))[1]


async def test_a_restore_does_not_put_back_a_listing_that_was_only_rewritten(shop: Shop) -> None:
    wanted = {path.encode(): record async for path, record in subtrees.read(shop.client, "/shop")}
    await shop.fail_trial()
    assert not (await live_plans.for_restore(shop.client, "/shop", wanted, print, overwrites=True)).steps
    merge = await live_plans.for_merge(shop.client, wanted, print)
    assert not merge.steps and not merge.omissions


async def test_a_restore_resumes_after_a_trial(shop: Shop) -> None:
    wanted = {path.encode(): record async for path, record in subtrees.read(shop.client, "/shop")}
    data, _ = await shop.client.get("/shop")
    await shop.client.transaction().delete("/shop/a").delete("/shop").create("/shop", data).commit()
    await shop.fail_trial()
    plan = await live_plans.for_restore(shop.client, "/shop", wanted, print, overwrites=False)
    assert [step.path for step in plan.steps if step.verb is planner.StepVerb.CREATE] == ["/shop/a"]


# --- Changes --------------------------------------------------------------------------------------


async def test_a_deploy_is_one_entry_with_its_label_and_an_undo_has_none(shop: Shop) -> None:
    await shop.fail_trial()
    await shop.undo("--subtree", "/shop", "--apply")
    for path in ("/shop", "/shop/a"):
        found = await shop.owner.ask("txns", path=path, stopped="true")
        assert [txn.get("deploy") for txn in found["txns"]] == [None, None, "second", "first"]
        assert ["stopped" in txn for txn in found["txns"]] == [False, True, False, False]


async def test_a_trial_is_listed_only_on_request(shop: Shop) -> None:
    await shop.fail_trial()
    assert await shop.changes() == []
    assert ["setData", "/shop"] in await shop.changes(all="true")
    assert ["delete", "/hosts/trials/turn-one"] in await shop.changes(all="true")
    async with connect(shop.server) as pusher:
        await offer(pusher, {"/shop/a": b"bad"})
        assert (await shop.owner.ask("changes", path="/", since=hex(shop.second)))["changes"] == []
        assert len((await shop.owner.ask("changes", path="/", since=hex(shop.second), all="true"))["changes"]) == 3


async def test_znodes_that_are_only_named_like_a_trials_are_listed(shop: Shop) -> None:
    for name, is_ephemeral in (("turn-1", False), ("turn-2", True), ("trial-3", True)):
        path = f"/hosts/trials/{name}"
        await shop.client.create(path, b"patients", ephemeral=is_ephemeral)
        await shop.client.set(path, b"results")
        await shop.client.delete(path)
        assert (await shop.changes())[:3] == [["delete", path], ["setData", path], ["create", path]]


async def test_a_real_write_beside_a_record_is_listed_and_undone(shop: Shop) -> None:
    record = trials.record_path("/hosts", trials.record_name(shop.client.session_id))
    txn = shop.client.transaction().create(record, Record("/shop", {"/shop/a": Change.GONE}).encode(), ephemeral=True)
    await txn.set("/shop", listing.encode(["b"])).commit()
    assert await shop.changes() == [["setData", "/shop"]]
    assert f"is --txn {shop.web.web_ui.app.trees.end_zxid:#x}" in (await shop.undo("--subtree", "/shop"))[1]


async def test_only_the_reports_with_news_are_listed(shop: Shop) -> None:
    path, report = "/hosts/member_1", Report("/shop", 0, "", "web1", "one")
    await shop.client.create(path, report.encode(), ephemeral=True)

    async def is_listed(**fields: Any) -> bool:
        nonlocal report
        report = report._replace(**fields)
        zxid = (await shop.client.set(path, report.encode())).mzxid
        return (await shop.owner.ask("txns", path="/hosts"))["txns"][0]["zxid"] == hex(zxid)

    assert await is_listed(zxid=shop.second)
    assert not await is_listed(zxid=await shop.fail_trial())
    assert not await is_listed(zxid=await shop.push("third"))
    assert not await is_listed(zxid=(await shop.client.set("/shop/a", b"by hand")).mzxid)
    assert not await is_listed(answer=Answer(1, Verdict.FAILED, "no"))
    assert not await is_listed(answer=None)
    assert await is_listed(zxid=await shop.push("fourth"), problem="the disk is full")
    assert await is_listed(problem="")
