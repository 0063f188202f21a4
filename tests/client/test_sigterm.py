"""With the manual's handlers for SIGTERM, a holder keeps its lock until its clean-up has ended."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore import manual
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server

ASYNC_JOB = """
import sys, anyio
from zkstore.client import connect

async def work():
    async def hold(_, held):
        try:
            await client.create("/working")
            await anyio.sleep_forever()
        finally:
            with anyio.CancelScope(shield=True):
                await client.create("/flushing")
                while not await client.exists("/may-end"):
                    await anyio.sleep(0.05)
                await anyio.sleep(0.3)
                await held.transaction().create("/flushed").commit()

    async with connect(sys.argv[1]) as client:
        if sys.argv[2] == "partition":
            await client.partitioner("/r", 1).run(hold)
        async with client.lock("/r") as held:
            await hold(0, held)
"""

BLOCKING_JOB = """
import sys, time
from zkstore.client import connect_blocking

def work():
    def hold(_, held):
        try:
            client.create("/working")
            while not held.is_lost:
                time.sleep(0.05)
        finally:
            client.create("/flushing")
            while not client.exists("/may-end"):
                time.sleep(0.05)
            time.sleep(0.3)
            client.transaction().check(held.znode, version=-1).create("/flushed").commit()

    with connect_blocking(sys.argv[1]) as client:
        if sys.argv[2] == "partition":
            client.partitioner("/r", 1).run(hold)
        with client.lock("/r") as held:
            hold(0, held)
"""


@pytest.mark.parametrize("recipe", ["partition", pytest.param("lock", marks=pytest.mark.thorough)])
@pytest.mark.parametrize("kind", ["threads", "asyncio", "trio"])
def test_a_slow_clean_up_ends_under_its_lock(zk_server: Server, tmp_path: Path, kind: str, recipe: str) -> None:
    is_blocking = kind == "threads"
    [program] = re.findall(rf"# with_{kind}\.py\n(.*?)```", manual.source("frameworks"), re.DOTALL)
    (tmp_path / "main.py").write_text(program)
    (tmp_path / "job.py").write_text(BLOCKING_JOB if is_blocking else ASYNC_JOB)
    command = [sys.executable, tmp_path / "main.py", zk_server.address, recipe]
    with connect_blocking(zk_server.address) as client, subprocess.Popen(command, stderr=subprocess.PIPE) as holder:
        try:
            wait_until(lambda: client.exists("/working"))
            holder.terminate()
            wait_until(lambda: client.exists("/flushing"))
            if not is_blocking:
                holder.terminate()
            client.create("/may-end")
            _, errors = holder.communicate(timeout=DEADLINE_S)
        finally:
            holder.kill()
        codes = {"threads": 143, "asyncio": 0, "trio": -15}  # trio delivers the second signal after the work has ended.
        assert (holder.returncode, errors) == (codes[kind], b"")
        assert client.exists("/flushed")
    assert zk_server.sessions == []
