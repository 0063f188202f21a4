"""Deploys in the web UI: the table of hosts, and their entries in Changes."""

import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Page, Route, expect

from tests.client.recipes import offering
from tests.waiting import wait_until
from tests.web.browsers import WebUiServer, confirm, open_page
from tests.web.pushers import write
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import Report

pytestmark = pytest.mark.heavy

MARKUP = "<img src=x onerror=alert(1)>"
SELECTED = "getSelection().toString()"
HAS_READ_HISTORY = "performance.getEntriesByType('resource').some((each) => each.name.includes('/api/deploys'))"


def report(client: KazooClient, host: str = "web1", problem: str = "") -> None:
    """Report that a host has tried the newest state."""
    path, zxid = "/hosts/member_1", max(client.exists(each).mzxid for each in ("/shop", "/shop/a"))
    data = Report("/shop", zxid, problem, host, "one", session_id=client.client_id[0], runs=PushedVersion("v1"))
    if not client.exists(path):
        client.create(path, ephemeral=True, makepath=True)
    client.set(path, data.encode())


@pytest.fixture(autouse=True)
def pushed(server: WebUiServer, client: KazooClient) -> None:
    write(server, offering.push, "/shop", {"a": b"1"}, "v1")
    report(client)


def open_hosts(
    browser: Browser, server: WebUiServer, path: str = "/shop", width: int = 1280, is_owner: bool = False
) -> Page:
    page = open_page(browser, f"{server.address}#/tree{path}", width=width, is_owner=is_owner)
    expect(page.locator(".hosts td")).to_have_text(["web1", "/shop", "current", "v1", ""])
    return page


@pytest.mark.parametrize("path", ["/shop", "/shop/a"])
def test_an_edit_is_seen_to_arrive(browser: Browser, server: WebUiServer, client: KazooClient, path: str) -> None:
    page = open_hosts(browser, server, path, is_owner=True)
    client.set("/shop/a", b"2")
    expect(page.locator(".hosts .tag")).to_have_text("behind")
    report(client)
    expect(page.locator(".hosts .tag")).to_have_text("current")
    client.delete("/hosts/member_1")
    expect(page.locator(".hosts h2")).to_have_text("Hosts 0 of 1 host in /hosts")
    expect(page.locator(".hosts .tag")).to_have_text("missing")


