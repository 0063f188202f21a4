"""Restores sequence counters, so that no sequence number is given twice.

No request can set a counter: it counts the children that a znode has ever had. So the executor skips the numbers of
deleted children one by one, by creating and deleting a child for each number.

A queue here is a znode with sequential children. A new queue is safe if one transaction creates it, fills it and skips
those numbers. Otherwise the queue is "unfinished" between the transactions, and a producer could get a used number. To
prevent that, the executor withholds the CREATE permission on the queue until the run ends.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import islice, repeat
from typing import Final, NamedTuple

from zkstore import errors
from zkstore.client.chroot import parent_of
from zkstore.client.client import Client
from zkstore.client.restoring import pipelining, sending
from zkstore.client.restoring.planner import Plan, StepVerb, SubtreeWrite
from zkstore.model.paths import sequence_number_of
from zkstore.model.stat import children_created

ADVANCE_MAX: Final = 10_000_000
"""How far a sequence counter is advanced by default. Each number costs a create and a delete."""

# If the number in a child's name is more than this ahead of the parent's counter, it is taken for a timestamp.
_BY_NAME_MAX: Final = 100_000
_WITH_THE_WRITES_MAX: Final = 5_000  # Roughly this many numbers can be skipped in one request.


class Goal(NamedTuple):
    """The value that a znode's sequence counter must reach.

    Attributes:
        stored: the counter in the source, or 0 if creating the children reaches it.
        by_name: the number after the highest one in the names of the children to create, or 0 if none has a number.
        children: how many children the plan creates.
        is_new: whether the plan creates the znode itself.
    """

    stored: int
    by_name: int
    children: int
    is_new: bool

    def distance_from(self, counter: int) -> int:
        """Return how many numbers must be skipped from `counter` on."""
        by_name = self.by_name - counter
        return max(0, self.stored - counter, by_name if by_name <= _BY_NAME_MAX else 0)

    @property
    def gap(self) -> int:
        """How many numbers must be skipped below a new znode."""
        return self.distance_from(self.children)

    @property
    def is_new_queue(self) -> bool:
        """Whether the znode is new and looks like a queue or a lock.

        It does if its children's names have sequence numbers, or if at least half of the children it ever had are gone.
        """
        return self.is_new and (self.by_name > 0 or self.gap >= self.children)


def goals_of(plan: Plan) -> dict[str, Goal]:
    """Return the counters that may be behind, by path."""
    stored = {step.path: step.counter for step in plan.steps if step.counter}
    created = [step.path for step in plan.steps if step.verb is StepVerb.CREATE]
    by_name: dict[str, int] = {}
    children: Counter[str] = Counter()
    for path in created:
        parent = parent_of(path)
        children[parent] += 1
        if (number := sequence_number_of(path.encode())) is not None:
            by_name[parent] = max(number + 1, by_name.get(parent, 0))
    paths = stored | by_name
    new = {path for path in created if path in paths}
    return {path: Goal(stored.get(path, 0), by_name.get(path, 0), children[path], path in new) for path in paths}


def with_small_gaps(steps: list[SubtreeWrite], goals: Mapping[str, Goal], advance_max: int) -> list[SubtreeWrite]:
    """Return `steps`, with ADVANCE steps added for each new znode that has only a few numbers to skip.

    The ADVANCE steps follow the create of the znode's last child, because the server deletes a container that has had
    children and has none now.
    """
    gap_max = min(advance_max, _WITH_THE_WRITES_MAX)
    # The 1 is the create of the znode itself.
    creates_left = {path: 1 + goal.children for path, goal in goals.items() if goal.is_new and 0 < goal.gap <= gap_max}
    if not creates_left:
        return steps
    result = []
    for step in steps:
        result.append(step)
        if step.verb is not StepVerb.CREATE:
            continue
        for path in (step.path, parent_of(step.path)):
            if path in creates_left:
                creates_left[path] -= 1
                if not creates_left[path]:
                    result += repeat(SubtreeWrite(StepVerb.ADVANCE, path), goals[path].gap)
    return result


def unfinished_queues(transaction: list[SubtreeWrite], goals: Mapping[str, Goal]) -> set[str]:
    """Return the queues that a transaction creates without advancing their counters to the goal."""
    created = [step.path for step in transaction if step.verb is StepVerb.CREATE]
    queues = [path for path in created if path in goals and goals[path].is_new_queue]
    if not queues:
        return set()
    reached = Counter(map(parent_of, created))
    reached.update(step.path for step in transaction if step.verb is StepVerb.ADVANCE)
    return {path for path in queues if reached[path] < goals[path].children + goals[path].gap}


async def distances(client: Client, goals: Mapping[str, Goal]) -> dict[str, int]:
    """Return how far each counter is behind on the server. Counters that have reached their goal are left out."""

    async def distance(path: str) -> int:
        try:
            stat = await client.exists(path)
        # The executor can read every znode that it creates. So this one existed before, and has kept its counter.
        except errors.NoAuthError:
            return 0
        return 0 if stat is None else goals[path].distance_from(children_created(stat.cversion, stat.num_children))

    return {path: count async for path, count in pipelining.pipelined(list(goals), distance) if count}


async def advance(
    sender: sending.Sender, behind: Mapping[str, int], progress: Callable[[str], None]
) -> dict[str, errors.RequestError]:
    """Skip `behind[path]` sequence numbers below each path. Return the server's error for each refused path."""
    left = dict(behind)
    refused: dict[str, errors.RequestError] = {}
    total = sum(left.values())
    done = 0
    while left:
        try:
            # Each skipped number takes two writes, a create and a delete.
            steps = await sender.commit(list(islice(_skips(left), sending.STEPS_MAX // 2)))
        except errors.RequestError as error:
            if error.path is None:
                raise
            path = parent_of(error.path)
            del left[path]
            if not isinstance(error, errors.NoNodeError):  # The server deletes empty containers.
                refused[path] = error
            continue
        for step in steps:
            left[step.path] -= 1
            if not left[step.path]:
                del left[step.path]
        done += len(steps)
        progress(f"{done:,} of {total:,} sequence numbers skipped")
    return refused


def _skips(behind: Mapping[str, int]) -> Iterator[SubtreeWrite]:
    for path, count in behind.items():
        yield from repeat(SubtreeWrite(StepVerb.ADVANCE, path), count)
