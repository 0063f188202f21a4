"""History in the web UI: points in time, versions and undo."""

import json
import re
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl
from playwright.sync_api import Browser, Route, expect

from tests.interop.processes import run_zkstore
from tests.web.browsers import WebUiServer, confirm, open_page, record
from tests.web.files_page import files_page
from tools.harness.fake_apache import formats as f
from tools.harness.servers.under_test import CHECKOUT
from zkstore.web import assets

pytestmark = pytest.mark.heavy

ZONE = timezone(timedelta(hours=9))

DATABASE = {"host": "db1.example", "pool": {"max": 20}, "id": 12345678901234567890}


def test_the_last_hour_below_a_path_is_undone(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    then = client.exists("/app/database").czxid
    client.create("/elsewhere")
    client.set("/app/database", b"wrong")
    client.create("/app/wrong")
    page = open_page(browser, f"{server.address}#/changes/app?at={then:#x}")
    expect(page.locator(".event")).to_have_count(2)
    page.get_by_role("button", name="Undo all of this").click()
    expect(page.locator(".diff-line.old").first).to_contain_text("wrong")
    confirm(page, "Make 2 writes")
    assert json.loads(client.get("/app/database")[0]) == DATABASE
    assert client.get_children("/app") == ["database"]
    assert client.exists("/elsewhere")


def test_your_own_undo_is_announced_once(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.set("/app/database", b"wrong")
    page = open_page(browser, f"{server.address}#/tree/app/database?tab=history")
    expect(page.get_by_text("standalone")).to_be_visible()
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()
    client.create("/app/heard")  # Once this shows, the server has the page's subscriptions.
    expect(page.get_by_role("treeitem", name="heard")).to_be_visible()
    page.get_by_role("button", name="Undo this").click()
    marks, notes = record(page, ".tree-row.marked.data"), record(page, ".note")
    page.get_by_role("button", name="Make 1 write").click()
    assert marks()[0]["text"] == "database"
    # The newest one: the list goes on with the versions that earlier tests left at this path.
    expect(page.locator("button.version").first).to_contain_text("data version 2")
    assert [note["text"] for note in notes()] == ["Undone with 1 write"]


def test_your_own_undo_is_no_news_however_slowly_it_is_read(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.set("/app/database", b"wrong")
    page = open_page(browser, f"{server.address}#/tree/app/database?tab=history")
    expect(page.get_by_text("standalone")).to_be_visible()
    page.get_by_role("button", name="Undo this").click()
    notes, held = record(page, ".note"), []
    page.route("**/api/znode?*", lambda route: held.append(route))
    page.get_by_role("button", name="Make 1 write").click()
    notes()
    page.wait_for_timeout(3000)  # longer than the page expects its own write to be reported in
    page.route("**/api/znode?*", lambda route: route.continue_())
    for route in held:
        route.continue_()
    expect(page.locator("button.version").first).to_contain_text("data version 2")
    assert [note["text"] for note in notes()] == ["Undone with 1 write"]


def test_what_was_deleted_is_brought_back(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/tree/app")
    page.get_by_role("button", name="More").click()
    page.get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Delete 2 znodes").click()
    expect(page.get_by_role("treeitem", name="app")).to_have_count(0)
    page.get_by_role("link", name="Deleted").click()
    deleted = page.get_by_role("article").filter(has_text="/app with 1 znode below")
    deleted.get_by_role("button").first.click()
    confirm(page, "Make 2 writes")
    for _ in range(2):
        expect(deleted.first.get_by_role("link", name="exists again")).to_be_visible()
        expect(deleted.first.get_by_role("button")).to_have_count(0)
        page.reload()
    assert json.loads(client.get("/app/database")[0]) == DATABASE


def test_a_znode_that_was_recreated_with_another_value_does_not_pass_as_brought_back(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    for path, value in (("/same", b"precious"), ("/reset", b"default")):
        client.create(path, b"precious")
        client.delete(path)
        client.create(path, value)
    page = open_page(browser, f"{server.address}#/gone")
    # The rows are checked in turn, newest first.
    expect(page.get_by_role("article").filter(has_text="/same")).to_contain_text("exists again")
    page.get_by_role("article").filter(has_text="/reset").get_by_role("button", name="Compare").click()
    expect(page.get_by_role("dialog")).to_contain_text("/reset: it has another value now")


@pytest.mark.parametrize(("answer", "scheme"), [("Keep it closed", "digest"), ("Use the old ACLs", "world")])
def test_bring_back_asks_before_it_opens_what_was_closed_since(
    browser: Browser, server: WebUiServer, client: KazooClient, answer: str, scheme: str
) -> None:
    top = f"/closed-{scheme}"
    client.add_auth("digest", "ops:pw")
    client.create(f"{top}/old", b"secret", makepath=True)
    client.delete(f"{top}/old")
    client.set_acls(top, [make_digest_acl("ops", "pw", all=True)])
    page = open_page(browser, f"{server.address}#/gone{top}")
    page.get_by_role("button", name="Bring back").click()
    expect(page.get_by_role("radiogroup")).to_contain_text(f"everybody could then read {top}/old")
    page.get_by_role("button", name="Make 1 write").click()
    expect(page.get_by_text("First make the choice")).to_be_visible()
    assert not client.exists(f"{top}/old")

    page.get_by_label(answer).check()
    expect(page.locator(".preview")).to_have_attribute("aria-busy", "false")
    expect(page.get_by_role("region", name="Access")).to_contain_text(scheme)
    confirm(page, "Make 1 write")
    assert [entry.id.scheme for entry in client.get_acls(f"{top}/old")[0]] == [scheme]
    client.delete(top, recursive=True)


def test_a_super_user_sees_the_history_of_a_znode_that_is_gone(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    for life in (b"first life", b"second life"):
        client.create("/lives", life)
        client.delete("/lives")
    page = open_page(browser, f"{server.address}#/tree/lives")
    page.get_by_role("link", name="See its history").click()
    expect(page.locator(".version.deleted")).to_have_count(2)
    page.get_by_role("button", name="created").last.click()
    expect(page.locator(".compared")).to_contain_text("first life")


def test_a_deletion_is_brought_back_and_finished_jobs_are_folded_away(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/shop/config/db", b"production", makepath=True)
    job = client.create("/shop/jobs/job-", sequence=True, makepath=True)
    client.delete(job)
    client.delete("/shop/config", recursive=True)
    client.ensure_path("/shop/config/db")
    page = open_page(browser, f"{server.address}#/gone/shop")
    rows = page.get_by_role("article")
    expect(rows.first).to_contain_text("/shop/config with 1 znode below; 2 znodes recreated since")
    expect(rows.last).to_contain_text(f"/shop/jobs lost 1 znode in 1 routine deletion: {job}")
    page.get_by_role("button", name="List them").click()
    expect(rows).to_have_count(1)
    expect(rows).to_contain_text(f"{job}; routine")
    page.go_back()
    expect(rows).to_have_count(2)
    page.get_by_role("button", name="Bring back").first.click()
    confirm(page, "Make 1 write")
    assert (client.get("/shop/config/db")[0], client.exists(job)) == (b"production", None)


def test_a_folded_row_of_an_older_batch_lists_that_batch(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    old = client.create("/batches/job-", sequence=True, makepath=True)
    client.delete(old)
    new, stat = client.create("/batches/job-", sequence=True, include_data=True)
    client.delete(new)
    page = open_page(browser, server.address)

    # A real batch has 200,000 txns, so the newest one is cut short here.
    def cut(route: Route) -> None:
        found = route.fetch().json()
        route.fulfill(json=found | {"folded": [], "folded_count": 0, "is_all": False, "before": hex(stat.czxid)})

    page.route("**/api/gone?*", cut, times=1)
    page.goto(f"{server.address}#/gone/batches")
    page.get_by_role("button", name="Look further back").click()
    page.get_by_role("button", name="List them").click()
    rows = page.get_by_role("article")
    expect(rows).to_contain_text(f"{old}; routine")
    page.get_by_role("link", name="Show newer deletions").click()
    expect(page.get_by_role("link", name=new)).to_be_visible()


def test_the_slider_leads_back_and_to_now_again(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.create("/later")
    page = open_page(browser, f"{server.address}#/tree/app/database?at={hex(client.exists('/app/database').czxid)}")
    expect(page.locator("body")).to_have_class("is-past")
    expect(page.get_by_role("treeitem", name="later")).to_have_count(0)
    expect(page.get_by_role("button", name="Edit")).to_have_count(0)
    page.get_by_role("button", name="Back to now").click()
    expect(page.get_by_role("treeitem", name="later")).to_be_visible()
    page.get_by_role("slider").press("Home")
    expect(page.get_by_text("As of")).to_be_visible()


def test_times_are_parsed_as_people_write_them_in_their_own_zone(browser: Browser) -> None:
    page = browser.new_context(timezone_id="Asia/Tokyo").new_page()
    now = datetime(2026, 3, 5, 12, 0, tzinfo=ZONE)
    dates = {
        "2h ago": now - timedelta(hours=2),
        "1 hour": now - timedelta(hours=1),
        "-1.5h": now - timedelta(minutes=90),
        "2 days, 3 minutes ago": now - timedelta(days=2, minutes=3),
        "9:30": now.replace(hour=9, minute=30),
        "Yesterday 14:30": now.replace(day=4, hour=14, minute=30),
        "yesterday": now.replace(day=4, hour=0),
        "2026-03-01": now.replace(day=1, hour=0),
        "2026-03-01 08:00": now.replace(day=1, hour=8),
        "2026-03-01T08:00Z": now.replace(day=1, hour=17),
        "2026-03-01 08:00:00+00:00": now.replace(day=1, hour=17, microsecond=999_000),
        "1 Mar 08:00:01": now.replace(day=1, hour=8, second=1, microsecond=999_000),
        "28 Dec 2025, 08:00:01.250": now.replace(year=2025, month=12, day=28, hour=8, second=1, microsecond=250_000),
    }
    wanted = {text: f"@{round(date.timestamp() * 1000)}" for text, date in dates.items()}
    wanted |= {"now": "", "42": "42", "0x2A": "0x2A", "3 moons": "3 moons", "banana 5": "banana 5", "": ""}
    wanted |= {"14:30": "14:30 is in the future"}
    script = f"""([texts, now]) => {{{assets.script("parse_time")}
      const read = (text) => {{
        try {{ return $parse_time.momentOf(text, now); }} catch (error) {{ return error.message; }}
      }};
      return Object.fromEntries(texts.map((text) => [text, read(text)]));
    }}"""
    assert page.evaluate(script, [list(wanted), round(now.timestamp() * 1000)]) == wanted


def test_a_time_that_cannot_be_shown_leaves_the_page_where_it_is(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree/app", width=360)
    exact = page.get_by_label("Go to a time or zxid")
    for text, words in (("banana", "'banana' is not a time"), ("0xffffff", "there is no 0xffffff yet")):
        exact.fill(text)
        exact.press("Enter")
        expect(page.get_by_text(words)).to_be_visible()
        expect(page.get_by_text("Now", exact=True)).to_be_visible()
        expect(page).to_have_url(f"{server.address}#/tree/app")
    exact.fill("3 weeks ago")
    exact.press("Enter")
    expect(page.get_by_text("History begins at")).to_be_visible()
    expect(page).to_have_url(re.compile(r"at=%40\d+$"))
    expect(exact).to_have_value("")
    page.keyboard.press("Escape")
    expect(page).to_have_url(f"{server.address}#/tree/app")


def test_one_znode_differs_and_two_differ(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_page(browser, f"{server.address}#/changes/app?at={hex(client.exists('/app/database').czxid)}")
    for name, words in (("one", "1 znode differs from"), ("two", "2 znodes differ from")):
        client.create(f"/app/{name}")
        page.reload()
        expect(page.get_by_text(words)).to_be_visible()


def test_what_is_open_stays_open_over_a_time_when_it_was_not_there(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/tree")
    expect(page.get_by_text("standalone")).to_be_visible()  # The first rows are there before the page's script is.
    page.get_by_role("treeitem", name="app").dblclick()
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()
    page.get_by_label("Go to a time or zxid").fill("0x0")
    page.get_by_label("Go to a time or zxid").press("Enter")
    expect(page.get_by_role("treeitem", name="app")).to_have_count(0)
    page.get_by_role("button", name="Back to now").click()
    expect(page.get_by_role("treeitem", name="database")).to_be_visible()


def test_a_backup_is_shown_with_nothing_running(
    browser: Browser, server: WebUiServer, client: KazooClient, tmp_path: Path
) -> None:
    backup = tmp_path / "all.zkb"
    assert run_zkstore("backup", str(server.data_dir), str(backup), "--history").returncode == 0
    with files_page(backup) as address:
        page = open_page(browser, f"{address}#/tree/app/database")
        expect(page.locator("pre.value")).to_contain_text("db1.example")
        expect(page.get_by_role("button", name="Edit")).to_have_count(0)
        page.get_by_role("tab", name="History").click()
        expect(page.get_by_role("button", name="created").first).to_be_visible()
        page.get_by_label("Moment").fill("0")
        expect(page.get_by_text("As of")).to_be_visible()


def test_the_page_warns_of_a_torn_log_and_of_a_fuzzy_past_tree(browser: Browser, tmp_path: Path) -> None:
    sets = [f.body(zxid, f.SET_DATA, f.set_data("/app", b"v%d" % zxid, zxid)) for zxid in (3, 4, 5, 6)]
    fuzzy = f.snapshot([*f.RESERVED, f.node("/app", b"v4", persisted=f.stat(4))])
    with files_page(f.place(tmp_path, {"snapshot.2": fuzzy, "log.3": f.log(sets, padding=0)[:-5]})) as address:
        page = open_page(browser, f"{address}#/tree/app")
        expect(page.locator("pre.value")).to_contain_text("v5")
        expect(page.locator("#limits")).to_contain_text("log.3 is cut short")
        page.goto(f"{page.url}?at=0x2")
        expect(page.locator("#limits")).to_contain_text("snapshot.2 is fuzzy")


def test_the_page_on_files_names_them_and_shows_their_summary_writers_and_sessions(browser: Browser) -> None:
    with files_page(CHECKOUT / "data/samples/apache-3.8.0/plain/data") as address:
        page = open_page(browser, address)
        expect(page.locator("#top .state")).to_have_text("plain/data at 0x53")
        expect(page.get_by_text("27 znodes")).to_be_visible()
        expect(page.get_by_label("Where").get_by_role("row").nth(1)).to_contain_text("/gone-*")
        expect(page.get_by_label("Who wrote most").get_by_role("row").nth(1)).to_contain_text("0x")
        page.get_by_role("link", name="Sessions", exact=True).click()
        expect(page.get_by_label("Open", exact=True).get_by_role("row")).to_have_count(2)
        page.get_by_label("Ended").get_by_role("link").first.click()
        expect(page.get_by_text("ephemeral").first).to_be_visible()


def test_an_undo_names_each_znode_in_full_however_long_its_path(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create(f"/app/{'long' * 50}")
    page = open_page(browser, f"{server.address}#/changes", width=360)
    page.get_by_role("button", name="Undo this").first.click()
    steps = page.locator("dialog .steps")
    expect(steps.get_by_text("longlong")).to_be_visible()
    assert steps.evaluate("steps => steps.scrollWidth <= steps.clientWidth")
