"""A balancer opens its client at start-up, polls for instances with a timeout, and closes it in another task."""

import asyncio

from zkstore.client import connect
from zkstore.testing.servers import Server


async def main(address):
    client = await asyncio.wait_for(connect(address).open(), 20)
    async with client.discover("/services/api") as api:
        changes = api.changes()
        try:
            await asyncio.wait_for(anext(changes), 0.05)
        except TimeoutError:
            print("nobody yet")
        for style in ("serverset", "curator", "spring", "nerve"):
            async with client.announce("/services/api", "10.0.0.7", 8080, metadata={"zone": "a"}, format=style):
                instance = (await asyncio.wait_for(anext(changes), 20)).value
                print(style, instance.address, instance.metadata["zone"], instance.status)
            print(style, (await anext(changes)).kind.name, api.instances)
    print("after the end:", [change async for change in changes])
    await asyncio.create_task(client.close())
    print(client.state.name)


with Server() as server:
    asyncio.run(main(server.address))
