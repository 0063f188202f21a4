"""Restores sequence counters, so that no sequence number is given twice.

No request can set a counter: it counts the children that a znode has ever had. So the executor skips the numbers of
deleted children one by one, by creating and deleting a child for each number.

A new znode is safe if the transaction that creates it also passes all its used numbers. Otherwise it is "unfinished"
between the transactions, and a producer could get a used number. So the executor withholds the CREATE permission on it
until it is complete. To keep ordinary parents open, their few numbers are skipped along with their creates. That leaves
the far ones, and the queues: the znodes that get back children with sequence numbers, or none, like an idle lock.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from itertools import islice, repeat
from typing import Final, NamedTuple

from zkstore import errors
from zkstore.client.client import Client
from zkstore.common.progress import CountReport
from zkstore.model.paths import sequence_number_of
from zkstore.model.record import children_ever
from zkstore.model.stat import children_created
from zkstore.model.text_paths import parent_of
from zkstore.restoring import pipelining, sending
from zkstore.restoring.planner import Plan, StepVerb, SubtreeWrite, is_container

ADVANCE_MAX: Final = 10_000_000
"""How far a sequence counter is advanced by default. Each number costs a create and a delete."""
NEAR_MAX: Final = 5_000
"""Roughly this many numbers can be skipped in one request. A counter that is further behind is "far"."""

# If the number in a child's name is more than this ahead of the parent's counter, it is taken for a timestamp.
_BY_NAME_MAX: Final = 100_000
_SKIPS_PER_WRITE: Final = 2


class Allowance(NamedTuple):
    """How many numbers the user lets a run skip for one counter, and whether a further one may stay behind."""

    advance_max: int = ADVANCE_MAX
    allows_repeats: bool = False


DEFAULT_ALLOWANCE: Final = Allowance()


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
        """Whether the znode is new, and gets back children with sequence numbers, or none, like an idle lock."""
        return self.is_new and (self.by_name > 0 or not self.children)


def goals_of(plan: Plan) -> dict[str, Goal]:
    """Return the counters that may be behind, by path."""
    stored = {step.path: step.counter for step in plan.steps if step.counter}
    parents = {step.path: parent_of(step.path) for step in plan.steps if step.verb is StepVerb.CREATE}
    children = Counter(parents.values())
    by_name: dict[str, int] = {}
    for path, parent in parents.items():
        if (number := number_of(path)) is not None:
            is_timestamp = parent in parents and number >= stored.get(parent, children[parent]) + _BY_NAME_MAX
            if not is_timestamp:
                by_name[parent] = max(number + 1, by_name.get(parent, 0))
    paths = stored | by_name
    return {path: Goal(stored.get(path, 0), by_name.get(path, 0), children[path], path in parents) for path in paths}


def out_of_reach(plan: Plan, advance_max: int) -> dict[str, int]:
    """Return how far the counters are behind that need more than `advance_max`, except those of `idle_containers`."""
    if all(step.counter <= advance_max for step in plan.steps):  # only a shortcut
        return {}
    goals = goals_of(plan)
    behind = {}
    for name, current, _ in plan.changes:
        if goal := goals.get(path := name.decode()):
            if current is None:
                behind[path] = goal.gap
            else:  # A live queue is advanced before its children come back, so they do not help.
                behind[path] = goal.distance_from(children_ever(current) + (0 if goal.by_name else goal.children))
    idle = idle_containers(plan)
    return {path: count for path, count in behind.items() if count > advance_max and path not in idle}


def idle_containers(plan: Plan) -> set[str]:
    """Return the containers that get no child back. The server deletes those anyway, and their counters with them."""
    containers = {path.decode() for path, _, wanted in plan.changes if wanted is not None and is_container(wanted)}
    return containers.difference(parent_of(path.decode()) for path, _, wanted in plan.changes if wanted is not None)


def number_of(path: str) -> int | None:
    """Return the sequence number at the end of a path, if it has one."""
    # The first test is only a shortcut.
    return sequence_number_of(path.encode()) if path[-10:].isdigit() else None


def smallest_gaps(goals: Mapping[str, Goal], advance_max: int, room_bytes: int) -> set[str]:
    """Choose the new znodes whose numbers are skipped along with the writes, in at most `room_bytes` of requests."""
    gaps = {path: goal.gap for path, goal in goals.items() if goal.is_new}
    chosen = set()
    for path in by_urgency(gaps, {path for path in gaps if goals[path].is_new_queue}):
        size = gaps[path] * sending.bytes_of(SubtreeWrite(StepVerb.ADVANCE, path))
        if 0 < gaps[path] <= min(advance_max, NEAR_MAX) and size <= room_bytes:
            room_bytes -= size
            chosen.add(path)
    return chosen


def with_skips(
    writes: list[SubtreeWrite], goals: Mapping[str, Goal], advance_max: int, bytes_max: int
) -> list[SubtreeWrite]:
    """Let the creates of ordinary parents skip all their used numbers, so that those parents need not be closed.

    Their children then raise the counters further, which does no harm. The total is bounded, because values wait.
    """
    candidates = []
    for step in writes:
        goal = goals.get(step.path)
        # The server could delete a container that has had a child, before its own children arrive.
        if goal and step.verb is StepVerb.CREATE and not (goal.is_new_queue or step.is_container):
            skipping = step._replace(skips=goal.children + goal.gap)
            if goal.gap <= advance_max and skipping.skips <= NEAR_MAX and sending.bytes_of(skipping) <= bytes_max:
                candidates.append(skipping)

    chosen = {}
    left = _SKIPS_PER_WRITE * len(writes) + 2 * NEAR_MAX
    for step in sorted(candidates, key=lambda step: step.skips):
        left -= step.skips
        if left < 0:
            break
        chosen[step.path] = step
    return [chosen.get(step.path, step) if step.verb is StepVerb.CREATE else step for step in writes]


def by_urgency(behind: Mapping[str, int], queues: Collection[str]) -> dict[str, int]:
    """Sort counters by how far they are behind, but put those of `queues` first, because programs wait for them."""
    return {path: behind[path] for path in sorted(behind, key=lambda path: (path not in queues, behind[path]))}


def with_gaps(steps: list[SubtreeWrite], goals: Mapping[str, Goal]) -> list[SubtreeWrite]:
    """Return `steps`, with ADVANCE steps added for the new znodes in `goals`.

    The ADVANCE steps follow the create of the znode's last child, because the server deletes a container that has had
    children and has none now.
    """
    # The 1 is the create of the znode itself.
    creates_left = {path: 1 + goal.children for path, goal in goals.items()}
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
    """Return the parents that a transaction creates without advancing their counters to the goal."""
    created = [step.path for step in transaction if step.verb is StepVerb.CREATE]
    queues = [path for path in created if path in goals and goals[path].is_new]
    if not queues:
        return set()
    reached = Counter(map(parent_of, created))
    reached.update(step.path for step in transaction if step.verb is StepVerb.ADVANCE)
    reached.update({step.path: step.skips for step in transaction if step.skips})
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
    sender: sending.Sender,
    behind: Mapping[str, int],
    progress: Callable[[str], None],
    on_done: Callable[[list[str]], Awaitable[None]],
) -> dict[str, errors.RequestError]:
    """Skip `behind[path]` sequence numbers below each path. Return the server's error for each refused path.

    `on_done` gets each path as soon as its numbers are skipped, or refused.
    """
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
            await on_done([path])
            continue
        reached = []
        for step in steps:
            left[step.path] -= 1
            if not left[step.path]:
                del left[step.path]
                reached.append(step.path)
        await on_done(reached)
        done += len(steps)
        progress(CountReport(done, total, "sequence numbers skipped"))
    return refused


def _skips(behind: Mapping[str, int]) -> Iterator[SubtreeWrite]:
    for path, count in behind.items():
        yield from repeat(SubtreeWrite(StepVerb.ADVANCE, path), count)
