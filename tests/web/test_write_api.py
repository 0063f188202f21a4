"""The web UI's write API: who may write what, and what is refused."""

import json
import re
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.waiting import DEADLINE_S
from tests.web.in_process import OWNER, ApiCaller, live_web_ui
from tests.web.users import ALICE
from zkstore.client import Client
from zkstore.model import acl as acls
from zkstore.model.acl import CREATE, Acl
from zkstore.net.http.messages import Request
from zkstore.restoring import refreshing
from zkstore.web import parameters

pytestmark = [pytest.mark.trio, pytest.mark.thorough]


async def tree(client: Client, top: str) -> dict[str, bytes | None]:
    """All znodes at and below a path, with their data."""
    found = {top: (await client.get(top))[0]}
    for name in await client.children(top):
        found |= await tree(client, f"{top}/{name}")
    return found


async def test_a_znode_is_made_changed_and_deleted(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        assert await browser.order("create", path="/a", data=b"1") == {"path": "/a"}
        assert (await browser.order("create", path="/a/n-", data=b"", sequential=True))["path"] == "/a/n-0000000000"
        assert (await browser.order("set", path="/a", data=b"2", version=0))["version"] == 1
        assert (await live.client.get("/a"))[0] == b"2"
        assert (await browser.order("count", path="/a"))["count"] == 2
        assert "2 znodes" in (await browser.order("delete", path="/a", version=1, count=1))["error"]
        assert await browser.order("delete", path="/a", version=1, count=2) == {"count": 2}
        assert await live.client.exists("/a") is None


@pytest.mark.parametrize("sent", [b"{", b"[" * 9_000])
async def test_invalid_json_is_reported_as_such(sent: bytes) -> None:
    async def body() -> AsyncIterator[bytes]:
        yield sent

    with pytest.raises(ValueError, match="the request's body is not valid JSON"):
        await parameters.body(Request("POST", "/api/login", {}, {}, body(), "127.0.0.1"))


async def test_a_page_that_writes_ends_nothing_when_its_server_stops(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.browser().order("create", path="/a", data=b"")
        live.stop()
        await trio.sleep(1)  # the web UI's client tries to reconnect meanwhile
        assert (await live.browser().order("create", path="/b", data=b""))["kind"] == "ConnectionLoss"


async def test_the_second_writer_is_told_of_the_conflict(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a", b"1")
        one, other = live.browser(), live.browser()
        assert "version" in await one.order("set", path="/a", data=b"one", version=0)
        assert (await other.order("set", path="/a", data=b"other", version=0))["kind"] == "BadVersion"
        assert (await live.client.get("/a"))[0] == b"one"


async def test_once_the_root_is_closed_nothing_is_written_without_a_log_in(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser("192.0.2.7")
        assert await browser.order("create", path="/first", data=b"") == {"path": "/first"}
        await live.client.set_acl("/", [Acl(CREATE, "world", "anyone")])
        assert (await browser.order("create", path="/a", data=b""))["kind"] == "NoAuth"
        assert (await browser.order("login", **OWNER))["kind"] == "AuthFailed"
        await browser.order("login", scheme="digest", user="alice", password="pw")
        assert "needs an ACL of its own" in (await browser.order("create", path="/a", data=b""))["error"]
        own = [{"scheme": "auth", "id": "", "may": ["read"]}]
        assert await browser.order("create", path="/a", data=b"", acl=own) == {"path": "/a"}


async def test_acls_decide_about_the_pages_writes(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/hers", b"", acl=ALICE)
        browser = live.browser()
        assert (await browser.order("set", path="/hers", data=b"x", version=0))["kind"] == "NoAuth"
        await browser.order("login", scheme="digest", user="alice", password="pw")
        assert (await browser.order("set", path="/hers", data=b"x", version=0))["version"] == 1


async def test_of_a_password_in_an_acl_only_the_hash_is_kept(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        await live.client.add_auth("digest", b"bob:pw")
        browser = live.browser()
        await browser.order("login", scheme="digest", user="bob", password="pw")
        hashed = acls.digest_id(b"bob:pw")
        for version, who in enumerate(("bob:pw", hashed)):
            acl = [{"scheme": "digest", "id": who, "may": ["read", "admin"]}]
            assert await browser.order("acl", path="/a", acl=acl, version=version) == {"count": 1}
            assert [entry.id for entry in (await live.client.get_acl("/a"))[0]] == [hashed]
        acl = [{"scheme": "digest", "id": "bob:pw", "may": ["read", "admin"]}]
        await browser.order("create", path="/b", data=b"", acl=acl)
        assert [entry.id for entry in (await live.client.get_acl("/b"))[0]] == [hashed]


@pytest.mark.parametrize(
    ("who", "password", "said"),
    [
        (ALICE[0].id.replace("alice", "bob"), "", "enter that user's password"),
        ("anyone", "", "enter that user's password"),
        ("bob:", "", "enter that user's password"),
        ("", "pw", "has no user"),
    ],
)
async def test_a_new_digest_user_needs_a_name_and_a_password(
    tmp_path: Path, who: str, password: str, said: str
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a", acl=ALICE)
        browser = live.browser()
        await browser.order("login", **OWNER)
        acl = [{"scheme": "digest", "id": who, "password": password, "may": ["read"]}]
        assert said in (await browser.order("acl", path="/a", acl=acl, version=0))["error"]
        assert said in (await browser.order("create", path="/a/b", data=b"", acl=acl))["error"]


async def test_what_was_deleted_comes_back_with_children_acls_and_order(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client = live.client
        await client.create("/app")
        await client.create("/app/x", b"top")
        for name in ("b", "a", "c"):
            await client.create(f"/app/x/{name}", name.encode())
        await client.create("/app/x/closed", b"s", acl=ALICE)
        browser = live.browser()
        assert (await browser.ask("gone", path="/"))["kind"] == "NoAuth"
        await browser.order("login", **OWNER)
        await browser.order("delete", path="/app", version=-1, count=6)
        (deleted,) = (await browser.ask("gone", path="/"))["gone"]
        assert (deleted["path"], deleted["count"]) == ("/app", 6)
        which = {"what": "gone", "path": deleted["path"], "at": deleted["as_of"]}
        plan = await browser.ask("plan", **which)
        assert (await browser.order("take-back", **which, mark=plan["mark"]))["count"] == 6
        assert (await client.get("/app/x/b"))[0] == b"b"
        steps = [step["path"] for step in plan["steps"]]
        assert steps == ["/app", "/app/x", "/app/x/b", "/app/x/a", "/app/x/c", "/app/x/closed"]
        assert (await live.browser().ask("znode", path="/app/x/closed"))["kind"] == "NoAuth"
        assert [each["recreated"] for each in (await browser.ask("gone", path="/"))["gone"]] == [6]


async def test_what_an_earlier_znode_of_that_name_had_is_not_brought_back_with_it(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for name, data in (("old", b"1"), ("new", b"2")):
            for path in ("/app", f"/app/{name}"):
                await live.client.create(path, data)
            for path in (f"/app/{name}", "/app"):
                await live.client.delete(path)
        browser = live.browser()
        await browser.order("login", **OWNER)

        found = (await browser.ask("gone", path="/"))["gone"]

        assert [(each["path"], each["count"]) for each in found] == [("/app", 2), ("/app", 2)]
        plan = await browser.ask("plan", what="gone", path="/app", at=found[0]["as_of"])
        assert [step["path"] for step in plan["steps"]] == ["/app", "/app/new"]


async def test_a_deletion_is_merged_into_recreated_paths_without_the_finished_jobs(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app", b"setting")
        done, waiting = [await live.client.create("/app/job-", b"pay", sequential=True) for _ in range(2)]
        await live.client.delete(done)
        browser = live.browser()
        await browser.order("login", **OWNER)
        await browser.order("delete", path="/app", version=-1, count=2)
        await live.client.transaction().create("/never").delete("/never").commit()
        await live.client.create("/app")
        await live.client.create("/app/new", b"stays")

        found = await browser.ask("gone", path="/")

        assert [each["path"] for each in found["routine"]] == [done]
        (deleted,) = found["gone"]
        which = {"what": "gone", "path": deleted["path"], "at": deleted["as_of"], "until": deleted["zxid"]}
        await browser.order("take-back", **which, mark=(await browser.ask("plan", **which))["mark"])
        assert await tree(live.client, "/app") == {"/app": b"setting", waiting: b"pay", "/app/new": b"stays"}


async def test_a_flood_is_one_row_and_a_preview_names_the_subtrees_of_a_deletion(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for path in ("/q", "/app", "/app/a", "/app/b"):
            await live.client.create(path)
        await live.client.transaction().delete("/app/a").delete("/app/b").commit()
        for number in range(25):
            await live.client.delete(await live.client.create(f"/q/task{number}"))
        browser = live.browser()
        await browser.order("login", **OWNER)

        found = await browser.ask("gone", path="/")

        assert [(each["path"], each["deletions"]) for each in found["folded"]] == [("/q", 25)]
        assert len((await browser.ask("gone", path="/q", all="true"))["gone"]) == 25
        (deleted,) = found["gone"]
        plan = await browser.ask("plan", what="gone", path="/app", at=deleted["as_of"], until=deleted["zxid"])
        assert plan["cautions"] == ["this deletion holds 2 subtrees: /app/a, /app/b"]


async def test_batches_list_each_deletion_once_and_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.web.deleted_znodes._SCANNED_MAX", 2)
    async with live_web_ui(tmp_path / "data") as live:
        paths = ["/a", "/a/x", "/a/y", "/b", "/b/x", "/b/y"]
        for path in paths:
            await live.client.create(path)
        for path in reversed(paths):
            await live.client.delete(path)
        browser = live.browser()
        await browser.order("login", **OWNER)
        batches = [await browser.ask("gone", path="/")]
        while not batches[-1]["is_all"]:
            batches.append(await browser.ask("gone", path="/", before=batches[-1]["before"]))
        assert [(each["path"], each["count"]) for batch in batches for each in batch["gone"]] == [("/a", 3), ("/b", 3)]


async def test_undoing_a_value_does_not_revert_a_later_acl(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/db", b"1")
        which = {"what": "txn", "at": hex((await live.client.set("/db", b"2")).mzxid)}
        await live.client.set_acl("/db", ALICE)
        browser = live.browser()
        assert "/db" not in (await browser.ask("plan", **which))["error"]
        await browser.order("login", **OWNER)
        assert (await browser.ask("plan", **which))["error"].startswith("/db was changed: its ACL was set again")


@pytest.mark.parametrize("what", ["txn", "since"])
async def test_only_a_deletion_comes_back_with_its_missing_ancestors(what: str, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for path in ("/app", "/app/x", "/app/x/y"):
            await live.client.create(path)
        before = live.web_ui.app.trees.end_zxid
        for path in ("/app/x/y", "/app/x", "/app"):
            await live.client.delete(path)
        browser = live.browser()
        await browser.order("login", **OWNER)
        which = {"what": what, "path": "/app/x/y", "at": hex(before + (what == "txn"))}
        assert "because /app/x is gone, too" in (await browser.ask("plan", **which))["error"]
        which |= {"what": "gone", "at": hex(before)}
        plan = await browser.ask("plan", **which)
        assert (await browser.order("take-back", **which, mark=plan["mark"]))["count"] == 3
        assert await live.client.exists("/app/x/y") is not None


async def test_a_create_is_not_taken_back_below_znodes_that_came_later(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        created = (await live.client.exists("/app")).czxid
        await live.client.create("/app/later")
        browser = live.browser()
        refused = await browser.ask("plan", what="txn", at=hex(created))
        assert refused["error"].startswith("/app cannot be deleted: 1 of its children came later")
        plan = await browser.ask("plan", what="since", path="/app", at=hex(created - 1))
        assert [step["path"] for step in plan["steps"]] == ["/app/later", "/app"]


async def test_the_ancestors_of_a_live_ephemeral_stay(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/before")
        begin = (await live.client.exists("/before")).czxid
        for path in ("/app", "/app/workers", "/app/config"):
            await live.client.create(path)
        await live.client.create("/app/workers/w1", ephemeral=True)
        browser, which = live.browser(), {"what": "since", "path": "/app", "at": hex(begin)}
        plan = await browser.ask("plan", **which)
        assert ([step["path"] for step in plan["steps"]], plan["ephemerals"]) == (["/app/config"], 1)
        await browser.order("take-back", **which, mark=plan["mark"])
        assert await live.client.children("/app") == ["workers"]


async def test_one_txn_is_taken_back_unless_somebody_was_there_meanwhile(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a", b"1")
        stat = await live.client.set("/a", b"2")
        browser, which = live.browser(), {"what": "txn", "at": hex(stat.mzxid)}
        plan = await browser.ask("plan", **which)
        assert [(step["do"], step["path"]) for step in plan["steps"]] == [("set", "/a")]
        await live.client.set("/a", b"3")
        assert "/a was changed" in (await browser.order("take-back", **which, mark=plan["mark"]))["error"]
        assert (await live.client.get("/a"))[0] == b"3"
        which = {"what": "since", "path": "/a", "at": hex(stat.czxid)}
        plan = await browser.ask("plan", **which)
        await browser.order("take-back", **which, mark=plan["mark"])
        assert (await live.client.get("/a"))[0] == b"1"


async def test_an_undo_refuses_a_damaged_log_in_which_it_could_miss_a_change(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        begin = (await live.client.exists("/app")).czxid
        await live.client.create("/app/missed", b"only in this txn")
        await live.client.set("/app/missed", b"")
        await live.client.create("/app/seen")
    log = tmp_path / "data" / "log" / "data.mdb"
    async with live_web_ui(tmp_path / "data") as live:
        with log.open("r+b") as file:  # A start would refuse the damage, so it comes afterwards.
            for found in re.finditer(b"only in this txn", file.read()):
                file.seek(found.start())
                file.write(b"ONLY")
        refused = await live.browser().ask("plan", what="since", path="/app", at=hex(begin))
        assert "log is damaged" in refused["error"]
        for question in ("changes", "txns", "versions"):
            assert (await live.browser().ask(question, path="/app", since=hex(begin)))["is_damaged"]


async def test_an_undo_that_changes_acls_says_that_it_may_be_done_in_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for path in ("/a", "/b"):
            await live.client.create(path, b"1")
        begin = live.web_ui.app.trees.end_zxid
        await live.client.set("/a", b"2")
        browser, which = live.browser(), {"what": "since", "path": "/", "at": hex(begin)}
        assert (await browser.ask("plan", **which))["is_at_once"]
        await live.client.set_acl("/b", acls.READ_ACL + acls.OPEN_ACL)
        plan = await browser.ask("plan", **which)
        assert not plan["is_at_once"]

        async def somebody_is_quicker(*_: object) -> None:
            await live.client.set_acl("/b", acls.OPEN_ACL + acls.READ_ACL)

        monkeypatch.setattr(refreshing, "verify_unchanged", somebody_is_quicker)
        reply = await browser.order("take-back", **which, mark=plan["mark"])
        assert reply["warnings"] == ["/b: its ACL was changed meanwhile, and stays as it is"]
        assert (await live.client.get("/a"))[0] == b"1"


async def test_a_subtree_is_copied_moved_exported_and_imported(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a", b"1")
        await live.client.create("/a/b", b"\xff")
        browser = live.browser()
        assert (await browser.order("copy", path="/a", target="/c"))["count"] == 2
        assert await tree(live.client, "/c") == {"/c": b"1", "/c/b": b"\xff"}
        assert "is below it" in (await browser.order("copy", path="/a", target="/a/x"))["error"]
        response = await browser.send("GET", "/api/export", {"path": "/c"}, b"")
        lines = b"".join(response.content)  # type: ignore[arg-type]
        await browser.order("copy", path="/a", target="/d", moves=True)
        assert await live.client.exists("/a") is None
        assert (await bring_in(browser, "/e", lines))["count"] == 2
        assert await tree(live.client, "/e") == {"/e": b"1", "/e/b": b"\xff"}
        assert "line 2" in (await bring_in(browser, "/f", b'{"path": "/x"}\n{"path"}'))["error"]
        assert "not UTF-8" in (await bring_in(browser, "/f", '{"path": "/x"}'.encode("utf-16")))["error"]


async def test_an_export_of_several_megabytes_is_imported_again(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        for name in "xyz":
            await live.client.create(f"/a/{name}", name.encode() * 900_000)
        browser = live.browser()
        response = await browser.send("GET", "/api/export", {"path": "/a"}, b"")
        lines = b"".join(response.content)  # type: ignore[arg-type]
        assert (await bring_in(browser, "/b", lines))["count"] == 4
        assert (await live.client.get("/b/z"))[0] == b"z" * 900_000


async def bring_in(browser: ApiCaller, path: str, file: bytes) -> Any:
    response = await browser.send("POST", "/api/import", {"path": path}, file)
    assert isinstance(response.content, bytes)
    return json.loads(response.content)


async def test_a_page_is_notified_of_what_it_shows_and_of_what_it_missed(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live, trio.open_nursery() as nursery:
        await live.client.create("/a", b"1")
        browser = live.browser()
        known = (await browser.ask("children", path="/"))["rows"][0]["mark"]
        await live.client.set("/a", b"2")  # after the page has read it, before it listens
        response = await browser.send("GET", "/api/live", {"id": "me"}, b"")
        sender, receiver = trio.open_memory_channel[bytes](100)
        assert callable(response.content)
        nursery.start_soon(response.content, sender.send)
        with trio.fail_after(DEADLINE_S):
            assert await browser.order("show", id="me", znodes={"/a": known, "/b": None}) == {}
            heard = []
            async for piece in receiver:
                if piece.startswith(b"event: change"):
                    heard.append(json.loads(piece.split(b"data: ")[1]))
                    if len(heard) == 1:
                        await live.client.create("/b", b"")
                    else:
                        break
        assert heard == [{"path": "/a", "what": "data"}, {"path": "/b", "what": "created"}]
        nursery.cancel_scope.cancel()


async def test_programs_use_znodes_as_in_keepers_api(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, place = live.browser(), "/api/v1/storage/app"
        assert (await browser.send("POST", place, {}, b"1")).status == 201
        assert (await browser.send("PUT", place, {"version": "0"}, b"2")).status == 200
        assert (await browser.send("PUT", place, {"version": "0"}, b"3")).status == 409
        assert (await browser.send("GET", place, {}, b"")).content == b"2"
        listed = json.loads((await browser.send("GET", "/api/v1/storage/", {"children": "true"}, b"")).content)  # type: ignore[arg-type]
        assert (listed["child_node_names"], listed["stat"]["numChildren"]) == (["app", "zookeeper"], 2)
        assert (await browser.send("DELETE", place, {"version": "1"}, b"")).status == 204
        assert (await browser.send("GET", place, {}, b"")).status == 404


async def test_a_long_list_of_the_storage_api_is_streamed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkstore.web.storage_api.reads._BUFFERED_NAMES_MAX", 1)
    async with live_web_ui(tmp_path / "data") as live:
        content = (await live.browser().send("GET", "/api/v1/storage/zookeeper", {"children": "true"}, b"")).content
        assert isinstance(content, Iterator)
        listed = json.loads(b"".join(content))
        assert (listed["child_node_names"], listed["stat"]["numChildren"]) == (["config", "quota"], 2)
