"""Writes of a page meet what others have done since it was read."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.waiting import until
from tests.web.in_process import OWNER, live_web_ui
from zkstore.client import OPEN_ACL, Acl, Client
from zkstore.client.session.state import SessionState
from zkstore.deploy.formats import listing
from zkstore.history.access import HistoryAccess
from zkstore.history.live_undo import LiveUndo
from zkstore.model.acl import SUPER
from zkstore.net.clients.inner_connections import InnerCaller
from zkstore.net.http import memory
from zkstore.net.http.messages import HttpError
from zkstore.restoring import subtrees
from zkstore.web import undo_review
from zkstore.web.writing import sessions

pytestmark = [pytest.mark.trio, pytest.mark.thorough]

READERS = [{"scheme": "world", "id": "anyone", "may": ["read", "admin"]}]


async def test_a_znode_that_was_made_anew_is_not_taken_for_the_one_that_was_read(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, client = live.browser(), live.client
        await client.create("/a", b"read")
        seen = (await browser.ask("znode", path="/a"))["stat"]
        await client.delete("/a")
        await client.create("/a", b"somebody else's")  # of the same version

        known = {"path": "/a", "version": seen["version"], "czxid": seen["czxid"]}
        assert (await browser.order("set", **known, data=b"mine"))["kind"] == "BadVersion"
        assert (await browser.order("delete", **known, count=1))["kind"] == "BadVersion"
        assert (await browser.order("acl", **known, acl=READERS))["kind"] == "BadVersion"

        assert (await client.get("/a"))[0] == b"somebody else's"
        assert (await client.get_acl("/a"))[0] == OPEN_ACL


async def test_the_first_write_may_come_before_the_task_of_the_sessions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run, is_asked = sessions.UserSessions.run, trio.Event()

    async def run_late(self: sessions.UserSessions) -> None:
        await is_asked.wait()
        await wait_all_tasks_blocked()
        await run(self)

    monkeypatch.setattr(sessions.UserSessions, "run", run_late)
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        is_asked.set()
        await live.browser().order("set", path="/a", version=0, data=b"new")
        assert (await live.client.get("/a"))[0] == b"new"


async def test_acls_of_a_subtree_are_changed_only_if_nobody_was_quicker(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, client = live.browser(), live.client
        for path in ("/a", "/a/b"):
            await client.create(path)
        theirs = (Acl(31, "ip", "127.0.0.1"),)
        await client.set_acl("/a", theirs)

        order = {"path": "/a", "acl": READERS, "with_subtree": True}
        assert (await browser.order("acl", **order, version=0))["kind"] == "BadVersion"
        assert [(await client.get_acl(path))[0] for path in ("/a", "/a/b")] == [theirs, OPEN_ACL]
        assert await browser.order("acl", **order, version=1) == {"count": 2}


async def test_a_copy_is_of_the_same_kind(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, client = live.browser(), live.client
        await client.create("/box", b"", container=True)
        await client.create("/box/soon", b"", ttl_ms=60_000)
        for target, moves in (("/copied", False), ("/moved", True)):
            assert (await browser.order("copy", path="/box", target=target, moves=moves))["count"] == 2
            kinds = [await browser.ask("znode", path=path) for path in (target, f"{target}/soon")]
            assert [(each["kind"], each.get("ttl_ms")) for each in kinds] == [("container", None), ("ttl", 60_000)]


async def test_a_copy_for_which_there_is_no_memory_is_refused(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/large", bytes(100_000))
        await live.client.create("/small", b"x")
        browser = live.browser()
        empty = SimpleNamespace(reserve_for_http=lambda _: False, release_for_http=lambda _: None)
        with memory.Loan(empty), pytest.raises(HttpError, match=r"503.*no memory for this request"):
            await browser.order("copy", path="/large", target="/a")
        with memory.Loan(empty):
            assert (await browser.order("copy", path="/small", target="/b"))["count"] == 1
        assert await live.client.children("/") == ["b", "large", "small", "zookeeper"]


async def test_a_copy_is_refused_before_it_reads_values_that_do_not_fit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def record(client: Client, path: str) -> bytes | None:
        requested.append(path)
        return await read_record(client, path)

    requested, read_record = list[str](), subtrees.record
    monkeypatch.setattr(subtrees, "record", record)
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/large")
        for number in range(20):
            await live.client.create(f"/large/{number}", bytes(100_000))
        empty = SimpleNamespace(reserve_for_http=lambda _: False, release_for_http=lambda _: None)
        with memory.Loan(empty), pytest.raises(HttpError, match=r"503.*no memory for this request"):
            await live.browser().order("copy", path="/large", target="/a")
    assert requested == ["/large"]


async def test_the_whole_tree_is_not_copied_into_itself(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a")
        browser = live.browser()
        await browser.order("login", **OWNER)
        assert "is below it" in (await browser.order("copy", path="/", target="/x"))["error"]
        assert await live.client.children("/") == ["a", "zookeeper"]


async def test_no_part_of_a_long_undo_overwrites_what_somebody_has_changed_since(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, trees = live.client, live.web_ui.app.trees
        paths = [f"/n{number:03}" for number in range(300)]
        for first in range(0, 300, 100):
            transaction = client.transaction()
            for path in paths[first : first + 100]:
                transaction.create(path, b"x" * 4000)
            await transaction.commit()
        before = hex(trees.end_zxid)
        for path in paths:
            await client.set(path, b"")
        plan = await trio.to_thread.run_sync(LiveUndo(trees, HistoryAccess((SUPER,)), b"/").since, before)
        await client.set(paths[-1], b"somebody else's")

        outcome = await undo_review.carry_out(client, plan)
        assert outcome.messages == ["/n299: it was changed meanwhile, and stays as it is"]

        assert (await client.get(paths[-1]))[0] == b"somebody else's"


async def test_a_copy_that_no_request_can_carry_goes_in_several(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        for path in ("/a", "/a/b", "/a/c"):
            await live.client.create(path, b"x" * 500_000)
        assert (await live.browser().order("copy", path="/a", target="/y"))["count"] == 3
        assert (await live.client.get("/y/c"))[0] == b"x" * 500_000
        name = "ж" * 5_000
        for number in range(60):
            await live.client.create(f"/{name}" if not number else f"/{name}/{name}{number}")
        assert (await live.browser().order("copy", path=f"/{name}", target=f"/{name}z"))["count"] == 60
        assert len(await live.client.children(f"/{name}z")) == 59


async def test_new_sequential_names_come_after_those_that_were_made_again(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, client, trees = live.browser(), live.client, live.web_ui.app.trees
        await browser.order("login", **OWNER)
        await client.create("/queue")
        for _ in range(9):
            await client.create("/queue/n-", sequential=True)
        for number in range(7):
            await client.delete(f"/queue/n-{number:010}")
        assert (await browser.order("copy", path="/queue", target="/copy", moves=False))["count"] == 3
        assert await client.create("/copy/n-", sequential=True) == "/copy/n-0000000009"

        export = await browser.send("GET", "/api/export", {"path": "/queue"}, b"")
        assert not callable(export.content)
        await browser.send("POST", "/api/import", {"path": "/brought"}, b"".join(export.content))
        assert await client.create("/brought/n-", sequential=True) == "/brought/n-0000000009"

        before = hex(trees.end_zxid)
        for number in (7, 8):
            await client.delete(f"/queue/n-{number:010}")
        await client.delete("/queue")
        plan = await browser.ask("plan", what="gone", path="/queue", at=before)
        assert await browser.order("take-back", what="gone", path="/queue", at=before, mark=plan["mark"]) == {
            "count": 3
        }
        assert await client.create("/queue/n-", sequential=True) == "/queue/n-0000000009"


async def test_what_the_client_port_takes_is_taken_here(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", frame_bytes_max=4_000_000) as live:
        data = b"x" * 3_900_000
        await live.browser().order("create", path="/large", data=data)
        assert (await live.client.get("/large"))[1].data_length == len(data)


async def test_a_subtree_with_long_names_is_deleted(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, top = live.client, "/" + "ж" * 1_500
        await client.create(top)
        for first in (0, 200):
            transaction = client.transaction()
            for number in range(first, first + 200):
                transaction.create(f"{top}/{number}")
            await transaction.commit()
        known = {"path": top, "version": 0, "count": 401}
        assert await live.browser().order("delete", **known) == {"count": 401}


async def test_a_quota_is_undone_as_it_was_set(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser, client, limits = live.browser(), live.client, "/zookeeper/quota/a/zookeeper_limits"
        await browser.order("login", **OWNER)
        for path, data in (("/a", b""), ("/zookeeper/quota/a", b""), (limits, b"count=1,bytes=-1")):
            await client.create(path, data)
        which = {"what": "txn", "at": hex((await client.set(limits, b"count=2,bytes=-1")).mzxid)}
        mark = (await browser.ask("plan", **which))["mark"]
        assert await browser.order("take-back", **which, mark=mark) == {"count": 1}
        assert (await client.get(limits))[0] == b"count=1,bytes=-1"


async def test_thousands_of_children_are_counted_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        transaction = live.client.transaction().create("/many")
        for number in range(2_000):
            transaction.create(f"/many/{number}")
        await transaction.create("/many/7/below").commit()
        asked, children = [], Client.children

        async def counted(client: Client, path: str) -> list[str]:
            asked.append(path)
            return await children(client, path)

        monkeypatch.setattr(Client, "children", counted)
        assert await live.browser().order("count", path="/many") == {"count": 2_002}
        assert asked == []


async def test_a_session_stays_until_a_long_order_is_done(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "LINGER_S", 0.2)
    monkeypatch.setattr(sessions, "_IDLE_CHECK_S", 0.02)
    async with live_web_ui(tmp_path / "data") as live:
        page = live.web_ui.app
        client = await live.web_ui.app.live.sessions.client(
            page.users.create(), InnerCaller("127.0.0.1", 1, (), "127.0.0.1")
        )
        with page.keep_session_open(client):
            await trio.sleep(0.5)
            assert await client.exists("/") is not None
        await until(lambda: client.state is SessionState.CLOSED)


async def test_acls_of_a_long_list_are_copied_and_changed(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        transaction = live.client.transaction().create("/a")
        for number in range(300):
            transaction.create(f"/a/{number}", b"%d" % number, acl=(Acl(1 + 2 * (number % 2), "world", "anyone"),))
        await transaction.commit()
        browser = live.browser()
        assert (await browser.order("copy", path="/a", target="/b", moves=False))["count"] == 301
        for number, may in ((8, 1), (299, 3)):
            assert (await live.client.get(f"/b/{number}"))[0] == b"%d" % number
            assert (await live.client.get_acl(f"/b/{number}"))[0] == (Acl(may, "world", "anyone"),)
        order = {"path": "/a", "acl": READERS, "version": 0, "with_subtree": True}
        assert (await browser.order("acl", **order))["kind"] == "NoAuth"


async def test_a_push_can_be_undone_although_a_later_one_has_rewritten_its_listing(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, trees = live.client, live.web_ui.app.trees
        marks = dict.fromkeys("ab", listing.NO_MARK)
        await client.create("/shop", listing.encode_version_2(marks, listing.Header(0, 1)))
        await client.transaction().create("/shop/a", b"old").create("/shop/b", b"old").commit()
        for name in marks:
            value = listing.encode_version_2(marks, listing.Header.after_write(await client.exists("/shop")))
            await client.transaction().set(f"/shop/{name}", b"new").set("/shop", value).commit()

        pushed = hex((await client.get("/shop/a"))[1].mzxid)
        plan = await trio.to_thread.run_sync(LiveUndo(trees, HistoryAccess((SUPER,)), b"/").of_txn, pushed)
        await undo_review.carry_out(client, plan)
        assert [(await client.get(path))[0] for path in ("/shop", "/shop/a", "/shop/b")] == [value, b"old", b"new"]


async def test_an_undo_keeps_the_group_and_the_number_of_hosts(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, trees = live.client, live.web_ui.app.trees
        await client.transaction().create("/shop", listing.encode("a")).create("/shop/a", b"old").commit()
        header = listing.Header.after_write(await client.exists("/shop"))._replace(group="/hosts", wait=3)
        named = listing.encode_version_2({"a": listing.NO_MARK}, header)
        await client.transaction().set("/shop/a", b"new").set("/shop", named).commit()

        plan = await trio.to_thread.run_sync(LiveUndo(trees, HistoryAccess((SUPER,)), b"/shop").of_last_change)
        await undo_review.carry_out(client, plan)
        assert (await client.get("/shop/a"))[0] == b"old"
        assert (await live.browser().ask("hosts", path="/shop"))["fleet"]["expected_count"] == 3


async def test_an_undone_listing_leaves_out_the_file_that_a_program_has_written(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        client, trees = live.client, live.web_ui.app.trees
        old, new = listing.encode(["ours", "shared"]), listing.encode(["new", "ours", "shared"])
        await client.transaction().create("/shop", old).create("/shop/ours").create("/shop/shared").commit()
        await client.transaction().create("/shop/new").set("/shop", new).commit()
        pushed = hex(trees.end_zxid)
        await client.set("/shop/shared", b"program")

        plan = await trio.to_thread.run_sync(LiveUndo(trees, HistoryAccess((SUPER,)), b"/").of_txn, pushed)
        await undo_review.carry_out(client, plan)
        assert (await client.get("/shop"))[0] == listing.encode(["ours"])
