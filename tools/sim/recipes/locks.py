"""Programs that repeatedly take a lock, a lease or leadership, and the checker that knows the true holder.

A holder *believes* that it holds the lock while its critical section runs and `held.check()` passes. Its fence is the
czxid of its znode.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

import trio

from tools.sim.recipes.program import UNANSWERED, Program, ProgramStage, frames_of, opcodes_of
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
_LEASES: Final = 2
_STUBBORN_S: Final = 5.0


@dataclass(eq=False)
class Holding:
    """A critical section that is running. `is_shielded` means that it has shielded itself from cancellation."""

    program: Program
    fence: int
    is_shared: bool
    is_stubborn: bool = False

    def __str__(self) -> str:
        return f"{self.program.name} with the fence {self.fence:#x}"


class Contest:
    """A `RecipeWorkload` of contenders for one path. In some runs an operator deletes their znodes.

    Attributes:
        broken: the fences whose znodes the operator deletes. Their holders cannot find out in time.
    """

    def __init__(self, stage: ProgramStage) -> None:
        case = stage.case
        self.stage = stage
        # The counter of /queue starts near its end; the other path needs its parents.
        self.path = "/queue" if case.children_created else "/locks/report"
        self.broken: set[int] = set()
        self.programs: list[Program] = [ContendingProgram(self, f"p{number}") for number in range(case.clients)]
        if Random(f"operator {case.seed}").random() < 0.25:
            self.programs.append(LockBreaker(self))
        self._standing: dict[bytes, int] = {}  # the czxid of each contender's znode
        self._sessions: dict[int, int] = {}  # by czxid
        self._owners: dict[str, str] = {}
        self._holdings: list[Holding] = []
        self._highest = self._highest_exclusive = 0
        self._woken: defaultdict[tuple[int, str], set[str]] = defaultdict(set)

    # --- events from programs -------------------------------------------------------------------------

    def entered(self, holding: Holding) -> None:
        """Record that a critical section has begun."""
        self.stage.counts["turns"] += 1
        self.stage.tell(f"{holding} enters")
        self._holdings.append(holding)

    def left(self, holding: Holding) -> None:
        """Record that a critical section has ended."""
        self.stage.tell(f"{holding} leaves")
        self._holdings.remove(holding)

    def believes(self, holding: Holding) -> None:
        """Check a holder whose `held.check()` has just passed."""
        if holding.fence in self.broken:
            return
        check, standing = self.stage.check, self._standing.values()
        check("belief", holding.fence in standing, f"{holding} believes that it holds, and its znode is gone")
        is_own = (
            holding.program.client is not None and holding.program.client.session_id == self._sessions[holding.fence]
        )
        check("belief", is_own, f"{holding} relies on the znode of another session")
        inside = [each for each in self._holdings if each.fence in standing]
        if self.stage.case.recipe == "semaphore":
            is_allowed = len(inside) <= _LEASES
        else:
            is_allowed = len(inside) <= 1 or all(each.is_shared for each in inside)
            bar = self._highest_exclusive if holding.is_shared else self._highest
            check("fences", holding.fence >= bar, f"{holding} comes after the fence {bar:#x}")
            self._highest = max(self._highest, holding.fence)
            if not holding.is_shared:
                self._highest_exclusive = holding.fence
        fences = {each.fence for each in inside}
        check("one holder", is_allowed and len(fences) == len(inside), f"{' and '.join(map(str, inside))} all hold it")

    def woken(self, program: Program, zxid: int, path: str) -> None:
        """Check for a herd effect after a watch event has made a program list the contenders again."""
        if self._owners.get(path) != program.name:
            woken = self._woken[zxid, path]
            woken.add(program.name)
            # All readers that wait behind a writer are woken together.
            allowed = len(self.programs) if self.stage.case.recipe == "read-write lock" and "__lock__" in path else 1
            self.stage.check("no herd", len(woken) <= allowed, f"{path} at {zxid:#x} woke {', '.join(sorted(woken))}")

    # --- events from servers --------------------------------------------------------------------------

    def committed(self, zxid: int, txn: Txn) -> None:
        """Track the contenders' znodes, and check guarded writes."""
        for part in parts_of(txn):
            if isinstance(part, CreateTxn) and parent_of(part.path) == self.path.encode():
                self.stage.tell(f"{part.path.decode()} of {(part.data or b'').decode()} is created at {zxid:#x}")
                self.stage.counts["negative sequence numbers"] += b"_-" in part.path
                self._standing[part.path], self._sessions[zxid] = zxid, part.session_id
                self._owners[part.path.decode()] = (part.data or b"").decode()
            elif isinstance(part, SetDataTxn) and part.path == _GUARDED.encode():
                fence = int(part.data or b"")
                text = f"the holder of the fence {fence:#x} has written, and its znode is gone"
                self.stage.check("guarded writes", fence in self._standing.values(), text)
        for path in paths_of(txn):
            if path in self._standing and path not in self.stage.tree.records:
                self.stage.tell(f"{path.decode()} goes by {type(txn).__name__}")
                self._gone(self._standing.pop(path), txn)

    def _gone(self, fence: int, txn: Txn) -> None:
        if fence in self.broken:
            return
        holding = next((each for each in self._holdings if each.fence == fence), None)
        if isinstance(txn, DeleteTxn):
            self.stage.check("own znode", holding is None, f"the znode of {holding} was deleted")
        else:
            is_excused = holding is None or holding.is_stubborn or holding.program.stood_still_lately
            self.stage.check("cancelled", is_excused, f"the session of {holding} has ended, and its body goes on")

    def loose_ends(self) -> Iterator[tuple[str, str]]:
        line = ", ".join(f"{path.decode()} of {self._owners[path.decode()]}" for path in self._standing)
        for program in self.programs:
            if not program.has_finished:
                yield "turn at last", f"{program.name} still waits; the line is [{line}]"
            elif tasks := program.recipe_tasks():
                yield "nothing left", f"{program.name} has finished, and still has the tasks {tasks}"
        if self._standing:
            yield "nothing left", f"these znodes stay: {line}"
        if b"/locks" in self.stage.tree.records:
            yield "nothing left", "the lock's parents stay"


