"""Tests of the lock, read-write lock, semaphore and election, which share one critical section.

The critical section is deliberately careless. It checks that it holds the lock, may then stall, and writes without
checking again: once to a storage that checks only fences, and once to a znode under the lock's guard.

The holder at each zxid is derived from the server's log alone. A contender's znode has its turn's name as data.
"""

import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice, pairwise
from typing import Any, Final

from tools.crash.torture.actor import Recipe, RecipeActor, done, entered
from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, LoggedChange, Violation

_SHARED: Final = "-reads"
_IMPATIENT: Final = 0.08
_PATIENCES_MS: Final = (0, 2, 10, 50)
_WORK_S: Final = (0, 0, 0.002, 0.005, 0.02)


@dataclass
class _Turn:
    """What the log and the journal say about one turn.

    Attributes:
        asked_zxid: the czxid of its last znode that reached the front of the queue, or 0 if none did.
        was_broken: another session deleted its znode, so it may briefly have been wrong about holding the lock.
        from_s, until_s: when it was sure to hold the lock, according to `check` and the remaining time.
    """

    name: str
    asked_zxid: int = 0
    was_broken: bool = False
    has_written: bool = False
    fence: int | None = None
    from_s: float = math.inf
    until_s: float = -math.inf

    @property
    def is_shared(self) -> bool:
        return self.name.endswith(_SHARED)


class LockRecipe(Recipe):
    """A lock has one holder at a time, in request order."""

    may_be_broken = True
    leases = 1

    def contend(self, actor: RecipeActor, path: str, timeout_ms: int | None) -> Any:
        """Return the context manager that acquires the lock."""
        return actor.client.lock(path, name=actor.name, timeout_ms=timeout_ms)

    async def turn(self, actor: RecipeActor) -> bool:
        random = actor.random
        timeout_ms = random.choice(_PATIENCES_MS) if random.random() < _IMPATIENT else None
        with actor.cancelled_after(random.uniform(0, 0.05) if random.random() < _IMPATIENT else math.inf):
            async with entered(self.contend(actor, f"{actor.place}/line", timeout_ms)) as held:
                actor.note("entered", fence=held.fence)
                try:
                    await self.body(actor, held)
                finally:
                    actor.note("left")
            return True
        return False  # type: ignore[unreachable]  # It was cancelled.

    async def body(self, actor: RecipeActor, held: Any) -> None:
        """Run the critical section."""
        _make_sure(actor, held)
        await actor.sleep(actor.random.choice(_WORK_S))
        _make_sure(actor, held)
        actor.stall()
        actor.note("stored", fence=held.fence)
        await done(held.transaction().set(actor.place, actor.name.encode()).commit())
        actor.note("committed")
        _make_sure(actor, held)

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        turns: dict[str, _Turn] = {}
        yield from self._replay(evidence, turns)
        _add_beliefs(evidence, turns)
        for note in evidence.noted("entered"):
            if not turns[note.turn].asked_zxid:
                yield Violation("out of turn", f"{note.turn} entered, but by the log it was never its turn")
        for note in evidence.noted("committed"):
            if not turns[note.turn].has_written:
                yield Violation(
                    "write lost", f"{note.turn} was told that it had written, but the log has no such write"
                )
        sure = [turn for turn in turns.values() if turn.from_s < turn.until_s and not turn.was_broken]
        sure.sort(key=lambda turn: turn.from_s)
        yield from self._overlaps(sure)
        if self.leases == 1:
            yield from _shrinking_fences(sure)
            for name, later, is_accepted in _late_stores(evidence, turns):
                if is_accepted:
                    yield Violation("former holder's write stored", f"the storage took {name}'s write after {later}'s")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        turns: dict[str, _Turn] = {}
        list(self._replay(evidence, turns))
        holders = [note.worker for note in evidence.noted("entered")]
        late = Counter(is_accepted for *_, is_accepted in _late_stores(evidence, turns)) if self.leases == 1 else {}
        return {
            "times held": len(holders),
            "changes of holder": sum(one != other for one, other in pairwise(holders)),
            "guarded writes in the log": sum(turn.has_written for turn in turns.values()),
            "late writes that fences stopped": late.get(False, 0),
        }

    def _fit_together(self, turns: Sequence[_Turn]) -> bool:
        return len(turns) <= self.leases or all(turn.is_shared for turn in turns)

    def _replay(self, evidence: Evidence, turns: dict[str, _Turn]) -> Iterator[Violation]:
        """Replay the lock's queue from the log, fill in `turns`, and report guarded writes by non-holders."""
        line: dict[str, tuple[_Turn, LoggedChange]] = {}
        holders: list[_Turn] = []
        for change in evidence.changes:
            name = change.data.decode(errors="replace")
            if change.what == CREATED and change.is_ephemeral and "/ticket-" not in change.path:
                line[change.path] = turns.setdefault(name, _Turn(name)), change
            elif change.what == DELETED and change.path in line:
                turn, creation = line.pop(change.path)
                turn.was_broken |= creation.session_id != change.session_id
            elif change.what == SET and change.path == evidence.place:
                turn = turns.setdefault(name, _Turn(name))
                turn.has_written = True
                if turn not in holders:
                    held_by = ", ".join(holder.name for holder in holders) or "nobody"
                    yield Violation("former holder's write logged", f"{name} wrote at {change.zxid:#x}; {held_by} held")
            waiting = [turn for turn, _ in line.values()]
            holders = [turn for count, turn in enumerate(waiting, 1) if self._fit_together(waiting[:count])]
            for turn, creation in islice(line.values(), len(holders)):
                turn.asked_zxid = creation.zxid

    def _overlaps(self, sure: Sequence[_Turn]) -> Iterator[Violation]:
        inside: list[_Turn] = []
        for turn in sure:
            inside = [other for other in inside if other.until_s > turn.from_s]
            if not self._fit_together([*inside, turn]):
                others = ", ".join(f"{other.name} for {other.until_s - turn.from_s:.3f} s more" for other in inside)
                yield Violation("too many holders", f"{turn.name} held at {turn.from_s:.3f} s, and so did {others}")
            inside.append(turn)


