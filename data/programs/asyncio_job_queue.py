"""Workers drain a queue in which one job is malformed and one hangs."""

import asyncio
from contextlib import suppress

from zkstore.client import connect
from zkstore.testing.servers import Server


async def worker(jobs):
    while True:
        with suppress(ValueError, TimeoutError):
            async with jobs.take() as item:
                if item.data == b"hang":
                    await asyncio.wait_for(asyncio.sleep(60), 0.05)
                item.transaction().create(f"/squares/{item.id}", b"%d" % int(item.data) ** 2)


async def main(address):
    async with connect(address) as client:
        await client.ensure_path("/squares")
        jobs = client.queue("/jobs", tries_max=2, retry_delay_ms=20)
        for data in (b"seven", b"hang", *(b"%d" % number for number in range(40))):
            await jobs.put(data)
        workers = [asyncio.create_task(worker(jobs)) for _ in range(3)]
        while await jobs.size():
            await asyncio.sleep(0.1)
        for task in workers:
            task.cancel()
        print([type(end).__name__ for end in await asyncio.gather(*workers, return_exceptions=True)])
        print("sum:", sum(int(data) for data, _ in (await client.children_with_data("/squares")).values()))
        print("dead:", sorted((dead.data, dead.error) for dead in await jobs.dead()))


with Server() as server:
    asyncio.run(main(server.address))
