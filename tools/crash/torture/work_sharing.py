"""Tests of the queue, the counter, the barriers and the partitioner."""

import json
import logging
import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import groupby, pairwise
from typing import Any, Final

from tools.crash.torture.actor import Recipe, RecipeActor, done, entered
from tools.crash.torture.evidence import CREATED, DELETED, SET, Evidence, JournalEntry, Violation
from zkstore.client.threads import partition_calls
from zkstore.errors import NoNodeError

_TRIES_MAX: Final = 2
_ROUND: Final = 2
_PARTITIONS: Final = 5


class _GivingUpError(Exception):
    """Raised to make a block fail on purpose."""


def _is_unplanned(record: logging.LogRecord) -> bool:
    _, error, _ = record.exc_info or (None, None, None)
    return not isinstance(error, _GivingUpError)


class QueueRecipe(Recipe):
    """Each item is put once, is first taken in order, and is finished once, atomically with its write."""

    may_be_broken = True

    async def turn(self, actor: RecipeActor) -> bool:
        queue, random = actor.client.queue(f"{actor.place}/queue", tries_max=_TRIES_MAX), actor.random
        await done(queue.put(actor.name.encode()))
        actor.note("put")
        for _ in range(2):
            with suppress(TimeoutError, _GivingUpError), actor.cancelled_after(random.choice((0.01, 9, 9, 9))):
                async with entered(queue.take(timeout_ms=random.choice((0, 200)))) as item:
                    actor.note("took", id=item.id, tries=item.tries)
                    item.transaction().set(actor.place, item.data)
                    actor.stall()
                    if random.random() < 0.2:
                        raise _GivingUpError
                actor.note("finished", data=item.data.decode())
        for dead in await done(queue.dead()):
            with suppress(NoNodeError):
                await done(queue.put_back(dead))
        return True

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        puts: Counter[bytes] = Counter()
        results: Counter[bytes] = Counter()
        items: dict[str, bytes] = {}
        claims: dict[str, int] = {}
        untaken: list[str] = []
        for zxid, together in groupby(evidence.changes, lambda change: change.zxid):
            changes = list(together)
            written = [each.data for each in changes if (each.what, each.path) == (SET, evidence.place)]
            dead = [each for each in changes if "/dead/" in each.path]
            finished = []
            for change in changes:
                folder, name = change.path.split("/")[-2:]
                item = name.partition(".")[0]
                if (folder, change.what) == ("items", CREATED):
                    items[item] = change.data
                    untaken.append(item)
                    puts[change.data] += not dead
                elif (folder, change.what) == ("items", DELETED) and not dead:
                    finished.append(items[item])
                elif (folder, change.what) == ("claims", CREATED):
                    if item in claims:
                        yield Violation("claimed twice", f"{item} at {zxid:#x}")
                    claims[item] = zxid
                    if item in untaken[1:]:
                        yield Violation("out of order", f"{item} was taken before {untaken[0]}")
                    untaken = [each for each in untaken if each != item]
                elif (folder, change.what) == ("claims", DELETED):
                    claims.pop(item, None)
            if finished != written:
                yield Violation("finish and write apart", f"{zxid:#x} finished {finished} and wrote {written}")
            results.update(written)
        for data, count in (puts | results).items():
            if count > 1:
                yield Violation("item doubled", f"{data!r}: put {puts[data]} times, finished {results[data]} times")
        for note in evidence.notes:
            if note.what == "put" and not puts[note.turn.encode()]:
                yield Violation("item lost", f"{note.turn} was put, but not by the log")
            elif note.what == "finished" and not results[note.facts["data"].encode()]:
                yield Violation("finish lost", f"{note.turn} finished {note.facts['data']}, but not by the log")
        for item, count in Counter(note.facts["id"] for note in evidence.noted("took")).items():
            if count > _TRIES_MAX:
                yield Violation("too many tries", f"{item} was taken {count} times")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        again = sum(note.facts["tries"] > 1 for note in evidence.noted("took"))
        return {"items finished": len(evidence.noted("finished")), "items taken again": again}


class CounterRecipe(Recipe):
    """Each acknowledged addition is applied exactly once, and any other at most once."""

    async def turn(self, actor: RecipeActor) -> bool:
        amount = actor.random.randrange(1, 2**60)  # A unique amount identifies the addition in the log.
        actor.note("adding", amount=amount)
        actor.note("added", amount=amount, value=await done(actor.client.counter(f"{actor.place}/count").add(amount)))
        await actor.sleep(0.01)
        return True

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        values = [int(each.data) for each in evidence.changes if each.what == SET and each.path.endswith("/count")]
        steps = {after: after - before for before, after in pairwise([0, *values])}
        asked = Counter(note.facts["amount"] for note in evidence.noted("adding"))
        for amount in Counter(steps.values()) - asked:
            yield Violation("added twice", f"{amount} was added more often than it was asked for")
        for note in evidence.noted("added"):
            if steps.get(note.facts["value"]) != note.facts["amount"]:
                yield Violation("wrong value", f"{note.turn} was told {note.facts}, which the log does not show")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        return {"additions": len(evidence.noted("added"))}


