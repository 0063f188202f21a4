"""Programs that repeatedly take a lock, a lease or leadership, and the checker that knows the true holder.

A holder *believes* that it holds the lock while its critical section runs and `held.check()` passes. Its fence is the
czxid of its znode.
"""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

import trio

from tools.sim.recipes.program import (
    TRANSIENT_ERRORS,
    Interrupt,
    Program,
    ProgramContext,
    ProgramError,
    frames_of,
    opcodes_of,
)
from zkstore.client import Client
from zkstore.client.recipes.held import Held
from zkstore.client.recipes.lock import Election, Lock
from zkstore.errors import LockLostError, LockTimeoutError, NodeExistsError, NoNodeError
from zkstore.model.paths import parent_of
from zkstore.model.txns import CreateTxn, DeleteTxn, SetDataTxn, Txn, parts_of, paths_of
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import XID_NOTIFICATION, Opcode
from zkstore.protocol.records import ReplyHeader
from zkstore.protocol.responses import WatcherEvent

_GUARDED: Final = "/guarded"
_FAILED: Final = b"failed"
_LEASES: Final = 2
_SHIELDED_S: Final = 5.0


@dataclass(eq=False)
class CriticalSection:
    """A critical section that is running. `is_shielded` means that it has shielded itself from cancellation."""

    program: Program
    fence: int
    is_shared: bool
    is_shielded: bool = False

    def __str__(self) -> str:
        return f"{self.program.name} with the fence {self.fence:#x}"


