"""A thread pool shares one lock, and then an operator breaks it."""

import threading
from concurrent.futures import ThreadPoolExecutor

from zkstore.client import LockLostError, connect_blocking
from zkstore.testing.servers import Server


def sell(_):
    with lock as held:
        stock = int(client.get("/stock")[0])
        held.transaction().set("/stock", b"%d" % (stock - 1))
        fences.append(held.fence)


fences = []
with Server() as server, connect_blocking(server.address) as client:
    client.create("/stock", b"100")
    lock = client.lock("/locks/stock", name="shop")
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(sell, range(60)))
    print("stock:", client.get("/stock")[0], "fences grow:", fences == sorted(set(fences)))
    stop = threading.Event()
    try:
        with lock as held:
            held.on_lost(stop.set)
            client.delete(held.znode)
            print("told to stop:", stop.wait(20), held.is_lost)
            held.transaction().set("/stock", b"0")
    except LockLostError:
        print("lost; stock:", client.get("/stock")[0])
