"""Which ACLs the web UI's Import writes, and what it says about them."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.web.in_process import live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.client import OPEN_ACL, Acl
from zkstore.model import acl as acls
from zkstore.model.public import public_perms
from zkstore.restoring import interim_acls

pytestmark = pytest.mark.trio


def file_of(acl_by_path: dict[str, tuple[Acl, ...] | None], data: str = "new") -> bytes:
    lines = ({"path": path, "data": data} | ({"acl": acl} if acl else {}) for path, acl in acl_by_path.items())
    return "\n".join(map(json.dumps, lines)).encode()


STAGING = file_of(dict.fromkeys(("/staging", "/staging/a", "/staging/a/b"), OPEN_ACL))


@pytest.mark.parametrize("user", ["alice", "ops"])
@pytest.mark.parametrize("target", ["/prod", "/prod/new"])
async def test_an_open_export_stays_closed_in_a_closed_subtree(user: str, target: str, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/prod", acl=ALICE_AND_OPS)
        browser = await live.browser_of(user)
        shown = await browser.upload("preview/import", STAGING, path=target)
        assert shown["access"] == []
        assert shown["new_access"][0].startswith("digest:alice gets all permissions on the new /prod/")
        assert ALICE[0].id not in json.dumps(shown)
        assert await browser.upload("import", STAGING, path=target) == {"count": 3}
        assert {live.stored_acl(target + below) for below in ("", "/a", "/a/b")} == {ALICE_AND_OPS}


@pytest.mark.parametrize("acl", [OPEN_ACL, ALICE_AND_OPS])
@pytest.mark.parametrize("file_acls", [False, True])
async def test_missing_parents_are_created_with_the_acl_of_the_nearest_existing_one(
    acl: tuple[Acl, ...], file_acls: bool, tmp_path: Path
) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/prod", acl=acl)
        browser = await live.browser_of("alice")
        file = file_of({"/x": None, "/x/gap/a": None, "/x/gap/deeper/b": None})
        query = {"path": "/prod/eu/shop", "file_acls": file_acls}
        shown = await browser.upload("preview/import", file, **query)
        created = [
            "/prod/eu",
            *(f"/prod/eu/shop{below}" for below in ("", "/gap", "/gap/a", "/gap/deeper", "/gap/deeper/b")),
        ]
        assert [step["path"] for step in shown["steps"]] == created
        assert await browser.upload("import", file, **query, mark=shown["mark"]) == {"count": 6}
        assert {live.stored_acl(path) for path in created} == {acl}
        await live.client.add_auth("digest", b"alice:pw")
        assert (await live.client.get("/prod/eu"))[0] == b""


async def test_an_open_export_stays_closed_below_missing_parents_and_a_stranger_creates_none(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/prod", acl=ALICE_AND_OPS)
        assert (await live.browser().upload("import", STAGING, path="/prod/eu/shop"))["kind"] == "NoAuth"
        assert await (await live.browser_of("ops")).upload("import", STAGING, path="/prod/eu/shop") == {"count": 4}
        assert {live.stored_acl(path) for path in ("/prod/eu", "/prod/eu/shop/a/b")} == {ALICE_AND_OPS}


async def test_a_closed_value_needs_the_files_acls_and_the_preview_names_a_held_lock(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/app")
        await live.client.create("/app/lock", ephemeral=True)
        browser, file = await live.browser_of("alice"), file_of({"/app": ALICE})
        for route in ("preview/import", "import"):
            assert "everybody could read /app" in (await browser.upload(route, file, path="/app"))["error"]
        assert not (await live.client.get("/app"))[0]
        kept = await browser.upload("preview/import", file_of({"/app": ALICE}, data=""), path="/app")
        query = {"path": "/app", "file_acls": True}
        assert (await browser.upload("import", file, **query, mark=kept["mark"]))["kind"] == "StalePreview"
        shown = await browser.upload("preview/import", file, **query)
        assert shown["access"][0] == "world:anyone loses all permissions on /app"
        assert shown["live_ephemerals"][0].endswith(": /app/lock")
        await live.client.set("/app", b"a program goes on writing")
        assert await browser.upload("import", file, **query, mark=shown["mark"]) == {"count": 2}
        assert live.stored_acl("/app") == ALICE


@pytest.mark.parametrize("inherits", [False, True])
async def test_a_line_without_an_acl_gets_its_parents(inherits: bool, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path, inherit_acl=inherits) as live:
        await live.client.create("/prod", acl=ALICE_AND_OPS)
        browser = await live.browser_of("ops")
        await browser.upload("import", file_of({"/x": None, "/x/imported": None}), path="/prod", file_acls=True)
        assert live.stored_acl("/prod") == ALICE_AND_OPS
        assert live.stored_acl("/prod/imported")[: len(ALICE_AND_OPS)] == ALICE_AND_OPS
        assert not public_perms(live.stored_acl("/prod/imported"))


async def test_a_repeated_import_removes_inherited_entries_even_if_the_server_knows_of_no_first_run(
    tmp_path: Path,
) -> None:
    interim = (*OPEN_ACL, interim_acls.NOBODY_ENTRY)
    file = file_of({"/app": OPEN_ACL})
    async with live_web_ui(tmp_path, inherit_acl=True) as live:
        await live.client.create("/app", acl=interim)
        await live.client.create("/app/heir")
        await live.client.set_acl("/app", OPEN_ACL)
        browser = await live.browser_of("alice")
        assert live.stored_acl("/app/heir") == interim
        assert "error" not in await browser.upload("import", file, path="/app")
        assert live.stored_acl("/app/heir") == OPEN_ACL


@pytest.mark.parametrize(
    ("below", "words"),
    [
        ({"/x/a": acls.redact(ALICE)}, "whose digest is hidden"),
        ({"/x/a": (Acl(31, "ip", "no address"),)}, "the ACL for /prod/a has an invalid entry"),
        ({"/x/q": OPEN_ACL, "/x/q/n-0000009000": OPEN_ACL}, "which is hidden from you"),
    ],
)
async def test_a_faulty_import_writes_nothing(below: dict[str, Any], words: str, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/prod", acl=ALICE_AND_OPS)
        browser = await live.browser_of("ops")
        for route in ("preview/import", "import"):
            assert words in (await browser.upload(route, file_of({"/x": OPEN_ACL, **below}), path="/prod"))["error"]
        stat = (await browser.ask("znode", path="/prod"))["stat"]
        assert (stat["version"], stat["num_children"]) == (0, 0)


async def test_a_value_that_is_left_out_is_an_error_unless_the_preview_named_it(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        browser, file = live.browser(), file_of({"/x": None}, "(forgotten)")
        assert "1 left out" in (await browser.upload("import", file, path="/x"))["error"]
        shown = await browser.upload("preview/import", file, path="/x")
        reply = await browser.upload("import", file, path="/x", mark=shown["mark"])
        assert reply == {"count": 0, "omitted": 1, "warnings": shown["omissions"]}


async def test_an_anonymous_user_keeps_its_ephemerals_and_gets_no_login(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        browser = live.browser()
        await browser.order("create", path="/mine", mode="ephemeral")
        assert await browser.upload("import", file_of({"/x": ALICE, "/x/a": ALICE}), path="/x") == {"count": 2}
        assert live.stored_acl("/x") == ALICE
        own = [{"scheme": "auth", "id": "", "may": ["read"]}]
        assert (await browser.order("create", path="/y", acl=own))["kind"] == "InvalidACL"
        assert await live.client.exists("/mine") is not None


async def test_a_znode_that_the_files_acls_leave_open_below_a_closed_parent_is_warned_of(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/prod", acl=ALICE)
        alice = await live.browser_of("alice")
        imported = await alice.upload("import", STAGING, path="/prod/new", file_acls="true")
        assert imported["warnings"] == ["everybody can read these new znodes, below a closed parent: /prod/new"]