class BarrierRecipe(Recipe):
    """No actor passes the barrier while it is set. The first actor sets and lifts it."""

    is_sure = False
    """Whether no earlier lift can still be in flight."""

    async def turn(self, actor: RecipeActor) -> bool:
        barrier = actor.client.barrier(f"{actor.place}/gate")
        await actor.sleep(actor.random.uniform(0, 0.04))
        if actor.seat:
            actor.note("waiting")
            with suppress(TimeoutError):
                await done(barrier.wait(timeout_ms=2000))
                actor.note("passed")
                return True
            return False
        was_sure, self.is_sure = self.is_sure, False
        await done(barrier.set())
        if was_sure:
            actor.note("set")
        await actor.sleep(0.05)
        actor.note("lifting")
        if not await done(barrier.lift()) and was_sure:
            actor.note("not set")
        self.is_sure = True
        return True

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        stopped: set[str] | None = None
        for note in evidence.notes:
            if note.what in ("set", "lifting"):
                stopped = set() if note.what == "set" else None
            elif note.what == "waiting" and stopped is not None:
                stopped.add(note.turn)
            elif note.what == "passed" and note.turn in (stopped or ()):
                yield Violation("passed a barrier", f"{note.turn} came and passed while it was set")
            elif note.what == "not set":
                yield Violation("lifted twice", f"{note.turn} had set it, and found it lifted")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        return {"barriers passed": len(evidence.noted("passed"))}


class DoubleBarrierRecipe(Recipe):
    """A member enters only with a full group, and leaves normally only after the whole group has finished."""

    may_be_broken = True

    async def turn(self, actor: RecipeActor) -> bool:
        path = f"{actor.place}/round"
        with suppress(TimeoutError, _GivingUpError):
            async with entered(actor.client.double_barrier(path, _ROUND, timeout_ms=4000)):
                znode = max(await done(actor.client.ephemerals(f"{path}/")), key=lambda each: each[-10:], default=None)
                if znode is None or actor.random.random() < 0.05:
                    raise _GivingUpError
                actor.stall()
                await actor.sleep(actor.random.uniform(0, 0.03))
                actor.note("finished", znode=znode)
            actor.note("left", znode=znode)
            return True
        return False

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        rounds: dict[str, set[str]] = {}
        for _, together in groupby(evidence.changes, lambda change: change.zxid):
            new = {each.path for each in together if each.what == SET and each.path not in rounds}
            rounds |= dict.fromkeys(new, new)
        finished = set()
        for note in evidence.notes:
            members = rounds.get(note.facts.get("znode", ""), set())
            if note.what == "finished":
                finished.add(note.facts["znode"])
            elif note.what == "left" and (len(members) != _ROUND or not members <= finished):
                yield Violation("left early", f"{note.turn} left, and of {members} only {members & finished} ended")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        return {"double barriers left": len(evidence.noted("left"))}


class PartitionerRecipe(Recipe):
    """No partition has two holders, fences grow, and plans are balanced. A turn ends once all partitions are held."""

    async def turn(self, actor: RecipeActor) -> bool:
        work = partial(self._work, actor, time.monotonic() + actor.random.uniform(0.1, 1))

        def in_thread(partition: int, held: Any) -> None:
            with suppress(StopIteration):
                work(partition, held).send(None)

        # If several threads give up, the client logs the later errors. A traceback would count as a worker's failure.
        partition_calls.log.addFilter(_is_unplanned)
        with suppress(_GivingUpError):
            partitioner = actor.client.partitioner(f"{actor.place}/shared", _PARTITIONS)
            await done(partitioner.run(in_thread if actor.is_thread else work))
        return True

    async def _work(self, actor: RecipeActor, end_s: float, partition: int, held: Any) -> None:
        locks = [f"{actor.place}/shared/locks/partition-{each}" for each in range(_PARTITIONS)]
        try:
            while True:
                until_s = time.monotonic() + held.time_left_s
                held.check()
                actor.note("sure", partition=partition, fence=held.fence, until_s=until_s)
                await actor.sleep(0.05)
                if time.monotonic() > end_s:
                    lines = await done(actor.client.children_of(locks))
                    if all(isinstance(line, list) and line for line in lines):
                        raise _GivingUpError
        finally:
            actor.note("gave up", partition=partition, fence=held.fence, until_s=time.monotonic())

    def check(self, evidence: Evidence) -> Iterator[Violation]:
        holdings: dict[tuple[int, int], list[JournalEntry]] = defaultdict(list)
        for note in evidence.notes:
            if note.what in ("sure", "gave up"):
                holdings[note.facts["partition"], note.facts["fence"]].append(note)
        spans = []
        for (partition, fence), notes in sorted(holdings.items()):
            sure_s = max((note.facts["until_s"] for note in notes if note.what == "sure"), default=-math.inf)
            until_s = min(sure_s, notes[-1].facts["until_s"])
            if notes[0].time_s < until_s:
                spans.append((partition, fence, notes[0].time_s, until_s))
        for (partition, fence, _, until_s), (other, later, from_s, _) in pairwise(spans):
            if partition == other and from_s < until_s:
                yield Violation("two holders", f"partition {partition}: fence {later} began before {fence} ended")
        plans = [json.loads(each.data) for each in evidence.changes if each.what == SET and each.path.endswith("/plan")]
        for before, after in pairwise(plans):
            old, new = Counter(before), Counter(after)
            if max(new.values()) - min(new.values()) > 1:
                yield Violation("uneven", f"the plan {after}")
            if sum(one != two for one, two in zip(before, after, strict=True)) > (new - old).total():
                yield Violation("needless move", f"from {before} to {after}")

    def stats(self, evidence: Evidence) -> dict[str, int]:
        return {"partitions handed on": len(evidence.noted("gave up"))}
