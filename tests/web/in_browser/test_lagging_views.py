"""A view is current or says that it is not, also after a short outage, and none shows the present below "As of"."""

import re
import signal
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Page, Route, expect

from tests.web.browsers import WebUiServer, open_page
from tests.web.files_page import files_page
from tools.harness.servers.under_test import CHECKOUT
from zkstore.client import connect_blocking
from zkstore.testing.servers.ensemble import Ensemble

pytestmark = pytest.mark.heavy

STALE = re.compile("is-stale")
LOCKS = re.compile(r"/api/recipes\?")
AN_HOUR_PASSES = "{ const now = performance.now.bind(performance); performance.now = () => now() + 3600_000; }"
REFUSE = """async (target) => {
  const headers = { "Content-Type": "application/json", "X-Zkstore-Page": "1" };
  return (await fetch("/api/refuse", { method: "POST", headers, body: JSON.stringify({ target }) })).status;
}"""


def contend(client: KazooClient, lock: str, name: str) -> str:
    return str(client.create(f"{lock}/a__lock__", name.encode(), ephemeral=True, sequence=True, makepath=True))


def visit(page: Page, place: str) -> None:
    page.evaluate("place => location.hash = `#/${place}`", place)


def expect_holder(page: Page, name: str) -> None:
    expect(page.get_by_role("row", name=name)).to_contain_text("holds or leads", use_inner_text=True)


def report_searches_as_costly(page: Page) -> list[Route]:
    """Make each search for locks report an hour of work. Return the list that collects them."""
    searches = []

    def answer(route: Route) -> None:
        if route.request.method != "GET":
            route.continue_()
            return
        searches.append(route)
        response = route.fetch()
        route.fulfill(response=response, headers=response.headers | {"server-timing": "work;dur=3600000"})

    page.route(LOCKS, answer)
    return searches


@pytest.mark.parametrize("place", ["recipes", "sessions", "overview"])
def test_a_freeze_of_the_server_while_a_view_loads_does_not_slow_its_updates(
    browser: Browser, server: WebUiServer, client: KazooClient, place: str
) -> None:
    holder = contend(client, "/lock", "first")
    page = open_page(browser, f"{server.address}#/{place}")
    expect(page.locator(".state")).to_have_text("standalone")
    visit(page, "changes")
    expect(page.get_by_role("heading", name="Changes", exact=True)).to_be_visible()

    server.send(signal.SIGSTOP)
    try:
        with page.expect_request(f"**/api/{place}*"):
            visit(page, place)
        page.evaluate(AN_HOUR_PASSES)  # A view that paused by the time of its requests would never be read again.
    finally:
        server.send(signal.SIGCONT)
    expect(page.locator("main")).not_to_be_empty()
    expect(page.locator(".is-stale")).to_have_count(0)

    with connect_blocking(server.hosts) as other:
        other.create("/lock/b__lock__", b"second", ephemeral=True, sequential=True)
        client.delete(holder)
        if place == "recipes":
            expect_holder(page, "second")
        elif place == "sessions":
            expect(page.get_by_role("row", name=f"{other.session_id:#x}")).to_be_visible()
        else:
            expect(page.get_by_role("region", name="Latest changes")).to_contain_text("b__lock__")


