"""While another member is frozen, cut off or dead, each view calls unknown what only that member knows."""

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.waiting import DEADLINE_S
from tests.web.browsers import open_page
from zkstore.client import connect_blocking
from zkstore.server.view import ServerView
from zkstore.testing.servers.ensemble import Ensemble
from zkstore.testing.servers.server import Server

pytestmark = pytest.mark.heavy

type Outage = Callable[[Ensemble, Server], AbstractContextManager[None]]

STALE = re.compile("is-stale")
SESSION_MS = 300_000
"""The sessions of a silent member must outlive the test."""


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    settings: dict[str, Any] = {"local_sessions": True, "local_sessions_upgrading": True}
    with Ensemble(
        3, tmp_path_factory.mktemp("three"), admin_port=0, session_timeout_ms_max=SESSION_MS, **settings
    ) as three:
        yield three


@contextmanager
def frozen(_: Ensemble, member: Server) -> Iterator[None]:
    """Block the member's event loop. Its sockets stay open, as after SIGSTOP."""
    is_frozen, may_go_on = threading.Event(), threading.Event()

    def block(_: object) -> None:
        is_frozen.set()
        may_go_on.wait()

    with ThreadPoolExecutor() as threads:
        threads.submit(member.run, block)
        try:
            assert is_frozen.wait(DEADLINE_S)
            yield
        finally:
            may_go_on.set()


@contextmanager
def cut_off(ensemble: Ensemble, member: Server) -> Iterator[None]:
    ensemble.partition([each for each in ensemble.servers.values() if each is not member])
    try:
        yield
    finally:
        ensemble.heal()


@contextmanager
def killed(_: Ensemble, member: Server) -> Iterator[None]:
    member.crash()
    try:
        yield
    finally:
        member.start()


def open_view(browser: Browser, server: Server, place: str) -> Page:
    return open_page(browser, f"{(server.data_dir / 'owner-link').read_text().strip()}#/{place}")


def visit(page: Page, place: str, *texts: str) -> str:
    """Go to a place, wait until it is fresh and shows the texts, and return all that it shows."""
    page.evaluate("place => location.hash = `#/${place}`", place)
    for text in texts:
        expect(page.locator("main")).to_contain_text(text, use_inner_text=True)
    expect(page.locator(".is-stale")).to_have_count(0)
    return page.locator("main").inner_text()


@pytest.mark.parametrize("outage", [frozen, cut_off, killed])
def test_each_view_names_the_silent_member_and_claims_nothing_for_it(
    browser: Browser, ensemble: Ensemble, outage: Outage
) -> None:
    ensemble.wait_until_serving()
    here, there = ensemble.followers()
    lock = f"/{outage.__name__}"
    without, unknown = f"without server {there.server_id}", f"unknown: no report from server {there.server_id}"
    with connect_blocking(here.address) as gone:
        ended = f"{gone.session_id:#x}"
    with (
        connect_blocking(there.address, timeout_ms=SESSION_MS) as holder,
        connect_blocking(there.address, timeout_ms=SESSION_MS) as reader,
    ):
        holder.ensure_path(lock)
        contender = holder.create(f"{lock}/a__lock__", ephemeral=True, sequential=True)
        holding, local = f"{holder.session_id:#x}", f"{reader.session_id:#x}"
        page = open_view(browser, here, "overview")
        visit(page, f"sessions?tab={local}", "local to its server")
        assert "unknown" not in visit(page, "recipes", f"on server {there.server_id}")

        with outage(ensemble, there):
            assert "no known connection" not in visit(page, "recipes", f"connection {unknown}", "holds or leads")
            expect(page.locator(".silence")).to_contain_text(f"Server {there.server_id} ")
            visit(page, f"tree{lock}", f"connection {unknown}")
            visit(page, f"tree{contender}", f"Its session: connection {unknown}")
            page.get_by_title("Its session").click()
            expect(page.get_by_role("article", name=holding)).to_contain_text(f"connection and watches are {unknown}")
            expect(page.get_by_role("row", name=holding)).to_contain_text(f"connection {unknown}")
            expect(page.get_by_role("row", name=holding).get_by_role("cell").nth(1)).to_have_text("unknown")  # The user

            shown = visit(
                page, f"sessions?tab={local}", f"Session {local} is {unknown}", "local sessions are not listed"
            )
            assert "has ended" not in shown and "no known connection" not in shown
            visit(page, f"sessions?tab={ended}", f"Session {ended} has ended")

            assert "3 of 3" not in visit(page, "servers", f"Hollow bars are {without}")
            expect(page.locator(".members .faulty .unknown")).to_have_count(7)
            visit(page, "overview", "2 of 3 servers", f"Hollow bars are {without}", "its load are unknown")
            for tile in ("Load", "Clients"):
                expect(page.locator(".tile", has_text=tile)).to_contain_text(without)
            for part in ("Busiest clients", "Busiest paths", "Slow requests"):
                expect(page.get_by_role("region", name=part)).to_contain_text(without)

            # These views need no other member.
            assert "unknown" not in visit(page, "changes", "Changes", lock) + visit(page, "gone", "Deleted")

        visit(page, "servers", "3 of 3 voters are in sync")
        expect(page.locator(".silence, .members .unknown")).to_have_count(0)
        assert "unknown" not in visit(page, f"tree{contender}", f"on server {there.server_id}")


@pytest.mark.parametrize(
    ("place", "question", "claim"),
    [
        ("servers", "overview", "3 of 3 voters"),
        ("overview", "overview", "Serving"),
        ("sessions", "sessions", " session"),
        ("recipes/kept", "recipes", "holds or leads"),
        ("tree/kept", "znode", "holds or leads"),
    ],
)
def test_a_view_that_returns_looks_old_until_it_has_been_read_again(
    browser: Browser, ensemble: Ensemble, place: str, question: str, claim: str
) -> None:
    ensemble.wait_until_serving()
    here = ensemble.leader()
    with connect_blocking(here.address) as holder:
        holder.ensure_path("/kept")
        holder.create("/kept/a__lock__", ephemeral=True, sequential=True)
        page = open_view(browser, here, place)
        visit(page, place, claim)
        visit(page, "changes", "Changes")
        held: list[Route] = []
        page.route(f"**/api/{question}*", lambda route: held.append(route))
        with page.expect_request(f"**/api/{question}*"):
            page.go_back()
        expect(page.locator("main .is-stale").first).to_have_attribute("data-held", "Updating …")
        assert page.locator(".claim:visible", has_text=claim).first.inner_text() == ""
        page.unroute_all()
        visit(page, place, claim)


def test_an_address_that_names_no_session_is_not_an_ended_session(browser: Browser, ensemble: Ensemble) -> None:
    page = open_view(browser, ensemble.leader(), "overview")
    assert "has ended" not in visit(page, "sessions?tab=garbage", '"garbage" is not a session id')


def test_a_local_session_whose_connection_is_not_reported_has_not_ended(
    browser: Browser, ensemble: Ensemble, monkeypatch: pytest.MonkeyPatch
) -> None:
    ensemble.wait_until_serving()
    here, there = ensemble.followers()
    with connect_blocking(there.address) as reader:
        monkeypatch.setattr(ServerView, "connections", lambda _: [])
        page = open_view(browser, here, "overview")
        assert "has ended" not in visit(page, f"sessions?tab={reader.session_id:#x}", "local to its server")
