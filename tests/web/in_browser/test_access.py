"""The web UI on a server with ACLs and locks: its previews, and what a restricted user sees."""

from collections.abc import Iterator

import pytest
from kazoo.client import KazooClient
from kazoo.security import ACL, OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_acl, make_digest_acl
from playwright.sync_api import Browser, Page, expect

from tests.web.browsers import WebUiServer, confirm, open_page

pytestmark = pytest.mark.heavy

CLOSED = [make_digest_acl("alice", "pw", all=True)]


@pytest.fixture
def alice(client: KazooClient) -> Iterator[KazooClient]:
    """A client that may close znodes."""
    client.add_auth("digest", "alice:pw")
    yield client
    client.set_acls("/", OPEN_ACL_UNSAFE)
    client.delete("/app", recursive=True)


def choose(page: Page, item: str) -> None:
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name=item).click()


def test_an_import_shows_whom_the_files_acls_would_admit(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    alice.set_acls("/app", CLOSED)
    page = open_page(browser, f"{server.address}#/tree")
    choose(page, "Import")
    file = b'{"path": "/staging", "data": "new", "acl": [[31, "world", "anyone"]]}'
    page.locator("input[type=file]").set_input_files({"name": "a.jsonl", "mimeType": "text/plain", "buffer": file})
    expect(page.get_by_role("textbox", name="Import to")).to_have_value("")
    page.get_by_role("textbox", name="Import to").fill("/app")
    page.get_by_role("checkbox").check()
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_role("region", name="Access")).to_contain_text("world:anyone gains all permissions on /app")
    expect(page.locator(".diff-line.old", has_text="digest:alice")).to_be_visible()
    page.keyboard.press("Escape")
    page.get_by_role("checkbox").uncheck()
    page.get_by_role("button", name="Preview").click()
    expect(page.get_by_role("region", name="Access")).to_contain_text("Nobody gains or loses access")
    confirm(page, "Import")
    assert (alice.get("/app")[0], alice.get_acls("/app")[0]) == (b"new", CLOSED)


