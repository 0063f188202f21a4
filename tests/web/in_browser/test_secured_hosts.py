"""The table of hosts on three servers with TLS, logins and ACLs, for real followers."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.authority import Authority
from tests.interop.processes import run_zkstore
from tests.waiting import wait_until
from tests.web.browsers import open_page
from zkstore.testing.servers.ensemble import Ensemble
from zkstore.testing.servers.server import Server

pytestmark = pytest.mark.heavy

HOSTS = ("web1", "web2", "web3")
ACL = ",".join(["sasl:deploy:cdrwa", "sasl:bob:r", *(f"sasl:{host}:r" for host in HOSTS)])


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path / "tls")


@pytest.fixture
def ensemble(tmp_path: Path, authority: Authority) -> Iterator[Ensemble]:
    with Ensemble(
        3,
        tmp_path / "servers",
        quorum_tls=True,
        quorum_tls_certificate_file=authority.server_file,
        quorum_tls_ca_file=authority.ca_file,
        port_unification=True,
        tls_certificate_file=authority.server_file,
        tls_ca_file=authority.ca_file,
        sasl_passwords=",".join(f"{user}=pw" for user in ("deploy", "bob", "eve", *HOSTS)),
        inherit_acl=True,
        admin_port=0,
        admin_force_https=True,
        admin_znodes_need_login=True,
    ) as three:
        yield three


def login(server: Server, authority: Authority, user: str) -> list[str]:
    tls = ["--ca", str(authority.ca_file), "--cert", str(authority.client(user))]
    return ["--server", server.address, *tls, "--auth", f"sasl:{user}:pw"]


def open_as(browser: Browser, server: Server, user: str) -> Page:
    port = urlsplit((server.data_dir / "owner-link").read_text()).port
    page = open_page(browser, f"https://127.0.0.1:{port}/#/tree/shop/site", is_owner=False)
    expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
    expect(page.locator(".hosts td")).to_have_count(0)
    page.get_by_role("combobox", name="scheme").select_option("sasl")
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password", exact=True).fill("pw")
    with page.expect_event("load"):
        page.keyboard.press("Enter")
    return page


def test_each_server_shows_a_reader_the_current_the_failed_and_the_missing_host(
    browser: Browser, ensemble: Ensemble, authority: Authority, tmp_path: Path
) -> None:
    servers = list(ensemble.servers.values())
    deploy = login(servers[0], authority, "deploy")
    (tmp_path / "config").mkdir()

    def run(*words: str) -> None:
        done = run_zkstore(*words)
        assert done.returncode == 0, done.stderr

    def push(label: str, wait: str) -> None:
        (tmp_path / "config/page").write_text(label)
        options = ["--apply", "--label", label, "--report", "/shop/hosts", "--wait", wait]
        run("push", str(tmp_path / "config"), "/shop/site", *options, *deploy)

    run("shell", *deploy, "create", "/shop", "", ACL)
    push("v1", "0")
    with ExitStack() as stack:
        followers = {}
        for host, server in zip(HOSTS, servers, strict=True):
            # This check fails on one host only, once a file has that host's name.
            options = ["--report", "/shop/hosts", "--pause", "0", "--check", f"test ! -e {host}"]
            words = ["follow", "/shop/site", tmp_path / host, *options, *login(server, authority, host)]
            followers[host] = stack.enter_context(subprocess.Popen([sys.executable, "-m", "zkstore", *words]))
            stack.callback(followers[host].terminate)
        wait_until(lambda: all((tmp_path / host / "page").exists() for host in HOSTS))
        push("v2", "3")
        pages = [open_as(browser, server, "bob") for server in servers]
        for page in pages:
            expect(page.locator(".hosts tbody tr")).to_have_text([re.compile(f"{host}.*currentv2$") for host in HOSTS])

        run("shell", *deploy, "create", "/shop/site/web2", "by hand")
        followers["web3"].terminate()
        rows = [r"web3.*missing since \d", r"web2.*failedv2.*check", r"web1.*currentv2 \(edited\)$"]
        for page in pages:
            expect(page.locator(".hosts tbody tr")).to_have_text(list(map(re.compile, rows)))
            expect(page.locator(".hosts h2 .warned")).to_have_text("2 of 3 hosts")

        stranger = open_as(browser, servers[1], "eve")
        expect(stranger.locator("main")).to_contain_text("sasl:eve, and that user has no access here")
        expect(stranger.locator("main")).not_to_contain_text("web1")
