"""A one-time watch sets itself again, as in kazoo, through a restart and a lost session."""

import queue

from zkstore.client import BlockingWatch, SessionState, connect_blocking
from zkstore.testing.servers import Server

values = queue.Queue()
states = queue.Queue()


def read(_=None):
    values.put(client.retry(client.get, "/config", watch=BlockingWatch(read))[0])


def until_connected():
    return [state.name for state in iter(states.get, SessionState.CONNECTED)]


with Server() as server, connect_blocking(server.address) as client:
    client.states().on_each(states.put)
    until_connected()
    client.create("/config", b"one")
    read()
    print(values.get())
    server.restart()
    print("restart:", until_connected())
    client.set("/config", b"two")
    print(values.get())
    with client.register("/worker", b"idle") as worker:
        server.expire(client.session_id)
        print("expiry:", until_connected())
        worker.update(b"back")
        print("registered again:", client.exists("/worker").ephemeral_owner == client.session_id)
