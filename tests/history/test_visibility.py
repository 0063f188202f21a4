"""What each kind of caller may see of history. Every case holds for the client protocol and for the web UI."""

import base64
import json
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.web.in_process import ApiCaller, live_web_ui
from zkstore.client import OPEN_ACL, Acl, Client, connect
from zkstore.errors import RequestError
from zkstore.model import acl as acls

pytestmark = pytest.mark.trio

HASH = acls.digest_id(b"alice:pw").partition(":")[2]
OPEN = OPEN_ACL
ALICE = (Acl(acls.ALL, "digest", f"alice:{HASH}"),)
READABLE = (*ALICE, Acl(acls.READ, "world", "anyone"))
SHARED = (*ALICE, *OPEN)
GONE, ANEW = "gone", "made anew"
SHOWN, CLOSED, ABSENT = "shown", "NoAuth", "NoNode"


class Caller(NamedTuple):
    """One caller's access through both interfaces, and the super user's client, which writes the history."""

    client: Client
    browser: ApiCaller
    writer: Client

    async def end_zxid(self) -> int:
        return (await self.writer.history.facts()).end_zxid

    async def events(self, path: str) -> list[tuple[int, str]]:
        found = [each async for portion, _ in self.client.history.events(path, 0) for each in portion]
        return [(each.zxid, each.path) for each in found]

    async def txns(self, path: str) -> list[tuple[int, str]]:
        """Like `events`, but through the web UI. A watch does not report setACL."""
        found = reversed((await self.browser.ask("txns", path=path))["txns"])
        return [(int(txn["zxid"], 16), path) for txn in found for kind, path in txn["changes"] if kind != "setACL"]

    async def export(self, path: str, at: str) -> str:
        response = await self.browser.send("GET", "/api/export", {"path": path, "at": at}, b"")
        content: Any = response.content
        return (content if isinstance(content, bytes) else b"".join(content)).decode()

    async def copy(self, zxid: int) -> str:
        return str([each.rows async for each in self.client.history.slices(zxid)])


@asynccontextmanager
async def caller_as(who: str, directory: Path) -> AsyncIterator[Caller]:
    settings = {"history_enabled": True, "super_digest": acls.digest_id(b"super:pw"), "skip_acl": who == "skipACL"}
    async with live_web_ui(directory, **settings) as live, connect(f"127.0.0.1:{live.port}") as client:
        browser = live.browser()
        await live.client.add_auth("digest", b"super:pw")
        if who in ("alice", "super"):
            await client.add_auth("digest", f"{who}:pw".encode())
            await browser.order("login", scheme="digest", user=who, password="pw")
        await live.client.create("/app")
        yield Caller(client, browser, live.client)


async def outcome(reply: Awaitable[Any]) -> Any:
    try:
        return await reply
    except RequestError as error:
        return error.name


