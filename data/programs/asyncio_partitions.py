"""Consumers save their offsets when a partition moves, and when they shut down."""

import asyncio

from zkstore.client import connect
from zkstore.testing.servers import Server


async def member(address, name, started):
    async def consume(partition, _):
        saved_by, _ = await client.get(f"/offsets/{partition}")
        started.put_nowait(saved_by)
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.05)
            await client.set(f"/offsets/{partition}", name.encode())

    async with connect(address) as client:
        await client.partitioner("/shards", 4, name=name).run(consume)


async def main(address):
    started = asyncio.Queue()
    async with connect(address) as client:
        for partition in range(4):
            await client.create(f"/offsets/{partition}", b"new", makepath=True)
    first = asyncio.create_task(member(address, "first", started))
    print("alone:", [await started.get() for _ in range(4)])
    second = asyncio.create_task(member(address, "second", started))
    print("after a join:", [await started.get() for _ in range(2)])
    first.cancel()
    print("after a shutdown:", [await started.get() for _ in range(2)])
    second.cancel()
    print([type(end).__name__ for end in await asyncio.gather(first, second, return_exceptions=True)])


with Server() as server:
    asyncio.run(main(server.address))