class ReadWriteRecipe(LockRecipe):
    """A read-write lock has any number of readers or one writer. A reader does not overtake a waiting writer."""

    seats = 4

    def contend(self, actor: RecipeActor, path: str, timeout_ms: int | None) -> Any:
        if actor.random.random() < 0.4:
            return actor.client.write_lock(path, name=actor.name, timeout_ms=timeout_ms)
        actor.name += _SHARED
        return actor.client.read_lock(path, name=actor.name, timeout_ms=timeout_ms)


class SemaphoreRecipe(LockRecipe):
    """The semaphore has at most two holders, in request order."""

    seats = 4
    leases = 2

    def contend(self, actor: RecipeActor, path: str, timeout_ms: int | None) -> Any:
        return actor.client.semaphore(path, self.leases, name=actor.name, timeout_ms=timeout_ms)


class ElectionRecipe(LockRecipe):
    """An election gives a lock's guarantees, and `leader` names the contender that holds it."""

    may_be_broken = False

    def contend(self, actor: RecipeActor, path: str, timeout_ms: int | None) -> Any:
        self._election = actor.client.election(path, name=actor.name)
        return self._election

    async def body(self, actor: RecipeActor, held: Any) -> None:
        leader = await done(self._election.leader())
        held.check()
        actor.note("saw", leader=leader and leader.name)
        await super().body(actor, held)

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        yield from super().check(evidence)
        for note in evidence.noted("saw"):
            if note.facts["leader"] != note.turn:
                yield Violation("wrong leader", f"{note.turn} led, and was told that {note.facts['leader']} does")


def _make_sure(actor: RecipeActor, held: Any) -> None:
    # Read the clock first, so that a pause between these lines can only shorten the claimed time.
    until_s = time.monotonic() + held.time_left_s
    held.check()
    actor.note("sure", until_s=until_s)


def _add_beliefs(evidence: Evidence, turns: dict[str, _Turn]) -> None:
    for note in evidence.notes:
        turn = turns.setdefault(note.turn, _Turn(note.turn))
        if note.what == "entered":
            turn.fence = note.facts["fence"]
        elif note.what == "sure":
            turn.from_s = min(turn.from_s, note.time_s)
            turn.until_s = max(turn.until_s, note.facts["until_s"])
        elif note.what == "left":
            turn.until_s = min(turn.until_s, note.time_s)


def _shrinking_fences(sure: Sequence[_Turn]) -> Iterator[Violation]:
    """Check that a writer's fence exceeds all earlier ones, and that a reader's exceeds those of earlier writers."""
    of_all = of_writers = -1
    for turn in sure:
        if turn.fence is None:
            continue
        if turn.fence <= (before := of_writers if turn.is_shared else of_all):
            yield Violation("fence did not grow", f"{turn.name} was given {turn.fence} after another had {before}")
        of_all = max(of_all, turn.fence)
        of_writers = of_writers if turn.is_shared else max(of_writers, turn.fence)


def _late_stores(evidence: Evidence, turns: dict[str, _Turn]) -> Iterator[tuple[str, str, bool]]:
    """Yield (writer, later holder, accepted) for each write that reached the storage after a later holder's.

    The storage refuses a fence below the highest that it has seen. Without fences it must accept everything.
    """
    highest, latest = 0, _Turn("")
    for note in evidence.noted("stored"):
        turn, fence = turns.get(note.turn, latest), note.facts["fence"] or 0
        if turn.is_shared:
            continue
        if turn.asked_zxid < latest.asked_zxid:
            yield turn.name, latest.name, fence >= highest
        else:
            latest = turn
        highest = max(highest, fence)
