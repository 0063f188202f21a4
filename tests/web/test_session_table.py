"""The table of sessions is sorted, filtered and paged over all servers' rows."""

from pathlib import Path
from typing import Any

import pytest

from tests.web.in_process import live_web_ui
from zkstore.server.reports import ensemble_reports
from zkstore.web import session_table

pytestmark = pytest.mark.trio


async def test_one_page_of_ten_thousand_sessions_is_sent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gather = ensemble_reports.gather
    rows = [[n, f"10.0.{n // 100}.{n % 100}", 1, [f"sasl:u{n}"], 0, 0, False, [n, -n, 0, 0, 0]] for n in range(10_000)]

    async def with_others(*arguments: Any) -> dict[str, Any]:
        other = {"rows": rows, "selected": {"watches": ["/w"], "watches_count": 1}}
        return await gather(*arguments) | {"2": other, "3": {"trouble": "cannot be reached"}}

    monkeypatch.setattr(ensemble_reports, "gather", with_others)
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()

        async def hosts(**query: Any) -> list[str]:
            return [each["host"] for each in (await browser.ask("sessions", count=2, **query))["sessions"]]

        assert await hosts() == ["10.0.99.99", "10.0.99.98"]
        assert await hosts(sort="address", order="ascending", first=9) == ["10.0.0.9", "10.0.0.10"]
        assert await hosts(sort="requests", filter="SASL:u77 10.0.7.") == ["10.0.7.70", "10.0.7.71"]
        assert await hosts(filter="u9999", first=100) == ["10.0.99.99"]
        found = await browser.ask("sessions", session="0x5")
        assert (len(found["sessions"]), found["total"]) == (500, 10_001)
        assert (found["selected"]["server"], found["selected"]["watches"]) == ("2", ["/w"])
        assert found["troubles"] == ["Server 3 cannot be reached"]
        assert "`sort` has to be" in (await browser.ask("sessions", sort="colour"))["error"]


async def test_a_report_for_locating_sessions_has_only_their_addresses(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        rights = ensemble_reports.rights_of(live.view, "127.0.0.1", ())
        (whole,) = (await session_table.report(live.view, rights, {}))["rows"]

        brief = await session_table.report(live.view, rights, session_table._ADDRESSES_ONLY)

        assert brief == {"rows": [(live.client.session_id, "127.0.0.1", whole.port)]}