class LockWorkload:
    """A `RecipeWorkload` of contenders for one path. In some runs an operator deletes their znodes.

    Attributes:
        broken: the fences whose znodes the operator deletes. Their holders cannot find out in time.
    """

    def __init__(self, context: ProgramContext) -> None:
        case = context.case
        self.context = context
        # The counter of /queue starts near its end; the other path needs its parents.
        self.path = "/queue" if case.children_created else "/locks/report"
        self.broken: set[int] = set()
        self.programs: list[Program] = [ContendingProgram(self, f"p{number}") for number in range(case.clients)]
        if Random(f"operator {case.seed}").random() < 0.25:
            self.programs.append(LockBreaker(self))
        self._live_znodes: dict[bytes, int] = {}  # the czxid of each contender's znode
        self._sessions: dict[int, int] = {}  # by czxid
        self._owners: dict[str, str] = {}
        self._sections: list[CriticalSection] = []
        self._entered_fences: set[int] = set()
        self._highest = self._highest_exclusive = 0
        self._woken: defaultdict[tuple[int, str], set[str]] = defaultdict(set)

    # --- events from programs -------------------------------------------------------------------------

    def entered(self, section: CriticalSection) -> None:
        """Record that a critical section has begun."""
        self.context.counts["turns"] += 1
        self.context.trace_line(f"{section} enters")
        self._sections.append(section)
        self._entered_fences.add(section.fence)

    def left(self, section: CriticalSection) -> None:
        """Record that a critical section has ended."""
        self.context.trace_line(f"{section} leaves")
        self._sections.remove(section)

    def believes(self, section: CriticalSection) -> None:
        """Check a holder whose `held.check()` has just passed."""
        if section.fence in self.broken:
            return
        check, live = self.context.check, self._live_znodes.values()
        check("belief", section.fence in live, f"{section} believes that it holds, and its znode is gone")
        is_own = (
            section.program.client is not None and section.program.client.session_id == self._sessions[section.fence]
        )
        check("belief", is_own, f"{section} relies on the znode of another session")
        inside = [each for each in self._sections if each.fence in live]
        if self.context.case.recipe == "semaphore":
            is_allowed = len(inside) <= _LEASES
        else:
            is_allowed = len(inside) <= 1 or all(each.is_shared for each in inside)
            bar = self._highest_exclusive if section.is_shared else self._highest
            check("fences", section.fence >= bar, f"{section} comes after the fence {bar:#x}")
            self._highest = max(self._highest, section.fence)
            if not section.is_shared:
                self._highest_exclusive = section.fence
        fences = {each.fence for each in inside}
        check("one holder", is_allowed and len(fences) == len(inside), f"{' and '.join(map(str, inside))} all hold it")

    def woken(self, program: Program, zxid: int, path: str) -> None:
        """Check for a herd effect after a watch event has made a program list the contenders again."""
        if self._owners.get(path) != program.name:
            woken = self._woken[zxid, path]
            woken.add(program.name)
            # All readers that wait behind a writer are woken together.
            allowed = len(self.programs) if self.context.case.recipe == "read-write lock" and "__lock__" in path else 1
            self.context.check("no herd", len(woken) <= allowed, f"{path} at {zxid:#x} woke {', '.join(sorted(woken))}")

    # --- events from servers --------------------------------------------------------------------------

    def committed(self, zxid: int, txn: Txn) -> None:
        """Track the contenders' znodes, and check guarded writes."""
        for part in parts_of(txn):
            if isinstance(part, CreateTxn) and parent_of(part.path) == self.path.encode():
                self.context.trace_line(
                    f"{part.path.decode()} of {(part.data or b'').decode()} is created at {zxid:#x}"
                )
                self.context.counts["negative sequence numbers"] += b"_-" in part.path
                self._live_znodes[part.path], self._sessions[zxid] = zxid, part.session_id
                self._owners[part.path.decode()] = (part.data or b"").decode()
            elif isinstance(part, SetDataTxn) and part.data == _FAILED:
                self.context.check("guarded writes", False, "the pending write of a body that raised is committed")
            elif isinstance(part, SetDataTxn) and part.path == _GUARDED.encode():
                fence = int(part.data or b"")
                text = f"the holder of the fence {fence:#x} has written, and its znode is gone"
                self.context.check("guarded writes", fence in self._live_znodes.values(), text)
        for path in paths_of(txn):
            if path in self._live_znodes and path not in self.context.tree.records:
                self.context.trace_line(f"{path.decode()} is removed by {type(txn).__name__}")
                self._gone(self._live_znodes.pop(path), txn)

    def _gone(self, fence: int, txn: Txn) -> None:
        if fence in self.broken or fence not in self._entered_fences:
            return
        section = next((each for each in self._sections if each.fence == fence), None)
        if isinstance(txn, DeleteTxn):
            self.context.check("own znode", section is None, f"the znode of {section} was deleted")
        elif section is None or not (section.is_shielded or section.program.was_paused_recently):
            self.context.check(
                "cancelled", section is None, f"the session of {section} has ended, and its critical section still runs"
            )

    def unfinished(self) -> Iterator[tuple[str, str]]:
        line = ", ".join(f"{path.decode()} of {self._owners[path.decode()]}" for path in self._live_znodes)
        for program in self.programs:
            if not program.has_finished:
                yield "turn at last", f"{program.name} still waits; the queue is [{line}]"
            elif tasks := program.recipe_tasks():
                yield "nothing left", f"{program.name} has finished, and still has the tasks {tasks}"
        if self._live_znodes:
            yield "nothing left", f"these znodes remain: {line}"
        if b"/locks" in self.context.tree.records:
            yield "nothing left", "the lock's parents remain"


