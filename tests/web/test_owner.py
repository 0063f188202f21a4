"""The owner's token decides what a caller is offered and told. Being on the same machine does not replace it."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from tests.web.in_process import OWNER, ApiCaller, LiveWebUi, live_web_ui
from zkstore.errors import NoAuthError
from zkstore.model.acl import digest_id
from zkstore.net.http import owner_link
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.locality import Locality
from zkstore.server import http_logins
from zkstore.web import factory, write_api
from zkstore.web.app import json_handler

pytestmark = pytest.mark.trio

CALLERS = {Locality.OWNER: True, Locality.LOCAL: False}


@pytest.fixture
async def live(tmp_path: Path) -> AsyncIterator[LiveWebUi]:
    async with live_web_ui(tmp_path, super_digest=digest_id(b"super:pw")) as running:
        yield running


def link(locality: Locality) -> Request:
    return Request("GET", "/", {"token": "abc"}, {}, Mock(), "127.0.0.1", locality=locality)


async def test_a_link_with_a_wrong_token_is_refused() -> None:
    assert owner_link.redirect(link(Locality.OWNER)).status == 303
    with pytest.raises(HttpError, match="before the server's last start"):
        owner_link.redirect(link(Locality.LOCAL))


async def test_a_login_as_the_owner_needs_the_token(live: LiveWebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_api, "_WRONG_PASSWORD_S", 0)
    for browser in (live.browser(), live.browser("10.0.0.7")):
        assert (await browser.order("login", **OWNER, user="eve"))["kind"] == "AuthFailed"
        assert not (await browser.ask("about"))["is_super"]


async def test_the_page_learns_whether_its_token_is_current(live: LiveWebUi) -> None:
    browser = live.browser()
    browser.cookie = "zkstore-owner-=abc"
    for locality, is_owner in CALLERS.items():
        browser.locality = locality
        about = await browser.ask("about")
        assert (about["may_be_owner"], about["has_old_token"]) == (is_owner, not is_owner)


async def test_a_refusal_blames_the_token_only_if_it_is_wrong(live: LiveWebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    for locality, is_owner in CALLERS.items():
        monkeypatch.setattr(http_logins, "report", report := Mock())
        await http_logins.review(live.view, link(locality), 403)
        refusal = await json_handler(AsyncMock(side_effect=NoAuthError))(link(locality))
        assert report.called == (b"To act as the owner" in refusal.content) == (not is_owner)


async def test_super_logs_out_without_touching_the_tokens_cookie(live: LiveWebUi) -> None:
    browser = await live.browser_of("super")
    assert "Set-Cookie" not in (await browser.send("POST", "/api/logout", {}, b"{}")).headers


async def test_only_the_owner_learns_the_last_zxid_of_files(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/app")
    opened = factory.for_files(tmp_path, None)
    assert (await ApiCaller(opened).ask("about"))["zxid"]
    assert (await ApiCaller(opened, "10.0.0.7").ask("about"))["zxid"] is None
    await trio.to_thread.run_sync(opened.app.trees.close)