class ContendingProgram(Program):
    """One or two tasks that share a client and take the lock repeatedly."""

    def __init__(self, contest: Contest, name: str) -> None:
        super().__init__(contest.stage, name)
        self._contest = contest
        self._event: tuple[int, int, str] | None = None  # (time, zxid, path) of a watch event that came by itself

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while True:
            with suppress(*UNANSWERED):
                with suppress(NodeExistsError):
                    await client.create(_GUARDED, b"")
                break
            await self.think()
        async with trio.open_nursery() as nursery:
            for _ in range(self.random.choice((1, 1, 2))):
                nursery.start_soon(self._contend, client)

    async def _contend(self, client: Client) -> None:
        while not self.stage.is_resting:
            await self.think()
            with self.cancelled_at_any_step(0.25):
                await self._take_turn(client, timeout_ms=self.random.choice((None, None, None, None, 0, 300)))
        await self._take_turn(client, timeout_ms=None)

    async def _take_turn(self, client: Client, timeout_ms: int | None) -> None:
        recipe, path = self.stage.case.recipe, self._contest.path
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
        except (LockLostError, LockTimeoutError, *UNANSWERED) as error:
            self.stage.counts[type(error).__name__] += 1
            self.stage.tell(f"{self.name}: {error}")

    async def _hold(self, held: Held, *, is_shared: bool) -> None:
        random, holding = self.random, Holding(self, held.fence, is_shared)
        self._contest.entered(holding)
        try:
            self._believe(held, holding)
            for _ in range(random.randrange(3)):
                is_long = not self.stage.is_calm and random.random() < 0.2
                if is_long:
                    self.strike_soon()
                holding.is_stubborn = holding.is_stubborn or random.random() < 0.25
                write = held.transaction().set(_GUARDED, str(held.fence).encode())
                with trio.CancelScope(shield=holding.is_stubborn) as scope:
                    await self.nap(
                        random.uniform(0.5, 2) * self.timeout_ms / 1000 if is_long else random.uniform(0, 0.1)
                    )
                    if random.random() < 0.5:
                        self._believe(held, holding)
                    if random.random() < 0.7:  # Otherwise the block's end commits it.
                        scope.relative_deadline = _STUBBORN_S
                        await write.commit()
        finally:
            self._contest.left(holding)

    def _believe(self, held: Held, holding: Holding) -> None:
        held.check()
        self._contest.believes(holding)

    def received(self, data: bytes) -> None:
        """Remember a watch event that arrives by itself, so that `sent` can tell what it triggered."""
        first, *others = frames_of(data)
        is_alone = not others and self.stage.agenda.now_us > self.process.ran_since_us and not self.uplink.came_up_now
        self._event = None
        if is_alone and int.from_bytes(first[:4], signed=True) == XID_NOTIFICATION:
            body = Reader(first)
            zxid, path = ReplyHeader.decode(body).zxid, WatcherEvent.decode(body).path or b""
            self._event = self.stage.agenda.now_us, zxid, path.decode()

    def sent(self, data: bytes) -> bool:
        if self._event is not None and not {Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2}.isdisjoint(opcodes_of(data)):
            time_us, zxid, path = self._event
            if time_us == self.stage.agenda.now_us and zxid > 0:
                self._contest.woken(self, zxid, path)
        return super().sent(data)


class LockBreaker(Program):
    """Occasionally deletes a contender's znode, as an operator does to break a lock."""

    def __init__(self, contest: Contest) -> None:
        super().__init__(contest.stage, "operator")
        self._contest = contest

    async def work(self, client: Client) -> None:
        """See `Program`."""
        while not self.stage.is_calm:
            await trio.sleep(self.random.uniform(0, 2))
            with suppress(NoNodeError, *UNANSWERED):
                if line := await client.lock(self._contest.path).contenders():
                    victim = self.random.choice((line[0], self.random.choice(line)))
                    self._contest.broken.add(victim.fence)
                    await client.delete(victim.path)
                    self.stage.counts["broken lock"] += 1