def test_a_hosts_texts_stay_text_and_fit_a_phone(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_hosts(browser, server, width=375)
    report(client, MARKUP, f"{MARKUP}\u202e{'x' * 200}")
    expect(page.locator(".hosts td")).to_contain_text([MARKUP, "failed", f"{MARKUP}\\u202ex"])
    assert page.locator(".hosts .scrolled").evaluate("each => each.scrollWidth <= each.clientWidth")


def test_other_znodes_show_and_ask_nothing(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_hosts(browser, server)
    page.get_by_role("treeitem", name="app").click()
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    for value in ("one", "two"):
        client.set("/app", value.encode())
        expect(page.locator(".value")).to_have_text(value)
    expect(page.locator(".hosts")).to_be_hidden()
    assert not [url for url in asked if "/api/hosts" in url]


def test_focus_and_selection_outlast_a_push(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_hosts(browser, server)
    link = page.locator(".hosts").get_by_role("link", name="/shop")
    link.focus()
    write(server, offering.push, "/shop", {"a": b"2"}, "v2")
    report(client)
    expect(page.locator(".value")).to_contain_text("v2")
    expect(page.locator(".hosts td")).to_contain_text(["current", "v2"])
    expect(link).to_be_focused()

    page.locator(".hosts td").first.select_text()
    report(client, "renamed")
    expect(page.locator(".hosts")).to_have_attribute("data-held", "The figures are paused while text is selected")
    assert page.evaluate(SELECTED) == "web1"
    page.evaluate("getSelection().removeAllRanges()")
    expect(page.locator(".hosts td").first).to_have_text("renamed")


def test_rows_that_cannot_be_updated_are_not_current(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_hosts(browser, server)
    page.route("**/api/hosts?*", lambda route: route.abort())
    report(client)
    expect(page.locator(".hosts.is-stale")).to_be_visible()
    expect(page.locator(".hosts").get_by_text("current")).to_be_hidden()
    page.unroute("**/api/hosts?*")
    expect(page.locator(".hosts").get_by_text("current")).to_be_visible()


def test_a_deploy_is_one_entry_and_is_undone_after_a_failed_trial(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/hosts/trials")
    page = open_page(browser, f"{server.address}#/changes")
    newest = page.locator(".event").first
    expect(newest).to_contain_text("/hosts/trials")
    write(server, offering.push, "/shop", {"a": b"2"}, MARKUP)
    write(server, offering.offer, {"/shop/a": b"bad"})
    report(client)
    expect(newest).to_contain_text("Push stopped")
    expect(newest.get_by_role("button")).to_have_count(0)
    deploy = page.locator(".event").nth(1)
    expect(deploy).to_contain_text(f"Deploy {MARKUP}")
    page.get_by_role("link", name="Show trials and reports").click()
    expect(newest).to_contain_text("/hosts/member_1")
    page.get_by_role("link", name="Hide trials and reports").click()
    expect(deploy).to_contain_text(f"Deploy {MARKUP}")
    deploy.get_by_role("button", name="Undo this").click()
    confirm(page, "Make 2 writes")
    assert client.get("/shop/a")[0] == b"1"


def test_other_writes_do_not_make_an_open_page_read_the_history(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_hosts(browser, server, is_owner=True)
    wait_until(lambda: page.evaluate(HAS_READ_HISTORY))
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    for host in ("web2", "web3"):
        report(client, host)
        expect(page.locator(".hosts td").first).to_have_text(host)
    assert not [url for url in asked if "/api/deploys" in url]


def test_the_table_does_not_wait_for_a_slow_history(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    page = open_hosts(browser, server, is_owner=True)
    client.delete("/hosts/member_1")
    expect(page.locator(".hosts .tag")).to_have_text("missing")
    held: list[Route] = []
    page.route("**/api/deploys?*", lambda route: held.append(route))
    for host in ("web1", "web2"):
        report(client, host)
        expect(page.locator(".hosts td")).to_have_text([host, "/shop", "current", "v1", ""])
    client.delete("/hosts/member_1")
    expect(page.locator(".hosts h2")).to_have_text("Hosts 0 of 1 host in /hosts")
    assert len(held) == 1
    page.unroute("**/api/deploys?*")  # This lets the held request go on.
    expect(page.locator(".hosts .tag").first).to_have_text("missing")


def test_a_history_that_is_unavailable_is_asked_again(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_hosts(browser, server, is_owner=True)
    page.route("**/api/deploys?*", lambda route: route.fulfill(status=503, json={"error": "it is busy"}))
    client.delete("/hosts/member_1")
    expect(page.locator(".hosts")).to_contain_text("missing hosts cannot be shown")
    page.unroute("**/api/deploys?*")
    expect(page.locator(".hosts .tag")).to_have_text("missing")


def test_a_real_fleet_shows_its_stopped_push_and_its_missing_hosts(
    browser: Browser, server: WebUiServer, tmp_path: Path
) -> None:
    zkstore = [sys.executable, "-m", "zkstore"]
    options = ["--server", server.hosts, "--report", "/fleet"]
    (tmp_path / "config").mkdir()

    def push(text: str, label: str, *flags: str) -> int:
        (tmp_path / "config/site").write_text(text)
        words = ["push", tmp_path / "config", "/site", "--apply", "--label", label, *options, *flags]
        return subprocess.run([*zkstore, *words], check=False).returncode

    assert push("good", "v1", "--wait", "0") == 0
    with ExitStack() as stack:
        followers = []
        for name in ("one", "two"):
            words = [
                "follow",
                "/site",
                tmp_path / name,
                "--pause",
                "0",
                "--health",
                f"grep -q good {tmp_path}/{name}/site",
            ]
            followers.append(stack.enter_context(subprocess.Popen([*zkstore, *words, *options])))
            stack.callback(followers[-1].terminate)
        assert push("good too", "v2", "--wait", "2") == 0
        page = open_page(browser, f"{server.address}#/tree/site")
        expect(page.locator(".hosts .tag")).to_have_text(["current", "current"])
        expect(page.locator(".hosts .warned")).to_have_count(0)

        assert push("bad", MARKUP, "--wait", "2") == 1
        entry = re.compile(rf"Push {re.escape(MARKUP)} stopped\. Nothing was written to /site\..*/(one|two): .*health")
        expect(page.locator(".stopped")).to_have_text(entry)
        followers[1].terminate()
        expect(page.locator(".hosts h2 .warned")).to_have_text("1 of 2 hosts")
        expect(page.locator(".hosts tbody tr").first).to_have_text(re.compile(r"/two.*missing since \d"))
        of_file = open_page(browser, f"{server.address}#/tree/site/site")
        expect(of_file.locator(".hosts h2 .warned")).to_have_text("1 of 2 hosts")
        expect(of_file.locator(".hosts .tag")).to_have_text(["missing", "current"])

        assert push("good again", "v3", "--timeout", "1s") == 1  # It stops for the missing host, before its trial.
        expect(page.locator(".stopped")).to_have_count(0)
    expect(page.locator(".hosts h2 .warned")).to_have_text("0 of 2 hosts")
    expect(page.locator(".hosts .tag")).to_have_text(["missing", "missing"])

    page.goto(f"{server.address}#/changes/site")
    expect(page.locator(".event")).to_have_text([entry, re.compile("Deploy v2"), re.compile("Deploy v1")])


def test_an_interrupted_push_blames_no_host_and_is_outdated_by_the_next(
    browser: Browser, server: WebUiServer, tmp_path: Path
) -> None:
    options = ["--server", server.hosts, "--report", "/fleet"]
    file, trying = tmp_path / "config/site", tmp_path / "trying"
    file.parent.mkdir()
    file.write_text("quick")
    push = [sys.executable, "-m", "zkstore", "push", file.parent, "/site", "--apply", *options]
    subprocess.run([*push, "--wait", "0"], check=True)
    health = f"while grep -q slow {tmp_path}/one/site; do touch {trying}; sleep 0.1; done"
    follow = [sys.executable, "-m", "zkstore", "follow", "/site", tmp_path / "one", "--pause", "0", "--health", health]
    with ExitStack() as stack:
        stack.callback(stack.enter_context(subprocess.Popen([*follow, *options])).terminate)
        page = open_page(browser, f"{server.address}#/tree/site")
        expect(page.locator(".hosts .tag")).to_have_text("current")
        file.write_text("slow")
        with subprocess.Popen([*push, "--label", "v2", "--wait", "1"]) as pusher:
            wait_until(trying.exists)
            pusher.send_signal(signal.SIGTERM)
        expect(page.locator(".stopped")).to_contain_text("No host has reported a failure. The push was interrupted")
        expect(page.locator(".stopped")).not_to_contain_text("not answered")
        file.write_text("quick")
        subprocess.run(push, check=True)  # It has nothing to write.
        expect(page.locator(".stopped")).to_have_count(0)