def test_a_lock_that_is_taken_after_the_preview_renews_it(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    choose(page, "Delete")
    expect(page.get_by_role("dialog")).to_be_visible()
    client.create("/app/<b>lock", ephemeral=True)
    page.get_by_role("button", name="Delete 2 znodes").click()
    expect(page.get_by_role("alert")).to_contain_text("Review the new preview")
    expect(page.get_by_role("region", name="Live ephemerals")).to_contain_text("/app/<b>lock")
    confirm(page, "Delete 3 znodes")
    assert client.exists("/app") is None


def test_what_was_left_out_stays_on_the_screen(browser: Browser, server: WebUiServer, alice: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=access", is_owner=False)
    page.get_by_role("button", name="Change").click()
    page.get_by_role("checkbox", name="write").uncheck()
    page.get_by_role("checkbox", name="Apply to all znodes below").check()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("region", name="Access")).to_contain_text("world:anyone loses write")
    alice.create("/app/hers", acl=CLOSED)
    page.get_by_role("button", name="Change the ACLs").click()
    report = page.get_by_role("dialog", name="Changed the ACL of 2 znodes, but left out 1")
    expect(report).to_contain_text("/app/hers: you may not change its ACL")
    confirm(page, "Close")


def test_closing_a_znode_says_how_many_stay_open_below_it(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    alice.create("/app/database/port")
    alice.create("/app/key", acl=CLOSED)
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    warning = page.get_by_role("dialog").get_by_role("status")
    expect(warning).to_be_hidden()
    page.get_by_role("checkbox", name="write").uncheck()
    expect(warning).to_contain_text("2 znodes below stay open to everybody")
    page.get_by_role("checkbox", name="write").check()
    expect(warning).to_be_hidden()
    page.get_by_role("combobox", name="scheme").select_option("digest")
    expect(warning).to_contain_text("2 znodes below stay open")
    expect(page.get_by_role("checkbox", name="Apply to all znodes below")).not_to_be_checked()
    page.get_by_label("Who").fill("alice")
    page.get_by_label("New password").fill("pw")
    confirm(page, "Save")
    assert [alice.get_acls(path)[0] for path in ("/app", "/app/database")] == [CLOSED, OPEN_ACL_UNSAFE]


@pytest.mark.parametrize("protected", [CLOSED, [*CLOSED, *READ_ACL_UNSAFE]], ids=["closed", "read-only"])
def test_a_new_znode_is_as_closed_as_its_parent(
    browser: Browser, server: WebUiServer, alice: KazooClient, protected: list[ACL]
) -> None:
    alice.set_acls("/app", protected)
    page = open_page(browser, f"{server.address}#/tree/app")
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("secret")
    acl = page.get_by_role("combobox", name="ACL")
    expect(acl).to_have_value("parent")
    acl.select_option("open")
    expect(page.get_by_text("everybody will be able to read")).to_be_visible()
    acl.select_option("parent")
    confirm(page, "Create")
    assert alice.get_acls("/app/secret")[0] == protected


@pytest.mark.parametrize("name", ["app/secret", "/app/secret"])
def test_a_typed_path_gets_the_acl_of_its_real_parent(
    browser: Browser, server: WebUiServer, alice: KazooClient, name: str
) -> None:
    alice.set_acls("/app", CLOSED)
    page = open_page(browser, f"{server.address}#/tree")
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("app/missing/secret")
    acl = page.get_by_role("combobox", name="ACL")
    expect(acl.locator("option:checked")).to_have_text("the same as /app")
    page.get_by_role("textbox", name="Name").fill("secret")
    expect(acl.locator("option:checked")).to_have_text("the same as /")
    page.get_by_role("textbox", name="Name").fill(name)
    confirm(page, "Create")
    assert alice.get_acls("/app/secret")[0] == CLOSED


def test_a_znode_below_an_unreadable_parent_is_not_opened_unasked(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    alice.set_acls("/app", [*CLOSED, make_acl("world", "anyone", create=True)])
    page = open_page(browser, f"{server.address}#/tree", is_owner=False)
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("app/secret")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("auth needs you to be logged in")
    assert alice.exists("/app/secret") is None


def test_a_digest_entry_with_a_new_name_needs_a_password(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    page.get_by_role("combobox", name="scheme").select_option("digest")
    page.get_by_label("New password").fill("pw")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("has no user")
    page.get_by_label("Who").fill("alice")
    confirm(page, "Save")
    expect(page.get_by_role("rowheader", name="alice (digest)")).to_be_visible()

    page.get_by_role("button", name="Change").click()
    page.get_by_label("Who").fill(CLOSED[0].id.id.replace("alice", "bob"))
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("alert")).to_contain_text("enter that user's password")
    assert alice.get_acls("/app")[0] == CLOSED


def test_an_export_of_a_part_is_a_choice(browser: Browser, server: WebUiServer, alice: KazooClient) -> None:
    alice.set_acls("/app/database", CLOSED)
    page = open_page(browser, f"{server.address}#/tree/app", is_owner=False)
    page.get_by_role("button", name="More").click()
    page.get_by_role("link", name="Export the subtree").click()
    with page.expect_download() as started:
        confirm(page, "Export the part")
    assert started.value.suggested_filename == "app-without-closed-znodes.jsonl"


def test_a_new_password_is_hashed_and_shows_in_the_history(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    alice.set_acls("/app", [make_digest_acl("alice", "old", all=True)])
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    page.get_by_label("New password").fill("pw")
    confirm(page, "Save")
    assert alice.get_acls("/app")[0] == CLOSED
    page.get_by_role("tab", name="History").click()
    expect(page.get_by_text("a password may differ")).to_be_visible()


def test_you_can_log_in_without_losing_your_draft(browser: Browser, server: WebUiServer, alice: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app", is_owner=False)
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill("draft")
    alice.set_acls("/app", [*CLOSED, make_acl("world", "anyone", read=True)])
    page.get_by_role("button", name="Show the difference").click()
    page.get_by_role("button", name="Save").click()
    page.get_by_role("alert").get_by_role("button", name="Log in").click()
    page.get_by_label("User", exact=True).fill("alice")
    page.get_by_label("Password", exact=True).fill("pw")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("button", name="digest:alice")).to_be_visible()
    assert alice.get("/app")[0] == b"draft"


def test_a_subtree_is_shown_below_a_closed_root_until_it_is_closed_too(
    browser: Browser, server: WebUiServer, alice: KazooClient
) -> None:
    alice.set_acls("/", CLOSED)
    page = open_page(browser, f"{server.address}#/tree/app/database", is_owner=False)
    expect(page.get_by_role("treeitem")).to_have_text(["/app", "database"])
    page.get_by_role("searchbox").fill("db1")
    expect(page.locator(".hit")).to_contain_text("/app/database")
    alice.set_acls("/app/database", CLOSED)
    expect(page.get_by_role("heading", name="Log in to see this znode")).to_be_visible()
