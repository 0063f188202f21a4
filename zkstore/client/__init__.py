"""A ZooKeeper client for asyncio, trio and threads (`connect_blocking`); works with zkstore and with Apache's server.

    import asyncio

    from zkstore.client import Watch, connect


    async def main():
        async with connect("127.0.0.1:2181") as client:
            await client.create("/jobs", b"")
            watch = Watch()
            print(await client.children("/jobs", watch=watch))
            async for event in watch:
                print(event)


    asyncio.run(main())  # or trio.run(main)

Belongs here: whatever a program on the other side of the network needs. It imports nothing of the server: only errors,
limits, model and wire are shared with it.

Read in this order: `operations`, what users call; `client`, which adds watches and a session that lasts; `session/`,
which keeps it connected; `term`, on which `recipes/` build. `loops/` has what differs between asyncio and trio, and
`threads/` the same objects without `await`. Undo, restore and copy use `restoring/`.
"""

from typing import TYPE_CHECKING

from zkstore.client.acls import CREATOR_ACL, digest_acl
from zkstore.client.hosts import Address
from zkstore.client.session.state import SessionState
from zkstore.client.transaction import Transaction
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import BarrierBrokenError, InvalidSettingError, LockLostError, LockTimeoutError
from zkstore.model.acl import OPEN_ACL, READ_ACL, Acl
from zkstore.model.stat import Stat
from zkstore.model.watches import EventType, WatchKind
from zkstore.wire.opcodes import AddWatchMode

if TYPE_CHECKING:
    from zkstore.client.client import Client, connect
    from zkstore.client.history import History, PastEvent
    from zkstore.client.recipes.barrier import Barrier, DoubleBarrier
    from zkstore.client.recipes.contenders import Contender
    from zkstore.client.recipes.counter import Counter
    from zkstore.client.recipes.groups import Announcement, Group, LiveService, MemberChange
    from zkstore.client.recipes.held import GuardedTransaction, Held
    from zkstore.client.recipes.lock import Election, Lock, ReadLock, Semaphore
    from zkstore.client.recipes.mirror import Changes, Mirror
    from zkstore.client.recipes.mirror_copy import Change, ChangeKind, Znode
    from zkstore.client.recipes.partitioner import Partitioner
    from zkstore.client.recipes.queue import DeadItem, Queue, QueueItem
    from zkstore.client.recipes.registration import Registration
    from zkstore.client.recipes.service_formats import Endpoint, Instance
    from zkstore.client.recipes.setting import LiveSetting
    from zkstore.client.session.connection import dial_tcp, dial_tls
    from zkstore.client.term import Term
    from zkstore.client.threads.feeds import BlockingWatch
    from zkstore.client.threads.objects import BlockingClient, BlockingHeld, connect_blocking
    from zkstore.client.watching import Watch
else:
    # To load anyio takes longer than to ask a server one question, so these come when they are first named.
    _LATER = {
        "BlockingClient": "threads.objects",
        "BlockingHeld": "threads.objects",
        "BlockingWatch": "threads.feeds",
        "Client": "client",
        "connect": "client",
        "connect_blocking": "threads.objects",
        "dial_tcp": "session.connection",
        "dial_tls": "session.connection",
        "History": "history",
        "Change": "recipes.mirror_copy",
        "ChangeKind": "recipes.mirror_copy",
        "Changes": "recipes.mirror",
        "Mirror": "recipes.mirror",
        "Znode": "recipes.mirror_copy",
        "PastEvent": "history",
        "Contender": "recipes.contenders",
        "Held": "recipes.held",
        "GuardedTransaction": "recipes.held",
        "Election": "recipes.lock",
        "Lock": "recipes.lock",
        "ReadLock": "recipes.lock",
        "Semaphore": "recipes.lock",
        "LiveSetting": "recipes.setting",
        "Announcement": "recipes.groups",
        "Group": "recipes.groups",
        "MemberChange": "recipes.groups",
        "LiveService": "recipes.groups",
        "Registration": "recipes.registration",
        "Endpoint": "recipes.service_formats",
        "Instance": "recipes.service_formats",
        "Barrier": "recipes.barrier",
        "DoubleBarrier": "recipes.barrier",
        "Counter": "recipes.counter",
        "Partitioner": "recipes.partitioner",
        "DeadItem": "recipes.queue",
        "Queue": "recipes.queue",
        "QueueItem": "recipes.queue",
        "Term": "term",
        "Watch": "watching",
    }

    def __getattr__(name):
        if name not in _LATER:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        return getattr(import_module(f"{__name__}.{_LATER[name]}"), name)


__all__ = [
    "CREATOR_ACL",
    "OPEN_ACL",
    "READ_ACL",
    "Acl",
    "AddWatchMode",
    "Address",
    "Announcement",
    "Barrier",
    "BarrierBrokenError",
    "BlockingClient",
    "BlockingHeld",
    "BlockingWatch",
    "Change",
    "ChangeKind",
    "Changes",
    "Client",
    "Contender",
    "Counter",
    "DeadItem",
    "DoubleBarrier",
    "Election",
    "Endpoint",
    "EventType",
    "Group",
    "GuardedTransaction",
    "Held",
    "History",
    "Instance",
    "InvalidSettingError",
    "LiveService",
    "LiveSetting",
    "Lock",
    "LockLostError",
    "LockTimeoutError",
    "MemberChange",
    "Mirror",
    "Partitioner",
    "PastEvent",
    "Queue",
    "QueueItem",
    "ReadLock",
    "Registration",
    "Semaphore",
    "SessionState",
    "Stat",
    "Term",
    "Transaction",
    "Watch",
    "WatchEvent",
    "WatchKind",
    "Znode",
    "connect",
    "connect_blocking",
    "dial_tcp",
    "dial_tls",
    "digest_acl",
]
