"""Running as a container's first process."""

import os
import signal

import pytest
import trio
from trio.testing import MockClock

from zkstore.server.runtime import pid1


@pytest.mark.trio
async def test_only_orphaned_children_are_reaped(autojump_clock: MockClock) -> None:
    orphans = [os.posix_spawnp("true", ["true"], os.environ) for _ in range(3)]
    own = os.posix_spawnp("sleep", ["sleep", "600"], os.environ, setsigdef=[signal.SIGTERM])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pid1.reap)
        while any(os.path.exists(f"/proc/{orphan}") for orphan in orphans):  # noqa: PTH110
            await trio.sleep(1)
        nursery.cancel_scope.cancel()
    os.kill(own, signal.SIGTERM)
    assert os.waitpid(own, 0) == (own, signal.SIGTERM)