@pytest.mark.parametrize(
    ("who", "then", "now", "sees"),
    [
        ("anybody", OPEN, OPEN, SHOWN),
        ("anybody", OPEN, ALICE, CLOSED),
        ("anybody", ALICE, OPEN, CLOSED),
        ("anybody", ALICE, ALICE, CLOSED),
        ("anybody", OPEN, GONE, ABSENT),
        ("anybody", ALICE, GONE, ABSENT),
        ("anybody", OPEN, ANEW, ABSENT),
        ("anybody", ALICE, ANEW, ABSENT),
        ("alice", OPEN, ALICE, SHOWN),
        ("alice", ALICE, OPEN, SHOWN),
        ("alice", ALICE, GONE, ABSENT),
        ("alice", ALICE, ANEW, ABSENT),
        ("skipACL", ALICE, ALICE, SHOWN),
        ("skipACL", OPEN, GONE, ABSENT),
        ("skipACL", OPEN, ANEW, ABSENT),
        ("super", ALICE, ALICE, SHOWN),
        ("super", ALICE, GONE, SHOWN),
        ("super", ALICE, ANEW, SHOWN),
    ],
)
async def test_a_past_value_needs_read_in_the_past_and_the_current_acl(
    who: str, then: Any, now: Any, sees: str, tmp_path: Path
) -> None:
    async with caller_as(who, tmp_path) as caller:
        writer, history, ask = caller.writer, caller.client.history, caller.browser.ask
        await writer.create("/app/key", b"secret", acl=then)
        zxid = await caller.end_zxid()
        at = hex(zxid)
        await writer.set("/app/key", b"later")
        if now in (GONE, ANEW):
            await writer.delete("/app/key")
        if now == ANEW:
            await writer.create("/app/key")
        elif now != GONE:
            await writer.set_acl("/app/key", now)

        by_client = await outcome(history.get_at("/app/key", zxid))
        assert (by_client if isinstance(by_client, str) else SHOWN) == sees
        assert (await ask("znode", path="/app/key", at=at)).get("kind").replace("persistent", SHOWN) == sees

        names = [] if sees == ABSENT else ["key"]
        assert (await history.children_at("/app", zxid))[0] == names
        assert [row["name"] for row in (await ask("children", path="/app", at=at))["rows"]] == names

        encoded = base64.b64encode(b"secret").decode()
        shows = {
            "copy": "secret" in await outcome(caller.copy(zxid)),
            "events": (zxid, "/app/key") in await caller.events("/app"),
            "txns": (zxid, "/app/key") in await caller.txns("/app"),
            "export": "secret" in await caller.export("/app", at),
            "search": bool((await ask("search", text="secret", values="true", at=at))[-1]["found"]),
            "versions": encoded in json.dumps(await ask("versions", path="/app/key")),
            "changes": bool((await ask("changes", path="/app", since=at, until=hex(zxid + 1)))["changes"]),
            "difference": "secret" in json.dumps(await ask("changes", path="/app/key", since=at, until=hex(zxid + 1))),
            "undo since": "secret" in json.dumps(await ask("plan", what="since", path="/app", at=at)),
        }
        assert shows == dict.fromkeys(shows, sees == SHOWN)

        # The undo of one txn refuses after a later change, and only a caller who may see the znode learns why.
        undone = await ask("plan", what="txn", at=hex(zxid + 1))
        assert ("secret" in json.dumps(undone)) == (sees == SHOWN and then == now)
        assert (undone.get("kind") == "ChangedSince") == (sees == SHOWN and then != now)


@pytest.mark.parametrize(
    ("who", "then", "now", "is_named"),
    [
        ("anybody", OPEN, OPEN, True),
        ("anybody", OPEN, ALICE, False),
        ("anybody", ALICE, OPEN, False),
        ("alice", ALICE, ALICE, True),
    ],
)
async def test_a_name_is_shown_by_the_acls_of_its_parent(
    who: str, then: Any, now: Any, is_named: bool, tmp_path: Path
) -> None:
    async with caller_as(who, tmp_path) as caller:
        writer, ask = caller.writer, caller.browser.ask
        await writer.create("/app/dir", acl=then)
        await writer.create("/app/dir/child", b"1")
        zxid = await caller.end_zxid()
        at = hex(zxid)
        await writer.set("/app/dir/child", b"2")
        await writer.set_acl("/app/dir", now)

        replies = {
            "children_at": await outcome(caller.client.history.children_at("/app/dir", zxid)),
            "events": await caller.events("/app"),
            "children": (await ask("children", path="/app/dir", at=at)).get("rows"),
            "txns": await caller.txns("/app"),
            "export": await caller.export("/app", at),
            "search": await ask("search", text="child", at=at),
            "changes": (await ask("changes", path="/app", since=hex(zxid - 1), until=at))["changes"],
            "undo since": await ask("plan", what="since", path="/app", at=at),
            "undo a txn": await ask("plan", what="txn", at=hex(zxid + 1)),
        }
        shows = {way: "child'" in str(reply).replace('"', "'") for way, reply in replies.items()}
        assert shows == dict.fromkeys(shows, is_named)
        # A caller that knows the name needs no permission on the parent, as with getData.
        assert (await caller.client.history.get_at("/app/dir/child", zxid))[0] == b"1"
        assert (await ask("znode", path="/app/dir/child", at=at))["size"] == 1
        assert (await ask("plan", what="since", path="/app/dir/child", at=at))["count"] == 1
        assert await caller.txns("/app/dir/child") == await caller.events("/app/dir/child") != []
        assert (await ask("changes", path="/app/dir/child", since=at))["changes"]
        assert '"/app/dir/child"' in await caller.export("/app/dir/child", at)


