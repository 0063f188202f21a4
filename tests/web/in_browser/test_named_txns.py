"""A link names its txn: the diff, Undo and the trees before and after it are those of the change that was pressed."""

import re
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl
from playwright.sync_api import Browser, Page, Route, expect

from tests.client.recipes import offering
from tests.interop.processes import run_zkstore
from tests.web.browsers import WebUiServer, confirm, open_page
from tests.web.files_page import files_page
from tests.web.pushers import write
from tools.harness.fake_apache import formats as f

pytestmark = pytest.mark.heavy


def expect_change(page: Page, old: str, new: str) -> None:
    expect(page.locator(".diff-line.old")).to_have_text([f"−before: {old}"])
    expect(page.locator(".diff-line.new")).to_have_text([f"+after: {new}"])


def test_a_file_of_an_older_deploy_opens_that_deploy(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    for number in (1, 2, 3):
        write(server, offering.push, "/shop", {"a": b"x\n" * 20_000 + b"%d" % number}, f"v{number}")
        if number == 2:
            zxid = hex(client.exists("/shop/a").mzxid)
    page = open_page(browser, f"{server.address}#/changes/shop/a")
    deploy = page.get_by_role("article").filter(has_text="Deploy v2")
    deploy.get_by_role("link", name="See the tree before it").click()
    expect(page.locator("pre.value")).to_contain_text("x\n1")
    page.go_back()
    deploy.get_by_role("link", name="/shop/a").click()
    expect_change(page, "1", "2")
    page.reload()
    expect_change(page, "1", "2")
    diff = page.locator(".diff").element_handle()
    client.set("/shop/a", b"x\n" * 20_000 + b"2")
    expect(page.locator("button.version").first).to_contain_text("data version 3")
    assert diff.is_visible()
    expect_change(page, "1", "2")
    page.get_by_role("link", name="See the tree then").click()
    assert page.url.endswith(f"at={zxid}")


def test_undo_takes_back_the_chosen_version_although_a_newer_change_arrives(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/file", b"right")
    zxid = hex(client.set("/file", b"wrong").mzxid)
    page = open_page(browser, f"{server.address}#/tree/file?tab=history")
    page.get_by_role("button", name="Version 1").click()
    client.set_acls("/file", [make_acl("world", "anyone", all=True), make_acl("ip", "10.0.0.1", read=True)])
    expect(page.locator("button.version").first).to_contain_text("ACL changed")
    expect_change(page, "right", "wrong")
    with page.expect_request("**/api/plan?*") as asked:
        page.get_by_role("button", name="Undo this").click()
    assert asked.value.url.endswith(f"at={zxid}")
    page.get_by_role("button", name="ACL changed").click()
    expect(page.locator(".diff-line.new")).to_have_text(["+after: ip:10.0.0.1: read"])


def test_a_txn_that_is_not_listed_is_never_replaced_by_another(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/busy", b"0")
    zxids = [hex(client.set("/busy", b"%d" % number).mzxid) for number in (1, 2)]
    page = open_page(browser, f"{server.address}#/tree/busy?tab=history-{client.exists('/app').czxid:#x}")
    expect(page.locator(".compared")).to_contain_text("has no change of this znode")
    expect(page.get_by_role("button", name="Undo this")).to_have_count(0)

    page.goto(f"{server.address}#/tree/busy?tab=history-garbage")
    expect(page.locator(".compared")).to_contain_text("garbage, which is not a zxid")

    def cut(route: Route) -> None:  # A real list is cut after hundreds of versions.
        found = route.fetch().json()
        route.fulfill(json=found | {"versions": found["versions"][:1], "is_cut": True})

    page.route("**/api/versions?*", cut)
    page.goto(f"{server.address}#/tree/busy?tab=history-{zxids[0]}")
    expect_change(page, "0", "1")


def test_a_refused_undo_names_the_changed_file(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    write(server, offering.push, "/site", {"a": b"1"}, "v1")
    write(server, offering.push, "/site", {"a": b"2", "b": b"2"}, "v2")
    zxid = hex(client.exists("/site").mzxid)
    write(server, offering.push, "/site", {"a": b"3", "b": b"2"}, "v3")
    page = open_page(browser, f"{server.address}#/changes/site")
    page.get_by_role("article").filter(has_text="Deploy v2").get_by_role("button", name="Undo this").click()
    expect(page.locator(".note")).to_contain_text("/site/a was changed")
    refused = run_zkstore("undo", str(server.data_dir), "--txn", zxid, "--server", server.hosts)
    assert "/site/a was changed" in refused.stderr


def test_bringing_back_a_past_state_leads_to_the_present(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    then = client.set("/app/database", b"right").mzxid
    client.set("/app/database", b"wrong")
    page = open_page(browser, f"{server.address}#/tree/app/database?at={then:#x}")
    page.get_by_role("button", name="Bring this back").click()
    confirm(page, "Make 1 write")
    expect(page.get_by_role("button", name="Edit")).to_be_visible()
    expect(page.locator("pre.value")).to_have_text("right")
    expect(page.get_by_role("button", name="Bring this back")).to_have_count(0)


def test_the_first_txn_of_an_epoch_has_a_tree_before_it(browser: Browser, tmp_path: Path) -> None:
    zxids = (0x100000003, 0x200000001)
    sets = [f.body(zxid, f.SET_DATA, f.set_data("/app", b"v%d" % at, at)) for at, zxid in enumerate(zxids, 1)]
    snapshot = f.snapshot([*f.RESERVED, f.node("/app", b"v0", persisted=f.stat(0x100000002))])
    with files_page(f.place(tmp_path, {"snapshot.100000002": snapshot, "log.100000003": f.log(sets)})) as address:
        page = open_page(browser, f"{address}#/tree/app?tab=history-0x200000001")
        expect_change(page, "v1", "v2")
        page.get_by_role("link", name="See the tree before").click()
        expect(page.locator("pre.value")).to_have_text("v1")


def test_a_backup_without_history_offers_no_other_tree(
    browser: Browser, server: WebUiServer, client: KazooClient, tmp_path: Path
) -> None:
    client.create("/later")
    backup = tmp_path / "now.zkb"
    assert run_zkstore("backup", str(server.data_dir), str(backup)).returncode == 0
    with files_page(backup) as address:
        page = open_page(browser, f"{address}#/tree/app/database")
        expect(page.locator("#time")).to_have_text(re.compile(r"As of .*, \d\d:\d\d:\d\d.*no history"))
        expect(page.locator(".facts [data-at]")).to_have_count(3)
        expect(page.locator(".facts [href]")).to_have_count(0)
        page.get_by_role("tab", name="History").click()
        expect(page.locator(".compared pre")).to_contain_text("db1.example")
        expect(page.locator(".compared").get_by_role("link")).to_have_count(0)
