"""Runs one table of subtrees through every way to undo, copy, move, import or restore a subtree."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trio

from tests.restoring.records import znode
from tests.web.in_process import OWNER, LiveWebUi, live_web_ui
from zkstore.admin.commands.routes import _transfer_routes
from zkstore.cli import restore, undo
from zkstore.client import Acl, Client, connect
from zkstore.errors import AuthFailedError, ClientError, ConnectionLossError, NoAuthError, ZkStoreError
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model.record import acl_of
from zkstore.net.http.messages import Request
from zkstore.net.http.routes import Routes
from zkstore.net.locality import Locality
from zkstore.restoring import executor, interim_acls, planner, sending, subtrees
from zkstore.restoring.choices import UndecidedError
from zkstore.restoring.counters import Allowance
from zkstore.restoring.planner import RecordChange, StepVerb

pytestmark = pytest.mark.trio

LIMIT = 20_000  # The server's request size limit, which the commands do not know.
READERS = (Acl(acls.READ | acls.ADMIN, "world", "anyone"),)

# --- the subtrees, each at /t -------------------------------------------------------------------------


async def numbered(client: Client) -> None:
    await client.create("/t/queue")
    for _ in range(7):
        transaction = client.transaction()
        for _ in range(100):
            transaction.create("/t/queue/gone").delete("/t/queue/gone")
        await transaction.commit()
    await client.create("/t/n-", sequential=True)


async def large(client: Client) -> None:
    for number in range(60):
        await client.create(f"/t/{number}", b"%d" % number * 500)


async def closed(client: Client) -> None:
    for path in ("/t/db", "/t/db/url", "/t/db/old"):
        await client.create(path, b"1")
    await client.delete("/t/db/old")
    for path in ("/t/db", "/t"):
        await client.set_acl(path, READERS)


async def all_three(client: Client) -> None:
    for fill in (numbered, large, closed):
        await fill(client)


def seen(live: LiveWebUi, top: str) -> dict[bytes, object]:
    """Return the data, ACL and next sequence number of every znode."""
    return {
        path[len(top) :]: (records_.data_of(record), acl_of(record), records_.children_ever(record))
        for path, record in live.view.member.replica.tree.records.items()
        if (path + b"/").startswith(top.encode() + b"/")
    }


async def delete_all(live: LiveWebUi) -> None:
    paths = sorted(path.decode() for path in live.view.member.replica.tree.records if (path + b"/").startswith(b"/t/"))
    for path in paths:
        await live.client.set_acl(path, acls.OPEN_ACL)
    for path in reversed(paths):
        await live.client.delete(path)


# --- the ways: each prepares, and returns where the subtree will be and what brings it there ----------


class Way(NamedTuple):
    target: str
    run: Callable[[], Awaitable[bool]]


def command(main: Callable[[list[str]], int], live: LiveWebUi, *words: str) -> Callable[[], Awaitable[bool]]:
    async def run() -> bool:
        arguments = [str(live.view.config().data_dir), *words, "--to", f"127.0.0.1:{live.port}"]
        return await trio.to_thread.run_sync(main, arguments) == 0

    return run


async def by_undo(live: LiveWebUi) -> Way:
    before = hex(live.view.overview().zxid)
    await delete_all(live)
    return Way("/t", command(undo.main, live, "--subtree", "/t", "--since", before, "--apply"))


async def by_restore(live: LiveWebUi) -> Way:
    return Way("/copy", command(restore.main, live, "--subtree", "/t", "--as", "/copy"))


async def on_page(live: LiveWebUi, what: str) -> Way:
    which, browser = {"what": what, "path": "/t", "at": hex(live.view.overview().zxid)}, live.browser()
    await delete_all(live)
    await browser.order("login", **OWNER)

    async def run() -> bool:
        plan = await browser.ask("plan", **which)
        return "error" not in await browser.order("take-back", **which, mark=plan["mark"])

    return Way("/t", run)


async def by_copy(live: LiveWebUi, *, moves: bool = False) -> Way:
    async def run() -> bool:
        return "error" not in await live.browser().order("copy", path="/t", target="/copy", moves=moves)

    return Way("/copy", run)


async def by_import(live: LiveWebUi) -> Way:
    export: Any = await live.browser().send("GET", "/api/export", {"path": "/t"}, b"")
    file = b"".join(export.content)

    async def run() -> bool:
        return (await live.browser().send("POST", "/api/import", {"path": "/copy"}, file)).status == 200

    return Way("/copy", run)


async def by_admin_port(live: LiveWebUi) -> Way:
    routes = Routes(_transfer_routes(live.view, ""))

    async def ask(method: str, path: str, body: bytes) -> Any:
        async def pieces() -> AsyncIterator[bytes]:
            yield body

        request = Request(method, path, {}, {"authorization": "ip"}, pieces(), "127.0.0.1", locality=Locality.OWNER)
        return await routes.find(method, path).handle(request)

    snapshot = bytearray()

    async def take(piece: bytes) -> None:
        snapshot.extend(piece)

    await (await ask("GET", "/snapshot", b"")).content(take)
    await delete_all(live)

    async def run() -> bool:
        return json.loads(b"".join((await ask("POST", "/restore", bytes(snapshot))).content))["error"] is None

    return Way("/t", run)


WAYS: dict[str, Callable[[LiveWebUi], Awaitable[Way]]] = {
    "undo": by_undo,
    "restore": by_restore,
    "page undo": lambda live: on_page(live, "since"),
    "page bring back": lambda live: on_page(live, "gone"),
    "page copy": by_copy,
    "page move": lambda live: by_copy(live, moves=True),
    "page import": by_import,
    "admin port": by_admin_port,
}


@pytest.mark.thorough
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("fill", [numbered, large, closed])
async def test_a_subtree_arrives_with_data_acls_and_counters(
    fill: Callable[[Client], Awaitable[None]], way: str, tmp_path: Path
) -> None:
    async with live_web_ui(tmp_path / "data", frame_bytes_max=LIMIT) as live:
        await live.client.create("/t")
        await fill(live.client)
        expected = seen(live, "/t")
        target, run = await WAYS[way](live)
        assert await run()
        assert seen(live, target) == expected
        assert bool(seen(live, "/t")) == (way != "page move")


@pytest.mark.thorough
@pytest.mark.parametrize("way", WAYS)
async def test_a_run_that_is_cut_off_after_every_transaction_is_finished_by_the_next(
    way: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send, made = sending._send, []

    async def send_one(client: Client, steps: Any) -> None:
        if made:
            raise ClientError("the server is gone")
        await send(client, steps)
        made.append(steps)

    async with live_web_ui(tmp_path / "data", frame_bytes_max=LIMIT, admin_command_interval_ms=0) as live:
        await live.client.create("/t")
        await all_three(live.client)
        expected = seen(live, "/t")
        target, run = await WAYS[way](live)
        monkeypatch.setattr(sending, "_send", send_one)
        runs = 1
        while not await run():
            assert made, "every run gets further"
            made.clear()
            runs += 1
        assert runs > 3
        assert seen(live, target) == expected
        assert bool(seen(live, "/t")) == (way != "page move")


@pytest.mark.parametrize("way", ["undo", "restore", "page undo"])
async def test_children_come_back_below_a_parent_that_has_stayed_closed(way: str, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/t")
        await closed(live.client)
        before, browser = hex(live.view.overview().zxid), live.browser()
        await browser.order("login", **OWNER)
        await browser.order("delete", path="/t/db/url", version=0, count=1)
        if way == "undo":
            assert await command(undo.main, live, "--subtree", "/t", "--since", before, "--apply")()
        elif way == "restore":
            assert await command(restore.main, live, "--subtree", "/t", "--at", before, "--overwrite")()
        else:
            which = {"what": "since", "path": "/t", "at": before}
            await browser.order("take-back", **which, mark=(await browser.ask("plan", **which))["mark"])
        assert seen(live, "/t/db") == {b"": (b"1", READERS, 3), b"/url": (b"1", acls.OPEN_ACL, 0)}


async def test_the_undo_of_one_txn_goes_on_where_it_was_cut_off(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.transaction().create("/t").create("/t/a", b"1").create("/t/b", b"2").commit()
        expected = seen(live, "/t")
        await live.client.transaction().delete("/t/a").delete("/t/b").delete("/t").commit()
        run = command(undo.main, live, "--txn", hex(live.view.overview().zxid), "--apply")
        await live.client.transaction().create("/t").create("/t/a", b"somebody else's").commit()
        assert not await run()
        await live.client.set("/t/a", b"1")
        assert await run()
        assert seen(live, "/t") == expected


# --- the executor by itself ---------------------------------------------------------------------------


def new(**znodes: bytes) -> planner.Plan:
    return planner.plan(
        RecordChange(b"/" + name.replace("_", "/").encode(), None, each) for name, each in znodes.items()
    )


@pytest.mark.parametrize("user", [None, b"me:secret"])
async def test_another_users_znode_is_opened_only_to_the_writer(user: bytes | None, tmp_path: Path) -> None:
    theirs = (Acl(acls.ALL, "digest", acls.digest_id(b"other:secret")),)
    async with live_web_ui(tmp_path / "data") as live:
        if user:
            await live.client.add_auth("digest", user)
        meanwhile = []
        plan = new(a=znode(theirs), a_b=znode(theirs))
        await executor.execute(
            live.client, plan, lambda _: meanwhile.append(acl_of(live.view.member.replica.tree.records[b"/a"]))
        )
        [(*others, writer)] = meanwhile
        assert (tuple(others), writer.perms, writer.scheme) == (theirs, interim_acls.OPENING_PERMS, "digest")
        assert writer.id.startswith(acls.digest_id(user) if user else "zkstore-restore:")
        assert seen(live, "/a") == {b"": (b"", theirs, 1), b"/b": (b"", theirs, 0)}


async def test_an_anonymous_writer_is_told_to_log_in_if_the_server_has_no_digest_scheme(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", digest_enabled=False) as live:
        with pytest.raises(AuthFailedError, match="log in with SASL or a certificate") as raised:
            await executor.execute(live.client, new(a=znode(READERS), a_b=znode()))
        assert raised.value.__notes__ == ["nothing was written"]


async def test_a_closed_parent_is_opened_only_if_it_is_part_of_the_subtree(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/a", acl=READERS)
        with pytest.raises(NoAuthError):
            await executor.execute(live.client, new(a_b=znode()))
        record = await subtrees.record(live.client, "/a")
        plan = planner.plan([RecordChange(b"/a", record, record), RecordChange(b"/a/b", None, znode())])
        await executor.execute(live.client, plan)
        assert seen(live, "/a") == {b"": (b"", READERS, 1), b"/b": (b"", acls.OPEN_ACL, 0)}


async def test_a_counter_that_is_too_far_behind_stops_the_run_unless_its_loss_is_accepted(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        plan = new(a=znode(counter=11), b=znode(counter=10))
        with pytest.raises(UndecidedError, match=r"repeat below /a: .* advance_max=11 "):
            await executor.execute(live.client, plan, allowance=Allowance(10))
        assert await live.client.children("/") == ["zookeeper"]
        outcome = await executor.execute(live.client, plan, allowance=Allowance(10, allows_repeats=True))
        [warning] = outcome.warnings
        assert warning.startswith("sequential names below /a do not continue at 11: that takes 11 creates and deletes")
        assert await live.client.create("/b/", sequential=True) == "/b/0000000010"


@pytest.mark.thorough
async def test_a_znode_that_no_request_can_carry_is_named_with_what_was_done(tmp_path: Path) -> None:
    async with (
        live_web_ui(tmp_path / "data", frame_bytes_max=LIMIT) as live,
        connect(f"127.0.0.1:{live.port}") as client,
    ):
        with pytest.raises(ZkStoreError, match=r"at the write of /a/b, which has about 30,0.* Raise jute") as failed:
            await executor.execute(client, new(a=znode(), a_b=znode(data=b"x" * 30_000)))
        assert "(at least 1 of 2). Run it again" in failed.value.__notes__[0]


async def test_a_transaction_whose_reply_is_lost_is_not_applied_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = sending._send

    async def lose_reply(client: Client, steps: Any) -> None:
        await send(client, steps)
        raise ConnectionLossError("lost")

    monkeypatch.setattr(sending, "_send", lose_reply)
    async with live_web_ui(tmp_path / "data") as live:
        await executor.execute(live.client, new(a=znode(), a_b=znode()))
        assert await live.client.children("/a") == ["b"]


async def test_a_recreated_znode_gets_its_counter_back() -> None:
    [step] = planner.plan([RecordChange(b"/a", znode(counter=2), znode(counter=9))]).steps
    assert (step.verb, step.counter) == (StepVerb.ADVANCE, 9)
    assert not planner.plan([RecordChange(b"/a", znode(counter=9), znode(counter=2))]).steps
