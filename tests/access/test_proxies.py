"""A real proxy or tunnel gives its callers no extra rights, and probes and the web UI work through it."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.access.callers import PASSWORDS, Caller, Target
from tests.access.cases import CASES, CLIENT, HTTP, surprises
from tests.access.proxies import NAME, PROXIES, TUNNELS, running
from tests.waiting import DEADLINE_MS
from tests.web.browsers import WebUiServer, chromium, open_page
from zkstore import manual

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

OVER_HTTP = [case for case in CASES if case.port == HTTP]
FOR_CURL_ALONE = [case for case in OVER_HTTP if "local" in case.may and "stranger" not in case.may]
TELLING = [name for name in PROXIES if name.endswith("-of-the-manual")]


def with_long(names: Iterable[str], *repeating: str) -> list[object]:
    """Return these proxies as test parameters. Those in `repeating` add little, and are marked `long`."""
    return [pytest.param(name, marks=[pytest.mark.long] * (name in repeating)) for name in names]


@pytest.mark.parametrize("proxy", with_long(PROXIES, "haproxy", "haproxy-tcp"))
def test_a_proxy_gives_its_callers_no_rights(target: Target, proxy: str, tmp_path: Path) -> None:
    target.set_root(is_open=False)
    with running(proxy, tmp_path / "proxy", target.http_port) as port:
        for caller, cases in (
            (Caller("stranger", target, port, target.port, headers={"Host": "localhost"}), OVER_HTTP),
            (Caller("stranger", target, port, target.port, uses_curl=True), FOR_CURL_ALONE),
            (Caller("guest", target, port, target.port, headers={"Host": NAME}).introduced(), OVER_HTTP),
        ):
            assert cases
            assert surprises(caller, cases, is_root_open=False) == []
            assert caller.post("/api/login", {"scheme": "owner"}).status == 403
        for path in ("/livez", "/readyz", "/ready", "/metrics"):
            assert Caller("stranger", target, port, 0, headers={"Host": "any.example"}).ask(path).status == 200
        if proxy in TELLING or proxy in TUNNELS:
            owner = Caller("owner", target, port, target.port).introduced()
            assert owner.ask("/api/data?path=/closed").status == (200 if proxy in TUNNELS else 403)


@pytest.mark.parametrize("proxy", TUNNELS)
def test_a_tunnel_to_the_client_port_gives_no_extra_rights(target: Target, proxy: str, tmp_path: Path) -> None:
    cases = [case for case in CASES if case.port == CLIENT and case.needs in ("", "our leader")]
    with running(proxy, tmp_path / "proxy", target.port) as port:
        assert surprises(Caller("stranger", target, 0, port), cases, is_root_open=False) == []


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium(f"--host-resolver-rules=MAP {NAME} 127.0.0.1", "--no-proxy-server") as found:
        expect.set_options(timeout=DEADLINE_MS)
        yield found


@pytest.mark.parametrize("proxy", with_long(["nginx", "haproxy", *TELLING], "haproxy"))
def test_the_web_ui_works_behind_a_proxy(browser: Browser, target: Target, proxy: str, tmp_path: Path) -> None:
    target.set_root(is_open=False)
    with running(proxy, tmp_path / "proxy", target.http_port) as port:
        page = open_page(browser, f"http://{NAME}:{port}/#/tree/open")
        expect(page.locator("pre.value")).to_contain_text("kept in /open")
        expect(page.get_by_text("standalone")).to_be_visible()
        target.arrange(lambda client: client.set("/open", f"kept in /open, seen through {proxy}".encode()))
        expect(page.locator("pre.value")).to_contain_text(f"seen through {proxy}")

        page.get_by_role("button", name="Log in").first.click()
        user, _, password = PASSWORDS["user"].partition(":")
        page.locator("dialog input[name=user]").fill(user)
        page.locator("dialog input[name=password]").fill(password)
        page.locator("dialog").get_by_role("button", name="Log in", exact=True).click()
        expect(page.get_by_role("button", name=user)).to_be_visible()

        page.get_by_title("/closed", exact=True).click()
        expect(page.locator("pre.value")).to_contain_text("kept in /closed")
        written = f"kept in /closed, written through {proxy}"
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Data", exact=True).fill(written)
        page.get_by_role("button", name="Show the difference").click()
        page.get_by_role("button", name="Save").click()
        expect(page.locator("dialog")).to_have_count(0)
        assert target.arrange(lambda client: client.get("/closed"))[0] == written.encode()
        page.context.close()


def test_a_page_behind_a_proxy_outlasts_a_restart_of_its_server(browser: Browser, tmp_path: Path) -> None:
    with closing(WebUiServer(tmp_path / "data", "--admin-znodes-need-login", "false")) as server:
        server.start()
        assert server.address
        with running("nginx-of-the-manual", tmp_path / "proxy", server.http_port) as port:
            page = open_page(browser, f"http://localhost:{port}/#/tree")
            expect(page.get_by_text("standalone")).to_be_visible()
            with page.expect_response(lambda each: each.status == 502 and each.url.endswith(("/", "/api/about"))):
                server.stop()
            page.get_by_title("/zookeeper", exact=True).click()
            expect(page.get_by_text("It may be restarting").first).to_be_visible()
            server.start()
            expect(page.get_by_text("standalone")).to_be_visible()
            page.context.close()


def test_the_manuals_nginx_notices_a_broken_download_and_reports_tls() -> None:
    """With HTTP/1.0, a broken response looks complete. Without the scheme, the login cookie lacks `Secure`."""
    assert "proxy_http_version 1.1;" in manual.source("proxy")
    assert "proxy_set_header X-Forwarded-Proto $scheme;" in manual.source("proxy")
