"""What the first process of a container has to do."""

from __future__ import annotations

import os
import signal

import pytest
import trio
from trio.testing import MockClock

from zkstore.server.runtime import pid1


@pytest.mark.trio
async def test_ends_that_nobody_asks_for_are_noted_and_no_others(autojump_clock: MockClock) -> None:
    orphans = [os.posix_spawnp("true", ["true"], os.environ) for _ in range(3)]
    own = os.posix_spawnp("sleep", ["sleep", "600"], os.environ, setsigdef=[signal.SIGTERM])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pid1.reap)
        while any(os.path.exists(f"/proc/{orphan}") for orphan in orphans):  # noqa: PTH110
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    os.kill(own, signal.SIGTERM)
    assert os.waitpid(own, 0) == (own, signal.SIGTERM)
