"""What the web UI shows, offers and refuses to each user."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from tests.waiting import DEADLINE_S
from tests.web.in_process import LiveWebUi, live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.model.acl import ALL, OPEN_ACL, READ_ACL, Acl, digest_id
from zkstore.net.locality import Locality
from zkstore.web import values, write_api

pytestmark = pytest.mark.trio


@pytest.fixture(autouse=True)
def quick_refusals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_api, "_WRONG_PASSWORD_S", 0)


@pytest.fixture
async def live(tmp_path: Path) -> AsyncIterator[LiveWebUi]:
    async with live_web_ui(tmp_path, super_digest=digest_id(b"super:pw")) as running:
        yield running


def moment(live: LiveWebUi) -> str:
    return hex(live.view.overview().zxid)


def exported(path: str, acl: tuple[Acl, ...] = OPEN_ACL) -> bytes:
    return json.dumps({"path": path, "data": "", "acl": acl}).encode() + b"\n"


# --- logins ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("scheme", "user"), [("ip", "alice"), ("digest", ""), ("sasl", "alice")])
async def test_the_form_needs_a_user_and_a_scheme_with_passwords(live: LiveWebUi, scheme: str, user: str) -> None:
    browser = live.browser()
    assert (await browser.order("login", scheme=scheme, user=user, password="pw"))["kind"] == "AuthFailed"
    assert not browser.cookie


async def test_only_super_is_shown_as_super(live: LiveWebUi) -> None:
    for user in ("alice", "super"):
        browser = await live.browser_of(user)
        assert (await browser.ask("about"))["is_super"] == (user == "super")


async def test_the_owner_keeps_the_token_when_it_logs_out_as_another_user(live: LiveWebUi) -> None:
    browser = await live.browser_of("alice")
    browser.locality = Locality.OWNER
    as_alice, as_owner = [await browser.send("POST", "/api/logout", {}, b"{}") for _ in range(2)]
    assert "Set-Cookie" not in as_alice.headers
    assert "Max-Age=0" in as_owner.headers["Set-Cookie"]


async def test_a_user_that_the_root_no_longer_names_loses_its_stream_and_is_told_why(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path, admin_znodes_need_login=True) as live:
        await live.client.set_acl("/", OPEN_ACL + ALICE)
        browser, login = live.browser("10.0.0.7"), {"scheme": "digest", "user": "alice", "password": "pw"}
        await browser.order("login", **login)
        stream = (await browser.send("GET", "/api/live", {"id": "tab"}, b"")).content
        assert callable(stream)
        await live.client.set_acl("/", OPEN_ACL)

        async def receive(piece: bytes) -> None:
            assert b"event:" not in piece

        with trio.fail_after(DEADLINE_S):
            await stream(receive)
        assert "nor named in the ACL of /" in (await browser.order("login", **login))["error"]


# --- reading --------------------------------------------------------------------------------------


async def test_a_stranger_is_offered_writes_and_the_load_only_while_the_root_is_open(live: LiveWebUi) -> None:
    stranger = live.browser("10.0.0.7")
    for acl, is_open in ((OPEN_ACL, True), (READ_ACL, False)):
        await live.client.set_acl("/", acl)
        assert (await stranger.ask("about"))["may_write"] == is_open
        assert ((await stranger.ask("overview"))["load"] is not None) == is_open


async def test_a_stranger_who_may_not_write_gets_no_texts_compared(live: LiveWebUi) -> None:
    stranger = live.browser("10.0.0.7")
    assert await stranger.order("difference", data=b"new") == [["+", "new"]]
    await live.client.set_acl("/", READ_ACL)
    assert (await stranger.order("difference", data=b"new"))["kind"] == "NoAuth"


async def test_a_user_who_may_not_create_there_is_not_asked_for_an_acl(live: LiveWebUi) -> None:
    await live.client.create("/shared", acl=(Acl(ALL, "digest", digest_id(b"alice:pw")),))
    assert (await (await live.browser_of("ops")).order("create", path="/shared/new"))["kind"] == "NoAuth"


async def test_a_znode_offers_what_its_acl_allows_and_delete_if_its_parent_does(live: LiveWebUi) -> None:
    await live.client.transaction().create("/app").create("/app/open").commit()
    await live.client.set_acl("/app", READ_ACL)
    assert set((await live.browser().ask("znode", path="/app"))["may"]) == {"read", "delete"}
    assert set((await live.browser().ask("znode", path="/app/open"))["may"]) == {"read", "write", "create", "admin"}


async def test_only_super_counts_lists_and_brings_back_a_deleted_subtree(live: LiveWebUi) -> None:
    for path in ("/app", "/app/gone", "/app/gone/child"):
        await live.client.create(path)
    before = moment(live)
    await live.client.transaction().delete("/app/gone/child").delete("/app/gone").commit()
    alice, super_user = await live.browser_of("alice"), await live.browser_of("super")
    for browser, total, paths in ((alice, 0, []), (super_user, 1, ["/app/gone", "/app/gone/child"])):
        assert (await browser.ask("children", path="/app", at=before))["total"] == total
        assert [each["path"] for each in (await browser.ask("changes", path="/app", since=before))["changes"]] == paths

    undo = {"what": "since", "path": "/app/gone", "at": before}
    assert (await alice.ask("plan", **undo))["kind"] == "NoNode"
    await super_user.order("take-back", **undo, mark=(await super_user.ask("plan", **undo))["mark"])
    assert await live.client.exists("/app/gone/child")


async def test_super_sees_the_deleted_value_of_a_znode_that_one_txn_has_made_anew(live: LiveWebUi) -> None:
    await live.client.create("/broker", b"old")
    before = moment(live)
    await live.client.transaction().delete("/broker").create("/broker", b"new").commit()
    found = await (await live.browser_of("super")).ask("changes", path="/broker", since=before)
    assert found["own"] == {"difference": [["-", "old"], ["+", "new"]]}


async def test_super_brings_back_a_subtree_that_grew_while_it_was_deleted(live: LiveWebUi) -> None:
    await live.client.transaction().create("/app").create("/app/first").commit()
    before = moment(live)
    await live.client.delete("/app/first")
    await live.client.transaction().create("/app/late").create("/app/late/child").commit()
    await live.client.transaction().delete("/app/late/child").delete("/app/late").delete("/app").commit()
    super_user = await live.browser_of("super")
    undo = {"what": "gone", "path": "/app", "at": before, "until": moment(live)}
    await super_user.order("take-back", **undo, mark=(await super_user.ask("plan", **undo))["mark"])
    assert await live.client.exists("/app/late/child")


# --- previews -------------------------------------------------------------------------------------


async def test_a_preview_is_refused_if_the_parent_or_the_top_forbids_the_write(live: LiveWebUi) -> None:
    await live.client.create("/shared", acl=ALICE_AND_OPS)
    await live.client.create("/public", acl=READ_ACL)
    for user, kind in (("ops", "NoAuth"), ("super", None)):
        browser = await live.browser_of(user)
        previews = [
            await browser.upload("preview/import", exported("/new"), path="/public/new"),
            await browser.upload("preview/import", exported("/shared"), path="/shared", file_acls=True),
            await browser.order("preview/acl", path="/shared", acl=values.acl_value(OPEN_ACL), with_subtree=True),
            await browser.order("preview/acl", path="/shared", acl=values.acl_value(READ_ACL)),
        ]
        assert [each.get("kind") for each in previews] == [kind] * 4


async def test_a_preview_names_only_the_ephemerals_that_the_user_may_read(live: LiveWebUi) -> None:
    await live.client.create("/app")
    await live.client.create("/app/lock", ephemeral=True)
    await live.client.create("/app/secret", ephemeral=True, acl=[Acl(ALL, "digest", digest_id(b"bob:pw"))])
    browser = await live.browser_of("alice")
    shown = json.dumps(await browser.upload("preview/import", exported("/app", ALICE), path="/app", file_acls=True))
    assert "/app/lock" in shown
    assert "secret" not in shown


async def test_a_preview_warns_of_a_rate_limit_unless_the_user_is_exempt(live: LiveWebUi) -> None:
    alice, super_user = await live.browser_of("alice"), await live.browser_of("super")
    await super_user.order("limit", target="/app", rate=50)
    file = exported("/app") + b"".join(exported(f"/app/{number}") for number in range(200))
    assert "limits" in (await alice.upload("preview/import", file, path="/app"))["cautions"][0]
    assert (await super_user.upload("preview/import", file, path="/app"))["cautions"] == []
