"""A mirror under trio follows a few thousand znodes through a lost connection."""

from collections import Counter

import trio

from zkstore.client import connect
from zkstore.testing.servers import Server


async def count(changes, kinds):
    async for change in changes:
        kinds[change.kind.name] += 1
        if change.path == "/catalog/end":
            return


async def main(server):
    kinds = Counter()
    async with connect(server.address) as writer, connect(server.address) as reader:
        await writer.create("/catalog")
        async with reader.mirror("/catalog") as catalog:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(count, catalog.changes(), kinds)
                for shelf in range(20):
                    await writer.ensure_path(f"/catalog/{shelf}")
                    async with writer.transaction() as books:
                        for book in range(100):
                            books.create(f"/catalog/{shelf}/{book}", b"in stock")
                await trio.to_thread.run_sync(server.disconnect, reader.session_id)
                await writer.set("/catalog/1/1", b"sold")
                await writer.delete("/catalog/0", recursive=True)
                await writer.create("/catalog/end")
            print(sorted(kinds.items()))
            print(len(catalog), catalog["/catalog/1/1"].data, catalog.is_exact)


with Server() as server:
    trio.run(main, server)
