"""Slow reads of history delay others as little as they can."""

import threading
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.waiting import DEADLINE_S
from zkstore.web.read_threads import ReadThreads


@pytest.mark.trio
async def test_many_reads_of_one_caller_hold_up_no_read_in_memory_and_others_only_once() -> None:
    threads = ReadThreads()
    may_end = threading.Event()
    order, aside = [], []

    def read(caller: str) -> None:
        assert may_end.wait(DEADLINE_S)
        order.append(caller)

    async with trio.open_nursery() as nursery:
        for caller in [*["ann"] * 40, "bob"]:
            nursery.start_soon(threads.in_files, caller, partial(read, caller), partial(aside.append, caller))
            await wait_all_tasks_blocked()
        await threads.in_memory(partial(order.append, "present"))
        may_end.set()
    assert order == ["present", "ann", "bob", *["ann"] * 39]
    assert aside == ["ann"] * 31
