"""The web UI's Move loses nothing, whatever other programs do meanwhile."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from tests.web.in_process import live_web_ui
from tests.web.users import ALICE, ALICE_AND_OPS
from zkstore.client import OPEN_ACL, Acl, Client
from zkstore.errors import ClientError, ConnectionLossError
from zkstore.model import acl as acls
from zkstore.restoring import sending
from zkstore.restoring.planner import SubtreeWrite
from zkstore.web import values

pytestmark = pytest.mark.trio

MOVE = {"path": "/old", "target": "/new", "moves": True}
LIMIT_BYTES = 5_000


async def create_large_subtree(client: Client) -> None:
    await client.create("/old")
    for name in "ab":
        await client.create(f"/old/{name}", bytes(3_000))


def before_first(monkeypatch: pytest.MonkeyPatch, path: str, act: Callable[[], Awaitable[object]]) -> None:
    """Run `act` just before the first transaction that writes `path`."""
    send = sending._send

    async def act_and_send(client: Client, steps: list[SubtreeWrite]) -> None:
        if any(step.path == path for step in steps):
            monkeypatch.setattr(sending, "_send", send)
            await act()
        await send(client, steps)

    monkeypatch.setattr(sending, "_send", act_and_send)


@pytest.mark.parametrize("written", ["/old/a", "/old/later"])
async def test_a_write_during_the_copy_leaves_the_source_whole(
    written: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path, frame_bytes_max=LIMIT_BYTES) as live:
        client, browser = live.client, live.browser()
        await create_large_subtree(client)
        write = client.set if written == "/old/a" else client.create
        before_first(monkeypatch, "/new/b", lambda: write(written, b"theirs"))
        error = (await browser.order("copy", **MOVE))["error"]
        assert "the copy is out of date" in error
        assert "delete the copy /new, and run it again" in error
        await browser.order("delete", path="/new", version=0, count=3)
        assert "error" not in await browser.order("copy", **MOVE)
        assert (await client.get(written.replace("old", "new")))[0] == b"theirs"
        assert await client.exists("/new/b") is not None


async def test_a_write_during_the_deletes_stays_and_the_advice_brings_it_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with live_web_ui(tmp_path, frame_bytes_max=LIMIT_BYTES) as live:
        client, browser = live.client, live.browser()
        await create_large_subtree(client)
        before_first(monkeypatch, "/old/a", lambda: client.set("/old/a", b"theirs"))
        for _ in range(2):
            assert "Do not delete /new" in (await browser.order("copy", **MOVE))["error"]
        export: Any = await browser.send("GET", "/api/export", {"path": "/old"}, b"")
        assert await browser.upload("import", b"".join(export.content), path="/new") == {"count": 1}
        assert [(await client.get(f"/new/{name}"))[0] for name in "ab"] == [b"theirs", bytes(3_000)]


@pytest.mark.parametrize("moment", ["/new/b", "/old/a"])
@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_a_job_that_a_consumer_has_taken_is_named(
    moment: str, is_interrupted: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def consume() -> None:
        await live.client.delete("/old/a")
        if is_interrupted:
            raise ClientError("the server is gone")

    async with live_web_ui(tmp_path, frame_bytes_max=LIMIT_BYTES) as live:
        await create_large_subtree(live.client)
        before_first(monkeypatch, moment, consume)
        if is_interrupted:
            advice = "Run it again, unless /old is gone" if moment == "/old/a" else "Run it again to finish"
            assert (await live.browser().order("copy", **MOVE))["error"].endswith(advice)
        [warning] = (await live.browser().order("copy", **MOVE))["warnings"]
        assert ("only the copy has /new/a" if is_interrupted else "somebody has deleted /old/a") in warning
        assert await live.client.exists("/old") is None


async def test_a_source_whose_copy_was_left_out_is_not_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with live_web_ui(tmp_path, frame_bytes_max=LIMIT_BYTES) as live:
        await create_large_subtree(live.client)
        before_first(monkeypatch, "/new/b", lambda: live.client.create("/new/b", b"theirs"))
        assert "the copy is not exact" in (await live.browser().order("copy", **MOVE))["error"]
        assert await live.client.children("/old") == ["a", "b"]


@pytest.mark.parametrize(
    ("data", "acl", "words"),
    [
        (b"", ALICE_AND_OPS, "whose digest is hidden"),
        (b"(forgotten)", OPEN_ACL, "would lack a value"),
        (b"", acls.READ_ACL, "no permission"),
    ],
)
async def test_a_move_that_cannot_succeed_does_not_begin(
    data: bytes, acl: tuple[Acl, ...], words: str, tmp_path: Path
) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.transaction().create("/old", data).create("/old/a").commit()
        await live.client.set_acl("/old", acl)
        browser = await live.browser_of("ops")
        assert words in (await browser.order("copy", **MOVE))["error"]
        assert await live.client.children("/") == ["old", "zookeeper"]


@pytest.mark.parametrize("size", [1, 3_000])
async def test_a_similar_folder_is_not_taken_for_an_unfinished_move(size: int, tmp_path: Path) -> None:
    async with live_web_ui(tmp_path, frame_bytes_max=LIMIT_BYTES) as live:
        browser = await live.browser_of("alice")
        for path, data in {"/old": b"", "/new": b"", "/new/a": bytes(size), "/new/b": bytes(size)}.items():
            await browser.order("create", path=path, data=data, acl=values.acl_value(ALICE))
        assert (await browser.order("copy", **MOVE))["kind"] == "NodeExists"
        assert "old" in await live.client.children("/")


async def test_a_small_move_whose_request_is_lost_is_not_made_in_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def take_the_target() -> None:
        await live.client.create("/new", b"theirs")
        raise ConnectionLossError("lost")

    async with live_web_ui(tmp_path) as live:
        await live.client.create("/old", b"mine")
        before_first(monkeypatch, "/new", take_the_target)
        assert "Run it again, unless /old is gone" in (await live.browser().order("copy", **MOVE))["error"]
        assert (await live.client.get("/old"))[0] == b"mine"


async def test_a_copy_that_stays_open_below_a_closed_parent_is_warned_of(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path) as live:
        await live.client.add_auth("digest", b"alice:pw")
        await live.client.create("/closed", acl=ALICE)
        await live.client.create("/closed/open")
        alice = await live.browser_of("alice")
        copied = await alice.order("copy", path="/closed/open", target="/closed/copy")
        assert copied["warnings"] == ["everybody can read these new znodes, below a closed parent: /closed/copy"]
