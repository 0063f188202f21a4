"""How the web UI shows values: without loss, and with user text never taken as markup."""

import gzip

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_acl
from playwright.sync_api import Browser, expect

from tests.web.browsers import WebUiServer, open_page
from zkstore.web import assets

pytestmark = pytest.mark.heavy


def test_a_broken_gzip_shows_what_there_is_or_says_so(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    packed = gzip.compress(b'{"id": 12345678901234567890}')
    for data, words in (
        (packed, '"id": 12345678901234567890'),
        (packed[:14], "the gzip data is cut off here"),
        (packed[:5], "This is not valid gzip data"),
    ):
        client.set("/app/database", data)
        page = open_page(browser, f"{server.address}#/tree/app/database")
        expect(page.locator("pre.value")).to_contain_text(words)
        page.context.close()


def test_a_sasl_user_reads_its_own_znodes(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.create("/bobs", b"for bob", acl=[make_acl("sasl", "bob", all=True)])
    page = open_page(browser, f"{server.address}#/tree/bobs", is_owner=False)
    expect(page.get_by_role("heading", name="Log in to see this znode")).to_be_visible()
    page.get_by_role("button", name="Log in").first.click()
    page.get_by_label("scheme").select_option("sasl")
    page.get_by_role("textbox", name="User").fill("bob")
    page.get_by_role("textbox", name="Password").fill("wrong")
    page.get_by_role("dialog").get_by_role("button", name="Log in", exact=True).click()
    expect(page.get_by_role("alert")).not_to_be_empty()
    page.get_by_role("textbox", name="Password").fill("secret")
    page.get_by_role("dialog").get_by_role("button", name="Log in", exact=True).click()
    expect(page.locator("pre.value")).to_have_text("for bob")
    page.get_by_role("button", name="sasl:bob").click()
    expect(page.get_by_role("heading", name="Log in to see this znode")).to_be_visible()
    client.delete("/bobs")


def test_an_ephemeral_znode_leads_to_its_session(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.create("/app/worker", ephemeral=True)
    client.get_children("/app", watch=print)
    page = open_page(browser, f"{server.address}#/tree/app/worker")
    page.get_by_role("link", name="ephemeral of").click()
    card = page.get_by_role("article", name=f"{client.client_id[0]:#x}")
    expect(card).to_contain_text("owns 1 znode")
    expect(card).to_contain_text("watches 1 znode")
    card.get_by_role("link", name="/app", exact=True).click()
    expect(page.get_by_role("heading", name="app")).to_be_visible()
    expect(page.get_by_role("link", name="1 session")).to_be_visible()


def test_text_of_users_stays_text(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    names = ["<img src=x onerror=alert(1)>", '"onload=alert(1)', "Größe 日本語"]
    for name in names:
        client.create(f"/{name}", b"<script>alert(1)</script>")
    page = open_page(browser, f"{server.address}#/tree")
    for name in names:
        page.get_by_role("treeitem", name=name, exact=True).click()
        expect(page.get_by_role("heading", name=name, exact=True)).to_be_visible()
        expect(page.locator("pre.value")).to_contain_text("<script>alert(1)</script>")
    page.get_by_role("searchbox", name="Search").fill("<script>")
    expect(page.locator(".hit")).to_have_count(3)


def test_a_hundred_thousand_children_stay_quick(browser: Browser, server: WebUiServer, client: KazooClient) -> None:
    client.create("/many")
    for first in range(0, 100_000, 2000):
        transaction = client.transaction()
        for number in range(first, first + 2000):
            transaction.create(f"/many/n{number:06}")
        transaction.commit()
    page = open_page(browser, f"{server.address}#/tree/many/n099000")
    expect(page.get_by_role("treeitem", name="n099000")).to_be_visible()
    assert page.get_by_role("treeitem").count() < 100
    page.goto(f"{server.address}#/tree/many?tab=children")
    page.get_by_role("searchbox", name="Filter").fill("4242")
    expect(page.get_by_text("20 of 100,000")).to_be_visible()


def test_formats_are_recognised_and_shown_without_loss(browser: Browser) -> None:
    shown = browser.new_page().evaluate(
        f"""async (texts) => {{{assets.script("formats")}
          const {{ recognise, show }} = $formats;"""
        """
          const made = texts.map((text) => new TextEncoder().encode(text));
          return Promise.all(made.map(async (data) => [recognise(data), await show(data, recognise(data))]));
        }""",
        [
            '{"a":12345678901234567890,"b":{},"c":[1,"x,{"]}',
            "a: 1\nb:\n  - c: 2\n",
            "<a><b/></a>",
            "{no json",
            "\0",
            "",
        ],
    )
    assert shown == [
        ["json", '{\n  "a": 12345678901234567890,\n  "b": {},\n  "c": [\n    1,\n    "x,{"\n  ]\n}'],
        ["yaml", "a: 1\nb:\n  - c: 2\n"],
        ["xml", "<a><b/></a>"],
        ["text", "{no json"],
        ["hex", "000000  00                                               ·"],
        ["text", ""],
    ]


def test_a_user_is_told_of_the_link_which_makes_the_owner_super_until_a_logout(
    browser: Browser, server: WebUiServer, client: KazooClient
) -> None:
    page = open_page(browser, f"{server.address}#/gone", is_owner=False)
    expect(page.get_by_text("open the link that zkstore link prints")).to_be_visible()
    expect(page.locator("#limits")).to_contain_text("The history is closed to you.")
    for place, what in (
        ("changes", "the changes"),
        ("sessions", "the sessions"),
        ("servers", "the servers"),
        ("tree/app?tab=history", "this znode's history"),
        ("tree/app?at=0x1", "the past"),
    ):
        page.goto(f"{server.address}#/{place}")
        expect(page.get_by_role("heading", name=f"Log in to see {what}")).to_be_visible()
    page.context.add_cookies([{"name": "prefs", "value": '{"a":1}', "url": server.address}])
    page.goto((server.data_dir / "owner-link").read_text().strip())
    expect(page).to_have_url(server.address)
    page.get_by_role("link", name="Tree").click()
    expect(page.get_by_role("slider")).to_be_visible()
    expect(page.locator("#limits")).to_be_hidden()
    page.get_by_role("button", name="super", exact=True).click()
    expect(page.get_by_role("button", name="Log in")).to_be_visible()
