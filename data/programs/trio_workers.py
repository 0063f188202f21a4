"""Workers under trio meet at a barrier, give up on a lock, and lose one."""

import trio

from zkstore.client import LockLostError, connect
from zkstore.testing.servers import Server


async def step(client):
    async with client.double_barrier("/step", 3), client.read_lock("/catalog"):
        await client.counter("/parts").add(1)
    print("parts:", await client.counter("/parts").get())


async def main(address):
    async with connect(address) as client, connect(address) as other:
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(step, client)
        try:
            async with client.write_lock("/catalog") as held:
                with trio.move_on_after(0.1) as waiting:
                    await other.read_lock("/catalog").acquire()
                print("the reader gave up:", waiting.cancelled_caught)
                try:
                    await other.delete(held.znode)
                    await trio.sleep_forever()
                finally:
                    with trio.CancelScope(shield=True):
                        print("cleaned up:", await client.create("/aborted"))
        except LockLostError:
            print("lost")


with Server() as server:
    trio.run(main, server.address)
