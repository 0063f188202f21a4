"""The table of a pushed folder's hosts in the web UI's API."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.client.recipes.offering import give_turn, offer, push
from tests.web.in_process import OWNER, LiveWebUi, live_web_ui
from zkstore.client import Acl, Client, connect, report_reading
from zkstore.deploy.formats import trials
from zkstore.deploy.formats.report_table import GRACE_S, Progress, Row, Table
from zkstore.deploy.formats.reports import Answer, Report, Verdict
from zkstore.deploy.formats.trials import TrialStep
from zkstore.history import departures
from zkstore.model.acl import ALL
from zkstore.offline.inspection.source import Source
from zkstore.web import hosts

CLOSED = (Acl(ALL, "ip", "10.0.0.1"),)


@pytest.fixture
async def web(tmp_path: Path) -> AsyncIterator[LiveWebUi]:
    async with live_web_ui(tmp_path / "data") as web:
        await web.client.create("/app")
        await push(web.client, "/app/shop", {"a": b"1", "b": b"1"}, "v1")
        await web.client.create("/hosts")
        yield web


async def join(web: LiveWebUi, host: str, path: str = "/app/shop", problem: str = "") -> None:
    report = Report(path, web.web_ui.app.trees.end_zxid, problem, host, host, session_id=web.client.session_id)
    await web.client.create(f"/hosts/member_{host}", report.encode(), ephemeral=True)


async def states(web: LiveWebUi, path: str = "/app/shop") -> dict[str, str]:
    return {line["host"]: line["state"] for line in (await web.browser().ask("hosts", path=path))["lines"]}


@pytest.mark.trio
@pytest.mark.parametrize("path", ["/app/shop", "/app/shop/a"])
async def test_the_table_is_that_of_the_command(web: LiveWebUi, path: str) -> None:
    await join(web, "one")
    await join(web, "two", problem="the check failed")
    await join(web, "three", "/app/shop/b")
    await join(web, "four", "/elsewhere")
    lines = (await report_reading.read_table(web.client, path, "/hosts")).lines()
    assert len(lines) == (3 if path == "/app/shop" else 2)
    found = await web.browser().ask("hosts", path=path)
    assert found["lines"] == [line._asdict() | {"state": line.state.value} for line in lines]


@pytest.mark.trio
async def test_an_edit_and_a_trial_show(web: LiveWebUi) -> None:
    await join(web, "one")
    await web.client.set("/app/shop/a", b"2")
    assert await states(web) == {"one": "updating"}
    assert await states(web, "/app/shop/b") == {"one": "current"}
    await offer(web.client, {"/app/shop/a": b"3"})
    await give_turn(web.client, "one", TrialStep.CHECK)
    assert await states(web) == {"one": "in a trial"}


@pytest.mark.trio
async def test_only_what_reaches_the_hosts_of_a_pushed_folder_has_their_table(web: LiveWebUi) -> None:
    await web.client.create("/app/shop/a/lock")
    await web.client.create("/app/shop/member", ephemeral=True)
    await web.client.create("/app/shop/new/file", makepath=True)
    await web.client.create("/app/plain", b"zkstore folder\n")
    owner = web.browser()
    await owner.order("login", **OWNER)
    followed = ("/app/shop", "/app/shop/a", "/app/shop/new", "/app/shop/new/file")
    for path in ("/", "/app", "/app/plain", "/app/shop/a/lock", "/app/shop/member", "/hosts", *followed):
        has_hosts = path in followed
        assert ("has_hosts" in await owner.ask("znode", path=path)) == has_hosts
        assert (await owner.ask("hosts", path=path))["group"] == ("/hosts" if has_hosts else None)
    assert "has_hosts" not in await owner.ask("znode", path="/app/shop", at=hex(web.web_ui.app.trees.end_zxid))


@pytest.mark.trio
async def test_the_table_has_only_what_the_user_may_read(web: LiveWebUi) -> None:
    async def ask() -> Any:
        return await web.browser().ask("hosts", path="/app/shop")

    await join(web, "one", "/app/shop/b")
    await join(web, "secret")
    await web.client.create("/hosts/trials", acl=CLOSED)
    for path in ("/hosts/member_secret", "/app/shop/b"):
        await web.client.set_acl(path, CLOSED)
    assert await states(web) == {"one": "unknown"}
    assert (await ask())["unreadable_count"] == 1
    for path in ("/hosts", "/app/shop"):
        await web.client.set_acl(path, CLOSED)
        assert f"no permission for this at {path};" in (await ask())["error"]
    assert "has_hosts" not in await web.browser().ask("znode", path="/app/shop/a")


@pytest.mark.trio
async def test_what_is_below_a_pushed_file_is_read_only_for_a_host_that_follows_it(
    web: LiveWebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hosts, "_ZNODES_MAX", 10)
    for path in ("/app/shop/b/own", *(f"/app/shop/a/{number}" for number in range(11))):
        await web.client.create(path)
    await join(web, "one")
    await join(web, "two", "/app/shop/b/own")
    assert await states(web) == {"one": "current", "two": "current"}
    assert await states(web, "/app/shop/a") == {"one": "current"}


def test_a_late_host_falls_behind_from_one_request_to_the_next() -> None:
    late = Table("/hosts", [Row("/hosts/m", Report("/shop", 1, "", "one"), Progress.LATE, needed_zxid=2)], [])
    watchers = hosts.Watchers()

    def state(key: str, now_s: float) -> tuple[str, bool]:
        found = watchers.value(key, late, now_s)
        return found["lines"][0]["state"], found["changes_soon"]

    assert state("one", 0) == state("other", GRACE_S) == ("updating", True)
    assert state("one", GRACE_S) == ("behind", False)
    assert state("one", 3600) == ("updating", True)


# --- stopped pushes -------------------------------------------------------------------------------


@asynccontextmanager
async def trial(web: LiveWebUi, **options: Any) -> AsyncIterator[Client]:
    """Offer v2 to the host `one`. The trial ends with the block."""
    await join(web, "one")
    async with connect(f"127.0.0.1:{web.port}") as pusher:
        await offer(pusher, {"/app/shop/a": b"2"}, label="v2", top="/app/shop", **options)
        yield pusher


async def answer(web: LiveWebUi, pusher: Client, verdict: Verdict, step: TrialStep = TrialStep.CHECK) -> None:
    report = Report.decode((await web.client.get("/hosts/member_one"))[0])
    said = Answer(await give_turn(pusher, "one", step), verdict, "the check failed")
    await web.client.set("/hosts/member_one", report._replace(answer=said).encode())


async def stops(browser: Any, path: str = "/app/shop") -> tuple[list[Any], Any]:
    """Return the stopped pushes in Changes, and the one at the folder."""
    txns = (await browser.ask("txns", path=path, stopped="true")).get("txns", [])
    at_folder = (await browser.ask("deploys", path=path)).get("stopped")
    return [txn["stopped"] for txn in txns if "stopped" in txn], at_folder


@pytest.mark.trio
async def test_a_stopped_push_outlasts_its_host_and_leaves_its_folder_with_the_next_push(web: LiveWebUi) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
        assert await stops(web.browser()) == ([], None)
    await web.client.delete("/hosts/member_one")
    [entry], at_folder = await stops(web.browser())
    assert entry == at_folder
    assert (entry["label"], entry["hosts"]) == ("v2", [{"host": "one", "reason": "the check failed"}])
    assert await stops(web.browser(), "/app/shop/a") == ([entry], entry)
    assert await stops(web.browser(), "/app/shop/b") == ([], None)
    await push(web.client, "/app/shop", {"a": b"3", "b": b"1"}, "v3")
    assert await stops(web.browser()) == ([entry], None)


@pytest.mark.trio
@pytest.mark.parametrize(("top", "is_kept"), [("/app/shop", False), ("/app", False), ("/app/other", True)])
async def test_a_stopped_push_leaves_its_folder_once_another_has_queued(
    web: LiveWebUi, top: str, is_kept: bool
) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
    async with connect(f"127.0.0.1:{web.port}") as pusher:
        record = trials.record_path("/hosts", trials.record_name(pusher.session_id))
        await pusher.create(record, trials.Record(top).encode(), ephemeral=True)
    [entry], at_folder = await stops(web.browser())
    assert at_folder == (entry if is_kept else None)


@pytest.mark.trio
@pytest.mark.parametrize("has_trials", ["false", "true"])
async def test_each_txn_has_changes_unless_the_caller_asks_for_stopped_pushes(web: LiveWebUi, has_trials: str) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
    assert all(await stops(web.browser()))
    txns = (await web.browser().ask("txns", path="/app/shop", all=has_trials))["txns"]
    assert txns
    assert all(txn["changes"] and "stopped" not in txn for txn in txns)


@pytest.mark.trio
async def test_a_written_push_has_not_stopped_although_a_host_has_failed(web: LiveWebUi) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
        await push(web.client, "/app/shop", {"a": b"2", "b": b"1"}, "v2")
    assert await stops(web.browser()) == ([], None)


@pytest.mark.trio
async def test_the_stopped_push_of_a_new_subfolder_shows_at_its_parent(web: LiveWebUi) -> None:
    async with connect(f"127.0.0.1:{web.port}") as pusher:
        await offer(pusher, {"/app/shop/new/a": b"2"}, top="/app/shop/new")
    [entry], at_folder = await stops(web.browser())
    assert entry["path"] == at_folder["path"] == "/app/shop/new"


@pytest.mark.trio
async def test_an_offer_without_a_write_to_the_folder_is_no_push(web: LiveWebUi) -> None:
    async with trial(web, folders=()) as pusher:
        await answer(web, pusher, Verdict.FAILED)
    assert await stops(web.browser()) == ([], None)


@pytest.mark.trio
@pytest.mark.parametrize(
    ("cause", "reasons"),
    [
        ("silence", ["it had not answered when the trial ended"]),
        ("leaving", ["it has left the group in its trial"]),
        ("an edit", []),
        ("--at-once", []),
    ],
)
async def test_a_stop_without_a_failure_blames_only_what_the_log_shows(
    web: LiveWebUi, cause: str, reasons: list[str]
) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.PASSED)
        if cause in ("silence", "leaving"):
            await give_turn(pusher, "one", TrialStep.SWITCH)
        if cause == "leaving":
            await web.client.delete("/hosts/member_one")
        if cause == "an edit":
            await web.client.set("/app/shop/a", b"2")
        if cause == "--at-once":
            await web.client.delete(trials.record_path("/hosts", trials.record_name(pusher.session_id)))
    [entry], _ = await stops(web.browser())
    assert ([each["reason"] for each in entry["hosts"]], entry["is_aborted"]) == (reasons, cause == "--at-once")
    assert entry["has_failed"] == (cause == "leaving")


@pytest.mark.trio
@pytest.mark.parametrize("closed", ["/app/shop", "/hosts", "/hosts/trials", "/hosts/member_one"])
async def test_a_stopped_push_is_only_for_those_who_may_read_all_of_it(web: LiveWebUi, closed: str) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
    await web.client.set_acl(closed, CLOSED)
    assert await stops(web.browser()) == await stops(web.browser(), "/") == ([], None)
    owner = web.browser()
    await owner.order("login", **OWNER)
    assert all(await stops(owner))


@pytest.mark.trio
async def test_a_closed_report_stays_hidden_after_its_host_has_left(web: LiveWebUi) -> None:
    async with trial(web) as pusher:
        await answer(web, pusher, Verdict.FAILED)
        await web.client.set_acl("/hosts/member_one", CLOSED)
    await web.client.delete("/hosts/member_one")
    assert await stops(web.browser()) == ([], None)
    assert await missing(web) == []


@pytest.mark.trio
async def test_without_the_right_to_history_there_is_only_the_table(web: LiveWebUi) -> None:
    stranger = web.browser("10.0.0.2")
    assert (await stranger.ask("hosts", path="/app/shop"))["group"] == "/hosts"
    assert "error" in await stranger.ask("deploys", path="/app/shop")


# --- hosts that have left -------------------------------------------------------------------------


async def missing(web: LiveWebUi) -> list[str]:
    return [each["host"] for each in (await web.browser().ask("deploys", path="/app/shop"))["left"]]


@pytest.mark.trio
async def test_a_host_is_missing_until_it_returns_or_a_push_does_without_it(web: LiveWebUi) -> None:
    for host, path in (("one", "/app/shop"), ("two", "/app/shop"), ("other", "/elsewhere")):
        await join(web, host, path)
        await web.client.delete(f"/hosts/member_{host}")
    await push(web.client, "/app/shop", {"a": b"2", "b": b"1"}, "v2")
    assert await missing(web) == ["two", "one"]
    for host in ("one", "three"):
        await join(web, host)
    assert await missing(web) == []
    await web.client.delete("/hosts/member_three")
    assert await missing(web) == ["three"]


@pytest.mark.trio
async def test_departures_are_found_across_other_writes_and_are_read_once(
    web: LiveWebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(departures, "_SCAN_TXNS", 2)
    for host in ("one", "two"):
        await join(web, host)
    for host in ("one", "two"):
        await web.client.delete(f"/hosts/member_{host}")
        for _ in range(50):
            await web.client.set("/app", b"")
    assert await missing(web) == ["two", "one"]
    monkeypatch.delattr(Source, "segments_back")
    assert await missing(web) == ["two", "one"]