class ContendingProgram(Program):
    """One or two tasks that share a client and take the lock repeatedly."""

    def __init__(self, workload: LockWorkload, name: str) -> None:
        super().__init__(workload.context, name)
        self._workload = workload
        self._event: tuple[int, int, str] | None = None  # (time, zxid, path) of a watch event that came by itself

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while True:
            with suppress(*TRANSIENT_ERRORS):
                with suppress(NodeExistsError):
                    await client.create(_GUARDED, b"")
                break
            await self.think()
        async with trio.open_nursery() as nursery:
            for _ in range(self.random.choice((1, 1, 2))):
                nursery.start_soon(self._contend, client)

    async def _contend(self, client: Client) -> None:
        while not self.context.is_resting:
            await self.think()
            with self.cancelled_at_any_step(0.25):
                await self._take_turn(client, timeout_ms=self.random.choice((None, None, None, None, 0, 300)))
        await self._take_turn(client, timeout_ms=None)

    async def _take_turn(self, client: Client, timeout_ms: int | None) -> None:
        recipe, path = self.context.case.recipe, self._workload.path
        is_shared = recipe == "read-write lock" and self.random.random() < 0.6
        lock: Lock
        if recipe == "election":
            lock = client.election(path, name=self.name, cleanup=True)
        elif recipe == "semaphore":
            lock = client.semaphore(path, _LEASES, name=self.name, timeout_ms=timeout_ms, cleanup=True)
        else:
            make = client.read_lock if is_shared else client.lock if recipe == "lock" else client.write_lock
            lock = make(path, name=self.name, timeout_ms=timeout_ms, cleanup=True)
        try:
            if isinstance(lock, Election):
                await lock.run(partial(self._hold, is_shared=False))
            else:
                async with lock as held:
                    await self._hold(held, is_shared=is_shared)
        except (LockLostError, LockTimeoutError, ProgramError, Interrupt, *TRANSIENT_ERRORS) as error:
            self.context.counts[type(error).__name__] += 1
            self.context.trace_line(f"{self.name}: {error}")

    async def _hold(self, held: Held, *, is_shared: bool) -> None:
        random, section = self.random, CriticalSection(self, held.fence, is_shared)
        self._workload.entered(section)
        try:
            self._believe(held, section)
            for _ in range(random.randrange(3)):
                is_long = not self.context.is_calm and random.random() < 0.2
                if is_long:
                    self.inject_soon()
                section.is_shielded = section.is_shielded or random.random() < 0.25
                write = held.transaction().set(_GUARDED, str(held.fence).encode())
                await self.misbehave()
                with trio.CancelScope(shield=section.is_shielded) as scope:
                    await self.nap(
                        random.uniform(0.5, 2) * self.timeout_ms / 1000 if is_long else random.uniform(0, 0.1)
                    )
                    if random.random() < 0.5:
                        self._believe(held, section)
                    if random.random() < 0.7:  # Otherwise the block's end commits it.
                        scope.relative_deadline = _SHIELDED_S
                        await write.commit()
        except ProgramError, Interrupt:
            if not held.is_lost:
                held.transaction().set(_GUARDED, _FAILED)
            raise
        finally:
            self._workload.left(section)

    def _believe(self, held: Held, section: CriticalSection) -> None:
        held.check()
        self._workload.believes(section)

    def received(self, data: bytes) -> None:
        """Remember a watch event that arrives by itself, so that `sent` can tell what it triggered."""
        first, *others = frames_of(data)
        is_alone = (
            not others and self.context.scheduler.now_us > self.process.ran_since_us and not self.uplink.came_up_now
        )
        self._event = None
        if is_alone and int.from_bytes(first[:4], signed=True) == XID_NOTIFICATION:
            body = Reader(first)
            zxid, path = ReplyHeader.decode(body).zxid, WatcherEvent.decode(body).path or b""
            self._event = self.context.scheduler.now_us, zxid, path.decode()

    def sent(self, data: bytes) -> bool:
        if self._event is not None and not {Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2}.isdisjoint(opcodes_of(data)):
            time_us, zxid, path = self._event
            if time_us == self.context.scheduler.now_us and zxid > 0:
                self._workload.woken(self, zxid, path)
        return super().sent(data)


class LockBreaker(Program):
    """Occasionally deletes a contender's znode, as an operator does to break a lock."""

    def __init__(self, workload: LockWorkload) -> None:
        super().__init__(workload.context, "operator")
        self._workload = workload

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while not self.context.is_calm:
            await trio.sleep(self.random.uniform(0, 2))
            with suppress(NoNodeError, *TRANSIENT_ERRORS):
                if line := await client.lock(self._workload.path).contenders():
                    victim = self.random.choice((line[0], self.random.choice(line)))
                    self._workload.broken.add(victim.fence)
                    await client.delete(victim.path)
                    self.context.counts["broken lock"] += 1