@pytest.mark.parametrize(
    ("who", "then", "now", "is_shown"),
    [
        ("anybody", SHARED, OPEN, True),
        ("anybody", SHARED, acls.READ_ACL, False),
        ("anybody", READABLE, OPEN, False),
        ("alice", READABLE, ALICE, True),
        ("super", ALICE, acls.READ_ACL, True),
    ],
)
async def test_a_digest_in_a_past_acl_needs_admin_in_the_past_and_the_current_acl(
    who: str, then: Any, now: Any, is_shown: bool, tmp_path: Path
) -> None:
    async with caller_as(who, tmp_path) as caller:
        await caller.writer.create("/app/key", acl=then)
        zxid = await caller.end_zxid()
        await caller.writer.set_acl("/app/key", now)

        replies = {
            "copy": await outcome(caller.copy(zxid)),
            "znode": await caller.browser.ask("znode", path="/app/key", at=hex(zxid)),
            "export": await caller.export("/app", hex(zxid)),
            "undo": await caller.browser.ask("plan", what="since", path="/app", at=hex(zxid)),
        }
        shows = {way: HASH in str(reply) for way, reply in replies.items()}
        assert shows == dict.fromkeys(shows, is_shown)


async def test_an_export_of_the_current_tree_shows_digests_as_get_acl_does(tmp_path: Path) -> None:
    async with caller_as("anybody", tmp_path) as caller:
        for path, acl in (("/readable", READABLE), ("/shared", SHARED)):
            await caller.writer.create(path, b"value", acl=acl)
            exported = await caller.export(path, "")
            assert "value" in exported
            assert (HASH in exported) == (HASH in str(await caller.client.get_acl(path))) == (acl == SHARED)


async def test_an_earlier_znode_stays_hidden_where_one_txn_replaces_it(tmp_path: Path) -> None:
    async with caller_as("anybody", tmp_path) as caller:
        await caller.writer.create("/app/key", acl=ALICE)
        await caller.writer.transaction().set("/app/key", b"last").delete("/app/key").create("/app/key").commit()
        created = [(await caller.end_zxid(), "/app/key")]
        assert await caller.events("/app/key") == created
        assert await caller.txns("/app/key") == created


@pytest.mark.parametrize(
    ("question", "query"),
    [("znode", {}), ("children", {}), ("versions", {}), ("plan", {"what": "since"}), ("plan", {"what": "gone"})],
)
async def test_a_refusal_does_not_show_that_a_znode_was_there(
    question: str, query: dict[str, str], tmp_path: Path
) -> None:
    async with caller_as("anybody", tmp_path) as caller:
        await caller.writer.create("/app/once")
        zxid = await caller.end_zxid()
        await caller.writer.delete("/app/once")
        for path in ("/app/once", "/app/never"):
            assert await outcome(caller.client.history.get_at(path, zxid)) == ABSENT
            refusal = await caller.browser.ask(question, path=path, at=hex(zxid), **query)
            assert refusal == {"kind": ABSENT, "error": f"there is no {path}"}
        assert "once" not in str(await caller.browser.ask(question, path="/app", at=hex(zxid), **query))
