"""Editing in the web UI: creating, changing, copying, moving and deleting znodes."""

import json
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Page, expect

from tests.web.browsers import WebUiServer, confirm, open_page, record

pytestmark = pytest.mark.heavy

DATABASE = {"host": "db1.example", "pool": {"max": 20}, "id": 12345678901234567890}


def test_a_value_is_found_read_and_edited(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_text("standalone")).to_be_visible()  # The first rows are there before the page's script is.
    page.get_by_role("treeitem", name="app").dblclick()
    page.get_by_role("treeitem", name="database").click()
    expect(page.locator("pre.value")).to_contain_text('"id": 12345678901234567890')
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill('{"pool": 30}')
    page.get_by_role("button", name="Show the difference").click()
    expect(page.locator(".diff-line.new")).to_contain_text('{"pool": 30}')
    page.get_by_role("button", name="Save").click()
    expect(page.locator("pre.value")).to_contain_text('"pool": 30')
    assert client.get("/app/database")[0] == b'{"pool": 30}'


def test_json_of_one_line_is_edited_in_lines_and_escape_loses_nothing(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.set("/app/database", b'{"a":"x, y: z","id":12345678901234567890}\n')
    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.get_by_role("button", name="Edit").click()
    area, review = page.get_by_label("Data", exact=True), page.get_by_role("button", name="Show the difference")
    lines = '{\n  "a": "x, y: z",\n  "id": 12345678901234567890\n}'
    expect(area).to_have_value(lines)
    area.fill(lines[:-1])
    review.click()
    expect(page.get_by_role("dialog", name="Save /app/database?")).to_contain_text("no longer valid JSON")
    page.keyboard.press("Escape")
    expect(review).to_be_focused()
    for _ in range(2):  # a browser closes a dialog at the second Escape, unless the page takes the key
        page.keyboard.press("Escape")
        expect(page.get_by_role("dialog", name="Discard your changes?")).to_be_visible()
        page.keyboard.press("Escape")
        expect(page.locator("dialog")).to_have_count(1)
    expect(area).to_have_value(lines[:-1])
    area.fill(lines.replace('"a"', '"b"'))
    review.click()
    page.get_by_role("button", name="Save").click()
    expect(page.locator("pre.value")).to_contain_text('"b"')
    expect(page.get_by_role("button", name="Edit")).to_be_focused()
    assert client.get("/app/database")[0] == b'{"b":"x, y: z","id":12345678901234567890}\n'


def test_an_edit_leaves_line_ends_and_a_byte_order_mark_as_they_were(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    bom = "\ufeff".encode()
    for before, typed, after in (
        (b"one\r\ntwo\r\n", "one\nnew\ntwo\n", b"one\r\nnew\r\ntwo\r\n"),
        (b"one\ntwo\r\nthree", "one\ntwo\nthree\nfour", b"one\ntwo\r\nthree\nfour"),
        (b"one\rtwo", "one\n2", b"one\r2"),
        (bom + b"a: 1\n", "a: 2\n", bom + b"a: 2\n"),
    ):
        client.set("/app/database", before)
        page = open_page(browser, f"{server.address}#/tree/app/database")
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Data", exact=True).fill(typed)
        page.get_by_role("button", name="Show the difference").click()
        expect(page.locator(".diff-line.new")).to_have_count(1)
        confirm(page, "Save")
        assert client.get("/app/database")[0] == after
        page.context.close()


def test_two_users_who_edit_one_znode_are_notified_of_each_other(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    pages = [open_page(browser, f"{server.address}#/tree/app/database") for _ in range(2)]
    for number, page in enumerate(pages):
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Data", exact=True).fill(f"mine {number}")
        page.get_by_role("button", name="Show the difference").click()
    confirm(pages[0], "Save")
    pages[1].get_by_role("button", name="Save").click()
    expect(pages[1].get_by_label("Their version")).to_have_value("mine 0")
    assert client.get("/app/database")[0] == b"mine 0"
    pages[1].get_by_role("button", name="Show the difference").click()
    confirm(pages[1], "Save")
    assert client.get("/app/database")[0] == b"mine 1"


def test_a_znode_of_each_kind_is_made(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    for kind, tag in (("ephemeral", "ephemeral of 0x"), ("container", "container"), ("ttl", "TTL 60 min")):
        page.get_by_role("button", name="New").click()
        page.get_by_role("textbox", name="Name").fill(kind)
        page.get_by_label("mode").select_option(kind)
        page.get_by_role("button", name="Create").click()
        expect(page.get_by_role("heading", name=kind)).to_be_visible()
        expect(page.locator(".tag")).to_contain_text(tag)
        page.get_by_role("navigation", name="Path").get_by_role("link", name="app").click()
        expect(page.get_by_role("heading", name="app", exact=True)).to_be_visible()
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("n-")
    page.get_by_role("checkbox").check()
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("heading", name="n-0000000004")).to_be_visible()


def test_you_can_go_on_writing_after_you_cancel_a_review(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill("long wrok")
    page.get_by_role("button", name="Show the difference").click()
    page.get_by_role("dialog", name="Save /app/database?").get_by_role("button", name="Cancel").click()
    expect(page.get_by_label("Data", exact=True)).to_have_value("long wrok")
    client.set("/app/database", b"theirs")
    page.get_by_label("Data", exact=True).fill("long work")
    page.get_by_role("button", name="Show the difference").click()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_label("Their version")).to_have_value("theirs")
    expect(page.get_by_label("Data", exact=True)).to_have_value("long work")
    assert client.get("/app/database")[0] == b"theirs"


def test_a_new_znode_is_named_by_a_whole_path_too(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    page.get_by_role("button", name="New").click()
    page.get_by_role("button", name="Create").click()
    expect(page.locator("input:invalid")).to_be_focused()
    page.get_by_role("textbox", name="Name").fill("/app/database")
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("alert")).to_contain_text("already exists")
    page.get_by_role("textbox", name="Name").fill("/app/database/a/b/new")
    expect(page.get_by_text("The missing parents below /app/database are created too")).to_be_visible()
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("heading", name="new")).to_be_visible()


def test_a_ttl_that_is_not_asked_for_holds_up_nothing(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    page.get_by_role("button", name="New").click()
    page.get_by_role("textbox", name="Name").fill("new")
    page.get_by_label("mode").select_option("ttl")
    page.get_by_label("TTL in seconds").fill("")
    page.get_by_role("button", name="Create").click()
    expect(page.locator("input:invalid")).to_be_focused()
    page.get_by_label("mode").select_option("persistent")
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("heading", name="new")).to_be_visible()


def test_null_stays_null_when_nothing_is_written(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.set("/app/database", None)
    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("button", name="Show the difference").click()
    expect(page.get_by_role("alert")).to_have_text("You have not changed anything yet.")


def test_an_acl_is_changed_for_all_znodes_below(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    entry = page.get_by_role("group").first
    entry.get_by_role("checkbox", name="write").uncheck()
    page.get_by_role("button", name="Add an entry").click()
    other = page.get_by_role("group").nth(1)
    other.get_by_label("scheme").select_option("ip")
    other.get_by_label("Who").fill("10.0.0.0/8")
    page.get_by_role("checkbox", name="Apply to all znodes below").check()
    page.get_by_role("button", name="Save").click()
    confirm(page, "Change the ACLs")
    expect(page.get_by_role("row", name="Clients from 10.0.0.0/8")).to_contain_text("yes")
    for path in ("/app", "/app/database"):
        acl, _ = client.get_acls(path)
        assert [(each.perms, each.id.scheme, each.id.id) for each in acl] == [
            (29, "world", "anyone"),
            (1, "ip", "10.0.0.0/8"),
        ]


def test_a_subtree_is_copied_and_moved(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    for item, target in (("Copy to …", "/copied"), ("Move to …", "/moved")):
        page.get_by_role("button", name="More").click()
        page.get_by_role("button", name=item).click()
        page.get_by_role("dialog").get_by_role("textbox", name="To").fill(target)
        page.get_by_role("button", name="Preview").click()
        confirm(page, item.split()[0])
        expect(page.get_by_role("heading", name=target[1:])).to_be_visible()
        assert json.loads(client.get(f"{target}/database")[0]) == DATABASE
    assert (client.exists("/app") is None, client.exists("/copied") is None) == (False, True)


def export_and_choose_for_import(page: Page, folder: Path) -> Path:
    page.get_by_role("button", name="More").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Export").click()
    file = folder / download.value.suggested_filename
    download.value.save_as(file)
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Import").click()
    page.locator("input[type=file]").set_input_files(file)
    return file


def test_an_export_is_imported_elsewhere(
    browser: Browser, server: WebUiServer, client: KazooClient, tmp_path: Path
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    file = export_and_choose_for_import(page, tmp_path)
    page.get_by_role("textbox", name="Import to").fill("/imported")
    page.get_by_role("button", name="Preview").click()
    confirm(page, "Import")
    expect(page.get_by_role("heading", name="imported")).to_be_visible()
    assert (file.name, json.loads(client.get("/imported/database")[0])) == ("app.jsonl", DATABASE)


def test_a_change_is_announced_after_an_import_that_left_the_shown_znode_alone(
    browser: Browser, server: WebUiServer, client: KazooClient, tmp_path: Path
) -> None:
    client.create("/app/database/child")
    page = open_page(browser, f"{server.address}#/tree/app/database")
    export_and_choose_for_import(page, tmp_path)
    client.set("/app/database/child", b"changed")
    page.get_by_role("button", name="Preview").click()
    confirm(page, "Import")
    # By then the page no longer expects a notification of its own write.
    expect(page.locator(".note")).to_have_count(0)
    notes = record(page, ".note")
    client.set("/app/database", b"theirs")
    assert [note["text"] for note in notes()] == ["database has changed"]
