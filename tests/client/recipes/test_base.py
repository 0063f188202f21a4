"""What queues, counters, barriers and partitioners share: argument checks and blocking wrappers."""

import threading
from collections.abc import Callable

import pytest
from kazoo.client import KazooClient

from tests.client.recipes.running import port  # noqa: F401
from zkstore.client import BlockingHeld, Client, connect, connect_blocking
from zkstore.errors import ConfigError


@pytest.mark.parametrize(
    ("make", "text"),
    [
        (lambda client: client.queue("/q", tries_max=0), "tries_max=0"),
        (lambda client: client.queue("/q").take(timeout_ms=-1), "timeout_ms=-1"),
        (lambda client: client.queue("/q", retry_delay_ms=-1), "retry_delay_ms=-1"),
        (lambda client: client.queue("/q", retry_delay_ms="1s"), "retry_delay_ms is a number"),
        (lambda client: client.queue("/q", retry_delay_ms_max=10), "is above retry_delay_ms_max=10"),
        (lambda client: client.barrier("/"), "never be lifted"),
        (lambda client: client.double_barrier("/d", 2.0), "count is a whole number"),
        (lambda client: client.partitioner("/p", "abc"), "not 'abc'"),
        (lambda client: client.partitioner("/p", [1, "1"]), "given twice"),
        (lambda client: client.partitioner("/p", []), "1 to 50,000"),
    ],
)
def test_a_bad_argument_is_named(make: Callable[[Client], object], text: str) -> None:
    with pytest.raises((TypeError, ConfigError), match=text):
        make(connect("127.0.0.1:1"))


def test_threads_can_use_all_of_them_and_share_a_counter_with_kazoo(port: int) -> None:  # noqa: F811
    kazoo = KazooClient(f"127.0.0.1:{port}")
    kazoo.start()
    with connect_blocking(f"127.0.0.1:{port}/threads") as client:
        client.counter("/n").add(-3)
        assert (kazoo.Counter("/threads/n") + 10).value == client.counter("/n").get() == 7
        kazoo.stop()
        kazoo.close()
        client.queue("/q").put(b"a")
        with client.double_barrier("/d", 1), client.queue("/q").take() as item:
            item.transaction().create("/result", item.data)
        assert client.get("/result")[0] == b"a"
        begun, ended = threading.Event(), threading.Event()

        def work(partition: int, held: BlockingHeld) -> None:
            if partition:
                begun.wait()
                raise ZeroDivisionError
            begun.set()
            held.wait_lost()
            ended.set()

        with pytest.raises(ZeroDivisionError):
            client.partitioner("/p", 2).run(work)
        assert ended.is_set()
        assert client.ephemerals() == []
