"""Callbacks have one thread, in which the feeds take turns."""

import queue
import threading
from functools import partial

from tests.waiting import DEADLINE_S
from zkstore.client import connect_blocking
from zkstore.client.threads.callbacks import CallbackQueue
from zkstore.testing.servers import Server


def test_callbacks_have_one_thread_until_the_client_closes(zk_server: Server) -> None:
    threads = queue.SimpleQueue[threading.Thread]()
    with connect_blocking(zk_server.address) as client, client.setting("/a", int, default=0) as setting:
        setting.changes().on_each(lambda _: threads.put(threading.current_thread()))
        first = threads.get(timeout=DEADLINE_S)
        for value in range(1, 4):
            setting.set(value)
            assert threads.get(timeout=DEADLINE_S) is first
    first.join(DEADLINE_S)
    assert not first.is_alive()


def test_a_backlog_delays_another_feed_by_one_call() -> None:
    calls = CallbackQueue()
    seen = queue.SimpleQueue[str]()
    all_are_added = threading.Event()
    calls.add(None, partial(all_are_added.wait, DEADLINE_S), feed="a")
    for item in ("a1", "a2", "a3", "b1", "b2"):
        calls.add(None, partial(seen.put, item), feed=item[0])
    calls.close()
    all_are_added.set()
    assert [seen.get(timeout=DEADLINE_S) for _ in range(5)] == ["b1", "a1", "b2", "a2", "a3"]
