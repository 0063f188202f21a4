"""Closing a blocking client while its partitioner's calls run."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import BlockingClient, BlockingHeld, connect_blocking
from zkstore.client.threads import partition_calls
from zkstore.errors import SessionLostError
from zkstore.testing.servers import Server


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Server() as server:
        yield server.address


@contextmanager
def member(address: str, call: Callable[[BlockingClient, int, BlockingHeld], object]) -> Iterator[BlockingClient]:
    """Yield a client once it runs the calls for two partitions. At the end, `run` must report the closed client."""
    begun = threading.Barrier(3, timeout=DEADLINE_S)

    def work(partition: int, held: BlockingHeld) -> None:
        begun.wait()
        call(client, partition, held)

    with ThreadPoolExecutor() as pool, connect_blocking(address) as client:
        run = pool.submit(client.partitioner("/p", 2).run, work)
        begun.wait()
        yield client
    assert isinstance(run.exception(), SessionLostError)


def flush(client: BlockingClient, held: BlockingHeld) -> bool:
    """Wait to be stopped, and return whether the lock then stays."""
    held.wait_lost()
    return all(client.exists(held.znode) for _ in range(10))


def test_close_stops_the_calls_and_keeps_their_partitions_until_they_end(
    address: str, caplog: pytest.LogCaptureFixture
) -> None:
    flushed: list[bool] = []
    with member(address, lambda client, _, held: flushed.append(flush(client, held))) as client:
        client.close()
        assert flushed == [True, True]
    assert not caplog.text


def test_close_gives_up_on_a_call_that_ignores_it_and_warns(
    address: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(partition_calls, "HANDOVER_S", 0.01)
    may_end = threading.Event()
    with member(address, lambda *_: may_end.wait(DEADLINE_S)) as client:
        client.close()
        may_end.set()
    assert caplog.text.count("partitions [0, 1] of /p still run, so the next member waits") == 1


def test_a_call_that_closes_the_client_waits_only_for_the_others(
    address: str, caplog: pytest.LogCaptureFixture
) -> None:
    steps: list[object] = []

    def call(client: BlockingClient, partition: int, held: BlockingHeld) -> None:
        steps.append(flush(client, held) if partition else client.close())

    with member(address, call):
        wait_until(lambda: len(steps) == 2)
    assert steps == [True, None]
    assert not caplog.text
