"""The table of a pushed folder's hosts in the web UI's API."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from tests.client.recipes.offering import give_turn, offer, push
from tests.web.in_process import OWNER, LiveWebUi, live_web_ui
from zkstore.client import Acl, report_reading
from zkstore.deploy.formats.report_table import GRACE_S, Progress, Row, Table
from zkstore.deploy.formats.reports import Report
from zkstore.deploy.formats.trials import TrialStep
from zkstore.model.acl import ALL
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
async def test_only_pushed_znodes_with_a_group_have_hosts(web: LiveWebUi) -> None:
    await web.client.create("/app/shop/lock")
    await web.client.create("/app/plain", b"zkstore folder\n")
    owner = web.browser()
    await owner.order("login", **OWNER)
    for path in ("/", "/app", "/app/plain", "/app/shop", "/app/shop/a", "/app/shop/lock", "/hosts"):
        has_hosts = path in ("/app/shop", "/app/shop/a")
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
