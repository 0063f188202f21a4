"""Jobs lose their locks, and clean up in the ways that asyncio programs do."""

import asyncio
from contextlib import suppress

from zkstore.client import LockLostError, connect
from zkstore.testing.servers import Server


async def work(steps, clean_up_s=0.05):
    try:
        await asyncio.sleep(60)
    finally:
        await asyncio.sleep(clean_up_s)
        steps.append("flushed")


async def slow_clean_up(steps):
    await work(steps, clean_up_s=3)


async def gathered(steps):
    await asyncio.gather(work(steps), work(steps), return_exceptions=True)


async def with_timeout(steps):
    await asyncio.wait_for(work(steps), 30)


async def in_task_group(steps):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(work(steps))
        tasks.create_task(work(steps))


async def with_heartbeat(steps):
    heartbeat = asyncio.create_task(work(steps))
    try:
        await asyncio.sleep(60)
    finally:
        heartbeat.cancel()
        with suppress(asyncio.CancelledError):
            await heartbeat
        steps.append("stopped")


async def lose(client, job):
    steps = []
    try:
        async with client.lock(f"/locks/{job.__name__}") as held:
            operator = asyncio.create_task(client.delete(held.znode))
            await job(steps)
    except LockLostError:
        steps.append("lost")
    await operator
    return f"{job.__name__}: {steps}, cancellations left: {asyncio.current_task().cancelling()}"


async def main(address):
    jobs = (work, slow_clean_up, gathered, with_timeout, in_task_group, with_heartbeat)
    async with connect(address) as client:
        print(*await asyncio.gather(*(lose(client, job) for job in jobs)), sep="\n")


with Server() as server:
    asyncio.run(main(server.address))
