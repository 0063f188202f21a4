"""Jobs lose their locks, and shield a long clean-up as the manual advises."""

import asyncio

import anyio

from zkstore.client import LockLostError, connect
from zkstore.testing.servers import Server


async def work(steps):
    try:
        await asyncio.sleep(60)
    finally:
        with anyio.CancelScope(shield=True):
            await asyncio.sleep(5)
            steps.append("flushed")


async def lose(client, name, wrap):
    steps = []
    try:
        async with client.lock(f"/locks/{name}") as held:
            operator = asyncio.create_task(client.delete(held.znode))
            await wrap(work(steps))
    except LockLostError:
        steps.append("lost")
    await operator
    return f"{name}: {steps}"


async def main(address):
    ways = {
        "directly": lambda job: job,
        "gather": asyncio.gather,
        "create_task": asyncio.create_task,
        "wait_for": lambda job: asyncio.wait_for(job, 60),
    }
    async with connect(address) as client:
        print(*await asyncio.gather(*(lose(client, name, wrap) for name, wrap in ways.items())), sep="\n")


with Server() as server:
    asyncio.run(main(server.address))
