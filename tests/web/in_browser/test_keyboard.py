"""The everyday jobs by keyboard alone, and the focus and selection through a redraw."""

import re

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Locator, Page, Route, expect

from tests.waiting import wait_until
from tests.web.browsers import WebUiServer, open_page
from zkstore.client import connect_blocking

pytestmark = pytest.mark.heavy

TABS_MAX = 80


def tab_to(control: Locator) -> None:
    expect(control).to_be_visible()
    for _ in range(TABS_MAX):
        if control.evaluate("control => control === document.activeElement"):
            return
        control.page.keyboard.press("Tab")
    pytest.fail(f"Tab does not reach {control}")


def activate(control: Locator) -> None:
    tab_to(control)
    control.page.keyboard.press("Enter")


def submit(page: Page, button: str) -> None:
    activate(page.get_by_role("dialog").get_by_role("button", name=re.compile(f"^{button}")).last)


def expect_focus_in_view(page: Page) -> None:
    expect(page.locator("dialog")).to_have_count(0)
    expect(page.locator("main :focus")).to_have_count(1)


def open_view(browser: Browser, server: WebUiServer, place: str) -> Page:
    page = open_page(browser, f"{server.address}#/{place}")
    expect(page.locator(".state")).to_have_text("standalone")
    return page


def test_a_znode_is_found_edited_undone_deleted_and_brought_back(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_view(browser, server, "overview")
    keys = page.keyboard
    keys.press("/")
    keys.type("/app\n")
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    keys.press("n")
    keys.type("flag")
    tab_to(page.get_by_role("dialog").get_by_label("Data"))
    keys.type("one")
    submit(page, "Create")
    expect(page.locator("pre.value")).to_have_text("one")
    expect_focus_in_view(page)

    keys.press("e")
    tab_to(page.get_by_role("dialog").get_by_label("Data"))
    keys.press("Control+a")
    keys.type("two")
    submit(page, "Show the difference")
    submit(page, "Save$")
    expect(page.locator("pre.value")).to_have_text("two")
    expect_focus_in_view(page)

    keys.press("2")
    activate(page.get_by_role("button", name="Undo this").first)
    submit(page, "Make")
    expect_focus_in_view(page)
    assert client.get("/app/flag")[0] == b"one"

    keys.press("1")
    expect(page.get_by_role("tree")).to_be_focused()
    expect(page.locator("pre.value")).to_have_text("one")
    keys.press("Delete")
    submit(page, "Delete")
    expect_focus_in_view(page)
    assert not client.exists("/app/flag")

    keys.press("3")
    activate(page.locator(".event", has_text="/app/flag").get_by_role("button", name="Bring back"))
    submit(page, "Make")
    expect_focus_in_view(page)
    assert client.get("/app/flag")[0] == b"one"


def test_a_holder_is_found_limited_and_ended(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.ensure_path("/lock")
    with connect_blocking(server.hosts) as holder:
        contender = holder.create("/lock/a__lock__", ephemeral=True, sequential=True)
        session = f"{holder.session_id:#x}"
        page = open_view(browser, server, "overview")
        page.keyboard.press("6")
        activate(page.get_by_role("link", name=session))
        card = page.get_by_role("article", name=session)
        limit = card.get_by_role("button", name="Limit")
        activate(limit)
        page.wait_for_function("button => !button.isConnected", arg=limit.element_handle())  # The view is redrawn.
        submit(page, "Limit")
        expect(page.get_by_role("button", name="Lift")).to_be_visible()
        expect(limit).to_be_focused()

        activate(page.get_by_role("button", name="Lift"))
        submit(page, "Lift")
        expect(page.get_by_role("button", name="Lift")).to_have_count(0)
        expect_focus_in_view(page)

        activate(card.get_by_role("button", name="End"))
        submit(page, "End the session")
        expect(page.locator("main")).to_contain_text(f"Session {session} has ended")
        expect_focus_in_view(page)
        assert not client.exists(contender)


def test_the_focus_and_the_selection_stay_with_their_lock(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/m/a__lock__", b"worker", ephemeral=True, sequence=True, makepath=True)
    page = open_view(browser, server, "recipes")
    lock = page.get_by_role("article", name="/m")
    session = lock.locator(".zxid a")
    tab_to(session)
    lock.get_by_role("link", name="worker").evaluate("link => getSelection().selectAllChildren(link)")

    client.create("/b/a__lock__", b"worker", ephemeral=True, sequence=True, makepath=True)

    expect(page.get_by_role("article")).to_have_count(2)
    expect(session).to_be_focused()
    assert lock.evaluate("lock => lock.contains(getSelection().anchorNode) && String(getSelection())") == "worker"


@pytest.mark.parametrize("keys", [[], ["?", "Escape"], ["Tab", "Enter"], ["Tab", "Tab", "Tab"], ["2"]])
def test_page_down_scrolls_the_view(
    browser: Browser, server: WebUiServer, client: KazooClient, keys: list[str]
) -> None:
    for number in range(40):
        client.set("/app", b"%d" % number)
    page = open_view(browser, server, "overview" if keys == ["2"] else "changes")
    for key in keys:
        page.keyboard.press(key)
    expect(page.get_by_role("region", name="Changes", exact=True).locator(".txn").nth(39)).to_be_attached()
    expect(page.locator("dialog")).to_have_count(0)

    page.keyboard.press("PageDown")

    wait_until(lambda: page.locator(".pane").evaluate("pane => pane.scrollTop"))
    assert "#/changes" in page.url


def test_a_key_never_acts_on_the_znode_that_was_shown_before(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_view(browser, server, "tree/app")
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    held: list[Route] = []
    page.route("**/api/znode?*", lambda route: held.append(route))
    with page.expect_request("**/api/znode?path=%2Fapp%2Fdatabase"):
        page.evaluate("location.hash = '#/tree/app/database'")
    page.keyboard.press("e")
    assert page.locator("dialog").count() == 0

    with page.expect_request("**/api/znode?path=%2Fapp"):
        client.create("/app/other")
    wait_until(lambda: page.title() and len(held) == 2)  # Playwright calls its handlers only during a call.
    held[0].continue_()
    expect(page.get_by_role("heading", name="database")).to_be_visible()
    with page.expect_request_finished(lambda request: request == held[1].request):
        held[1].continue_()
    page.keyboard.press("e")
    expect(page.get_by_role("dialog", name="Edit /app/database")).to_be_visible()
