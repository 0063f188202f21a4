"""Compares a plan that was made from history with what the server has now.

`advice` tells the user what to do after a ChangedSinceError.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from zkstore import errors
from zkstore.client.client import Client
from zkstore.common.slicing import sorted_in_steps
from zkstore.model import record
from zkstore.model import zxid as zxids
from zkstore.model.acl import OPEN_ACL
from zkstore.model.stat import Stat
from zkstore.restoring import interim_acls, logins, pipelining, planner, subtrees
from zkstore.restoring.planner import Omission, Plan, RecordChange, own_acl
lazy from zkstore.deploy.formats.listing import is_listing
lazy from zkstore.deploy.formats.listing_comparison import is_only_rewritten


class ChangedSinceError(errors.StorageError):
    """Another client has changed a znode since it was read."""


async def refreshed(client: Client, plan: Plan, advice: str, *, merges: bool = False) -> Plan:
    """Return the steps of `plan` that remain to be done.

    If another client has changed a znode, this raises ChangedSinceError, or with `merges` leaves that znode as it is.
    """
    await logins.resume_login(client, (change.wanted for change in plan.changes if change.wanted is not None))
    conflicts: list[Omission] = []
    live = await verify_unchanged(client, plan.written, advice, conflicts if merges else None)
    by_path = {change.path: change for change in live}
    by_path |= await _with_changed_acls(client, [each for each in plan.changes if each.path not in by_path])
    fresh = planner.plan(by_path.get(change.path, change) for change in plan.changes)
    omissions = [*plan.omissions, *sorted(conflicts), *fresh.omissions]
    return plan._replace(changes=fresh.changes, steps=fresh.steps, omissions=omissions)


async def _with_changed_acls(client: Client, unwritten: list[RecordChange]) -> dict[bytes, RecordChange]:
    """Update the znodes whose ACLs an earlier run may have changed, only to write below them."""

    async def read(path: str) -> bytes | None:
        with suppress(errors.NoAuthError):
            return await subtrees.record(client, path)
        return None

    guarded = {
        path.decode(): current
        for path, current, _ in unwritten
        if current is not None and record.acl_of(current) != OPEN_ACL
    }
    changes = {}
    async for path, live in pipelining.pipelined(list(guarded), read):
        if live is None:
            continue
        old = guarded[path]
        if planner.has_interim_acl(live):
            changes[path.encode()] = RecordChange(path.encode(), live, live)
        elif planner.is_same_znode(live, old) and record.stat_of(live).aversion != record.stat_of(old).aversion:
            # This needs no step, but the old ACL version makes `inherited_acls` search its children.
            kept = planner.with_content(old, record.data_of(live), own_acl(live))
            changes[path.encode()] = RecordChange(path.encode(), live, kept)
    return changes


async def verify_unchanged(
    client: Client, changes: Sequence[RecordChange], advice: str, conflicts: list[Omission] | None = None
) -> list[RecordChange]:
    """Return the changes, with `current` updated from the server.

    Each znode must be unchanged, or as an earlier run has left it. If another client has changed a znode, this raises
    ChangedSinceError. If you pass `conflicts`, an omission is appended to that list instead.
    """

    async def compare(path: str) -> RecordChange:
        change = by_path[path]
        stat = await client.exists(path)
        why = _difference(stat, None if change.current is None else record.stat_of(change.current))
        if why is None:
            if change.current is None or stat is None:
                return change
            return change._replace(current=record.with_stat(change.current, stat))

        changed = _changed_error(path, why, advice)
        try:
            live = subtrees.with_known_digests(await subtrees.record(client, path), change.wanted or change.current)
        except errors.NoAuthError:
            if conflicts is None:
                raise changed from None
            raise
        if is_left_by_earlier_run(live, change):
            return change._replace(current=live)
        if conflicts is None:
            raise changed
        result, conflict = _keeping_newer_write(change._replace(current=live))
        if conflict:
            conflicts.append(Omission(path, conflict))
        return result

    async def compare_if_readable(path: str) -> RecordChange:
        try:
            return await compare(path)
        except errors.NoAuthError:  # An interrupted run may have given it an ACL that shuts this user out.
            if conflicts is None:
                raise
            conflicts.append(Omission(path, "you may not read it, so it is neither compared nor written"))
            return by_path[path]._replace(current=None, wanted=None)

    by_path = {change.path.decode(): change for change in changes}
    await client.sync()
    paths = [change.path.decode() for change in listings_last(by_path.values())]
    compared = {path: change async for path, change in pipelining.pipelined(paths, compare_if_readable)}
    return [compared[path] for path in by_path]


def listings_last(changes: Iterable[RecordChange]) -> list[RecordChange]:
    """Order the changes for a comparison, so that a refusal names a changed file rather than its folder's listing."""
    return sorted_in_steps(changes, key=_has_listing)


def _has_listing(change: RecordChange) -> bool:
    return change.current is not None and is_listing(record.data_of(change.current))


def verified(change: RecordChange, live: bytes | None, advice: str) -> RecordChange:
    """Like `verify_unchanged`, for a caller that has the znode's current record."""
    stat, expected = (None if each is None else record.stat_of(each) for each in (live, change.current))
    why = _difference(stat, expected)
    if why is not None and not is_left_by_earlier_run(live, change):
        raise _changed_error(change.path.decode(), why, advice)
    return change._replace(current=live)


def _changed_error(path: str, why: str, advice: str) -> ChangedSinceError:
    return ChangedSinceError(f"{path} {why}; somebody has changed it since, and nothing was done", advice=advice)


def _keeping_newer_write(change: RecordChange) -> tuple[RecordChange, str]:
    """Return the part of a change that overwrites no other client's write, and why the rest is left out, or ""."""
    if change.current is None:
        return change._replace(wanted=None), planner.DELETED_MEANWHILE
    if change.wanted is None:
        return change._replace(wanted=change.current), planner.CHANGED_MEANWHILE
    return planner.merged(change)


def _difference(stat: Stat | None, expected: Stat | None) -> str | None:
    """Describe how a znode's current Stat differs from the expected one, or return None if the znode is unchanged."""
    if stat is None:
        return None if expected is None else "was deleted"
    if expected is None:
        return f"was recreated at {zxids.text(stat.czxid)}"
    if stat.czxid != expected.czxid:
        return f"is another one: created at {zxids.text(stat.czxid)}, not {zxids.text(expected.czxid)}"
    if stat.version != expected.version:
        return f"was changed: its data was last written at {zxids.text(stat.mzxid)}"
    if stat.aversion != expected.aversion:
        return "was changed: its ACL was set again"
    return None


def is_left_by_earlier_run(live: bytes | None, change: RecordChange) -> bool:
    """Return whether an interrupted execution of `change` could have left the record `live`, or else a trial."""
    _, expected, wanted = change
    if live is None:
        return wanted is None
    if wanted is not None and planner.is_partly_restored(live, wanted):
        return True
    if expected is None or not planner.is_same_znode(live, expected):
        return False
    has_old_value = record.stat_of(live).version == record.stat_of(expected).version or is_only_rewritten(
        expected, live
    )
    if wanted is None:
        return has_old_value and own_acl(live) == own_acl(expected)
    has_new_value = record.data_of(live) == record.data_of(wanted)
    # During a run, the znode has an ACL that grants only what the old and the new one both grant.
    expected_acls = (own_acl(expected), interim_acls.common(own_acl(expected), own_acl(wanted)))
    return (has_old_value or has_new_value) and own_acl(live) in expected_acls
