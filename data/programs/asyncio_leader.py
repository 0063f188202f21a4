"""A leader runs two loops, loses its session, leads again and is shut down."""

import asyncio
from contextlib import suppress

from zkstore.client import connect
from zkstore.testing.servers import Server


async def main(server):
    started = asyncio.Queue()
    running = []

    async def loop(name, clean_up_s):
        running.append(name)
        started.put_nowait(name)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(clean_up_s)
            running.remove(name)

    async def lead(_):
        print("leading; still running:", running)
        await asyncio.gather(loop("mail", 0.01), loop("billing", 0.3), return_exceptions=True)

    async with connect(server.address) as client:
        election = client.election("/leader", name="web-1")
        candidate = asyncio.create_task(election.run(lead))
        print("first:", await started.get(), await started.get(), (await election.leader()).name)
        await asyncio.to_thread(server.expire, client.session_id)
        print("second:", await started.get(), await started.get())
        candidate.cancel()
        with suppress(asyncio.CancelledError):
            await candidate
        print("shut down:", running, await election.leader())


with Server() as server:
    asyncio.run(main(server))
