"""Roles in the ACL editor, and their members in the Access tab."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.web.browsers import WebUiServer, confirm, open_page
from zkstore.client import Acl, BlockingClient, connect_blocking, digest_acl
from zkstore.model.acl import ADMIN, ALL, READ, digest_id
from zkstore.model.roles import ROLES_ACL

pytestmark = pytest.mark.heavy

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebUiServer]:
    data_dir: Path = tmp_path_factory.mktemp("roles") / "data"
    server = WebUiServer(data_dir, "--super-digest", digest_id(b"super:pw"), "--auth-providers", "sasl")
    server.start()
    yield server
    server.close()


@pytest.fixture(scope="module")
def root(server: WebUiServer) -> Iterator[BlockingClient]:
    with connect_blocking(server.hosts, auth=[("digest", b"super:pw")]) as root:
        root.create("/zookeeper/roles", acl=ROLES_ACL)
        root.create("/zookeeper/roles/shop", acl=digest_acl("lead", "pw", "ra") + digest_acl("dev", "pw", "r"))
        root.create("/zookeeper/roles/apps", acl=[Acl(ADMIN, "role", "shop"), Acl(READ, "sasl", MARKUP)])
        root.create("/zookeeper/roles/audit", acl=digest_acl("auditor", "pw", "r"))
        yield root


def open_as_dev(browser: Browser, server: WebUiServer, path: str) -> Page:
    page = open_page(browser, f"{server.address}#/tree{path}?tab=access", is_owner=False)
    page.get_by_role("button", name="Log in").first.click()
    page.get_by_label("User", exact=True).fill("dev")
    page.get_by_label("Password", exact=True).fill("pw")
    page.keyboard.press("Enter")
    return page


def test_a_member_sees_who_is_in_the_roles_that_it_is_in_or_manages(
    browser: Browser, server: WebUiServer, root: BlockingClient
) -> None:
    readers = [Acl(READ, "role", name) for name in ("apps", "audit", "constructor")]
    root.create("/shown", acl=[Acl(ALL, "role", "shop"), *readers])
    page = open_as_dev(browser, server, "/shown")
    shown = page.get_by_role("region", name="Roles")
    expect(shown.get_by_role("listitem")).to_have_text(["digest:dev", "digest:lead", f"sasl:{MARKUP}"])
    expect(shown).to_contain_text("Managed by role:shop; super.")
    expect(shown).to_contain_text("Only the members and managers of the role audit")
    expect(shown).to_contain_text("There is no role constructor")
    assert "auditor" not in page.request.get(f"{server.address}api/roles?names=audit").text()


def test_the_editor_offers_the_roles(browser: Browser, server: WebUiServer, root: BlockingClient) -> None:
    root.create("/edited", acl=[Acl(ALL, "role", "shop")])
    page = open_as_dev(browser, server, "/edited")
    page.get_by_role("button", name="Change").click()
    page.get_by_role("button", name="Add an entry").click()
    page.get_by_role("combobox", name="scheme").last.select_option("role")
    role = page.get_by_role("combobox", name="Role").last
    expect(role.get_by_role("option")).to_have_text(["Choose a role …", "apps", "audit", "shop"])
    role.select_option("apps")
    confirm(page, "Save")
    assert root.get_acl("/edited")[0] == (Acl(ALL, "role", "shop"), Acl(READ, "role", "apps"))
