"""The page shows nothing as current that its server cannot confirm, and raises no false alarm."""

import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from kazoo.client import KazooClient
from playwright.sync_api import Browser, Page, Route, expect

from tests.access.proxies import PROXIES, nginx_with, running
from tests.authority import Authority
from tests.interop.ensemble import Ensemble as ProcessEnsemble
from tests.waiting import wait_until
from tests.web.browsers import HIDE, WebUiServer, open_page, record
from zkstore.client import connect_blocking
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.ensemble import Ensemble

pytestmark = pytest.mark.heavy

STALE = re.compile("is-stale")
SELECT = "getSelection().selectAllChildren(document.querySelector('main h1'))"


@pytest.fixture
def processes(tmp_path: Path) -> Iterator[ProcessEnsemble]:
    flags = ("--admin-enabled", "true", "--admin-port", "0", "--admin-znodes-need-login", "false")
    with ProcessEnsemble(tmp_path, *flags) as ensemble:
        for server in ensemble.servers.values():
            server.wait_until_ready()
        yield ensemble


@contextmanager
def network(home: Path, back: int) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Yield a relay to the port `back`, and its own port. While it is stopped, nothing passes, and nothing fails."""
    ((command, port),) = PROXIES["sidecar"](home, *free_ports(1), back)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(command) as relay:
        try:
            wait_until(listens)
            yield relay, port
        finally:
            relay.kill()


def link_of(data_dir: Path) -> str:
    return (data_dir / "owner-link").read_text().strip()


def beside(page: Page, place: str) -> Page:
    """Open another window of the same browser."""
    other = page.context.new_page()
    other.goto(f"{page.url.partition('#')[0]}#/{place}")
    return other


def expect_stale(page: Page, why: str, *hidden: str) -> None:
    expect(page.locator("#limits")).to_contain_text(why)
    expect(page.locator("body")).to_have_class(STALE)
    shown = page.locator("main").inner_text()
    assert [text for text in hidden if text in shown] == []
    assert page.locator(".dot.good:visible").count() == 0


def expect_current(page: Page, text: str) -> None:
    expect(page.locator("body")).not_to_have_class(STALE)
    expect(page.locator("main")).to_contain_text(text, use_inner_text=True)


def test_a_frozen_server_behind_a_proxy_with_tls_is_not_shown_as_serving(
    browser: Browser, processes: ProcessEnsemble, tmp_path: Path
) -> None:
    server = processes.servers[processes.followers()[0]]
    proxy = nginx_with("", Authority(tmp_path / "authority").server_file)
    with running(proxy, tmp_path / "proxy", urlsplit(link_of(server.data_dir)).port) as port:
        overview = open_page(browser, f"https://localhost:{port}/", is_owner=False)
        servers = open_page(browser, f"{link_of(server.data_dir)}#/servers")
        expect_current(overview, "Serving")
        expect_current(servers, "3 of 3 voters are in sync")
        server.send(signal.SIGSTOP)
        expect_stale(overview, "The server does not answer", "Serving", "leader", "may fail")
        expect_stale(servers, "The server does not answer", "in sync", "in step", "0 txns")
        server.send(signal.SIGCONT)
        expect_current(overview, "Serving")
        expect_current(servers, "3 of 3 voters are in sync")


def test_a_network_that_drops_all_packets_is_noticed(
    browser: Browser, processes: ProcessEnsemble, tmp_path: Path
) -> None:
    server = processes.servers[processes.leader()]
    link = urlsplit(link_of(server.data_dir))
    with connect_blocking(server.hosts) as client, network(tmp_path, link.port) as (relay, port):
        client.ensure_path("/lock")
        first = client.create("/lock/a__lock__", b"first", ephemeral=True, sequential=True)
        client.create("/lock/b__lock__", b"second", ephemeral=True, sequential=True)
        page = open_page(browser, link._replace(netloc=f"127.0.0.1:{port}", fragment="/recipes").geturl())
        expect_current(page, "holds or leads")
        relay.send_signal(signal.SIGSTOP)
        client.delete(first)
        expect_stale(page, "The server does not answer", "holds or leads", "waits")
        relay.send_signal(signal.SIGCONT)
        expect_current(page, "holds or leads")
        assert "first" not in page.locator("main").inner_text()


@pytest.mark.parametrize("read_only_mode", [False, True])
def test_without_a_quorum_no_session_has_ended_and_nobody_holds_a_lock(
    browser: Browser, tmp_path: Path, read_only_mode: bool
) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0, read_only_mode=read_only_mode) as ensemble:
        here, there = ensemble.followers()
        with connect_blocking(there.address, timeout_ms=40_000) as holder:
            holder.ensure_path("/lock")
            holder.create("/lock/a__lock__", ephemeral=True, sequential=True)
            sessions = open_page(browser, f"{link_of(here.data_dir)}#/sessions?tab={holder.session_id:#x}")
            locks, servers, overview = (beside(sessions, place) for place in ("recipes", "servers", "overview"))
            texts = {sessions: "owns 1 znode", locks: "holds or leads", servers: "in step", overview: "Serving"}
            for page, text in texts.items():
                expect_current(page, text)

            ensemble.partition([here])
            for page in (servers, overview):
                expect(page.get_by_role("region", name="Faults")).to_contain_text("no leader")
            for page in texts:
                wrong = ("has ended", "0 sessions", "holds or leads", "in step", "Serving", "Znodes\n0")
                expect_stale(page, "This server has no quorum", *wrong)
            if read_only_mode:
                expect(overview.get_by_text("Read-only", exact=True)).to_be_visible()
                expect(beside(sessions, "tree").get_by_role("treeitem", name="lock")).to_be_visible()
            else:
                assert "no leader" in sessions.request.get(sessions.url.replace("#/", "api/")).json()["error"]

            ensemble.heal()
            for page, text in texts.items():
                expect_current(page, text)


def test_a_selection_pauses_the_figures_but_not_the_death_of_the_leader(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", admin_port=0) as ensemble:
        page = open_page(browser, f"{link_of(ensemble.followers()[0].data_dir)}#/servers")
        expect_current(page, "3 of 3 voters are in sync")
        page.evaluate(SELECT)
        expect(page.locator(".pane")).to_have_attribute("data-held", re.compile("paused"))
        assert page.evaluate("String(getSelection())") == "Servers"
        ensemble.leader().crash()
        expect(page.locator(".members .faulty")).to_contain_text("missing")
        expect_current(page, "2 of 3")


def test_a_change_of_the_leader_raises_no_alarm(browser: Browser, tmp_path: Path) -> None:
    with Ensemble(3, tmp_path / "three", tick_ms=5000, admin_port=0, keep_connections=True) as ensemble:
        here = ensemble.followers()[0]
        page = open_page(browser, link_of(here.data_dir))
        expect(page.locator(".state")).to_have_text("follower")
        states = record(page, ".state span:last-child")
        ensemble.lead(here)
        expect(page.locator(".state")).to_have_text("leader")
        expect_current(page, f"leader: {here.server_id}")
        assert {each["text"] for each in states()} <= {"follower", "election", "updating", "leader"}
        for server in (*ensemble.followers(), here, *ensemble.followers()):
            ensemble.lead(server)
        phone = beside(page, "servers")
        phone.set_viewport_size({"width": 375, "height": 667})
        expect(phone.get_by_role("cell", name="leader", exact=True)).to_be_in_viewport()
        assert page.request.get(page.url.partition("#")[0] + "api/overview").json()["health"]["notes"] == []


def test_a_warning_about_the_ensemble_is_counted_in_its_verdict(browser: Browser, server: WebUiServer) -> None:
    def add_note(route: Route) -> None:
        overview = route.fetch().json()
        overview["health"]["notes"] = ["server 1 has lost its leader 4 times in 10 minutes"]
        route.fulfill(json=overview)

    page = open_page(browser, server.address)
    expect_current(page, "Serving")
    page.route("**/api/overview*", add_note)
    expect(page.locator(".warnings")).to_contain_text("4 times")
    expect(page.locator(".tile strong").first).to_have_text("1 warning")
    page.unroute_all(behavior="wait")


def test_a_server_whose_peers_are_frozen_speaks_of_no_election(browser: Browser, processes: ProcessEnsemble) -> None:
    here, *others = (processes.servers[each] for each in (*processes.followers(), processes.leader()))
    page = open_page(browser, link_of(here.data_dir))
    expect_current(page, "Serving")
    states = record(page, ".state span:last-child")
    with ExitStack() as stack:
        for server in others:
            server.send(signal.SIGSTOP)
            stack.callback(server.send, signal.SIGCONT)
        wait_until(lambda: page.request.get(page.url.partition("#")[0] + "api/server").json()["mode"] == "not serving")
        count = len(states())
        wait_until(lambda: len(states()) > count + 1)
        assert {each["text"] for each in states()} <= {"follower", "no quorum"}


def test_a_proxy_that_buffers_the_stream_delays_changes_and_raises_no_alarm(
    browser: Browser, server: WebUiServer, client: KazooClient, tmp_path: Path
) -> None:
    proxy = nginx_with("proxy_ignore_headers X-Accel-Buffering; gzip on; gzip_types *;")
    with running(proxy, tmp_path / "proxy", urlsplit(server.address).port) as port:
        page = open_page(browser, f"http://localhost:{port}/#/tree/app/database", is_owner=False)
        page.get_by_label("scheme").select_option("sasl")
        page.locator("dialog input[name=user]").fill("bob")
        page.locator("dialog input[name=password]").fill("secret")
        page.get_by_role("dialog").get_by_role("button", name="Log in", exact=True).click()
        expect(page.get_by_role("button", name="bob")).to_be_visible()
        states = record(page, ".state span:last-child")
        for number in range(4):
            with page.expect_response("**/api/poll"):
                client.set("/app/database", b"value %d" % number)
            expect_current(page, f"value {number}")
        assert {each["text"] for each in states()} == {"standalone"}


def test_a_tab_that_was_hidden_or_asleep_catches_up_without_an_alarm(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/sessions")
    expect(page.get_by_text("standalone")).to_be_visible()
    states = record(page, ".state span:last-child")
    page.evaluate(HIDE, True)
    expect(page.locator("body")).to_have_class(STALE)
    with connect_blocking(server.hosts) as other:
        page.evaluate(HIDE, False)
        expect(page.locator("body")).not_to_have_class(STALE)
        assert f"{other.session_id:#x}" in page.locator("main").inner_text()
    with page.expect_response("**/api/about"):
        page.evaluate("{ const { now } = Date; Date.now = () => now() + 3600_000; }")
    expect_current(page, "Sessions")
    assert {each["text"] for each in states()} == {"standalone", "updating"}


def test_a_view_whose_request_hangs_or_fails_is_labelled_and_its_server_is_not_blamed(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    client.create("/lock/a__lock__", ephemeral=True, sequence=True, makepath=True)
    overview = open_page(browser, server.address)
    locks = beside(overview, "recipes")
    views = {overview: (".pane", "Serving"), locks: (".uses", "holds or leads")}
    for page, (_, text) in views.items():
        expect_current(page, text)
    states = record(overview, ".state span:last-child")
    held = []
    overview.context.route(re.compile("/api/(overview|recipes)"), lambda route: held.append(route))
    client.set("/app", b"a txn, after which the locks are read again")
    for page, (part, text) in views.items():
        expect(page.locator(part)).to_have_attribute("data-held", "Not updated: The server is slow to answer")
        assert text not in page.locator("main").inner_text()
    assert {each["text"] for each in states()} == {"standalone"}

    for route in held.copy():
        route.fulfill(status=500, body="it broke")
    for page, (part, text) in views.items():
        expect(page.locator(part)).to_have_attribute("data-held", "Not updated: It broke")
        assert text not in page.locator("main").inner_text()
