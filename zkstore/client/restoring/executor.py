"""Executes a plan on a live server. It uses only ordinary client writes, so it also works with Apache ZooKeeper.

    open      add a temporary entry for this client to each ACL that would reject the writes
    write     send the writes in one transaction if they fit, or else in several, parents first
    advance   create and delete children until each sequence counter has its wanted value
    close     set every ACL to what the plan says

After an interrupted run, the planner finds the remaining writes, so running it again finishes the job.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Final, TypeAlias

import anyio.to_thread

from zkstore import errors, limits
from zkstore.client.chroot import parent_of
from zkstore.client.client import Client
from zkstore.client.restoring import pipelining, planner, subtrees
from zkstore.client.restoring.planner import OPENING_PERMS, Plan, RecordChange, StepVerb, SubtreeWrite
from zkstore.model import acl as acls
from zkstore.model import record
from zkstore.model import zxid as zxids
from zkstore.model.acl import Acl, Identity
from zkstore.model.paths import sequence_number_of, text_of
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat, children_created

Progress: TypeAlias = Callable[[str], None]
"""A callback that is called often with a progress message."""

ADVANCE_MAX: Final = 10_000_000
"""How far a sequence counter is advanced by default. No request sets it, so each number costs a create and a delete."""

RUN_AGAIN: Final = "Run it again to finish"
"""A caller replaces this advice if the same command might plan other writes the next time."""

# A number in a name that is further ahead of the parent's counter is taken for a timestamp.
_BY_NAME_MAX: Final = 100_000
# The most writes per transaction when there are several, so that other clients do not wait long.
_STEPS_MAX: Final = 1_000
_STEP_BYTES: Final = 40  # a write's overhead in a request, besides its path, data and ACL
_SINGLE_REQUEST_BYTES: Final = {StepVerb.CREATE: 42, StepVerb.SET: 38, StepVerb.DELETE: 34, StepVerb.SET_ACL: 20}
"""The exact overhead of a request with a single write."""
_TTL_BYTES: Final = 8
_LOSSES_MAX: Final = 3
_FILLER_NAME: Final = "~zkstore"
_NEEDS: Final = {StepVerb.CREATE: acls.CREATE, StepVerb.DELETE: acls.DELETE}


class ChangedSinceError(errors.StorageError):
    """Another client has changed a znode since it was read."""


def fits(plan: Plan, bytes_max: int) -> bool:
    """Return whether all creates, sets and deletes fit into one transaction."""
    return sum(map(_bytes_of, _as_sent(plan, bytes_max))) <= bytes_max


def _as_sent(plan: Plan, bytes_max: int) -> Iterator[SubtreeWrite]:
    """Yield the steps so that an open ACL stays open below a closed parent, even with zkstore.inheritAcl."""
    open_paths = {
        path.decode()
        for path, now, then in plan.changes
        if all(each is None or acl_of(each) == acls.OPEN_ACL for each in (now, then))
    }
    for step in plan.steps:
        parent = parent_of(step.path)
        if step.verb is StepVerb.CREATE and step.acl == acls.OPEN_ACL and parent not in open_paths:
            explicit = step._replace(acl=acls.EXPLICIT_OPEN_ACL)
            yield explicit if _request_bytes(explicit) <= bytes_max else step
        else:
            yield step


def _request_bytes(step: SubtreeWrite) -> int:
    size = _SINGLE_REQUEST_BYTES.get(step.verb, 0) + len(step.path.encode()) + len(step.data or b"")
    if step.verb in (StepVerb.CREATE, StepVerb.SET_ACL):
        size += _acl_bytes(step.acl) + (0 if step.ttl_ms is None else _TTL_BYTES)
    return size


def check_request_sizes(plan: Plan, bytes_max: int) -> None:
    """Raise RequestTooLargeError if a single write exceeds the server's request limit, `bytes_max`."""
    for step in plan.steps:
        if (size := _request_bytes(step)) > bytes_max:
            raise errors.RequestTooLargeError(step.path, size, bytes_max)


def is_atomic(plan: Plan, bytes_max: int) -> bool:
    """Return whether the plan can be applied atomically. A transaction cannot change an ACL."""
    return len(plan.steps) <= 1 or (
        fits(plan, bytes_max) and all(step.verb is not StepVerb.SET_ACL for step in plan.steps)
    )


