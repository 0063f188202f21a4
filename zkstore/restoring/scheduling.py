"""Puts a plan's writes in order, so that no value waits for a far sequence counter. This module does no I/O.

See `counters` for goals, gaps and queues. A live queue exists already, gets back children with sequence numbers, and
lets other clients create children. Its counter must be advanced first, or a producer could get a restored child's name.
"""

from collections.abc import Iterator, Mapping
from itertools import chain
from typing import Final, NamedTuple

from zkstore.model import acl as acls
from zkstore.model.record import acl_of, children_ever
from zkstore.model.text_paths import parent_of
from zkstore.restoring import counters, interim_acls, sending
from zkstore.restoring.acl_steps import stays_open
from zkstore.restoring.counters import ADVANCE_MAX, Goal
from zkstore.restoring.planner import Plan, StepVerb, SubtreeWrite

_GAP_BYTES_PER_WRITE: Final = 200  # A large plan skips about one more number along with each of its writes.


class Schedule(NamedTuple):
    """The order of a plan's creates, sets and deletes.

    Attributes:
        goals: all counters that may be behind.
        near_queues: the live queues whose counters are advanced before `steps`.
        steps: the writes that wait for no far counter, with the ADVANCE steps of small gaps.
        fits: whether `steps` fit into one transaction.
        later_gaps: the new znodes whose numbers are skipped only after `steps`.
        waiting: for each other live queue, the creates that follow once its counter is advanced.
    """

    goals: dict[str, Goal]
    near_queues: list[str]
    steps: list[SubtreeWrite]
    fits: bool
    later_gaps: list[str]
    waiting: dict[str, list[SubtreeWrite]]

    @property
    def is_one_transaction(self) -> bool:
        """Whether one transaction makes all writes, and completes all new znodes."""
        return self.fits and not self.later_gaps and not self.waiting

    @property
    def closed_queues(self) -> list[str]:
        """The new znodes that may refuse other clients' creates for a while."""
        unfinished = self.later_gaps if self.fits and not self.waiting else self.goals
        skipping = {step.path for step in chain(self.steps, *self.waiting.values()) if step.skips}
        return sorted(path for path in unfinished if self.goals[path].is_new and path not in skipping)


def of(plan: Plan, bytes_max: int, advance_max: int = ADVANCE_MAX) -> Schedule:
    """Schedule a plan. `bytes_max` is the server's request limit."""
    goals = counters.goals_of(plan)
    writes = list(_writes_of(plan, goals, bytes_max))
    gaps = {path: goal for path, goal in goals.items() if goal.is_new and goal.gap}
    room_bytes = sending.room_after(writes, bytes_max)
    small = counters.smallest_gaps(gaps, advance_max, room_bytes)
    if gaps.keys() - small:  # One transaction cannot complete all new znodes.
        skipping_writes = counters.with_skips(writes, gaps, advance_max, bytes_max)
        skipping = {step.path for step in skipping_writes if step.skips}
        if skipping - small:
            writes = skipping_writes
            gaps = {path: goal for path, goal in gaps.items() if path not in skipping}
            room_bytes = sending.room_after(writes, bytes_max)
    fits = room_bytes >= 0
    if not fits:
        room_bytes = bytes_max + _GAP_BYTES_PER_WRITE * len(writes)
    small = counters.smallest_gaps(gaps, advance_max, room_bytes)
    later_gaps = [path for path in gaps if path not in small]

    live = _live_queues(plan, goals)
    far = {path for path, count in live.items() if count} if sum(live.values()) > counters.NEAR_MAX else set()
    steps, waiting = _split(counters.with_gaps(writes, {path: goals[path] for path in small}), far)
    near = [path for path in live if path not in far]
    return Schedule(goals, near, steps, fits, later_gaps, waiting)


def is_atomic(plan: Plan, schedule: Schedule) -> bool:
    """Return whether the plan can be applied atomically. A transaction cannot change an ACL."""
    if any(step.verb is StepVerb.SET_ACL for step in plan.steps):
        return len(plan.steps) == 1
    return schedule.is_one_transaction


def _live_queues(plan: Plan, goals: Mapping[str, Goal]) -> dict[str, int]:
    """Return the live queues, and how far each counter is behind as far as the plan knows."""
    live = {path: 0 for path, goal in goals.items() if goal.by_name and not goal.is_new}
    for name, current, _ in plan.changes:
        if current is not None and (path := name.decode()) in live:
            live[path] = goals[path].distance_from(children_ever(current))
            if not interim_acls.lets_others_create(acl_of(current)):
                del live[path]
    return live


def _split(steps: list[SubtreeWrite], queues: set[str]) -> tuple[list[SubtreeWrite], dict[str, list[SubtreeWrite]]]:
    """Take out the steps for the new numbered children of each queue, and for the znodes below those."""
    if not queues:
        return steps, {}
    first = []
    waiting: dict[str, list[SubtreeWrite]] = {queue: [] for queue in queues}
    queue_by_path: dict[str, str] = {}
    for step in steps:
        parent = parent_of(step.path)
        if parent in queue_by_path:
            queue_by_path[step.path] = queue_by_path[parent]
        elif parent in queues and step.verb is StepVerb.CREATE and counters.number_of(step.path) is not None:
            queue_by_path[step.path] = parent
        if step.path in queue_by_path:
            waiting[queue_by_path[step.path]].append(step)
        else:
            first.append(step)
    return first, waiting


def _writes_of(plan: Plan, goals: Mapping[str, Goal], bytes_max: int) -> Iterator[SubtreeWrite]:
    """Yield the plan's creates, sets and deletes."""
    parents = {parent_of(step.path).encode() for step in plan.steps if step.verb is StepVerb.CREATE}
    open_parents = {each.path.decode() for each in plan.changes if each.path in parents and stays_open(each)}
    open_parents -= {path for path, goal in goals.items() if goal.is_new}  # These may be closed for a while.
    for step in plan.steps:
        if step.verb is StepVerb.CREATE and step.acl == acls.OPEN_ACL and parent_of(step.path) not in open_parents:
            # With zkstore.inheritAcl, the server replaces the plain open ACL with the parent's ACL. It does not replace
            # this longer spelling, so the znode stays open below any parent.
            explicit = step._replace(acl=acls.EXPLICIT_OPEN_ACL)
            yield explicit if sending.request_bytes(explicit) <= bytes_max else step
        elif step.verb in (StepVerb.CREATE, StepVerb.SET, StepVerb.DELETE):
            yield step
