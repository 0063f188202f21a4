"""A plan carried out at a live server, by writes that any client can make; so it works at Apache's server, too.

    open      a znode whose ACL would refuse the writes gets one more entry, for this client
    write     in one transaction where a request has room for it, else in several, parents first
    advance   children come and go until each counter of sequential names is where it was
    close     every ACL becomes what the plan says

A run that is cut off leaves a tree from which the planner finds the rest, so running it again finishes the job.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Final, TypeAlias

import anyio.to_thread

from zkstore import limits
from zkstore.client.client import Client
from zkstore.client.restoring import pipelining, planner, subtrees
from zkstore.client.restoring.planner import OPENING_PERMS, Plan, RecordChange, StepVerb, SubtreeWrite
from zkstore.errors import (
    ClientError,
    ConnectionLossError,
    NoAuthError,
    NoNodeError,
    RequestError,
    RequestTooLargeError,
    StorageError,
)
from zkstore.model import acl as acls
from zkstore.model import record as records_
from zkstore.model import zxid as zxids
from zkstore.model.acl import Acl, Identity
from zkstore.model.paths import number_of, text_of
from zkstore.model.record import acl_of
from zkstore.model.stat import Stat, children_created

Progress: TypeAlias = Callable[[str], None]
"""Called often with how far the work is."""

ADVANCE_MAX: Final = 10_000_000
"""How far a counter is advanced by default. No request sets one: each number costs a create and a delete."""

_BY_NAME_MAX: Final = 100_000  # a name that is further ahead of its parent's counter is no sequential one, but a time
_STEPS_MAX: Final = 1_000  # of one transaction among several, so that other clients do not wait long
_STEP_BYTES: Final = 40  # of a request, beside path, data and ACL
_ALONE_BYTES: Final = {StepVerb.CREATE: 42, StepVerb.SET: 38, StepVerb.DELETE: 34, StepVerb.SET_ACL: 20}
"""The same, exactly, of a request for one step."""
_TTL_BYTES: Final = 8
_LOSSES_MAX: Final = 3
_PASSING: Final = "~zkstore"
_NEEDS: Final = {StepVerb.CREATE: acls.CREATE, StepVerb.DELETE: acls.DELETE}


class ChangedSinceError(StorageError):
    """Another client has changed a znode since it was read."""


def fits(plan: Plan, bytes_max: int) -> bool:
    """Whether one transaction holds all creates, sets and deletes."""
    return sum(map(_bytes_of, plan.steps)) <= bytes_max


def demand_room(plan: Plan, bytes_max: int) -> None:
    """Raises RequestTooLargeError where a single write is more than a server with this request limit takes."""
    for step in plan.steps:
        size = _ALONE_BYTES.get(step.verb, 0) + len(step.path.encode()) + len(step.data or b"")
        if step.verb in (StepVerb.CREATE, StepVerb.SET_ACL):
            size += _acl_bytes(step.acl) + (0 if step.ttl_ms is None else _TTL_BYTES)
        if size > bytes_max:
            raise RequestTooLargeError(step.path, size, bytes_max)


def is_at_once(plan: Plan, bytes_max: int) -> bool:
    """Whether all is done or nothing. A transaction cannot change an ACL."""
    return len(plan.steps) <= 1 or (
        fits(plan, bytes_max) and all(step.verb is not StepVerb.SET_ACL for step in plan.steps)
    )


async def compared(client: Client, changes: Sequence[RecordChange], advice: str) -> list[RecordChange]:
    """The changes with `now` as the server has it: unchanged, or as an earlier run has left it.

    Raises ChangedSinceError if another client has changed a znode.
    """

    async def compare(path: str) -> RecordChange:
        change, stat = by_path[path], await client.exists(path)
        _, now, then = change
        why = _difference(stat, None if now is None else records_.stat_of(now))
        if why is None:
            return change if now is None or stat is None else change._replace(now=records_.with_stat(now, stat))
        with suppress(NoAuthError):
            current = await subtrees.record(client, path)
            if current is None or then is None:
                is_expected = current is then or (current is not None and now is not None and _is_opened(current, now))
            else:
                is_expected = planner.is_begun(current, then) or (now is not None and _is_opened(current, now, then))
            if is_expected:
                return change._replace(now=current)
        raise ChangedSinceError(
            f"{text_of(change.path)} {why}; somebody has changed it since, and nothing was done", advice=advice
        )

    by_path = {change.path.decode(): change for change in changes}
    await client.sync()
    return [change async for _, change in pipelining.answers(list(by_path), compare)]


def _difference(stat: Stat | None, expected: Stat | None) -> str | None:
    if stat is None:
        return None if expected is None else "was deleted"
    if expected is None:
        return f"was created anew at {zxids.text(stat.czxid)}"
    if stat.czxid != expected.czxid:
        return f"is another one: created at {zxids.text(stat.czxid)}, not {zxids.text(expected.czxid)}"
    versions = [("version", stat.version, expected.version), ("ACL", stat.aversion, expected.aversion)]
    changed = "; ".join(f"{name} {now}, not {then}" for name, now, then in versions if now != then)
    return f"was changed: {changed}" if changed else None


def _is_opened(current: bytes, now: bytes, then: bytes | None = None) -> bool:
    """Whether it is the same znode with its old ACL, perhaps opened, and its old data or the wanted one."""
    stat, old = records_.stat_of(current), records_.stat_of(now)
    has_data = stat.version == old.version or (then is not None and records_.data_of(current) == records_.data_of(then))
    return stat.czxid == old.czxid and has_data and planner.own_acl(current) == planner.own_acl(now)


async def carry_out(
    client: Client,
    plan: Plan,
    progress: Progress = lambda _: None,
    *,
    bytes_max: int = limits.FRAME_BYTES_MAX,
    advance_max: int = ADVANCE_MAX,
) -> list[str]:
    """Make the writes. Returns a warning for each counter that stays behind.

    `bytes_max` is the server's request limit as far as it is known; smaller requests follow where it turns out lower.
    Raises RequestError or ClientError, with a note where some of the writes are made.
    """
    run = _Run(client, plan, progress, bytes_max)
    try:
        await run.open()
        await run.write()
        warnings = await run.advance(advance_max)
        await run.close()
    except (RequestError, ClientError) as error:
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
        self._opened: dict[str, tuple[tuple[Acl, ...], int]] = {}  # the ACL before, and the aversion since
        self._closing = {step.path: (step.acl, step.version) for step in plan.steps if step.verb is StepVerb.SET_ACL}

    def _survey(self) -> list[tuple[RecordChange, tuple[Acl, ...], int]]:
        """Note the counters. Returns the znodes whose ACL does not allow the writes to all, and what these need."""
        needs: defaultdict[str, int] = defaultdict(int)
        for step in self._plan.steps:
            parent = step.path.rpartition("/")[0] or "/"
            needs[parent] |= _NEEDS.get(step.verb, 0)
            if step.verb is StepVerb.SET:
                needs[step.path] |= acls.WRITE
            if step.counter:
                self._counters[step.path] = step.counter
            if step.verb is StepVerb.CREATE and (number := number_of(step.path.encode())) is not None:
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
                stat = await self._client.set_acl(path, (*acl, entry), version=records_.stat_of(now).aversion)
                self._opened[path] = acl, stat.aversion
                if then is not None:
                    self._closing[path] = acl_of(then), stat.aversion

    async def write(self) -> None:
        steps = [
            step._replace(acl=self._creating_with[step.path]) if step.path in self._creating_with else step
            for step in self._plan.steps
            if step.verb in (StepVerb.CREATE, StepVerb.SET, StepVerb.DELETE)
        ]
        count_max = len(steps) if fits(self._plan, self._bytes_max) else _STEPS_MAX
        while self._made < len(steps):
            self._made += await self._commit(steps[self._made : self._made + count_max])
            self._progress(f"{self._made:,} of {len(steps):,} writes are made")

    async def advance(self, advance_max: int) -> list[str]:
        behind: dict[str, int] = {}
        failures: dict[str, str] = {}
        async for path, stat in pipelining.answers(list(self._counters | self._by_name), self._stat):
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
            steps = list(_passing(behind))
            try:
                steps = steps[: await self._commit(steps, together=2)]
            except RequestError as error:
                if error.path is None:
                    raise
                path = error.path.rpartition("/")[0] or "/"
                del behind[path]
                if not isinstance(error, NoNodeError):  # an empty container goes by itself
                    failures[path] = f"the server refused a child ({error.name}). Mend that, and do the same again"
                continue
            for step in steps[::2]:
                path = step.path.rpartition("/")[0] or "/"
                behind[path] -= 1
                if not behind[path]:
                    del behind[path]
            done += len(steps) // 2
            self._progress(f"{done:,} of {total:,} sequential numbers are passed")
        return [
            f"sequential names below {path} do not go on at {self._counters.get(path) or self._by_name[path]}: {why}"
            for path, why in failures.items()
        ]

    async def close(self) -> None:
        async for _ in pipelining.answers(list(self._closing), lambda path: self._set_acl(path, *self._closing[path])):
            self._made += 1

    async def give_up(self, error: Exception) -> None:
        """Close what was there before and has been opened, and say how far it got."""
        is_open = bool(self._made and self._creating_with)
        for path, (acl, version) in self._opened.items():
            try:
                await self._set_acl(path, acl, version)
            except RequestError:
                continue  # it is closed already, or another client has changed it
            except ClientError:
                is_open = True
                break
        if self._made or is_open or isinstance(error, ClientError):
            total = len(self._plan.steps)
            note = f"some of the writes may be made already (at least {min(self._made, total):,} of {total:,})"
            error.__notes__ = [f"{note}. Do the same again to finish"]
            if is_open:
                error.add_note("until then, some ACLs have one more entry, which lets you write")

    async def _stat(self, path: str) -> Stat | None:
        with suppress(NoAuthError):
            return await self._client.exists(path)
        return None

    async def _set_acl(self, path: str, acl: tuple[Acl, ...], version: int | None) -> None:
        with suppress(NoNodeError):  # a container or a TTL znode can have gone by itself
            await self._client.set_acl(path, acl, version=-1 if version is None else version)

    async def _commit(self, steps: Sequence[SubtreeWrite], *, together: int = 1) -> int:
        """Make as many of the first steps as one request holds, a multiple of `together`. Returns how many.

        No server tells its request limit: it closes the connection. So a request that was lost is sent in halves.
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
            except ConnectionLossError as error:
                if together == 1 and await self._has_landed(part):
                    return len(part)
                size = sum(map(_bytes_of, part))
                losses += len(part) == together
                if losses == _LOSSES_MAX:
                    raise ClientError(
                        f"the server closes the connection at the write of {part[0].path}, which has about {size:,}"
                        " bytes. Raise jute.maxbuffer at the server if it is below that"
                    ) from error
                self._bytes_max = min(self._bytes_max, size // 2)

    async def _has_landed(self, part: Sequence[SubtreeWrite]) -> bool:
        """Whether a transaction whose answer was lost has been made, by its first and last write that would show."""
        await self._client.sync()
        telling = [step for step in part if step.verb is not StepVerb.SET or step.version is not None]
        for step in telling[:1] + telling[-1:]:
            stat = await self._client.exists(step.path)
            if stat is None or stat.ephemeral_owner:
                is_made = stat is None and step.verb is StepVerb.DELETE
            else:
                is_made = step.verb is StepVerb.CREATE or (step.verb is StepVerb.SET and stat.version != step.version)
            if not is_made:
                return False
        return bool(telling)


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


def _passing(behind: dict[str, int]) -> Iterator[SubtreeWrite]:
    """One transaction's worth of children that come and go. No client ever sees one."""
    room = _STEPS_MAX // 2
    for parent, count in behind.items():
        path = f"{parent.rstrip('/')}/{_PASSING}"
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
    """This client as an ACL names it. A server tells only the user of a digest; one before 3.7 tells nothing, and there
    the client is taken for every user that is named, so that no guess opens a znode to all."""
    named = [Identity(entry.scheme, entry.id) for entry in acl if entry.scheme not in ("world", "ip")]
    if identities is None:
        return named
    return [*identities, *(each for each in named if (each.scheme, acls.user_name(each)) in identities)]


def _entry_for(identities: Sequence[Identity]) -> Acl:
    """An entry that lets this client do everything, and as few other clients as possible."""
    if any(each.scheme != "ip" for each in identities):
        return Acl(OPENING_PERMS, "auth", "")
    address = next((each.id for each in identities if each.id.count(".") == 3 and ":" not in each.id), None)
    # Apache's ACLs take no IPv6 address.
    return Acl(OPENING_PERMS, "ip", address) if address else Acl(OPENING_PERMS, "world", "anyone")
