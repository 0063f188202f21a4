"""A test drops replies, to see which calls a program must repeat itself."""

from zkstore.client import ConnectionLossError, connect_blocking
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Server

with Server() as server, Proxy(server) as proxy, connect_blocking(proxy.address) as client:
    proxy.lose_reply("create", "/order")
    try:
        client.create("/order")
    except ConnectionLossError:
        print("lost, but created:", client.retry(client.exists, "/order") is not None)
    proxy.lose_reply("multi", "/orders/*")
    client.queue("/orders").put(b"tea")
    print("queued:", client.queue("/orders").size())
    with client.setting("/limit", int, default=1) as limit:
        limit.set(2)
        proxy.lose_reply("set", "/limit")
        limit.set(3)
        print("limit:", limit.value, "version:", client.exists("/limit").version)
