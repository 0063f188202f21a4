"""The web UI's first load, and navigation by mouse, keyboard and screen reader."""

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Route, expect

from tests.web.browsers import WebUiServer, open_page

pytestmark = pytest.mark.heavy


def test_the_root_is_shown_as_it_is_after_a_start_elsewhere(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    expect(page.get_by_text("standalone")).to_be_visible()
    client.set("/", b"new")
    page.evaluate("location.hash = '#/tree'")
    expect(page.locator("pre.value")).to_have_text("new")
    assert page.get_by_text("/ has changed").count() == 0, "it was shown as it had been before"
    client.set("/", b"")


def test_a_screen_reader_hears_where_the_keys_lead_in_the_tree(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_role("treeitem", name="app")).to_be_visible()
    page.get_by_role("tree").press("ArrowDown")
    active = page.get_by_role("tree").get_attribute("aria-activedescendant")
    expect(page.locator(f"#{active}")).to_have_attribute("title", "/app")


def test_going_back_closes_a_dialog_unless_it_holds_typed_text(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    page.goto(f"{server.address}#/tree/app/database")
    for is_written in (False, True):
        page.get_by_role("button", name="Edit").click()
        if is_written:
            page.get_by_label("Data", exact=True).fill("new")
        page.go_back()
        expect(page.get_by_role("heading", name="app", exact=True, include_hidden=True)).to_be_visible()
        expect(page.locator("dialog")).to_have_count(int(is_written))
        if not is_written:
            page.go_forward()
            expect(page.get_by_role("heading", name="database")).to_be_visible()
    expect(page.get_by_label("Data", exact=True)).to_have_value("new")


def test_the_keyboard_does_it_all(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_role("treeitem", name="app")).to_be_visible()
    page.get_by_role("tree").focus()
    page.keyboard.press("ArrowDown")
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    page.keyboard.press("ArrowRight")
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()
    page.keyboard.press("ArrowDown")
    expect(page.get_by_role("heading", name="database")).to_be_visible()
    page.keyboard.press("e")
    expect(page.get_by_role("heading", name="Edit /app/database")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.locator("dialog")).to_have_count(0)
    page.locator("body").dispatch_event("keydown", {"key": "у", "code": "KeyE"})  # of a Cyrillic keyboard
    expect(page.get_by_role("heading", name="Edit /app/database")).to_be_visible()
    page.keyboard.press("Escape")
    page.keyboard.press("/")
    page.keyboard.type("db1")
    expect(page.locator(".hit")).to_have_count(1)
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page).to_have_url(f"{server.address}#/tree/app/database")


def test_a_phone_shows_the_tree_or_the_znode(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree", width=360)
    page.get_by_role("treeitem", name="app").click()
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    expect(page.get_by_role("tree")).to_be_hidden()
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.get_by_role("navigation", name="Path").get_by_role("link", name="/", exact=True).click()
    expect(page.get_by_role("tree")).to_be_visible()
    page.get_by_role("treeitem", name="/", exact=True).click()
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()  # Until then, the tabs are those of /app.
    expect(page.get_by_role("button", name="New")).to_be_visible()  # else nothing could be made in an empty tree
    page.get_by_role("tab", name="Value").click()
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()
    page.get_by_role("navigation", name="Path").get_by_role("link", name="/", exact=True).click()
    expect(page.get_by_role("tree")).to_be_visible()


def test_the_first_view_takes_one_response(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = browser.new_page()
    page.route("**/api/**", lambda route: route.abort())
    page.goto(f"{server.address}#/tree")
    expect(page.get_by_role("treeitem", name="app")).to_be_visible()
    expect(page.get_by_role("heading", name="/", exact=True)).to_be_visible()


def test_the_tree_is_there_before_the_script_and_moves_no_more(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    for width in (1280, 360):
        places = []
        for blocked in ("**/web/page.js*", "**/nothing"):
            page = browser.new_page(viewport={"width": width, "height": 800})
            page.route(blocked, lambda route: route.abort())
            page.goto(f"{server.address}#/tree")
            if places:
                expect(page.get_by_role("treeitem", name="app")).to_be_visible()
            places.append(page.locator(".tree-row .name", has_text="app").bounding_box())
            page.context.close()
        assert places[0] == places[1] is not None


def test_a_click_before_the_script_is_there_counts(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = browser.new_context().new_page()
    held: list[Route] = []
    page.route("**/web/page.js*", held.append)
    page.goto(f"{server.address}#/tree", wait_until="commit")
    page.locator(".tree-row", has_text="app").dblclick()
    expect(page.get_by_role("treeitem")).to_have_count(0)
    held[0].continue_()
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()


def test_the_choice_of_dark_is_remembered(browser: Browser, server: WebUiServer) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    for light in ("dark", "light"):
        page.get_by_role("button", name="Light or dark").click()
        page.reload()
        expect(page.locator("html")).to_have_css("color-scheme", light)
