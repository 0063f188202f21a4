"""A service follows routes, a log level and its peers, and reloading the routes is slow."""

import queue
import threading

from zkstore.client import connect_blocking
from zkstore.testing.servers import Server

reloading = threading.Event()
level_applied = threading.Event()
results = queue.Queue()
joined = queue.Queue()


def reload_routes(_):
    reloading.set()
    results.put(level_applied.wait(4))


def apply_level(value):
    if value == "debug":
        level_applied.set()


with (
    Server() as server,
    connect_blocking(server.address) as client,
    client.mirror("/routes") as routes,
    client.setting("/level", str, default="info") as level,
    client.group("/peers") as peers,
):
    routes.changes().on_each(reload_routes)
    level.changes().on_each(apply_level)
    peers.changes().on_each(joined.put)
    client.create("/routes")
    reloading.wait()
    level.set("debug")
    print("the level changed during the reload:", results.get())
    with peers.join(b"idle", name="w1") as member:
        member.update(b"busy")
    for _ in range(3):
        change = joined.get()
        print(change.kind.name, change.name, change.value)
