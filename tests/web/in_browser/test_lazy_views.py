"""A view whose script is fetched when it is first opened, and a page that outlives its server's release."""

from playwright.sync_api import Browser, Route, expect

from tests.web.browsers import HIDE, WebUiServer, open_page

SCRIPT = "**/web/view.js*"


def test_a_view_whose_script_is_late_does_not_replace_the_next_one(browser: Browser, server: WebUiServer) -> None:
    page = open_page(browser, server.address)
    held: list[Route] = []
    page.route(SCRIPT, lambda route: held.append(route))
    page.get_by_role("link", name="Sessions", exact=True).click()
    expect(page.locator("main")).to_have_text("Loading …")
    page.get_by_role("link", name="Changes", exact=True).click()
    with page.expect_request_finished(lambda request: "module=" in request.url):
        held[0].continue_()
    expect(page.get_by_role("heading", name="Changes", exact=True)).to_be_visible()
    page.get_by_role("link", name="Sessions", exact=True).click()
    expect(page.get_by_role("heading", name="Sessions")).to_be_visible()
    assert len(held) == 1


def test_a_view_whose_script_fails_says_so_and_comes_when_the_server_answers(
    browser: Browser, server: WebUiServer
) -> None:
    page = open_page(browser, server.address)
    page.route(SCRIPT, lambda route: route.abort(), times=1)
    page.get_by_role("link", name="Sessions", exact=True).click()
    expect(page.locator("main")).to_contain_text("The server has not sent this view")
    expect(page.get_by_role("heading", name="Sessions")).to_be_visible()


def test_the_page_reloads_once_its_server_has_another_release(browser: Browser, server: WebUiServer) -> None:
    page = open_page(browser, server.address)
    expect(page.locator(".state")).to_have_text("standalone")
    upgraded = page.request.get(f"{server.address}api/about").json() | {"release": "99.0.0"}
    page.evaluate(HIDE, True)
    page.route("**/api/about", lambda route: route.fulfill(json=upgraded), times=1)
    with page.expect_event("load"):
        page.evaluate(HIDE, False)
