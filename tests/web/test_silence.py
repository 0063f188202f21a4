"""What the web UI's API says when a member sends no report, or when its own server loses the quorum."""

from pathlib import Path
from typing import Any

import pytest

from tests.web.in_process import OWNER, live_web_ui
from zkstore.client.client import Client
from zkstore.errors import ConnectionLossError
from zkstore.server.load import load_report
from zkstore.server.reports import ensemble_reports
from zkstore.web import server_status

pytestmark = pytest.mark.trio

SILENT = {"trouble": "cannot be reached"}
OF_2, OF_3 = "0x200000000000001", "0x300000000000001"


@pytest.mark.parametrize(
    ("local_sessions", "session", "absence"),
    [
        (True, OF_3, "unknown"),
        (True, OF_2, "ended"),
        (False, OF_3, "ended"),
        (True, "junk", "invalid"),
        (True, "", None),
    ],
)
async def test_a_session_has_ended_only_if_no_silent_member_can_have_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, local_sessions: bool, session: str, absence: str | None
) -> None:
    gather = ensemble_reports.gather

    async def with_others(*arguments: Any) -> dict[str, Any]:
        return await gather(*arguments) | {"2": {"rows": []}, "3": SILENT}

    monkeypatch.setattr(ensemble_reports, "gather", with_others)
    async with live_web_ui(tmp_path / "data", local_sessions=local_sessions) as live:
        found = await live.browser().ask("sessions", session=session)

    assert (found["absence"], found["silent"], found["may_lack_sessions"]) == (absence, ["3"], local_sessions)


async def test_each_minute_names_the_members_that_are_silent_or_have_restarted_since(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        own = await load_report.report(live.view, ensemble_reports.rights_of(live.view, "127.0.0.1", ()), {})

    def report(*times_ms: int) -> dict[str, Any]:
        minutes = [own["total"] | {"time_ms": time_ms, "busiest": None} for time_ms in times_ms]
        return own | {"time_ms": 130_000, "minutes": minutes}

    by_server = {"1": report(60_000, 120_000), "2": report(120_000), "3": SILENT, "4": report(), "5": report(60_000)}
    load = server_status._load(by_server, None)

    assert [minute["silent"] for minute in load["minutes"]] == [["2", "3", "4"], ["3"]]
    assert load["silent"] == ["3"]
    assert server_status._load(by_server, 60_000)["silent"] == ["2", "3", "4"]


@pytest.mark.parametrize(
    ("order", "body"), [("end_session", {"session": OF_2}), ("create", {"path": "/a", "data": ""})]
)
async def test_a_lost_quorum_is_not_blamed_on_a_made_up_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, order: str, body: dict[str, str]
) -> None:
    async def fail(client: Client, *_: Any, **__: Any) -> None:
        raise ConnectionLossError(f"lost the connection to {client._servers}")

    async with live_web_ui(tmp_path / "data") as live:
        owner = live.browser()
        await owner.order("login", **OWNER)
        for name in ("sync", "create"):
            monkeypatch.setattr(Client, name, fail)
        error = (await owner.order(order, **body))["error"]

    assert "may not have taken effect" in error and "quorum" in error and ":1" not in error