def test_a_server_that_was_cut_off_never_shows_the_former_holder_as_current(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        here, there = ensemble.followers()
        with connect_blocking(there.address, timeout_ms=40_000) as client:
            client.ensure_path("/lock")
            holder = client.create("/lock/a__lock__", b"first", ephemeral=True, sequential=True)
            client.create("/lock/b__lock__", b"second", ephemeral=True, sequential=True)
            page = open_page(browser, f"{(here.data_dir / 'owner-link').read_text().strip()}#/recipes")
            expect_holder(page, "first")

            ensemble.partition([ensemble.leader(), there])
            client.delete(holder)
            expect(page.locator("#limits")).to_contain_text("This server has no quorum")
            expect(page.locator(".searched")).to_have_class(STALE)
            assert not re.search("holds|large tree|search", page.locator("main").inner_text())

            ensemble.heal()
            expect(page.locator("body")).not_to_have_class(STALE)
            assert not page.get_by_role("row", name="first").filter(has=page.locator(".claim > :visible")).count()
            expect_holder(page, "second")


def test_a_new_holder_needs_no_search_and_a_search_that_lags_says_so(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    holder = contend(client, "/lock", "first")
    page = open_page(browser, f"{server.address}#/changes")
    searches = report_searches_as_costly(page)
    visit(page, "recipes")
    expect_holder(page, "first")
    note = page.get_by_text("may be missing")
    expect(note).to_be_hidden()

    client.delete(holder)
    expect(page.locator("main")).to_contain_text("No lock, election or service")
    contend(client, "/lock", "second")
    contend(client, "/other", "newcomer")
    expect_holder(page, "second")
    expect(note).to_be_visible()
    assert len(searches) == 1

    page.get_by_role("button", name="Search now").click()
    expect_holder(page, "newcomer")
    expect(note).to_be_hidden()


def test_a_lock_that_was_free_during_a_search_is_still_watched(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    holder = contend(client, "/lock", "first")
    page = open_page(browser, f"{server.address}#/changes")
    searches = report_searches_as_costly(page)
    visit(page, "recipes")
    expect_holder(page, "first")
    client.delete(holder)
    page.get_by_role("button", name="Search now").click()
    expect(page.get_by_text("may be missing")).to_be_hidden()
    contend(client, "/lock", "second")
    expect_holder(page, "second")
    assert len(searches) == 2


@pytest.mark.parametrize("status", [403, 405])
def test_locks_stay_current_behind_a_proxy_that_allows_only_get(
    browser: Browser, server: WebUiServer, client: KazooClient, status: int
) -> None:
    refused: list[Route] = []

    def allow_only_get(route: Route) -> None:
        if route.request.method == "GET":
            route.continue_()
            return
        refused.append(route)
        route.fulfill(status=status, content_type="text/html", body="<h1>Not allowed</h1>")

    holder = contend(client, "/lock", "first")
    page = open_page(browser, f"{server.address}#/changes")
    page.route(LOCKS, allow_only_get)
    visit(page, "recipes")
    expect_holder(page, "first")

    contend(client, "/lock", "second")
    contend(client, "/other", "newcomer")
    client.delete(holder)
    expect_holder(page, "second")
    expect_holder(page, "newcomer")
    assert len(refused) == 1


def test_a_path_and_enter_search_only_that_subtree_for_locks(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    contend(client, "/app/lock", "inside")
    contend(client, "/apple/lock", "outside")
    page = open_page(browser, f"{server.address}#/recipes")
    expect_holder(page, "outside")
    page.get_by_label("Filter the locks").fill("/app")
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="Search the whole tree")).to_be_visible()
    expect_holder(page, "inside")
    expect(page.get_by_role("row", name="outside")).to_have_count(0)


def test_the_search_box_searches_again_when_it_is_opened_again(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.set("/app", b"needle")
    page = open_page(browser, f"{server.address}#/tree")
    box, found = page.get_by_label("Search names and values"), page.locator("#found")
    box.fill("needle")
    expect(found).to_contain_text(re.compile(r"1 match in \d+ znodes, at \d\d:\d\d:\d\d"))
    page.get_by_role("treeitem", name="app").click()
    expect(found).to_be_hidden()
    client.set("/app", b"hay")
    box.focus()
    expect(found).to_contain_text("Nothing matches")


@pytest.mark.parametrize("view", ["Overview", "Deleted", "Sessions", "Servers"])
def test_a_view_without_a_past_returns_to_now(
    browser: Browser, server: WebUiServer, client: KazooClient, view: str
) -> None:
    at = hex(client.exists("/app").czxid)
    page = open_page(browser, f"{server.address}#/tree/app?at={at}")
    expect(page.locator("#time")).to_contain_text("As of")
    page.get_by_role("navigation", name="Views").get_by_role("link", name=view).click()
    expect(page.locator("#time")).to_be_hidden()
    assert "at=" not in page.url

    page.goto(f"{page.url}?at={at}")  # as in a link of an older release
    page.reload()
    expect(page.locator("main h1").first).to_contain_text(view.removesuffix("s"))
    expect(page.locator("#time")).to_be_hidden()
    expect(page.locator("body")).not_to_have_class(re.compile("is-past"))


def test_the_present_looks_old_below_as_of_until_the_past_has_been_read(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    then = client.set("/app", b"then").mzxid
    client.set("/app", b"now")
    page = open_page(browser, f"{server.address}#/tree/app")
    expect(page.locator("pre.value")).to_have_text("now")
    held: list[Route] = []
    page.route("**/api/znode*at=*", lambda route: held.append(route))
    visit(page, f"tree/app?at={then:#x}")
    expect(page.locator(".pane")).to_have_attribute("data-held", "Updating …")
    held[0].continue_()
    expect(page.locator("pre.value")).to_have_text("then")
    expect(page.locator(".is-stale")).to_have_count(0)


def test_a_znode_that_changes_faster_than_it_is_read_is_still_drawn(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    expect(page.locator(".state")).to_have_text("standalone")
    held: list[Route] = []
    page.route("**/api/znode*", lambda route: held.append(route))
    client.set("/app/database", b"first")
    expect(page.locator(".pane")).to_have_attribute("data-held", "Updating …")
    response = held[0].fetch()
    with page.expect_request("**/api/children*"):  # The tree has heard of it.
        client.set("/app/database", b"second")
    held[0].fulfill(response=response)
    expect(page.locator("pre.value")).to_have_text("first")
    page.unroute_all()
    expect(page.locator("pre.value")).to_have_text("second")


def test_watchers_and_the_sizes_of_children_are_updated_without_an_event(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    value = open_page(browser, f"{server.address}#/tree/app")
    children = open_page(browser, f"{server.address}#/tree/app?tab=children")
    expect(value.locator(".facts")).to_contain_text("Size")
    expect(children.locator(".child")).to_contain_text("bytes")
    client.get("/app", watch=lambda _: None)
    client.set("/app/database", b"x" * 777)
    expect(value.locator(".facts")).to_contain_text("Watched by")
    expect(children.locator(".child")).to_contain_text("777 bytes")


def test_a_comparison_with_now_says_when_it_lacks_newer_changes(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    then = client.set("/app", b"then").mzxid
    page = open_page(browser, f"{server.address}#/changes/app?at={then:#x}")
    expect(page.locator("main")).to_contain_text("0 znodes differ")
    with page.expect_response("**/api/txns*"):
        client.create("/elsewhere")
    expect(page.locator(".outdated")).to_have_count(0)
    client.create("/app/new")
    page.get_by_role("button", name="Read it again").click()
    expect(page.locator(".event")).to_contain_text("/app/new")
    expect(page.locator(".outdated")).to_have_count(0)


def test_a_request_for_changes_that_hangs_is_labelled_and_holds_up_no_later_list(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/changes")
    expect(page.locator(".feed")).to_contain_text("/app/database")
    page.route("**/api/txns*after=*", lambda _: None, times=1)
    client.create("/app/first")
    expect(page.locator(".feed")).to_have_attribute("data-held", "Updating …")
    visit(page, "changes/app")
    expect(page.locator(".feed")).to_contain_text("/app/first")
    client.create("/app/second")
    expect(page.locator(".feed")).to_contain_text("/app/second")


def test_a_znodes_history_opens_at_the_time_that_is_shown(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    then = client.set("/app", b"then").mzxid
    client.set("/app", b"now")
    page = open_page(browser, f"{server.address}#/tree/app?at={then:#x}&tab=history")
    expect(page.locator(".compared")).to_contain_text(f"What {then:#x} changed")


def test_end_gives_a_sign_while_it_waits_and_a_refusal_is_lifted_by_its_name(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/sessions")
    session = hex(client.client_id[0])
    held: list[Route] = []
    page.route("**/api/sessions*count=0*", lambda route: held.append(route))
    page.get_by_title(f"End session {session}").click()
    expect(page.locator("#notes")).to_contain_text(f"Asking the servers about session {session}")
    held[0].continue_()
    page.get_by_role("dialog").get_by_role("button", name="Cancel").click()

    assert page.evaluate(REFUSE, "192.0.2.7") == 200
    page.get_by_role("button", name="Lift").click()
    page.get_by_role("dialog", name="Lift the refusal of 192.0.2.7?").get_by_role("button", name="Lift").click()
    expect(page.locator("#notes")).to_contain_text("The refusal of 192.0.2.7 is lifted")


def test_the_members_fit_into_a_laptops_window_also_with_a_fault(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        here, there = ensemble.followers()
        there.crash()
        page = open_page(browser, f"{(here.data_dir / 'owner-link').read_text().strip()}#/servers", width=1280)
        expect(page.locator(".members .faulty")).to_contain_text("missing")
        overflow_px = page.evaluate("""() => {
          const table = document.querySelector(".members");
          for (const each of table.querySelectorAll("small")) each.append(".zk-headless.production.svc.cluster.local");
          return table.parentElement.scrollWidth - table.parentElement.clientWidth;
        }""")
        assert overflow_px == 0


def test_files_say_that_they_have_no_servers(browser: Browser) -> None:
    with files_page(CHECKOUT / "data/samples/apache-3.8.0/plain/data") as address:
        page = open_page(browser, f"{address}#/servers")
        expect(page.get_by_role("heading", name="Files have no servers")).to_be_visible()
