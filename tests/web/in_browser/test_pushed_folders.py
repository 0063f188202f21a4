"""A pushed folder's large deploys, undos and listing, and the other lists and actions that must keep their promise."""

import re

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, expect

from tests.client.recipes import offering
from tests.web.browsers import WebUiServer, confirm, open_page
from tests.web.pushers import write
from zkstore.deploy.formats.reports import Report

pytestmark = pytest.mark.heavy

NAMES = [f"file{number:02}" for number in range(30)]


@pytest.fixture
def top(request: pytest.FixtureRequest, server: WebUiServer, client: KazooClient) -> str:
    """A folder of 30 files that has had the pushes v1 and v2. Each test has another, without a past."""
    path = f"/{request.node.name[5:35]}"
    for label in ("v1", "v2"):
        write(server, offering.push, path, dict.fromkeys(NAMES, label.encode()), label)
    return path


def create_children(client: KazooClient, parent: str, count: int) -> None:
    txn = client.transaction()
    txn.create(parent)
    for number in range(count):
        txn.create(f"{parent}/{number:04}")
    txn.commit()


def test_all_files_of_a_deploy_can_be_opened_and_filtered(browser: Browser, server: WebUiServer, top: str) -> None:
    page = open_page(browser, f"{server.address}#/changes{top}")
    deploy = page.locator(".event").first
    deploy.get_by_text("and 26 more changes").click()
    expect(deploy.locator(".change")).to_have_text([re.compile(name) for name in (*NAMES, "changed")])
    page.reload()
    page.get_by_label("Filter the changes").fill("file27")
    expect(deploy.get_by_role("link", name=f"{top}/file27")).to_be_visible()
    expect(page.get_by_text("None of the listed changes matches")).to_be_hidden()
    page.get_by_label("Filter the changes").fill("file99")
    expect(page.get_by_text("None of the listed changes matches")).to_be_visible()


