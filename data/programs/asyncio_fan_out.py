"""Tasks read and write many znodes at once, and give up on a busy lock."""

import asyncio

from zkstore.client import connect
from zkstore.testing.servers import Server


async def download(client):
    async with client.semaphore("/downloads", 3):
        return await client.counter("/downloaded").add(1)


async def main(address):
    async with connect(address) as client, connect(address) as other:
        await client.ensure_path("/users")
        paths = await asyncio.gather(*(client.create(f"/users/{number}", b"x" * number) for number in range(1000)))
        *users, missing = await asyncio.gather(*map(client.get, [*paths, "/nobody"]), return_exceptions=True)
        print("bytes:", sum(len(data) for data, _ in users), "missing:", type(missing).__name__)
        print("downloads:", sorted(await asyncio.gather(*(download(client) for _ in range(10)))))
        lock = client.lock("/lock", name="second")
        async with other.lock("/lock", name="first"):
            try:
                await asyncio.wait_for(lock.acquire(), 0.2)
            except TimeoutError as error:
                print("gave up:", type(error).__name__)
        await asyncio.wait_for(lock.acquire(), 20)
        print("holders:", [each.name for each in await lock.contenders()])
        await lock.release()


with Server() as server:
    asyncio.run(main(server.address))
