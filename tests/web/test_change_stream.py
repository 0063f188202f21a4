"""The web UI's change notifications, and how long a page counts as open."""

import json
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.waiting import DEADLINE_S
from tests.web.in_process import ApiCaller, LiveWebUi, live_web_ui
from zkstore.client import SessionState
from zkstore.history.access import HistoryAccess
from zkstore.model import apply
from zkstore.model.acl import ALL, Acl, digest_id
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE, CreateTxn
from zkstore.net.clients.inner_connections import InnerCaller
from zkstore.net.http.events import ServerSentEvent
from zkstore.web import values
from zkstore.web.change_stream import ChangeStream
from zkstore.web.reading import UserView
from zkstore.web.writing import sessions

pytestmark = pytest.mark.trio


async def listen(browser: ApiCaller, nursery: trio.Nursery, name: str = "me") -> trio.MemoryReceiveChannel[bytes]:
    """Open a page's stream, and return its chunks once it has started."""
    response = await browser.send("GET", "/api/live", {"id": name}, b"")
    assert callable(response.content)
    sender, receiver = trio.open_memory_channel[bytes](1000)
    nursery.start_soon(response.content, sender.send)
    while not (await receiver.receive()).startswith(b"event: facts"):
        pass
    return receiver


async def next_change(pieces: trio.MemoryReceiveChannel[bytes]) -> object:
    """Return the next change."""
    with trio.fail_after(DEADLINE_S):
        async for piece in pieces:
            if piece.startswith(b"event: change"):
                return json.loads(piece.split(b"data: ")[1])
    raise AssertionError("nothing more was told")


def stream_of(live: LiveWebUi) -> ChangeStream:
    """Return an unauthenticated user's stream, which checks for changes only when the test says so."""
    return ChangeStream(UserView(live.web_ui.app.trees, HistoryAccess(()), sees_sessions=False))


async def told_at_once(stream: ChangeStream) -> list[object]:
    """Return the changes that its next check reports."""
    events: list[ServerSentEvent] = []

    async def give(event: ServerSentEvent) -> None:
        events.append(event)
        if event.name == "facts":
            looking.cancel()

    with trio.CancelScope() as looking:
        await stream.feed(give, facts=lambda: "{}", is_allowed=lambda: True, is_serving=lambda: True)
    return [json.loads(event.data) for event in events[:-1]]


async def test_notifications_continue_after_the_server_has_installed_a_snapshot(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live, trio.open_nursery() as nursery:
        browser = live.browser()
        pieces = await listen(browser, nursery)
        await browser.order("show", id="me", znodes={"/a": None})
        assert live.web_ui.app.live is not None
        replica = live.web_ui.app.live.replica
        tree = Tree.new()
        replica.tree = tree  # like a follower that was down for a long time
        apply.create(tree, 1000, CreateTxn(CREATE, 0, 0, 0, b"/a", b"", None, 0))
        tree.zxid = 1000
        assert await next_change(pieces) == {"path": "/a", "what": "created"}
        nursery.cancel_scope.cancel()


async def test_an_outdated_subscription_that_arrives_late_is_ignored(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live, trio.open_nursery() as nursery:
        browser = live.browser()
        pieces = await listen(browser, nursery)
        await browser.order("show", id="me", znodes={"/b": None}, turn=2)
        await browser.order("show", id="me", znodes={"/a": None}, turn=1)
        for path in ("/a", "/b"):
            await live.client.create(path)
        assert await next_change(pieces) == {"path": "/b", "what": "created"}
        nursery.cancel_scope.cancel()


async def test_a_change_is_reported_though_one_part_of_the_page_has_read_it_already(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        stream = stream_of(live)
        stream.show({"/a": None})
        await live.client.create("/a")
        stream.show({"/a": values.mark(live.web_ui.app.trees.current().get(b"/a"))})
        assert await told_at_once(stream) == [{"path": "/a", "what": "created"}]


async def test_a_closed_znode_stays_secret_when_the_page_turns_away_from_it(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        await live.client.create("/closed", acl=(Acl(ALL, "ip", "192.0.2.1"),))
        stream = stream_of(live)
        stream.show({"/closed": None})
        stream.show({})
        assert await told_at_once(stream) == []


async def test_an_ephemeral_made_by_a_page_lives_as_long_as_that_is_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sessions, "LINGER_S", 0.5)
    monkeypatch.setattr(sessions, "_IDLE_CHECK_S", 0.05)
    async with live_web_ui(tmp_path / "data") as live, trio.open_nursery() as nursery:
        browser = live.browser()
        await listen(browser, nursery)
        await browser.order("create", path="/mine", data=b"", mode="ephemeral")
        await browser.order("show", id="me", znodes={})
        await trio.sleep(1)
        assert await live.client.exists("/mine") is not None
        nursery.cancel_scope.cancel()


async def test_a_write_after_the_end_of_its_session_begins_another(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data") as live:
        browser = live.browser()
        await browser.order("create", path="/a", data=b"")
        (client,) = live.web_ui.app.live.sessions._clients.values()
        await client.close()
        assert await browser.order("create", path="/b", data=b"") == {"path": "/b"}


async def test_a_write_begins_another_session_before_its_client_has_learnt_of_the_end(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", super_digest=digest_id(b"super:pw")) as live:
        await live.browser().order("create", path="/a", data=b"")
        ((visitor, client),) = live.web_ui.app.live.sessions._clients.items()
        ended_id, states = client.session_id, client.states()
        operator = await live.browser_of("super")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(operator.order, "end_session", session=hex(ended_id)))
            assert [await states.receive(), await states.receive()] == [SessionState.CONNECTED, SessionState.SUSPENDED]
            successor = await live.web_ui.app.live.sessions.client(
                visitor, InnerCaller("127.0.0.1", 1, (), "127.0.0.1")
            )
        assert successor.session_id != ended_id
        await successor.create("/b")


async def test_a_poll_tells_only_of_znodes_that_the_user_may_read(tmp_path: Path) -> None:
    async with live_web_ui(tmp_path / "data", admin_znodes_need_login=True) as live:
        await live.client.create("/open")
        await live.client.create("/closed", acl=(Acl(ALL, "ip", "192.0.2.99"),))
        shown = dict.fromkeys(("/open", "/closed", "/missing"))

        found = await live.browser().order("poll", znodes=shown)

        assert (found["facts"]["doubt"], found["changes"]) == ("", [{"path": "/open", "what": "created"}])
        assert (await live.browser("192.0.2.1").order("poll", znodes=shown))["kind"] == "NoAuth"
