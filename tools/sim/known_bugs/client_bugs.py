"""Bugs that other clients had in their locks and caches, each as a mutant of zkstore's client."""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

import trio

from tools.harness.plans.case import Case
from tools.sim.known_bugs.mutant import Mutant, Patches, mutant
from tools.sim.recipes import world as programs
from tools.sim.recipes.program import (
    ASLEEP,
    CANCELLATION,
    CUT_OFF,
    LOST_REPLY,
    SERVER_CUT_OFF,
    STOPPED,
)
from zkstore.client.operations import Operations
from zkstore.client.recipes import claim, lock, mirror_sources
from zkstore.client.recipes.claim import Claim
from zkstore.client.recipes.detection import parse_contenders
from zkstore.client.recipes.held import Held
from zkstore.client.recipes.mirror_copy import MirrorCopy
from zkstore.client.recipes.protected import ProtectedZnode, children_or_empty, retry
from zkstore.client.session.connector import Connector
from zkstore.client.session.deadline import Deadline
from zkstore.client.session.session import Session
from zkstore.client.session.timers import Timers
from zkstore.errors import ConnectionLossError, NoNodeError

Build = Callable[[Patches], None]

_TWO_HOLDERS = {"one holder", "belief", "cancelled"}


def client_mutant(
    name: str, origin: str, violates: set[str], *faults: str, **changes: Any
) -> Callable[[Build], Mutant]:
    """Like `mutant`, but inject only these `faults`, so that few seeds suffice. `changes` overrides case fields."""

    def bias(case: Case, _: Random) -> Case:
        fields: dict[str, Any] = {"recipe": "lock", "faults": (), "program_faults": faults}
        return replace(programs.make(case.seed), **fields | changes)

    return mutant(name, origin=origin, violates=violates, seeds_max=30, bias=bias)


def always(value: object) -> property:
    """Return a property that always has `value` and ignores assignments."""
    return property(lambda _: value, lambda _, __: None)


# --- creating and deleting ------------------------------------------------------------------------


@client_mutant(
    "a create whose answer is lost is simply repeated",
    "go-zookeeper 229",
    {"turn at last", "nothing left"},
    LOST_REPLY,
)
def creates_again(patches: Patches) -> None:
    """The first create had succeeded without its owner knowing. Every contender waited behind that znode, including the
    owner.
    """

    def create(self: ProtectedZnode, *arguments: Any) -> Any:
        self.__class__ = forgetful
        return original(self, *arguments)

    forgetful = type("Forgetful", (ProtectedZnode,), {"_lost_a_reply": always(False)})
    original = patches.set(ProtectedZnode, "create", create)


@client_mutant(
    "the search for one's znode finds that of an old session", "Curator 1018, 1121, 1137", _TWO_HOLDERS, CUT_OFF
)
def adopts_old_znode(patches: Patches) -> None:
    """The GUID outlived the session, and the znode's owner was not checked. The znode vanished under its holder."""
    prefixes: dict[object, str] = {}

    def new_prefix(*arguments: Any) -> str:
        return prefixes.setdefault(trio.lowlevel.current_task(), make_prefix(*arguments))

    async def create(self: ProtectedZnode, *arguments: Any) -> Any:
        for name in await retry(self._search):
            stat = await retry(partial(self._ops.exists, f"{self._parent}/{name}"))
            if stat is not None and stat.ephemeral_owner != self._lease.session_id:
                self.name = name
                return stat
        return await original(self, *arguments)

    async def leave_to_expire(self: Connector, dial: object, address: object) -> None:
        """Do not close the old session. zkstore's client does, which would hide the bug."""

    make_prefix = patches.set(lock, "new_prefix", new_prefix)
    original = patches.set(ProtectedZnode, "create", create)
    patches.set(Connector, "_close_abandoned", leave_to_expire)


@client_mutant("a repeated unlock deletes the next holder's znode", "etcd 22082", {"own znode", "belief"}, LOST_REPLY)
def unlocks_twice(patches: Patches) -> None:
    """An unlock named the lock, not its holder. Its reply was lost, and the retry released the next holder's lock."""

    async def delete(self: ProtectedZnode, name: str) -> bool:
        try:
            await self._ops.delete(f"{self._parent}/{name}")
        except NoNodeError:
            return False
        except ConnectionLossError:
            for first in parse_contenders(await children_or_empty(self._ops, self._parent))[:1]:
                await original(self, first.znode)
            await original(self, name)
        return True

    original = patches.set(ProtectedZnode, "_delete", delete)


@client_mutant("a release is cancelled half-way", "redis-py 3847, 4258", {"turn at last", "nothing left"}, CANCELLATION)
def releases_unshielded(patches: Patches) -> None:
    """The release awaited in a cancelled task. The program had left the lock, but the znode remained."""

    async def withdraw(self: lock.Lock, given_up: Claim) -> None:
        await trio.lowlevel.checkpoint()
        await original(self, given_up)

    original = patches.set(lock.Lock, "_withdraw", withdraw)


