"""What a role's members see of their team's folder, below a parent that only super may read."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.authority import Authority
from tests.waiting import wait_until
from tests.web.browsers import confirm, open_page, record
from zkstore.client import OPEN_ACL, Acl, BlockingClient, connect_blocking, digest_acl
from zkstore.model.acl import ALL, READ, digest_id
from zkstore.model.roles import ROLES_ACL
from zkstore.testing.servers.server import Server

pytestmark = pytest.mark.heavy

ONLY_SUPER = digest_acl("super", "pw")
SHOP = (Acl(ALL, "role", "shop"), Acl(READ, "role", "audit"))
OVER_HTTPS = pytest.mark.parametrize("team", ["http", "https"], indirect=True)


class Team(NamedTuple):
    """`then` is the zxid before /teams/shop/price was changed from 1 to 2."""

    browser: Browser
    address: str
    root: BlockingClient
    then: str

    def open_as(self, user: str, place: str) -> Page:
        page = open_page(self.browser, f"{self.address}#/{place}", is_owner=False)
        expect(page.get_by_role("dialog", name="Log in")).to_be_visible()
        page.get_by_label("User", exact=True).fill(user)
        page.get_by_label("Password", exact=True).fill("pw")
        with page.expect_event("load"):
            page.keyboard.press("Enter")
        return page


@pytest.fixture
def team(browser: Browser, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Team]:
    scheme = getattr(request, "param", "http")
    settings = {"super_digest": digest_id(b"super:pw"), "admin_port": 0, "admin_znodes_need_login": True}
    if scheme == "https":
        authority = Authority(tmp_path / "tls")
        settings |= {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
        settings |= {"admin_force_https": True, "port_unification": True}
    with (
        Server(tmp_path / "data", **settings) as server,
        connect_blocking(server.address, auth=[("digest", b"super:pw")]) as root,
    ):
        root.create("/zookeeper/roles", acl=ROLES_ACL)
        root.create("/zookeeper/roles/shop", acl=digest_acl("dev", "pw", "r"))
        root.create("/zookeeper/roles/audit", acl=digest_acl("auditor", "pw", "r"))
        root.create("/teams", acl=ONLY_SUPER)
        for path in ("/teams/shop", "/teams/shop/old", "/teams/shop/price"):
            root.create(path, b"1", acl=SHOP)
        then = root.set("/teams/shop/price", b"2").czxid
        port = urlsplit((server.data_dir / "owner-link").read_text()).port
        yield Team(browser, f"{scheme}://127.0.0.1:{port}/", root, hex(then))


@OVER_HTTPS
def test_a_member_sees_a_change_and_undoes_it_once(team: Team) -> None:
    page = team.open_as("dev", f"changes/teams/shop?at={team.then}")
    expect(page.locator("main")).to_contain_text("1 znode that you may see differs")
    expect(page.locator(".event")).to_contain_text("/teams/shop/price")
    expect(page.get_by_role("button", name="Undo all of this")).to_be_visible()

    page.goto(f"{team.address}#/changes/teams/shop")
    edits = page.locator(".event").filter(has_text="changed /teams/shop/price")
    edits.get_by_role("button", name="Undo this").click()
    confirm(page, "Make 1 write")
    assert team.root.get("/teams/shop/price")[0] == b"1"
    expect(edits).to_have_count(2)
    expect(edits.first.get_by_role("button", name="Undo this")).to_be_visible()
    expect(edits.last.get_by_role("button")).to_have_count(0)

    edits.last.get_by_role("link", name="/teams/shop/price").click()
    expect(page.get_by_role("link", name="See the tree then")).to_be_visible()
    expect(page.get_by_role("button", name="Undo this")).to_have_count(0)


def test_a_view_that_lacks_what_is_hidden_says_so(team: Team) -> None:
    then = team.root.set("/teams/shop/old", b"last").mzxid
    team.root.delete("/teams/shop/old")
    page = team.open_as("dev", f"changes/teams/shop?at={then:#x}")
    expect(page.locator("main")).to_contain_text("0 znodes that you may see differ")
    expect(page.locator("main")).to_contain_text("Only a super user sees deleted znodes")
    team.root.set_acl("/", ONLY_SUPER)
    page.goto(f"{team.address}#/overview")
    expect(page.get_by_role("region", name="Latest changes")).to_contain_text("no changes that you may see from here")
    expect(page.locator("main")).not_to_contain_text("mistyped")


def test_a_reader_is_offered_no_undo(team: Team) -> None:
    page = team.open_as("auditor", "changes/teams/shop")
    for place, text in (
        ("changes/teams/shop", "changed /teams/shop/price"),
        (f"changes/teams/shop?at={team.then}", "differs"),
        ("tree/teams/shop/price?tab=history", "See the tree then"),
        (f"tree/teams/shop/price?at={team.then}", "Version"),
    ):
        page.goto(f"{team.address}#/{place}")
        expect(page.locator("main")).to_contain_text(text)
        expect(page.get_by_role("button", name=re.compile("Undo|Bring"))).to_have_count(0)


def test_the_access_tab_shows_the_other_acls_below(team: Team) -> None:
    page = team.open_as("dev", "tree/teams/shop?tab=access")
    below = page.get_by_role("region", name="Other ACLs below")
    expect(below).to_contain_text("All znodes below have the same ACL")
    team.root.create("/teams/shop/secret", acl=ONLY_SUPER)
    for path in ("/teams/shop/secret/hidden", "/teams/shop/old/open", "/teams/shop/old/open/too"):
        team.root.create(path, acl=OPEN_ACL)
    page.reload()
    groups = ["2 znodes at or below /teams/shop/old/open", "1 znode at or below /teams/shop/secret"]
    expect(below.locator(".paths")).to_have_text(groups)
    expect(below.locator("tbody th")).to_have_text("Everybody")
    expect(below).to_contain_text("You may not read these ACLs")


@pytest.mark.parametrize(("place", "question"), [("recipes/teams", "recipes"), ("sessions", "sessions")])
def test_a_refused_request_is_repeated_ever_more_rarely(team: Team, place: str, question: str) -> None:
    page = team.open_as("dev", place)
    expect(page.locator("main")).to_contain_text("Log in to see")
    page.evaluate("{ const now = performance.now(); performance.now = () => now + 2600; }")
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    heartbeats = record(page, ".state span:last-child")
    wait_until(lambda: len(heartbeats()) >= 3)
    assert not [url for url in asked if f"/api/{question}" in url]
    with page.expect_request(f"**/api/{question}*"):
        page.evaluate("{ const now = performance.now(); performance.now = () => now + 60_000; }")