def test_a_huge_txn_is_listed_page_by_page_even_after_a_failure(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    create_children(client, "/huge", 1100)
    page = open_page(browser, f"{server.address}#/changes/huge")
    page.route("**/api/txn?*", lambda route: route.abort(), times=1)
    page.get_by_text("and 1,096 more changes").click()
    page.get_by_role("button", name="Try again").click()
    page.get_by_role("button", name="Show more of the other 81").click()
    expect(page.locator(".change")).to_have_count(1101)


def test_an_undo_is_named_and_its_deploy_is_undone_until_the_undo_is(
    browser: Browser, server: WebUiServer, top: str
) -> None:
    page = open_page(browser, f"{server.address}#/changes{top}")
    deploy = page.locator(".event").filter(has=page.get_by_text("Deploy v2", exact=True))
    deploy.get_by_role("button", name="Undo this").click()
    expect(page.get_by_role("dialog", name="Undo deploy v2")).to_contain_text(f"Set {top}, a pushed folder's listing")
    expect(page.get_by_role("dialog").get_by_text("czxid").first).to_be_hidden()
    confirm(page, "Make 31 writes")
    expect(page.locator(".event strong")).to_have_text(["Undo of deploy v2", "Deploy v2", "Deploy v1"])
    expect(deploy.locator(".undone")).to_be_visible()
    expect(deploy.get_by_role("button")).to_have_count(0)

    history = open_page(browser, f"{server.address}#/tree{top}/file00?tab=history")
    expect(history.locator(".version strong")).to_have_text(["Undo of deploy v2", "Deploy v2", "Deploy v1: created"])
    history.get_by_role("button", name="Deploy v2 undone").click()
    expect(history.locator(".compared .diff-line.new")).to_contain_text("v2")
    expect(history.get_by_role("button", name="Undo this")).to_have_count(0)

    page.get_by_role("button", name="Undo this").first.click()
    confirm(page, "Make 31 writes")
    expect(page.locator(".event").nth(1).locator(".undone")).to_be_visible()
    expect(deploy.locator(".undone")).to_have_count(0)


def test_hosts_tell_an_undo_from_an_edit_and_show_at_a_new_file(
    browser: Browser, server: WebUiServer, client: KazooClient, top: str
) -> None:
    def report() -> None:
        stat = client.exists(top)
        client.set("/hosts/member_1", Report(top, max(stat.mzxid, stat.pzxid), "", "web1").encode())

    client.create("/hosts/member_1", ephemeral=True, makepath=True)
    page = open_page(browser, f"{server.address}#/tree{top}?tab=history")
    page.get_by_role("button", name="Undo this").click()
    confirm(page, "Make 31 writes")
    report()
    page.get_by_role("tab", name="Value").click()
    expect(page.locator(".hosts td")).to_have_text(["web1", top, "current", "v1 (edited)", ""])

    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("added")
    confirm(page, "Create")
    expect(page.get_by_role("heading", name="added")).to_be_visible()
    report()
    expect(page.locator(".hosts .tag")).to_have_text("current")
    page.goto(f"{server.address}#/tree{top}")
    expect(page.locator(".hosts td")).to_contain_text(["v1 (edited)"])


def test_a_listing_is_explained_and_edited_only_after_a_warning(
    browser: Browser, server: WebUiServer, top: str
) -> None:
    page = open_page(browser, f"{server.address}#/tree{top}")
    expect(page.get_by_text("This value is the folder's listing")).to_be_visible()
    expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Edit the listing").click()
    expect(page.get_by_role("dialog")).to_contain_text("can lose its label and its hosts")
    page.get_by_label("Data").fill("by hand")
    page.get_by_role("button", name="Show the difference").click()
    page.get_by_role("button", name="Save anyway").click()
    expect(page.locator(".value")).to_have_text("by hand")
    expect(page.get_by_role("button", name="Edit", exact=True)).to_be_visible()


def test_closing_a_subtree_says_that_new_znodes_stay_open(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    advice = page.get_by_role("dialog").get_by_text("zkstore.inheritAcl=true")
    expect(advice).to_be_hidden()
    page.get_by_role("checkbox", name="write").uncheck()
    expect(advice).to_be_visible()
    page.get_by_role("checkbox", name="Apply to all znodes below").check()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("dialog", name="and all below it?")).to_contain_text("zkstore.inheritAcl=true")


def test_a_large_subtree_shows_all_its_writes_and_is_brought_back_once(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    create_children(client, "/large", 1050)
    page = open_page(browser, f"{server.address}#/tree/large")
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Delete").click()
    for count in (400, 600, 800, 1000, 1051):
        page.get_by_role("button", name="Show more").click()
        expect(page.locator(".steps > *")).to_have_count(count)
    assert len(set(page.locator(".steps code").all_text_contents())) == 1051
    confirm(page, "Delete 1,051 znodes")
    page.goto(f"{server.address}#/gone/large")
    page.get_by_role("button", name="Bring back").click()
    confirm(page, "Make 1,051 writes")
    for _ in range(2):
        expect(page.locator(".event").get_by_role("button")).to_have_text(["Compare"])
        page.reload()


def test_nothing_is_offered_for_undo_if_nothing_differs(
    browser: Browser, server: WebUiServer, client: KazooClient, top: str
) -> None:
    zxid = client.exists(top).mzxid
    for at, text, count in ((zxid - 1, "31 znodes differ", 1), (zxid, "0 znodes differ", 0)):
        page = open_page(browser, f"{server.address}#/changes{top}?at={at:#x}")
        expect(page.get_by_text(text)).to_be_visible()
        expect(page.get_by_role("button", name="Undo all of this")).to_have_count(count)


def test_each_host_that_has_stopped_a_push_can_be_listed(browser: Browser, server: WebUiServer, top: str) -> None:
    hosts = [{"host": f"web{number}", "reason": "it failed"} for number in range(30)]
    stopped = {"path": top, "label": "v3", "time_ms": 1, "hosts": hosts, "host_count": 30, "has_failed": True}
    page = open_page(browser, f"{server.address}#/tree")
    page.route("**/api/deploys?*", lambda route: route.fulfill(json={"stopped": stopped, "left": [], "left_count": 0}))
    page.goto(f"{server.address}#/tree{top}")
    expect(page.get_by_text("web4: it failed")).to_be_visible()
    expect(page.get_by_text("web29: it failed")).to_be_hidden()
    page.get_by_text("and 25 more hosts").click()
    expect(page.get_by_text("web29: it failed")).to_be_visible()