@client_mutant("a lock's parents stay for ever", "kazoo 334, 563", {"nothing left"}, children_created=0)
def keeps_parents(patches: Patches) -> None:
    """The parents were persistent znodes. Every path that had ever been locked remained, with no way to opt out."""

    async def make_path(self: Operations, path: str, acl_of: object, container: bool) -> None:
        await original(self, path, acl_of, False)

    original = patches.set(Operations, "_make_path", make_path)


# --- the wait queue -------------------------------------------------------------------------------


@client_mutant(
    "the line is sorted by numbers that wrap", "kazoo 730", {"one holder", "fences"}, children_created=2**31 - 6
)
def sorts_by_number(patches: Patches) -> None:
    """The sequence number wrapped after 2147483647. A new contender sorted first while another held the lock."""

    async def in_order(ops: object, path: str, names: list[str], czxids: object) -> Any:
        return parse_contenders(names)

    patches.set(claim, "in_order", in_order)


@client_mutant("every waiter watches the holder", "ZooKeeper's recipes", {"no herd"})
def wakes_everybody(patches: Patches) -> None:
    """Each release woke all waiters. They all listed the contenders again, and all but one went back to waiting."""

    async def watch_the_way(self: Claim, own: Any, ahead: list[Any], blocker: Any) -> Any:
        return await original(self, own, ahead, ahead[0])

    original = patches.set(Claim, "_watch_blockers", watch_the_way)


# --- time -----------------------------------------------------------------------------------------


@client_mutant(
    "a holder waits for a server to tell it that its session is gone", "kazoo 2, Curator 727", _TWO_HOLDERS, CUT_OFF
)
def has_no_deadline(patches: Patches) -> None:
    """The holder was partitioned, so no server could notify it. It kept running alongside the next holder."""

    def update(self: Deadline) -> None:
        self.at_s = math.inf

    patches.set(Deadline, "_update", update)


@client_mutant(
    "pings that a cut-off server answers count for the deadline",
    "zkstore's design",
    _TWO_HOLDERS,
    SERVER_CUT_OFF,
    sync_limit=30,
    tick_ms=200,
)
def trusts_pings(patches: Patches) -> None:
    """A server without a leader replies to pings for syncLimit ticks. Meanwhile the leader expired the session."""

    patches.set(Deadline, "rely", lambda self, now_s: None)
    patches.set(Deadline, "stop_relying", lambda self: None)


@client_mutant("the deadline is on a clock that stops while the machine sleeps", "etcd 10811", {"belief"}, ASLEEP)
def sleeps_through(patches: Patches) -> None:
    """The machine slept for longer than the session timeout. After waking, the holder thought it had time left."""

    def start(self: Session) -> None:
        original(self)
        self.loop.now = trio.lowlevel.current_clock().current_time

    original = patches.set(Session, "_start", start)


@client_mutant("a holder's writes are not guarded", "Kleppmann 2016", {"guarded writes"}, STOPPED)
def writes_unguarded(patches: Patches) -> None:
    """The holder checked its lock and was then paused. Its write arrived after the lock had changed hands."""

    def transaction(self: Held) -> Any:
        self.check()
        return Operations(self._lease._session, self._lease.client._chroot, self._lease._session.watches).transaction()

    patches.set(Held, "transaction", transaction)


@client_mutant("a blocked event loop loses its locks without a word", "asyncio's clients", {"standstill told"}, STOPPED)
def stands_still_silently(patches: Patches) -> None:
    """A blocking call in the user's code kept the client from pinging. The log showed only an expired session."""
    patches.set(Timers, "note_lateness", lambda self: None)


# --- mirrors --------------------------------------------------------------------------------------

_WRONG_COPY = {"true copy", "each change once", "turn at last"}


@client_mutant("a copy tells changes by the version alone", "Curator 911", _WRONG_COPY, CUT_OFF, recipe="mirror")
def compares_versions(patches: Patches) -> None:
    """A recreated znode had version 0 again. The cache saw no change and kept the old data."""

    def compare(self: MirrorCopy, found: dict[str, Any], zxid: int, *, is_exact: bool) -> Any:
        same = {
            path: old
            for path, old in self.znodes.items()
            if found.get(path) is not None and found[path].stat.version == old.stat.version == 0
            if found[path].stat.czxid != old.stat.czxid
        }
        return original(self, {**found, **same}, zxid, is_exact=is_exact)

    original = patches.set(MirrorCopy, "compare", compare)


@client_mutant(
    "a copy trusts its persistent watch after a reconnection", "Accumulo 5256", _WRONG_COPY, CUT_OFF, recipe="mirror"
)
def misses_the_gap(patches: Patches) -> None:
    """The watch was restored, but nothing was reread. Changes made while disconnected never reached the cache."""

    def begin(self: Any, link: mirror_sources.MirrorUpdater, connection: int) -> None:
        original(self, link, connection)
        if link.copy.zxid >= 0:
            self._due.clear()

    async def trust_all_but_the_top(self: Any, *_: object, **__: object) -> dict[str, bool]:
        return {self._copy.top: False}

    original = patches.set(mirror_sources._WatchSource, "__init__", begin)
    patches.set(mirror_sources._WatchSource, "_find_stale", trust_all_but_the_top)


CLIENT_MUTANTS = tuple(value for value in list(globals().values()) if isinstance(value, Mutant))
