"""Reports are computed one at a time."""

import threading

import pytest
import trio
import trio.testing

from tests.waiting import DEADLINE_S
from zkstore.server.runtime import report_thread


@pytest.mark.trio
async def test_a_report_waits_for_the_earlier_one_and_is_dropped_if_its_caller_leaves() -> None:
    may_end, done = threading.Event(), []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(report_thread.run, may_end.wait, DEADLINE_S)
        await trio.testing.wait_all_tasks_blocked()
        async with trio.open_nursery() as leaving:
            leaving.start_soon(report_thread.run, done.append, "left")
            await trio.testing.wait_all_tasks_blocked()
            leaving.cancel_scope.cancel()
        nursery.start_soon(report_thread.run, done.append, "stayed")
        may_end.set()
    assert done == ["stayed"]
