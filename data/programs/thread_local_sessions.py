"""Callbacks keep a session for each thread, as users of HTTP and database libraries do."""

import queue
import threading
import time

from zkstore.client import BlockingWatch, connect_blocking
from zkstore.testing.servers import Server

local = threading.local()
uses = queue.Queue()


def notify(_):
    local.uses = getattr(local, "uses", 0) + 1
    uses.put(local.uses)


with Server() as server:
    with connect_blocking(server.address) as client:
        client.add_watch("/alerts", watch=BlockingWatch(notify))
        client.create("/alerts")
        for number in range(3):
            print(f"event {number} is use", uses.get(timeout=20))
            time.sleep(0.2)
            client.set("/alerts", b"fire")
        uses.get(timeout=20)
    with connect_blocking(server.address) as client, client.setting("/level", int, default=0) as level:
        level.changes().on_each(notify)
        for number in range(3):
            print(f"value {number} is use", uses.get(timeout=20))
            time.sleep(0.2)
            level.set(number + 1)
