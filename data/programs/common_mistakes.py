"""Which `except` clauses catch the mistakes that everybody makes."""

from contextlib import contextmanager

from zkstore.client import BlockingWatch, connect_blocking
from zkstore.testing.servers import Server


@contextmanager
def mistake(what):
    try:
        yield
        print(f"{what}: accepted")
    except Exception as error:
        print(f"{what}:", *[kind.__name__ for kind in type(error).__mro__ if issubclass(kind, Exception)])


with Server() as server, connect_blocking(server.address) as client:
    client.create("/app/me", ephemeral=True, makepath=True)
    for path in ("/app", "app", "/app/", "/no/parent", "/app/me/child"):
        with mistake(f"create {path}"):
            client.create(path)
    with mistake("text as data"):
        client.set("/app", "text")
    with mistake("old version"):
        client.set("/app", b"", version=7)
    with mistake("delete a parent"):
        client.delete("/app")
    with mistake("wait for no event"):
        BlockingWatch().receive(timeout_ms=10)
    with mistake("take from an empty queue"), client.queue("/jobs").take(timeout_ms=0):
        pass
    lock = client.lock("/lock", timeout_ms=0)
    with mistake("release a free lock"):
        lock.release()
    with mistake("take a lock twice"), lock, lock:
        pass
    with mistake("raise under a lock"), lock:
        raise KeyError("mine")
    with mistake("wait too long"), client.time_limit(50):
        client.barrier("/app").wait()
    client.close()
    with mistake("use a closed client"):
        client.get("/app")
