"""The page paces itself by the work that the server reports, and a part that lags says so."""

import re
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page

from tests.web.browsers import chromium
from tests.web.in_process import live_web_ui
from zkstore.web import assets

REFRESHER = f"""{assets.script("refresh")}
  let nowMs = 0;
  performance.now = () => nowMs;
  let asked = 0;
  const answer = (workMs) => new Response("{{}}", {{ headers: {{ "Server-Timing": `work;dur=${{workMs}}` }} }});
  const ask = async () => ({{ ...(await $api.apiGet("overview")), asked: ++asked }});
  const refresher = new $refresh.Refresher(document.body, ask, () => {{}}, {{ pauseMs: 0 }});
"""


@pytest.fixture
def page() -> Iterator[Page]:
    with chromium() as browser:
        yield browser.new_page()


@pytest.mark.trio
@pytest.mark.parametrize(("method", "name"), [("GET", "znode"), ("GET", "recipes"), ("POST", "recipes")])
async def test_a_read_reports_the_processor_time_of_its_threads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str, name: str
) -> None:
    async with live_web_ui(tmp_path / "data") as live:

        async def reported_ms() -> int:
            body = b'{"paths": []}' if method == "POST" else b""
            response = await live.browser().send(method, f"/api/{name}", {}, body)
            assert response.status == 200
            return int(re.findall(r"^work;dur=(\d+)$", response.headers["Server-Timing"])[0])

        monkeypatch.setattr(time, "thread_time", lambda: 7.0)
        assert await reported_ms() == 0

        clock = threading.local()

        def advancing() -> float:
            clock.now_s = getattr(clock, "now_s", 0.0) + 0.5
            return float(clock.now_s)

        monkeypatch.setattr(time, "thread_time", advancing)
        first_ms = await reported_ms()
        assert first_ms >= 500
        assert await reported_ms() == first_ms


@pytest.mark.thorough
@pytest.mark.parametrize(("took_ms", "work_ms", "pause_ms"), [(3500, 0, 0), (3500, 20, 100), (500, 400, 2000)])
def test_a_view_backs_off_from_the_servers_work_however_long_the_request_took(
    page: Page, took_ms: int, work_ms: int, pause_ms: int
) -> None:
    script = f"""async ([tookMs, workMs]) => {{{REFRESHER}
      window.fetch = async () => ((nowMs += tookMs), answer(workMs));
      await refresher.learn();
      return refresher.nextMs - nowMs;
    }}"""
    assert page.evaluate(script, [took_ms, work_ms]) == pause_ms


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("delay", "label"),
    [("0", "Not updated: This is much work for the server, so it is read less often"), ("Infinity", None)],
)
def test_a_view_that_pauses_for_long_says_so_unless_nothing_has_changed(page: Page, delay: str, label: Any) -> None:
    script = f"""async () => {{{REFRESHER}
      window.fetch = async () => answer(4000);
      await refresher.learn();
      return [1000, 5000, 6000].map((ms) => {{
        nowMs = ms;
        refresher.hear({delay});
        return document.body.dataset.held ?? null;
      }});
    }}"""
    assert page.evaluate(script) == [None, None, label]
