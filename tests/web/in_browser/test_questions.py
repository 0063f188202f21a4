"""The page answers everyday questions, and its dialogs go on after somebody else's change."""

import re
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl
from playwright.sync_api import Browser, Route, expect

from tests.web.browsers import WebUiServer, confirm, open_page
from tests.web.files_page import files_page
from zkstore.client import connect_blocking
from zkstore.testing.servers import Ensemble, Server

pytestmark = pytest.mark.heavy

REFUSE = """fetch("/api/refuse", {
  method: "POST",
  headers: { "Content-Type": "application/json", "X-Zkstore-Page": "1" },
  body: JSON.stringify({ target: "192.0.2.7" }),
})"""


def test_the_last_snapshot_and_the_largest_znodes_are_shown_also_offline(browser: Browser, tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    with Server(data_dir, admin_port=0, snapshot_interval=1) as server, connect_blocking(server.address) as client:
        first_zxid = client.create_with_stat("/small", b"x")[1].czxid
        client.create("/<b>large", b"x" * 5000)
        page = open_page(browser, (data_dir / "owner-link").read_text().strip())
        expect(page.get_by_text(re.compile("last snapshot (just now|.* ago)"))).to_be_visible()
        page.get_by_role("button", name="Find the largest").click()
        expect(page.get_by_label("Largest znodes").get_by_role("row").nth(1)).to_have_text("/<b>large4.9 KB")
        page.get_by_role("link", name="Servers", exact=True).click()
        expect(page.locator(".facts")).to_contain_text(re.compile(r"Last snapshot.*, of zxid 0x"))
        page.close()

    with files_page(data_dir) as address:
        page = open_page(browser, address)
        expect(page.get_by_label("Snapshots").get_by_role("row").nth(1)).to_contain_text(re.compile(r"\d\d:\d\d:\d\d"))
        expect(page.get_by_text("End of the files")).to_be_visible()
        page.get_by_label("Largest znodes").get_by_role("link").first.click()
        expect(page.get_by_role("heading", name="<b>large")).to_be_visible()

        stranger = open_page(browser, address.partition("?")[0])
        expect(stranger.get_by_role("heading", name="This address lacks its token")).to_be_visible()
        expect(stranger.get_by_text("Log in")).to_have_count(0)

    with files_page(data_dir, "--at", hex(first_zxid)) as address:
        page = open_page(browser, address)
        expect(page.locator("#top .state")).to_contain_text(f"at {first_zxid:#x}")
        expect(page.locator("#time")).to_contain_text("As of")
        expect(page.get_by_label("Largest znodes").get_by_role("link")).to_have_text(["/small"])


def test_each_contender_is_found_with_its_address_and_server(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        here, there = ensemble.followers()
        with (
            connect_blocking(there.address, auth=[("digest", b"bob:secret")]) as holder,
            connect_blocking(here.address) as waiter,
        ):
            holder.ensure_path("/lock")
            held = holder.create("/lock/a__lock__", b"holder", ephemeral=True, sequential=True)
            for number in range(7):
                waiter.create("/lock/b__lock__", b"waiter-%d" % number, ephemeral=True, sequential=True)
            page = open_page(browser, f"{(here.data_dir / 'owner-link').read_text().strip()}#/tree/zookeeper")
            page.get_by_role("link", name="Locks").click()
            rows = page.locator(".use tbody tr")
            expect(rows.first).to_contain_text(re.compile(rf"from 127\.0\.0\.1:\d+, on server {there.server_id}"))
            expect(rows.last).to_contain_text(f"on server {here.server_id}")
            expect(page.get_by_role("link", name="and 3 more")).to_have_attribute("href", "#/tree/lock")
            address = re.findall(r"127\.0\.0\.1:\d+", rows.first.inner_text())[0]
            for text, name in (("WAITER-6", "waiter-6"), (address, "holder")):
                page.get_by_role("searchbox", name="Filter").fill(text)
                expect(rows).to_have_text([re.compile(name)])

            page.get_by_role("link", name=f"{holder.session_id:#x}").click()
            page.locator(".selected").get_by_role("button", name="End").click()
            expect(page.get_by_role("dialog")).to_contain_text(f"digest:bob at {address}")
            expect(page.get_by_role("dialog")).to_contain_text(held)


def test_sessions_stay_in_their_rows_under_the_pointer(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    with connect_blocking(server.hosts) as leaver:
        page = open_page(browser, f"{server.address}#/sessions")
        row = page.get_by_role("row", name=f"{leaver.session_id:#x}")
        row.get_by_role("link").hover()
        before = page.locator(".sessions .zxid").all_inner_texts()
    with connect_blocking(server.hosts) as busy:
        for _ in range(200):
            busy.get("/app")
        expect(row).to_contain_text("no longer listed")
        expect(page.locator(".sessions .zxid").last).to_have_text(f"{busy.session_id:#x}")
        assert page.locator(".sessions .zxid").all_inner_texts()[:-1] == before
        page.get_by_role("heading", name="Sessions").hover()
        expect(row).to_have_count(0)


def test_a_znode_that_keeps_changing_is_deleted(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app/database")
    expect(page.get_by_text("standalone")).to_be_visible()
    page.get_by_role("button", name="More").click()
    client.set("/app/database", b"one")
    expect(page.get_by_text("database has changed")).to_be_visible()
    page.get_by_role("button", name="Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("1 write")
    client.set("/app/database", b"two")
    confirm(page, "Delete")
    assert client.exists("/app/database") is None


@pytest.mark.parametrize("with_subtree", [False, True])
def test_an_acl_is_saved_after_somebody_elses_change_has_been_shown(
    browser: Browser, server: WebUiServer, client: KazooClient, with_subtree: bool
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=access")
    page.get_by_role("button", name="Change").click()
    page.get_by_role("checkbox", name="write").uncheck()
    page.get_by_role("checkbox", name="Apply to all").set_checked(with_subtree)
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Keep editing").click()
    client.set_acls("/app", [make_acl("world", "anyone", all=True), make_acl("ip", "10.1.2.3", read=True)])
    page.get_by_role("button", name="Save").click()
    if not with_subtree:
        expect(page.locator(".sides .box")).to_contain_text("ip:10.1.2.3: read")
        expect(page.get_by_role("checkbox", name="write")).not_to_be_checked()
        page.get_by_role("button", name="Save").click()
    review = page.locator("dialog").nth(1)
    expect(review.locator(".diff-line.old", has_text="10.1.2.3")).to_be_visible()
    review.get_by_role("button", name="Change the ACLs" if with_subtree else "Save").click()
    expect(page.locator("dialog")).to_have_count(0)
    assert [each.perms for each in client.get_acls("/app")[0]] == [29]


def test_a_save_whose_reply_was_lost_is_nobody_elses(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    def lose_reply(route: Route) -> None:
        route.fetch()
        route.abort()

    page = open_page(browser, f"{server.address}#/tree/app/database")
    page.route("**/api/set", lose_reply, times=1)
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Data", exact=True).fill("{}")
    page.get_by_role("button", name="Show the difference").click()
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("The server does not answer")).to_be_visible()
    confirm(page, "Save")
    assert client.get("/app/database")[1].version == 1


def test_searches_and_filters_say_what_they_have_found(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    zxid = client.create("/app/pointer", b"/var/lib/old", include_data=True)[1].czxid
    client.set("/app/pointer", b"/var/lib/new")
    page = open_page(browser, f"{server.address}#/tree?at={zxid:#x}")
    search = page.get_by_role("searchbox", name="Search")
    search.fill("lib/old")
    expect(page.locator(".hit")).to_have_count(1)
    page.get_by_role("button", name="Back to now").click()
    expect(page.locator(".hit")).to_have_count(0)
    search.fill("/var/lib/new")
    search.press("Enter")
    expect(page.get_by_role("heading", name="pointer")).to_be_visible()
    for place, words in (("changes", "None of the listed changes matches"), ("tree/app?tab=children", "No child")):
        page.goto(f"{server.address}#/{place}")
        page.get_by_role("searchbox", name="Filter the changes" if place == "changes" else "by name").fill("nowhere")
        expect(page.get_by_text(words)).to_be_visible()


def test_a_user_who_may_read_a_znode_is_not_told_that_its_password_is_wrong(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app?tab=history", is_owner=False)
    page.get_by_role("button", name="Log in").first.click()
    page.locator("dialog input[name=user]").fill("alice")
    page.locator("dialog input[name=password]").fill("secret")
    page.get_by_role("dialog").get_by_role("button", name="Log in", exact=True).click()
    expect(page.get_by_text("Your login as digest:alice is not one of them")).to_be_visible()


def test_a_new_server_labels_its_past_and_names_who_wrote(browser: Browser, tmp_path: Path) -> None:
    with Server(tmp_path / "data", admin_port=0) as server:
        link = (server.data_dir / "owner-link").read_text().strip()
        page = open_page(browser, f"{link}#/tree/first?tab=history")
        anonymous = open_page(browser, f"{link.partition('?')[0]}#/tree", is_owner=False)
        anonymous.get_by_role("button", name="New").click()
        anonymous.get_by_role("textbox", name="Name").fill("first")
        confirm(anonymous, "Create")
        expect(page.locator(".version")).to_contain_text("from the HTTP port")
        page.get_by_role("link", name="See the tree then").click()
        expect(page.get_by_role("button", name="Back to now")).to_be_visible()
        expect(page.locator("#time")).to_contain_text("As of")

        page.evaluate(REFUSE)
        page.get_by_role("link", name="Overview").click()
        expect(page.locator(".warnings code").first).to_contain_text("zkstore")
