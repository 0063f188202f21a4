"""A callback copies a mirror into SQLite, whose connection works only in the thread that opened it."""

import functools
import queue
import sqlite3
import time

from zkstore.client import connect_blocking
from zkstore.testing.servers import Server

counts = queue.Queue()


@functools.cache
def database():
    connection = sqlite3.connect(":memory:")
    connection.execute("create table hosts (path primary key, address)")
    return connection


def index(change):
    try:
        database().execute("replace into hosts values (?, ?)", (change.path, change.znode.data))
        counts.put(database().execute("select count(*) from hosts").fetchone())
    except sqlite3.Error as error:
        counts.put(type(error).__name__)


with Server() as server, connect_blocking(server.address) as client, client.mirror("/hosts") as hosts:
    hosts.changes().on_each(index)
    for path, quiet_s in (("/hosts", 0), ("/hosts/a", 0.1), ("/hosts/b", 1.5), ("/hosts/c", 0)):
        time.sleep(quiet_s)
        client.create(path, b"10.0.0.7")
        print(path, counts.get(timeout=20))
