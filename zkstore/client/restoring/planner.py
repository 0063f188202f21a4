"""Plans the writes that bring znodes into a desired state, for undo, restore, copy, move and import.

This module does no I/O. `executor` executes a plan.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.model.acl import ALL, OPEN_ACL, Acl
from zkstore.model.paths import ancestors, parent_of, text_of
from zkstore.model.record import acl_of

OPENING_PERMS: Final = ALL | 0x100
"""The perms of the temporary entry that opens an ACL. Servers store the unknown bit, so a later run recognises it."""


class RecordChange(NamedTuple):
    """A znode's current record (`now`) and its desired one (`then`). None means that the znode does not exist.

    An unchanged znode may be listed too. That allows the executor to open its ACL while it writes below it.
    """

    path: bytes
    now: bytes | None
    then: bytes | None


class StepVerb(Enum):
    """What a step does."""

    CREATE = "create"
    SET = "set"
    SET_ACL = "setAcl"
    DELETE = "delete"
    ADVANCE = "advance"  # advance the sequence counter of an existing znode


class SubtreeWrite(NamedTuple):
    """One step of a plan. `was` is the old data, and `version` the expected data or ACL version (None: any)."""

    verb: StepVerb
    path: str
    data: bytes | None = None
    acl: tuple[Acl, ...] = OPEN_ACL
    is_container: bool = False
    ttl_ms: int | None = None
    was: bytes | None = None
    version: int | None = None
    counter: int = 0  # the next sequence number below it, if creating its children does not reach that


class Plan(NamedTuple):
    """A list of steps, the changes that they were planned for, and the number of ephemerals that were skipped."""

    changes: list[RecordChange]
    steps: list[SubtreeWrite]
    ephemerals: int = 0

    @property
    def written(self) -> list[RecordChange]:
        """The changes that need a step."""
        paths = {step.path for step in self.steps}
        return [each for each in self.changes if each.path.decode() in paths]


def plan(changes: Iterable[RecordChange], *, checks_versions: bool = True, spares_ephemerals: bool = True) -> Plan:
    """Plan the steps for `changes`, which lists parents first. The order is deletes, creates, data, ACLs, counters.

    Ephemerals belong to their sessions, so they are left alone, and the ancestors of a live one are not deleted.
    """
    kept, ephemerals = _without_ephemerals(changes) if spares_ephemerals else (list(changes), 0)
    created_counts = Counter(parent_of(path) for path, now, then in kept if now is None and then is not None)
    steps: dict[StepVerb, list[SubtreeWrite]] = {
        verb: [] for verb in (StepVerb.DELETE, StepVerb.CREATE, StepVerb.SET, StepVerb.SET_ACL, StepVerb.ADVANCE)
    }

    def add(step: SubtreeWrite) -> None:
        steps[step.verb].append(step if checks_versions or step.version is None else step._replace(version=None))

    for name, now, then in kept:
        path = name.decode()
        if now is not None and (then is None or is_ephemeral(now)):
            add(SubtreeWrite(StepVerb.DELETE, path, was=records_.data_of(now), version=records_.stat_of(now).version))
            now = None
        if then is None:
            continue
        data, acl, counter = records_.data_of(then), acl_of(then), records_.children_ever(then)
        if counter <= created_counts.get(name, 0) + (0 if now is None else records_.children_ever(now)):
            counter = 0
        if now is None:
            extras = records_.extras_of(then)
            owner = 0 if extras is None else extras.owner
            is_container, ttl_ms = owner == records_.CONTAINER_OWNER, records_.ttl_ms_of(owner)
            add(SubtreeWrite(StepVerb.CREATE, path, data, acl, is_container, ttl_ms, counter=counter))
            continue
        stat = records_.stat_of(now)
        if records_.data_of(now) != data:
            add(SubtreeWrite(StepVerb.SET, path, data, was=records_.data_of(now), version=stat.version))
        if acl_of(now) != acl:
            add(SubtreeWrite(StepVerb.SET_ACL, path, acl=acl, version=stat.aversion))
        if counter:
            add(SubtreeWrite(StepVerb.ADVANCE, path, counter=counter))
    steps[StepVerb.DELETE].sort(key=lambda step: step.path, reverse=True)
    return Plan(kept, [step for each in steps.values() for step in each], ephemerals)


def _without_ephemerals(changes: Iterable[RecordChange]) -> tuple[list[RecordChange], int]:
    kept, count = [], 0
    held: set[bytes] = set()
    for change in changes:
        if is_ephemeral(change.now) or is_ephemeral(change.then):
            count += 1
            held.update(ancestors(change.path) if change.now is not None else ())
        else:
            kept.append(change)
    return [each for each in kept if each.then is not None or each.path not in held], count


def check_childless(changes: Iterable[RecordChange]) -> None:
    """Raise StorageError if a znode that is to be deleted would still have a child."""
    deleted = [(path, now) for path, now, then in changes if now is not None and then is None]
    leaving = Counter(parent_of(path) for path, _ in deleted)
    for path, now in deleted:
        if (later := records_.stat_of(now).num_children - leaving[path]) > 0:
            raise StorageError(
                f"{text_of(path)} cannot be deleted: {later} of its children came later",
                advice="Undo everything that happened below it since then, not this txn alone",
            )


def is_partly_restored(now: bytes, then: bytes) -> bool:
    """Return whether an interrupted run may have left `now`: the data is right, and the ACL is right or still open."""
    return records_.data_of(now) == records_.data_of(then) and own_acl(now) == own_acl(then) and not is_ephemeral(now)


def own_acl(record: bytes) -> tuple[Acl, ...]:
    """Return a znode's ACL without the executor's temporary entry."""
    return tuple(entry for entry in acl_of(record) if entry.perms != OPENING_PERMS)


def is_ephemeral(record: bytes | None) -> bool:
    """Return whether the znode exists and is ephemeral."""
    return record is not None and bool(records_.stat_of(record).ephemeral_owner)