async def verify_unchanged(client: Client, changes: Sequence[RecordChange], advice: str) -> list[RecordChange]:
    """Return the changes with `now` read from the server, where it is unchanged or as an earlier run left it.

    Raises ChangedSinceError if another client has changed a znode.
    """

    async def compare(path: str) -> RecordChange:
        change, stat = by_path[path], await client.exists(path)
        _, now, then = change
        why = _difference(stat, None if now is None else record.stat_of(now))
        if why is None:
            return change if now is None or stat is None else change._replace(now=record.with_stat(now, stat))
        with suppress(errors.NoAuthError):
            current = await subtrees.record(client, path)
            if current is None or then is None:
                is_expected = current is then or (current is not None and now is not None and _is_opened(current, now))
            else:
                is_expected = planner.is_partly_restored(current, then) or (
                    now is not None and _is_opened(current, now, then)
                )
            if is_expected:
                return change._replace(now=current)
        raise ChangedSinceError(
            f"{text_of(change.path)} {why}; somebody has changed it since, and nothing was done", advice=advice
        )

    by_path = {change.path.decode(): change for change in changes}
    await client.sync()
    return [change async for _, change in pipelining.pipelined(list(by_path), compare)]


def _difference(stat: Stat | None, expected: Stat | None) -> str | None:
    if stat is None:
        return None if expected is None else "was deleted"
    if expected is None:
        return f"was recreated at {zxids.text(stat.czxid)}"
    if stat.czxid != expected.czxid:
        return f"is another one: created at {zxids.text(stat.czxid)}, not {zxids.text(expected.czxid)}"
    versions = [("version", stat.version, expected.version), ("ACL", stat.aversion, expected.aversion)]
    changed = "; ".join(f"{name} {now}, not {then}" for name, now, then in versions if now != then)
    return f"was changed: {changed}" if changed else None


def _is_opened(current: bytes, now: bytes, then: bytes | None = None) -> bool:
    """Return whether it is the same znode, with its old ACL (perhaps opened) and either its old or the wanted data."""
    stat, old = record.stat_of(current), record.stat_of(now)
    has_data = stat.version == old.version or (then is not None and record.data_of(current) == record.data_of(then))
    return stat.czxid == old.czxid and has_data and planner.own_acl(current) == planner.own_acl(now)


async def execute(
    client: Client,
    plan: Plan,
    progress: Progress = lambda _: None,
    *,
    bytes_max: int = limits.FRAME_BYTES_MAX,
    advance_max: int = ADVANCE_MAX,
) -> list[str]:
    """Execute the plan, and return a warning for each sequence counter that could not be advanced.

    `bytes_max` is the server's request limit, as far as it is known. If the limit turns out lower, smaller requests are
    sent. Raises RequestError or ClientError, with a note if some of the writes may have been applied.
    """
    run = _Run(client, plan, progress, bytes_max)
    try:
        await run.open()
        await run.write()
        warnings = await run.advance(advance_max)
        await run.close()
    except (errors.RequestError, errors.ClientError) as error:
        await run.give_up(error)
        raise
    return warnings


