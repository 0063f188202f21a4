"""A queue that has filled its quota or its server can be drained, and no refusal is repeated in silence."""

import os
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from tests.waiting import DEADLINE_MS, wait_until
from zkstore.client import BlockingClient, connect_blocking
from zkstore.errors import QuotaExceededError, SystemFailureError
from zkstore.server.runtime.memory import MemoryBudget
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough


@pytest.fixture
def zk_server() -> Iterator[Server]:
    with Server(enforce_quota=True) as server:
        yield server


@pytest.fixture
def client(zk_server: Server) -> Iterator[BlockingClient]:
    with connect_blocking(zk_server.address) as client:
        yield client


def set_quota(client: BlockingClient, limits: bytes) -> None:
    client.ensure_path("/jobs")
    client.create("/zookeeper/quota/jobs/zookeeper_limits", b"count=-1,bytes=-1=;" + limits, makepath=True)
    client.create("/zookeeper/quota/jobs/zookeeper_stats", b"count=0,bytes=0")


def fill(client: BlockingClient) -> list[bytes]:
    set_quota(client, b"byteHardLimit=24")
    items = [b"%02d" % number for number in range(12)]
    for item in items:
        client.queue("/jobs").put(item)
    with pytest.raises(QuotaExceededError):
        client.queue("/jobs").put(b"x")
    return items


def test_tasks_of_one_session_drain_a_full_quota_once_despite_lost_replies(
    client: BlockingClient, zk_proxy: Proxy
) -> None:
    def consume(_: int) -> bytes:
        with consumer.queue("/jobs").take(timeout_ms=0) as item:
            item.transaction().create(f"/out/{item.data.decode()}")
        return item.data

    items = fill(client)
    client.create("/out")
    zk_proxy.lose_reply("multi", "/jobs/claims/item-*.1.*", nth=3)
    zk_proxy.lose_request("multi", "/jobs/claims/item-*.1.*", nth=6)
    zk_proxy.lose_reply("multi", "/out/*", nth=7)
    with connect_blocking(zk_proxy.address) as consumer, ThreadPoolExecutor(3) as pool:
        assert sorted(pool.map(consume, range(len(items)))) == items
        wait_until(lambda: not client.children("/jobs/claims"))
    assert len(client.children("/out")) == len(items)


def test_a_dead_item_for_which_there_is_no_room_holds_up_no_other(
    client: BlockingClient, caplog: pytest.LogCaptureFixture
) -> None:
    queue, (bad, *good) = client.queue("/jobs", tries_max=1), fill(client)
    with suppress(ValueError), queue.take():
        raise ValueError("no good")
    wait_until(lambda: "is dead (ValueError: no good), but cannot be moved" in caplog.text)
    for data in good:
        with queue.take(timeout_ms=DEADLINE_MS) as item:
            assert item.data == data
    assert client.get("/jobs/items/item-0000000000")[0] == bad


def test_a_consumer_says_that_it_waits_for_room_in_a_count_quota(
    client: BlockingClient, caplog: pytest.LogCaptureFixture
) -> None:
    def consume() -> bytes:
        with client.queue("/jobs").take(timeout_ms=DEADLINE_MS) as item:
            return item.data

    client.queue("/jobs").put(b"tea")
    set_quota(client, b"countHardLimit=1")
    with ThreadPoolExecutor() as pool:
        taken = pool.submit(consume)
        wait_until(lambda: "until its quota has room" in caplog.text)
        client.set("/zookeeper/quota/jobs/zookeeper_limits", b"count=-1,bytes=-1")
        assert taken.result() == b"tea"


def test_a_full_server_refuses_a_put_by_name_and_hands_out_large_items(
    client: BlockingClient, zk_server: Server, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue, data = client.queue("/jobs"), os.urandom(900_000)
    queue.put(data)
    compute = MemoryBudget.compute
    monkeypatch.setattr(MemoryBudget, "compute", lambda *given: compute(*given)._replace(is_tight=True))
    wait_until(lambda: zk_server.run(lambda service: service.replica.role.queue.memory_limit.reserve))
    with pytest.raises(SystemFailureError, match="out of memory"):
        queue.put(data)
    assert "the server has refused a request 10 times" in caplog.text
    with queue.take(timeout_ms=DEADLINE_MS) as item:
        assert item.data == data
    assert queue.size() == 0
