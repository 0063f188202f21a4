"""The size limit on replies that grow with the number of znodes."""

import pytest

from tests.replica.world import World
from zkstore import limits

MARSHALLING_ERROR = -5


def test_a_list_of_children_may_be_longer_than_any_request() -> None:
    world = World(frame_bytes_max=1000)
    client = world.client()
    client.create(b"/p")
    names = [b"%046d" % number for number in range(100)]
    for name in names:
        client.create(b"/p/" + name)
    assert client.get_children(b"/p").children == names
    assert client.get_children2(b"/p").children == names


def test_twenty_million_bytes_of_names_are_listed() -> None:
    client = World().client()
    client.create(b"/p")
    names = [b"%0200000d" % number for number in range(100)]
    for name in names:
        client.create(b"/p/" + name)
    assert client.get_children(b"/p").children == names


def test_a_list_of_children_too_long_for_any_client_is_an_error_that_the_log_explains(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 1000)
    world = World(frame_bytes_max=1000)
    client = world.client()
    client.create(b"/p")
    for number in range(20):
        client.create(b"/p/%046d" % number)
    reply = client.get_children(b"/p")
    assert reply.code == MARSHALLING_ERROR
    (notice,) = world.replica.notices
    assert "/p has 1004 bytes" in notice
    assert "GET_CHILDREN" in notice


def test_the_connection_goes_on_after_a_reply_that_was_too_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 1000)
    world = World(frame_bytes_max=1000)
    client = world.client()
    for number in range(20):
        client.create(b"/%050d" % number)
    assert client.get_children2(b"/").code == MARSHALLING_ERROR
    assert client.multi_read(world.ops.get_children(b"/")).code == MARSHALLING_ERROR, "this one cannot be split"
    assert client.get_data(b"/").code == 0
    assert sorted(client.get_children(b"/zookeeper").children) == [b"config", b"quota"]


def test_a_small_request_cannot_ask_for_a_large_znode_a_thousand_times(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 100_000)
    world = World(frame_bytes_max=100_000)
    client = world.client()
    client.create(b"/big", bytes(30_000))
    ask = world.ops.get_data(b"/big")
    assert client.multi_read(*[ask] * 3).code == 0
    client.send.multi_read(*[ask] * 4)
    assert client.is_ended, "programs split a multiRead only after a lost connection"
    assert client.replies() == []
    assert client.reconnect().session_id == client.session_id
    (notice,) = world.replica.notices
    assert "MULTI_READ: the answer for /big has 120" in notice


def test_notices_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 200)
    world = World(frame_bytes_max=200)
    client = world.client()
    for number in range(4):
        client.create(b"/%060d" % number)
    for _ in range(100):
        client.get_children(b"/")
    assert len(world.replica.notices) == 1
    world.replica.now_ms += 60_000
    assert "99 more replies were too large" in world.replica.client_log.take_lines()
    for _ in range(100):
        world.replica.notice("anything else")
    assert len(world.replica.notices) == 20