class _Run:
    def __init__(self, client: Client, plan: Plan, progress: Progress, bytes_max: int) -> None:
        self._client, self._plan, self._progress, self._bytes_max = client, plan, progress, bytes_max
        self._made = 0
        self._counters: dict[str, int] = {}
        self._by_name: dict[str, int] = {}
        self._creating_with: dict[str, tuple[Acl, ...]] = {}
        self._opened: dict[str, tuple[tuple[Acl, ...], int]] = {}  # the original ACL, and the aversion after opening it
        self._closing = {step.path: (step.acl, step.version) for step in plan.steps if step.verb is StepVerb.SET_ACL}

    def _survey(self) -> list[tuple[RecordChange, tuple[Acl, ...], int]]:
        """Collect the counters. Returns the znodes whose ACL restricts the writes, with the permissions needed."""
        needs: defaultdict[str, int] = defaultdict(int)
        for step in self._plan.steps:
            parent = parent_of(step.path)
            needs[parent] |= _NEEDS.get(step.verb, 0)
            if step.verb is StepVerb.SET:
                needs[step.path] |= acls.WRITE
            if step.counter:
                self._counters[step.path] = step.counter
            if step.verb is StepVerb.CREATE and (number := sequence_number_of(step.path.encode())) is not None:
                self._by_name[parent] = max(number + 1, self._by_name.get(parent, 0))
        for path in self._counters.keys() | self._by_name.keys():
            needs[path] |= acls.CREATE | acls.DELETE
        return [
            (change, acl, perms)
            for change in self._plan.changes
            if (perms := needs.get(change.path.decode()))
            and not acls.allows_all(acl := acl_of(change.now or change.then or b""), perms, ())
        ]

    async def open(self) -> None:
        closed = await anyio.to_thread.run_sync(self._survey)
        if not closed:
            return
        identities = await subtrees.identities(self._client)
        may = cache(lambda acl, perms: acls.allows_all(acl, perms, _as_named_in(acl, identities)))
        entry = _entry_for(identities or ())
        for (name, now, then), acl, perms in closed:
            path = name.decode()
            if may(acl, perms):
                continue
            if now is None or planner.is_ephemeral(now):
                self._creating_with[path], self._closing[path] = (*acl, entry), (acl, 0)
            elif may(acl, acls.ADMIN):
                stat = await self._client.set_acl(path, (*acl, entry), version=record.stat_of(now).aversion)
                self._opened[path] = acl, stat.aversion
                if then is not None:
                    self._closing[path] = acl_of(then), stat.aversion

    async def write(self) -> None:
        steps = [
            step._replace(acl=self._creating_with[step.path]) if step.path in self._creating_with else step
            for step in _as_sent(self._plan, self._bytes_max)
            if step.verb in (StepVerb.CREATE, StepVerb.SET, StepVerb.DELETE)
        ]
        count_max = len(steps) if fits(self._plan, self._bytes_max) else _STEPS_MAX
        while self._made < len(steps):
            self._made += await self._commit(steps[self._made : self._made + count_max])
            self._progress(f"{self._made:,} of {len(steps):,} writes are made")

    async def advance(self, advance_max: int) -> list[str]:
        behind: dict[str, int] = {}
        failures: dict[str, str] = {}
        async for path, stat in pipelining.pipelined(list(self._counters | self._by_name), self._stat):
            if stat is None:
                continue
            counter = children_created(stat.cversion, stat.num_children)
            by_name = self._by_name.get(path, 0) - counter
            count = max(self._counters.get(path, 0) - counter, by_name if by_name <= _BY_NAME_MAX else 0)
            if count > advance_max:
                failures[path] = (
                    f"that takes {count:,} creates and deletes. Allow them with --advance-max of `zkstore restore` or"
                    " `zkstore undo`, or restore into a new data directory, which keeps every counter"
                )
            elif count > 0:
                behind[path] = count
        total, done = sum(behind.values()), 0
        while behind:
            steps = list(_filler_writes(behind))
            try:
                steps = steps[: await self._commit(steps, together=2)]
            except errors.RequestError as error:
                if error.path is None:
                    raise
                path = parent_of(error.path)
                del behind[path]
                if not isinstance(error, errors.NoNodeError):  # The server deletes empty containers.
                    failures[path] = f"the server refused a child ({error.name}). Fix that, and run it again"
                continue
            for step in steps[::2]:
                path = parent_of(step.path)
                behind[path] -= 1
                if not behind[path]:
                    del behind[path]
            done += len(steps) // 2
            self._progress(f"{done:,} of {total:,} sequence numbers skipped")
        return [
            f"sequential names below {path} do not continue at {self._counters.get(path) or self._by_name[path]}: {why}"
            for path, why in failures.items()
        ]

    async def close(self) -> None:
        async for _ in pipelining.pipelined(
            list(self._closing), lambda path: self._set_acl(path, *self._closing[path])
        ):
            self._made += 1

    async def give_up(self, error: Exception) -> None:
        """Restore the ACLs of existing znodes that were opened, and add a note to `error` on how far the run got."""
        is_open = bool(self._made and self._creating_with)
        for path, (acl, version) in self._opened.items():
            try:
                await self._set_acl(path, acl, version)
            except errors.RequestError:
                continue  # It is restored already, or another client has changed it.
            except errors.ClientError:
                is_open = True
                break
        if self._made or is_open or isinstance(error, errors.ClientError):
            total = len(self._plan.steps)
            note = f"some of the writes may be made already (at least {min(self._made, total):,} of {total:,})"
            error.__notes__ = [f"{note}. {RUN_AGAIN}"]
            if is_open:
                error.add_note("until then, some ACLs have one more entry, which lets you write")

    async def _stat(self, path: str) -> Stat | None:
        with suppress(errors.NoAuthError):
            return await self._client.exists(path)
        return None

    async def _set_acl(self, path: str, acl: tuple[Acl, ...], version: int | None) -> None:
        with suppress(errors.NoNodeError):  # The server may have deleted a container or a TTL znode.
            await self._client.set_acl(path, acl, version=-1 if version is None else version)

    async def _commit(self, steps: Sequence[SubtreeWrite], *, together: int = 1) -> int:
        """Commit as many leading steps as fit into one request, a multiple of `together`, and return how many.

        A server does not report its request limit, but just closes the connection. So a lost request is resent in
        halves.
        """
        losses = 0
        while True:
            size = count = 0
            for step in steps:
                size += _bytes_of(step)
                if size > self._bytes_max:
                    break
                count += 1
            part = steps[: max(together, count - count % together)]
            try:
                await _send(self._client, part)
                return len(part)
            except errors.ConnectionLossError as error:
                if together == 1 and await self._was_applied(part):
                    return len(part)
                size = sum(map(_bytes_of, part))
                losses += len(part) == together
                if losses == _LOSSES_MAX:
                    raise errors.ClientError(
                        f"the server closes the connection at the write of {part[0].path}, which has about {size:,}"
                        " bytes. Raise jute.maxbuffer at the server if it is below that"
                    ) from error
                self._bytes_max = min(self._bytes_max, size // 2)

    async def _was_applied(self, part: Sequence[SubtreeWrite]) -> bool:
        """Return whether a transaction whose reply was lost was applied, by its first and last detectable write."""
        await self._client.sync()
        detectable = [step for step in part if step.verb is not StepVerb.SET or step.version is not None]
        for step in detectable[:1] + detectable[-1:]:
            stat = await self._client.exists(step.path)
            if stat is None or stat.ephemeral_owner:
                is_made = stat is None and step.verb is StepVerb.DELETE
            else:
                is_made = step.verb is StepVerb.CREATE or (step.verb is StepVerb.SET and stat.version != step.version)
            if not is_made:
                return False
        return bool(detectable)


async def _send(client: Client, steps: Iterable[SubtreeWrite]) -> None:
    transaction = client.transaction()
    for step in steps:
        version = -1 if step.version is None else step.version
        if step.verb is StepVerb.CREATE:
            transaction.create(step.path, step.data, acl=step.acl, container=step.is_container, ttl_ms=step.ttl_ms)
        elif step.verb is StepVerb.SET:
            transaction.set(step.path, step.data, version=version)
        else:
            transaction.delete(step.path, version=version)
    await transaction.commit()


def _filler_writes(behind: dict[str, int]) -> Iterator[SubtreeWrite]:
    """Yield one transaction's worth of create and delete pairs. No client ever sees these children."""
    room = _STEPS_MAX // 2
    for parent, count in behind.items():
        path = f"{parent.rstrip('/')}/{_FILLER_NAME}"
        yield from (SubtreeWrite(StepVerb.CREATE, path), SubtreeWrite(StepVerb.DELETE, path)) * min(count, room)
        room -= count
        if room <= 0:
            return


def _bytes_of(step: SubtreeWrite) -> int:
    acl_bytes = _acl_bytes(step.acl) if step.verb is StepVerb.CREATE else 0
    return len(step.path.encode()) + len(step.data or b"") + acl_bytes + _STEP_BYTES


def _acl_bytes(acl: tuple[Acl, ...]) -> int:
    return sum(12 + len(entry.scheme.encode()) + len(entry.id.encode()) for entry in acl)


def _as_named_in(acl: tuple[Acl, ...], identities: Sequence[Identity] | None) -> list[Identity]:
    """Return this client's identities in the form that `acl` uses.

    A server reports only the user name of a digest identity, and one before 3.7 reports nothing. There the client is
    assumed to be every user that `acl` names, so that a wrong guess never opens a znode to everybody.
    """
    named = [Identity(entry.scheme, entry.id) for entry in acl if entry.scheme not in ("world", "ip")]
    if identities is None:
        return named
    return [*identities, *(each for each in named if (each.scheme, acls.user_name(each)) in identities)]


def _entry_for(identities: Sequence[Identity]) -> Acl:
    """Return an ACL entry that grants all permissions to this client, and to as few others as possible."""
    if any(each.scheme != "ip" for each in identities):
        return Acl(OPENING_PERMS, "auth", "")
    address = next((each.id for each in identities if each.id.count(".") == 3 and ":" not in each.id), None)
    # Apache's ACLs do not accept IPv6 addresses.
    return Acl(OPENING_PERMS, "ip", address) if address else Acl(OPENING_PERMS, "world", "anyone")
