"""A conflict loses nobody's text."""

from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl
from playwright.sync_api import Browser, Locator, Page, expect

from tests.web.browsers import WebUiServer, confirm, open_page

pytestmark = pytest.mark.heavy


def press_by_keyboard(page: Page, target: Locator) -> None:
    expect(target).to_be_visible()
    for _ in range(12):
        if target.evaluate("each => each === document.activeElement"):
            break
        page.keyboard.press("Tab")
    expect(target).to_be_focused()
    page.keyboard.press("Enter")


def save(page: Page) -> None:
    press_by_keyboard(page, page.get_by_role("button", name="Show the difference"))
    press_by_keyboard(page, page.get_by_role("button", name="Save", exact=True))


@pytest.mark.parametrize("width", [1280, 360])
def test_two_conflicts_in_a_row_are_resolved_by_keyboard(
    browser: Browser, server: WebUiServer, client: KazooClient, width: int
) -> None:
    client.set("/app", b"a=1\r\n")
    page = open_page(browser, f"{server.address}#/tree/app", width=width)
    expect(page.locator("pre.value")).to_have_text("a=1")
    page.keyboard.press("e")
    yours, theirs = page.get_by_label("Data", exact=True), page.get_by_label("Their version")
    page.keyboard.type("mine=1\n")
    typed = yours.input_value()
    for line, words in (("first=1", "this znode, so"), ("second=1", "this znode again")):
        client.set("/app", f"a=1\r\n{line}\r\n".encode())
        save(page)
        expect(page.get_by_text(f"Somebody else has changed {words}")).to_be_focused()
        expect(theirs).to_have_value(f"a=1\n{line}\n")
        expect(yours).to_have_value(typed)
    expect(page.locator(".conflict .diff-line.new")).to_contain_text(["second=1", "first=1"])
    left, right = yours.bounding_box(), theirs.bounding_box()
    assert left and right and (left["y"] == right["y"]) == (width > 360)
    assert page.get_by_role("dialog").evaluate("each => each.scrollWidth <= each.clientWidth")

    yours.fill("a=1\nsecond=1\nmine=1\n")
    save(page)
    expect(page.locator("dialog")).to_have_count(0)
    assert client.get("/app")[0] == b"a=1\r\nsecond=1\r\nmine=1\r\n"


def test_an_edit_of_a_deleted_znode_is_stored_with_the_old_acl(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    acl = [make_acl("ip", "127.0.0.1", all=True), make_digest_acl("alice", "pw", all=True)]
    client.set_acls("/app/database", acl)
    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill("[1]")
    client.delete("/app", recursive=True)
    save(page)
    again = page.get_by_role("dialog", name="Create /app/database again?")
    again.get_by_role("button", name="Cancel").click()
    expect(page.get_by_label("Data", exact=True)).to_have_value("[1]")
    save(page)
    confirm(page, "Create")
    assert (client.get("/app/database")[0], client.get_acls("/app/database")[0]) == (b"[1]", acl)
    expect(page.locator("pre.value")).to_contain_text("1")


def test_an_open_znode_is_not_created_again_as_open_below_a_parent_that_was_closed(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill("[1]")
    acl = [make_acl("ip", "127.0.0.1", all=True)]
    client.delete("/app/database")
    client.set_acls("/app", acl)
    save(page)
    confirm(page, "Create")
    assert client.get_acls("/app/database")[0] == acl


def test_their_new_password_is_shown_and_taken_into_your_acl(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    local, new = make_acl("ip", "127.0.0.1", all=True), make_digest_acl("alice", "new", all=True)
    client.set_acls("/app", [local, make_digest_acl("alice", "old", all=True)])
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    page.get_by_role("checkbox", name="write").first.uncheck()
    client.set_acls("/app", [local, new])
    page.get_by_role("button", name="Save").click()
    expect(page.locator(".diff-line.new")).to_contain_text("another password")
    page.get_by_role("button", name="Take").last.click()
    page.get_by_role("button", name="Save").click()
    page.get_by_role("dialog", name="Save the ACL").get_by_role("button", name="Save").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert client.get_acls("/app")[0] == [local._replace(perms=29), new]


def test_their_binary_value_is_shown_and_can_be_kept_as_a_file(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.set("/app", b"\0\1")
    page = open_page(browser, f"{server.address}#/tree/app")
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("File").set_input_files({"name": "a", "mimeType": "text/plain", "buffer": b"\0\3"})
    client.set("/app", b"\0\2")
    page.get_by_role("button", name="Save").click()
    expect(page.locator(".diff-line.new")).to_contain_text("00 02")
    with page.expect_download() as started:
        page.get_by_role("link", name="Save their 2 bytes as a file").click()
    assert Path(started.value.path()).read_bytes() == b"\0\2"
    page.get_by_role("button", name="Save").click()
    review = page.get_by_role("dialog", name="Save /app?")
    expect(review.locator(".diff-line")).to_contain_text(["00 02", "00 03"])
    review.get_by_role("button", name="Save").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert client.get("/app")[0] == b"\0\3"
