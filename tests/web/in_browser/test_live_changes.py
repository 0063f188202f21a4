"""The web UI updates live, and keeps the user's position."""

from pathlib import Path

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Request, expect

from tests.waiting import DEADLINE_MS
from tests.web.browsers import HIDE, WebUiServer, open_page, record
from zkstore.testing.servers.ensemble import Ensemble

pytestmark = pytest.mark.heavy


def test_sessions_changes_and_what_is_deleted_come_by_themselves(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/news")
    page = open_page(browser, f"{server.address}#/sessions")
    expect(page.get_by_role("row", name=f"{client.client_id[0]:#x}")).to_be_visible()
    other = KazooClient(server.hosts)
    other.start()
    page.get_by_role("row", name=f"{other.client_id[0]:#x}").get_by_role("link").click()
    other.create("/news/mine", ephemeral=True)
    expect(page.get_by_role("link", name="/news/mine")).to_be_visible()
    other.stop()
    other.close()
    expect(page.get_by_role("link", name="/news/mine")).to_have_count(0)

    page.get_by_role("link", name="Changes").click()
    expect(page.locator("article.event").first).to_be_visible()
    transaction = client.transaction()
    transaction.create("/news/a", b"")
    transaction.set_data("/news/a", b"1")
    transaction.commit()
    expect(page.locator("article.event").first).to_contain_text("created /news/achanged /news/a")

    page.get_by_role("link", name="Deleted").click()
    expect(page.get_by_role("heading", name="Deleted")).to_be_visible()
    client.delete("/news/a")
    expect(page.get_by_role("link", name="/news/a")).to_be_visible()
    client.create("/news/a")
    expect(page.locator("article", has_text="/news/a")).to_contain_text("1 znode recreated since")


def test_a_znode_whose_children_change_keeps_its_place(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_role("treeitem", name="app")).to_be_visible()
    expect(page.get_by_text("standalone")).to_be_visible()
    marks = record(page, '.tree-row.marked.children[title="/app"]')
    client.create("/app/new")
    assert marks()[0]["height"] == "28px"


def test_changes_appear_by_themselves_also_after_the_server_was_killed(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    expect(page.locator("pre.value")).to_contain_text("db1.example")
    client.set("/app/database", b"changed")
    expect(page.locator("pre.value")).to_contain_text("changed")
    client.create("/appeared")
    expect(page.get_by_role("treeitem", name="appeared")).to_be_visible()
    server.kill()
    expect(page.get_by_text("no connection")).to_be_visible()
    server.start()
    client.set("/app/database", b"after the crash")
    expect(page.locator("pre.value")).to_contain_text("after the crash")


def test_what_came_to_a_long_list_elsewhere_is_there_when_somebody_comes_back(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    transaction = client.transaction()
    for number in range(1200):
        transaction.create(f"/app/n{number:04}")
    transaction.commit()
    page = open_page(browser, f"{server.address}#/tree/app/n1100")
    expect(page.get_by_role("treeitem", name="n1099")).to_be_visible()
    expect(page.get_by_text("standalone")).to_be_visible()
    page.evaluate("location.hash = '#/tree/app'")
    expect(page.get_by_role("treeitem", name="n0001")).to_be_visible()
    client.create("/app/n1099-new")
    expect(page.get_by_role("treeitem", name="app").locator(".count")).to_have_text("1202")
    page.evaluate("location.hash = '#/tree/app/n1100'")
    expect(page.get_by_role("treeitem", name="n1099-new")).to_be_visible()


def test_a_znode_that_is_made_again_is_shown_again(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/worker")
    for data in (b"first", b"second"):
        expect(page.get_by_role("heading", name="There is no such znode")).to_be_visible()
        client.create("/app/worker", data, ephemeral=True)
        expect(page.locator("pre.value")).to_have_text(data.decode())
        client.delete("/app/worker")


def test_children_that_come_are_counted_and_listed_as_they_were_filtered(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=children")
    page.get_by_role("searchbox", name="Filter").fill("new")
    expect(page.get_by_text("0 of 1")).to_be_visible()
    expect(page.get_by_text("standalone")).to_be_visible()
    client.create("/app/new")
    with page.expect_request(lambda sent: client.exists("/app").pzxid in marks_in(sent, "/app")):
        expect(page.get_by_text("1 of 2")).to_be_visible()
    expect(page.get_by_role("tab", name="Children")).to_have_text("Children 2")


def marks_in(sent: Request, path: str) -> list[int]:
    """Return the zxids that a page reports for a znode. The server notifies it again while they are outdated."""
    if not sent.url.endswith("/api/show"):
        return []
    return [int(each, 16) for each in (sent.post_data_json["znodes"].get(path) or [])[:3]]


def test_what_somebody_looks_at_stays_when_the_znode_changes(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/app/looked-at")
    client.set("/app/looked-at", b"one")
    page = open_page(browser, f"{server.address}#/tree/app/looked-at")
    expect(page.get_by_text("standalone")).to_be_visible()
    page.get_by_role("button", name="hex", exact=True).click()
    client.set("/app/looked-at", b"two")
    expect(page.locator("pre.value")).to_contain_text("74 77 6f")
    page.get_by_role("tab", name="History").click()
    page.get_by_role("button", name="Version 1").click()
    client.set("/app/looked-at", b"three")
    expect(page.get_by_role("button", name="Version 3")).to_have_attribute("aria-pressed", "false")
    expect(page.get_by_role("button", name="Version 1")).to_have_attribute("aria-pressed", "true")


def test_a_change_behind_a_dialog_is_announced_once_and_shown_after_it(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    expect(page.get_by_text("standalone")).to_be_visible()
    page.keyboard.press("?")
    client.set("/app/database", b"changed")
    expect(page.get_by_text("database has changed")).to_be_visible()
    client.create("/appeared")  # this is announced later
    expect(page.locator(".tree-row", has_text="appeared")).to_be_visible()
    expect(page.get_by_text("database has changed")).to_have_count(1)
    page.keyboard.press("Escape")
    expect(page.locator("pre.value")).to_have_text("changed")


def test_what_was_asked_while_the_server_was_away_is_shown_when_it_is_back(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_role("button", name="super", exact=True)).to_be_visible()
    expect(page.get_by_text("standalone")).to_be_visible()
    server.kill()
    expect(page.get_by_text("no connection")).to_be_visible()
    expect(page.locator("#limits")).to_contain_text("The server does not answer.")
    expect(page.get_by_role("button", name="Edit")).to_have_css("pointer-events", "none")
    page.get_by_role("treeitem", name="app").dblclick()
    expect(page.get_by_role("heading", name="This cannot be shown")).to_be_visible()
    server.start()
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()
    expect(page.get_by_role("button", name="Log in")).to_be_visible()
    expect(page.locator("#limits")).to_contain_text("The server has restarted, so this view is anonymous.")
    expect(page.get_by_role("slider")).to_have_count(0)


def test_any_number_of_tabs_can_be_open(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    first = open_page(browser, f"{server.address}#/tree/app/database")
    expect(first.get_by_text("standalone")).to_be_visible()
    first.evaluate(HIDE, True)
    client.set("/app/database", b"changed meanwhile")
    for _ in range(6):
        page = first.context.new_page()
        page.goto(f"{server.address}#/tree", timeout=DEADLINE_MS)
        expect(page.get_by_text("standalone")).to_be_visible()
        page.evaluate(HIDE, True)
    first.evaluate(HIDE, False)
    expect(first.locator("pre.value")).to_contain_text("changed meanwhile")


def test_more_windows_are_seen_at_once_than_a_browser_has_connections(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    pages = [open_page(browser, f"{server.address}#/tree/app/database")]
    for _ in range(8):
        pages.append(pages[0].context.new_page())
        pages[-1].goto(f"{server.address}#/tree/app/database", timeout=DEADLINE_MS)
        expect(pages[-1].get_by_text("standalone")).to_be_visible()
    client.set("/app/database", b"seen by all")
    for page in pages:
        expect(page.locator("pre.value")).to_contain_text("seen by all")


def test_a_page_goes_on_while_its_ensemble_changes_its_leader(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        page = open_page(browser, (ensemble.followers()[0].data_dir / "owner-link").read_text().strip())
        page.get_by_role("link", name="Servers", exact=True).click()
        members = page.locator(".members")
        expect(members.get_by_role("row", name="0 txns")).to_have_count(3)
        ensemble.leader().crash()
        ensemble.wait_until_serving()
        expect(page.get_by_role("region", name="Recent events")).to_contain_text("clients are served again")
        expect(members.locator(".faulty", has_text="missing").get_by_role("cell").first).to_have_text("unknown")
        page.get_by_role("link", name="Tree").click()
        page.get_by_role("button", name="New").click()
        page.get_by_role("textbox", name="Name").fill("after")
        page.get_by_role("button", name="Create").click()
        expect(page.get_by_role("treeitem", name="after")).to_be_visible()


def test_a_lock_shows_who_holds_it_as_that_changes(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.create("/lock")
    page = open_page(browser, f"{server.address}#/tree/lock")
    expect(page.get_by_role("heading", name="lock")).to_be_visible()
    first = client.create("/lock/a__lock__", b"first", ephemeral=True, sequence=True)
    client.create("/lock/b__lock__", b"<b>next</b>", ephemeral=True, sequence=True)
    expect(page.locator(".use tbody tr")).to_contain_text(["holds or leadsfirst", "waits<b>next</b>"])
    page.get_by_role("link", name="Locks").click()
    expect(page.locator(".use").get_by_role("link", name="/lock")).to_be_visible()
    client.delete(first)
    expect(page.locator(".use tbody tr")).to_contain_text(["holds or leads<b>next</b>"])
