"""The web UI's read API: what it shows, and to whom."""

import base64
import json
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from tests.waiting import DEADLINE_S, until
from tests.web.in_process import OWNER, ApiCaller, live_web_ui
from tests.web.users import ALICE
from zkstore.cli.main import main
from zkstore.client import OPEN_ACL, Acl, Watch
from zkstore.errors import AuthFailedError
from zkstore.history import files
from zkstore.history.access import HistoryAccess
from zkstore.model.acl import Identity, x509_identities
from zkstore.model.origins import Origin
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.locality import HOW_TO_PROVE, Locality
from zkstore.offline.inspection.overlay import Overlay
from zkstore.replica.clients.authentication import verify_login
from zkstore.server.assembly import open_service
from zkstore.server.config.config import Config
from zkstore.server.http_rights import HttpRights
from zkstore.server.view import ServerView
from zkstore.web import factory, history, read_api, values
from zkstore.web.reading import UserView

pytestmark = pytest.mark.trio


async def test_names_and_numbers_arrive_as_they_are(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        names = ['"onload=alert(1)', "<b>", "Größe", "日本語"]
        for name in names:
            await live.client.create(f"/{name}", b"\xff\0")
        found = await browser.ask("children", path="/")
        assert [row["name"] for row in found["rows"]] == sorted([*names, "zookeeper"], key=str.encode)
        znode = await browser.ask("znode", path='/"onload=alert(1)')
        assert (znode["data"], znode["size"], znode["stat"]["czxid"][:2]) == ("/wA=", 2, "0x")


async def test_the_files_of_history_are_closed_once_nobody_reads_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkstore.web.app._CLOSE_WHEN_IDLE_S", 0.001)
    async with live_web_ui(tmp_path / "data") as live, trio.open_nursery() as nursery:
        await live.client.create("/a", b"old")
        at, app = hex((await live.client.get("/a"))[1].mzxid), live.web_ui.app
        await live.client.set("/a", b"new")
        nursery.start_soon(app.close_idle_files)
        files, reader = app.trees._files, UserView(app.trees, HistoryAccess(()))
        for _ in range(2):
            assert (await live.browser().ask("znode", path="/a", at=at))["size"] == 3
            assert await app.read(reader, lambda: app.trees.at(at).get(b"/a") and bool(files._tracing), is_past=True)
            await until(lambda: not (files._views or files._tracing or files._source))
        nursery.cancel_scope.cancel()


async def test_the_beginning_of_a_long_text_is_text() -> None:
    data = "日本".encode()
    begun = [base64.b64decode(values.data_value(data, most)["data"]).decode() for most in range(7)]
    assert begun == ["", "", "", "日", "日", "日", "日本"]
    assert base64.b64decode(values.data_value(b"\x80" * 9, 5)["data"]) == b"\x80" * 2


async def test_an_identity_without_a_name_is_called_by_its_scheme() -> None:
    told = values.origin_value(Origin("127.0.0.1:1", (("super", ""), ("digest", "bob:hash"))))
    assert told is not None and told["names"] == ["super", "digest:bob"]


async def test_long_lists_come_in_parts_around_a_name_and_filtered(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        transaction = live.client.transaction().create("/many")
        for number in range(1500):
            transaction.create(f"/many/Z{number:04}")
        await transaction.commit()
        browser = live.browser()
        part = await browser.ask("children", path="/many", first=1498, count=10)
        assert ([row["name"] for row in part["rows"]], part["total"]) == (["Z1498", "Z1499"], 1500)
        around = await browser.ask("children", path="/many", around="Z0700", count=10)
        assert (around["index"], around["first"], around["rows"][5]["name"]) == (700, 695, "Z0700")
        assert (await browser.ask("children", path="/many", around="Z07"))["index"] == -1
        filtered = await browser.ask("children", path="/many", name="z149")
        assert (filtered["matching"], filtered["total"]) == (10, 1500)


async def test_what_is_closed_at_the_client_port_is_closed_here_until_a_log_in(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/secret", b"hunter2", acl=ALICE)
        browser = live.browser()
        assert (await browser.ask("znode", path="/secret"))["kind"] == "NoAuth"
        assert (await browser.ask("versions", path="/secret"))["kind"] == "NoAuth"
        assert (await browser.ask("search", text="hunter2", values="true"))[-1]["found"] == []
        assert (await browser.ask("txns", path="/secret"))["txns"] == []
        await browser.order("login", scheme="digest", user="alice", password="pw")
        assert (await browser.ask("znode", path="/secret"))["size"] == 7
        assert (await browser.ask("search", text="HUNTER2", values="true"))[-1]["found"][0]["part"] == "hunter2"
        await browser.order("logout")
        assert (await browser.ask("znode", path="/secret"))["kind"] == "NoAuth"


def is_let_in(view: ServerView, identities: list[Identity]) -> bool:
    return HttpRights(view, Request("GET", "/", {}, {}, None, "10.0.0.7"), identities).is_admitted


async def test_the_page_demands_the_log_in_that_clients_need(tmp_path: Path) -> None:
    wanted = {"require_sasl": True, "sasl_passwords": (("bob", "builder"),)}
    async with live_web_ui(tmp_path / "data", **wanted) as live:
        browser = live.browser()
        refused = await browser.order("login", scheme="digest", user="anybody", password="invented")
        assert (refused["kind"], "by sasl" in refused["error"]) == ("AuthFailed", True)
        assert (await browser.ask("children", path="/"))["kind"] == "NoAuth"
        assert (await browser.ask("about"))["demands_log_in"]
        assert is_let_in(live.view, verify_login(live.view.member.replica.settings, "sasl", b"bob:builder", "10.0.0.7"))
        assert is_let_in(live.view, x509_identities("CN=root", "CN=root"))
        assert not is_let_in(live.view, x509_identities("CN=eve", "CN=root"))
        with pytest.raises(AuthFailedError):
            verify_login(live.view.member.replica.settings, "sasl", b"bob:breaker", "10.0.0.7")
        for who in ({"scheme": "sasl", "user": "bob", "password": "builder"}, OWNER):
            await browser.order("login", **who)
            assert not (await browser.ask("about"))["demands_log_in"]
            path = f"/{who['scheme']}"
            assert (await browser.order("create", path=path, data=b""))["path"] == path
            assert (await browser.ask("znode", path=path))["size"] == 0


async def test_where_clients_need_a_certificate_nothing_is_shown_without_one(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        stranger = live.browser("10.0.0.7")
        assert "error" not in await stranger.ask("children", path="/")
        live.view.update_config(replace(live.view.config(), client_port=None, secure_client_port=2281))
        assert (await stranger.ask("children", path="/"))["kind"] == "NoAuth"
        assert (await stranger.order("login", scheme="digest", user="alice", password="pw"))["kind"] == "AuthFailed"
        curl = live.browser()
        assert (await curl.ask("children", path="/"))["kind"] == "NoAuth"
        assert (await curl.order("create", path="/a", data=b""))["kind"] == "NoAuth"
        assert is_let_in(live.view, [Identity("x509", "CN=alice")])
        await live.client.set_acl("/", [*ALICE, *OPEN_ACL])
        await stranger.order("login", scheme="digest", user="alice", password="pw")
        assert "error" not in await stranger.ask("children", path="/")


async def test_closing_a_znode_closes_its_history(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/opened", b"hunter2")
        stat = await live.client.exists("/opened")
        assert stat is not None
        await live.client.set_acl("/opened", ALICE)
        browser, then = live.browser(), hex(stat.czxid)
        assert (await browser.ask("znode", path="/opened", at=then))["kind"] == "NoAuth"
        assert (await browser.ask("changes", path="/", since="0x0"))["changes"] == []
        assert (await browser.ask("search", text="hunter2", values="true", at=then))[-1]["found"] == []


async def test_an_earlier_znode_of_that_name_stays_hidden(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app", b"earlier")
        then = hex(live.web_ui.app.trees.end_zxid)
        await live.client.delete("/app")
        await live.client.create("/app")
        browser = live.browser()
        assert (await browser.ask("changes", path="/", since="0x0", until=then))["changes"] == []
        assert [each["path"] for each in (await browser.ask("changes", path="/", since="0x0"))["changes"]] == ["/app"]


async def test_opening_a_znode_does_not_tell_what_was_done_while_it_was_closed(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.add_auth("digest", b"alice:pw")
        await live.client.create("/app", acl=ALICE)
        await live.client.create("/app/below")
        await live.client.set("/app", b"1")
        await live.client.set_acl("/app", (Acl(31, "world", "anyone"),))
        await live.client.set("/app/below", b"2")
        found = (await live.browser().ask("txns", path="/"))["txns"]
        assert [each["changes"] for each in found] == [[["setData", "/app/below"]], [["setACL", "/app"]]]


async def test_notifications_stop_once_the_user_has_logged_out(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        await browser.order("login", **OWNER)
        response = await browser.send("GET", "/api/live", {"id": "1"}, b"")
        assert callable(response.content)
        heard = trio.Event()

        async def hear(piece: bytes) -> None:
            if b"event: facts" in piece:
                heard.set()

        with trio.fail_after(DEADLINE_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(response.content, hear)
                await heard.wait()
                await browser.order("logout")


async def test_a_znode_that_was_closed_until_now_has_no_history_to_show(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/opened", b"1", acl=ALICE)
        await live.client.add_auth("digest", b"alice:pw")
        await live.client.set_acl("/opened", OPEN_ACL)
        assert (await live.browser().ask("versions", path="/opened"))["versions"] == []


async def test_all_versions_of_a_znode_are_listed_with_their_authors(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app", b"1")
        await live.client.set("/app", b"2")
        found = (await live.browser().ask("versions", path="/app"))["versions"]
        assert [(each["what"], each["data"]) for each in found] == [("data", "Mg=="), ("created", "MQ==")]
        assert found[0]["origin"]["address"].startswith("127.0.0.1:")
        stranger = live.browser("192.0.2.7")
        assert (await stranger.ask("znode", path="/app"))["size"] == 1
        assert await stranger.ask("versions", path="/app") == {
            "error": f"You are not logged in as a user who may do this. To act as the owner {HOW_TO_PROVE}.",
            "kind": "NoAuth",
        }
        assert (await stranger.ask("znode", path="/app", at="0x1"))["kind"] == "NoAuth"
        assert [(await each.ask("about"))["sees_past"] for each in (live.browser(), stranger)] == [True, False]
    async with live_web_ui(tmp_path / "data", history_enabled=True) as live:
        assert "origin" not in (await live.browser("192.0.2.7").ask("versions", path="/app"))["versions"][0]
        assert (await live.browser("192.0.2.7").ask("about"))["sees_past"]


async def test_a_refusal_blames_the_password_only_if_the_caller_may_use_no_znodes(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", admin_znodes_need_login=None) as live:
        await live.client.create("/app", b"1", acl=ALICE)
        caller = live.browser("192.0.2.7")
        caller.headers["authorization"] = "digest alice:pw"
        assert (await caller.ask("znode", path="/app"))["size"] == 1
        refusal = await caller.ask("versions", path="/app")
        assert refusal["kind"] == "NoAuth"
        assert "password" not in refusal["error"]

        caller.headers["authorization"] = "digest alice:wrong"
        for refusal in (await caller.ask("znode", path="/app"), await caller.ask("versions", path="/app")):
            assert refusal["kind"] == "NoAuth"
            assert "Your password may be wrong" in refusal["error"]


async def test_the_tree_is_shown_at_any_point_in_time_with_what_differs_since(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app", b"1")
        await live.client.create("/app/old")
        then = (await live.client.exists("/app/old")).czxid  # type: ignore[union-attr]
        await live.client.delete("/app/old")
        await live.client.create("/app/new")
        await live.client.set("/app", b"two")
        browser = live.browser()
        await browser.order("login", **OWNER)
        assert [row["name"] for row in (await browser.ask("children", path="/app", at=hex(then)))["rows"]] == ["old"]
        differing = (await browser.ask("changes", path="/app", since=hex(then)))["changes"]
        assert [(each["path"], each["what"]) for each in differing] == [
            ("/app", "data"), ("/app/new", "created"), ("/app/old", "deleted"),
        ]  # fmt: skip
        reach = await browser.ask("reach")
        assert reach["first_ms"] <= reach["last_ms"] and reach["ticks"][-1][0] == reach["end_zxid"]
        at_a_time = await browser.ask("znode", path="/app", at=f"@{reach['last_ms']}")
        assert at_a_time["size"] == 3


async def test_a_zxid_has_the_time_at_which_it_was_proposed(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        stat = await live.client.exists("/a")
        assert stat is not None
        found = await live.browser().ask("moment", at=hex(stat.czxid))
        assert found == {"zxid": hex(stat.czxid), "time_ms": stat.ctime_ms}
        assert (await live.browser().ask("moment", at="0x0"))["time_ms"] is None
        assert (await live.browser("192.0.2.7").ask("moment", at="0x1"))["kind"] == "NoAuth"


async def test_sessions_are_shown_with_what_they_own_and_watch(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        await live.client.create("/app/worker", ephemeral=True)
        await live.client.children("/app", watch=Watch())
        browser = live.browser()
        (session,) = (await browser.ask("sessions"))["sessions"]
        assert (session["ephemerals"], session["watches"]) == (["/app/worker"], ["/app"])
        watched = (await browser.ask("znode", path="/app"))["watched_by"]
        assert watched == {"count": 1, "first": session["session"]}
        assert (await browser.ask("znode", path="/"))["watched_by"] is None
        stranger = live.browser("192.0.2.7")
        assert "watched_by" not in await stranger.ask("znode", path="/app")
        with pytest.raises(HttpError, match="log in"):
            await stranger.ask("sessions")


async def test_invalid_queries_get_a_clear_error(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        assert "is not a valid path" in (await browser.ask("znode", path="a//b"))["error"]
        assert "has to be a number" in (await browser.ask("children", path="/", first="x"))["error"]
        assert "history ends" in (await browser.ask("znode", path="/", at="0xffffff"))["error"]
        assert "not a time" in (await browser.ask("znode", path="/", at="soon"))["error"]


async def test_files_are_shown_in_full_but_only_to_their_owner(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/secret", b"hunter2", acl=ALICE)
    opened = factory.for_files(tmp_path / "data", None)
    assert (await ApiCaller(opened).ask("znode", path="/secret"))["size"] == 7
    assert (await ApiCaller(opened, "192.0.2.7").ask("znode", path="/secret"))["kind"] == "NoAuth"
    neighbour = ApiCaller(opened)
    neighbour.locality = Locality.LOCAL
    assert (await neighbour.ask("znode", path="/secret"))["kind"] == "NoAuth"
    await trio.to_thread.run_sync(opened.app.trees.close)


async def test_znodes_older_than_the_history_have_no_author(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
    backup = tmp_path / "now.zkb"
    assert await trio.to_thread.run_sync(main, ["backup", str(tmp_path / "data"), str(backup)]) == 0
    opened = factory.for_files(backup, None)
    [version] = (await ApiCaller(opened).ask("versions", path="/app"))["versions"]
    assert (version["what"], version["session"]) == ("found", "")
    await trio.to_thread.run_sync(opened.app.trees.close)


async def test_nobody_may_delete_what_every_tree_has(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        await browser.order("login", **OWNER)
        await live.client.create("/zookeeper/quota/a")
        for path, may_delete in (("/", False), ("/zookeeper/quota", False), ("/zookeeper/quota/a", True)):
            assert ("delete" in (await browser.ask("znode", path=path))["may"]) is may_delete


async def test_a_long_read_of_files_is_not_cut_off_by_newer_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for number in range(5):
            await live.client.create(f"/{number}")
    monkeypatch.setattr(files, "_SOURCE_S_MAX", 0.0)
    opened = factory.for_files(tmp_path / "data", None)
    found = await ApiCaller(opened).ask("txns", path="/")
    assert [txn["changes"] for txn in found["txns"]] == [[["create", f"/{number}"]] for number in (4, 3, 2, 1, 0)]
    await trio.to_thread.run_sync(opened.app.trees.close)


async def test_txns_are_filtered_by_the_acls_of_their_time(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, trees = live.client, live.web_ui.app.trees
        await client.create("/a", b"open")
        await client.set_acl("/a", (*OPEN_ACL, *ALICE))
        await client.set("/a", b"open, too")
        await client.set_acl("/a", ALICE)
        await client.add_auth("digest", b"alice:pw")
        await client.set("/a", b"closed")
        await client.set_acl("/a", OPEN_ACL)
        end = hex(trees.end_zxid)
        await client.set("/a", b"open again")
        expected = ["setData", "setACL", "setData", "setACL", "create"]  # and not what happened while it was closed
        for before, told in (("", expected), (end, expected[2:])):
            found = await live.browser().ask("txns", path="/a", before=before)
            assert [txn["changes"][0][0] for txn in found["txns"]] == told


async def test_what_is_forgotten_is_not_shown_by_a_page_that_had_the_files_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app", b"old password")
        then = hex(live.web_ui.app.trees.end_zxid)
        await live.client.set("/app", b"new")
    monkeypatch.setattr(files, "_SOURCE_S_MAX", 0.0)
    opened = factory.for_files(tmp_path / "data", None)
    browser = ApiCaller(opened)
    shown = (await browser.ask("znode", path="/app", at=then))["data"]
    assert base64.b64decode(shown) == b"old password"
    assert await trio.to_thread.run_sync(main, ["forget", "/app", "--data-dir", str(tmp_path / "data")]) == 0
    assert (await browser.ask("znode", path="/app", at=then)).get("data") != shown
    await trio.to_thread.run_sync(opened.app.trees.close)


async def test_an_export_leaves_out_closed_znodes_only_if_a_part_is_asked_for(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        names = []
        for acl, status in ((OPEN_ACL, 200), (ALICE, 403)):
            await live.client.create(f"/app/{len(acl[0].id)}", acl=acl)
            assert (await live.browser().send("GET", "/api/export", {"path": "/app"}, b"")).status == status
            response = await live.browser().send("GET", "/api/export", {"path": "/app", "partial": "true"}, b"")
            names.append(response.headers["Content-Disposition"])
        assert names == ['attachment; filename="app.jsonl"', 'attachment; filename="app-without-closed-znodes.jsonl"']
        for query in ({}, {"partial": ""}):
            assert "partial=true" in (await live.browser().ask("export", path="/app", **query))["error"]


async def test_the_closed_znodes_of_the_servers_do_not_stop_an_export_of_the_root(tmp_path: Path) -> None:
    async def status(path: str) -> int:
        return (await live.browser().send("GET", "/api/export", {"path": path}, b"")).status

    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/zookeeper/closed", acl=ALICE)
        assert (await status("/"), await status("/zookeeper")) == (200, 403)
        await live.client.create("/zookeeper2", acl=ALICE)
        assert await status("/") == 403


async def test_an_export_keeps_a_name_of_another_script(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/Größe 1")
        response = await live.browser().send("GET", "/api/export", {"path": "/Größe 1"}, b"")
        named = "filename=\"Gr__e_1.jsonl\"; filename*=UTF-8''Gr%C3%B6%C3%9Fe%201.jsonl"
        assert response.headers["Content-Disposition"] == f"attachment; {named}"


async def test_a_search_that_cannot_begin_says_why(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        found = await live.browser().ask("search", text="a", at="0xffffff")
        assert found["error"].startswith("there is no 0xffffff yet")


async def test_an_export_resolves_its_point_in_time_while_nobody_else_reads_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        trees, are_alone = live.web_ui.app.trees, []
        resolve = trees.resolve

        def watched(moment: str) -> int:
            are_alone.append(trees.file_lock.locked())
            return resolve(moment)

        monkeypatch.setattr(trees, "resolve", watched)
        at = hex(trees.end_zxid)
        response = await live.browser().send("GET", "/api/export", {"path": "/a", "at": at}, b"")
        head, *_ = response.content  # type: ignore[misc]
        assert (json.loads(head)["zxid"], are_alone) == (at, [True])  # type: ignore[arg-type]


async def test_where_nothing_was_written_yet_the_last_hour_has_nothing_to_undo(tmp_path: Path) -> None:
    config = Config(data_dir=tmp_path / "data", client_port=0)
    async with open_service(config) as service, trio.open_nursery() as nursery:
        await nursery.start(service.run)
        found = await ApiCaller(factory.for_server(service)).ask("plan", what="since", at="@1000")
        assert found.get("count") == 0, found
        nursery.cancel_scope.cancel()


async def test_an_export_of_too_many_znodes_says_what_to_use_instead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(read_api, "_EXPORTED_MAX", 1)
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        await live.client.create("/app/a")
        found = await live.browser().ask("export", path="/app")
        assert found["error"].startswith("/app has more than 1 znodes") and "zkstore export" in found["error"]


async def test_txns_with_many_changes_come_a_few_at_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "_CHANGES_LISTED_MAX", 4)
    async with live_web_ui(tmp_path / "data") as live:
        for number in range(3):
            transaction = live.client.transaction()
            for name in "abc":
                transaction.create(f"/{name}{number}")
            await transaction.commit()
        listed, before = [], ""
        for _ in range(2):
            found = await live.browser().ask("txns", path="/", before=before)
            listed.append([txn["changes"][0][1] for txn in found["txns"]])
            before = found["before"]
        assert (listed, found["is_all"]) == ([["/a2", "/a1"], ["/a0"]], True)


async def test_a_stranger_gets_no_load_and_no_closed_name_in_the_overview(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.add_auth("digest", b"bob:secret")
        await live.client.create("/large", b"x" * 1_000_000, acl=[Acl(31, "auth", "")])
        await live.client.set_acl("/", [Acl(31, "auth", ""), Acl(1, "world", "anyone")])
        owner, stranger = live.browser(), live.browser("192.0.2.7")
        await owner.order("login", **OWNER)
        await until(lambda: live.view.warnings.current(None))
        found = await owner.ask("overview")
        assert found["warnings"][0]["path"] == "/large" and found["load"]["servers"][0]["mode"] == "standalone"
        found = await stranger.ask("overview")
        assert found["load"] is None and found["warnings"][0]["path"] is None and "/large" not in str(found)


async def test_only_the_owner_sees_warnings_about_the_files(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        live.web_ui.app.warnings = lambda: ["/secret is damaged"]
        owner = live.browser()
        owner.locality = Locality.OWNER
        assert (await owner.ask("about"))["warnings"] == ["/secret is damaged"]
        assert (await live.browser().ask("about"))["warnings"] == []


async def test_the_changes_of_some_znodes_take_no_replay_of_the_whole_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/app")
        then = hex(live.web_ui.app.trees.end_zxid)
        paths = [await live.client.create(f"/app/{number:02}") for number in range(20)]
        monkeypatch.delattr(Overlay, "_apply")
        found = await live.browser().ask("changes", path="/app", since=then)
        assert [each["path"] for each in found["changes"]] == paths


async def test_a_znode_that_one_txn_has_made_anew_shows_a_user_its_value_but_not_the_deleted_one(
    tmp_path: Path,
) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.create("/broker", b"old")
        transaction = live.client.transaction()
        transaction.delete("/broker")
        transaction.create("/broker", b"new")
        await transaction.commit()
        zxid = (await live.client.get("/broker"))[1].czxid
        found = await live.browser().ask("changes", path="/broker", since=hex(zxid - 1), until=hex(zxid))
        assert found["own"] == {"difference": [["+", "new"]]}
