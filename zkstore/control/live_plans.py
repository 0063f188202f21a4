"""Plans the writes of `zkstore undo` and `zkstore restore` against what a live server has now."""

from __future__ import annotations

from collections.abc import Callable
from shlex import quote
from typing import Final

from zkstore.client.client import Client
from zkstore.client.restoring import executor, planner, subtrees
from zkstore.client.restoring.planner import Plan, RecordChange, StepVerb
from zkstore.errors import NoAuthError, NodeExistsError, NoNodeError, StorageError
from zkstore.model import paths
from zkstore.model import record as records_
from zkstore.model.paths import parent_of

_CHANGED_ADVICE: Final = "See `zkstore inspect SOURCE history`; a newer --since, or --txn, may still work"


async def for_undo(client: Client, plan: Plan) -> Plan:
    """Bring a plan from history up to date. Raises StorageError if it no longer fits the server's tree."""
    by_path = {each.path: each for each in await executor.verify_unchanged(client, plan.written, _CHANGED_ADVICE)}
    plan = planner.plan(by_path.get(each.path, each) for each in plan.changes)._replace(ephemerals=plan.ephemerals)
    planner.check_childless(plan.changes)
    await _require_parents(client, plan.changes)
    return plan


async def _require_parents(client: Client, changes: list[RecordChange]) -> None:
    """Raise StorageError if a znode would be recreated below a parent that is missing and not part of the plan."""
    created = {each.path: each for each in changes if each.now is None and each.then is not None}
    for parent in sorted({parent_of(path) for path in created} - created.keys()):
        if await client.exists(parent.decode()) is None:
            child = next(path for path in created if parent_of(path) == parent)
            raise StorageError(
                f"{child.decode()} cannot be recreated, because {parent.decode()} is gone, too",
                advice=f"Undo that first: `zkstore inspect SOURCE deleted {quote(parent.decode())}` tells how",
            )


async def for_restore(
    client: Client, target: str, wanted: dict[bytes, bytes], progress: Callable[[str], None], *, overwrites: bool
) -> Plan:
    """Plan the writes that turn the subtree at `target` into `wanted`. Raises StorageError and RequestError."""
    in_use = StorageError(
        f"{target} is on the server already" if target != "/" else "there are znodes on the server already",
        advice="Restore to another path with --as PATH, or replace it with --overwrite (try --dry-run first)",
    )
    await client.sync()
    parent = paths.parent_of(target.encode()).decode()
    if await client.exists(parent) is None:
        raise NoNodeError(f"{parent}, below which {target} is to be created")
    is_guarded = not overwrites and await _would_overwrite(client, target)
    try:
        plan = await _plan(client, target, wanted, progress)
    except (NodeExistsError, NoAuthError) as error:
        if is_guarded:
            raise in_use from error
        if isinstance(error, NoAuthError):
            raise
        raise StorageError(
            f"{error.path} is ephemeral on the server, and its session is still open",
            advice="End that session first; nothing was written",
        ) from error
    if is_guarded and not _resumes_restore(plan):
        raise in_use
    return plan


async def _would_overwrite(client: Client, target: str) -> bool:
    """Return whether restoring would overwrite anything. The root counts only if a client has changed it."""
    stat = await client.exists(target)
    if target != "/" or stat is None:
        return stat is not None
    return stat.version > 0 or stat.aversion > 0 or any(name != "zookeeper" for name in await client.children(target))


async def _plan(client: Client, target: str, wanted: dict[bytes, bytes], progress: Callable[[str], None]) -> Plan:
    now: dict[bytes, bytes] = {}
    async for path, record in subtrees.read(client, target):
        now[path.encode()] = record
        progress(f"{len(now):,} {'znode' if len(now) == 1 else 'znodes'} read from the server")
    plan = planner.plan(await subtrees.changes(client, now, wanted), checks_versions=False)
    plan.steps.sort(key=lambda step: (True, "") if step.verb is StepVerb.DELETE else (False, step.path))  # deletes last
    return plan


def _resumes_restore(plan: Plan) -> bool:
    """Return whether the plan resumes an interrupted restore: work remains, and all znodes are unmodified copies."""
    return bool(plan.steps and not plan.ephemerals) and all(
        then is not None
        and planner.is_partly_restored(now, then)
        and (path == paths.ROOT or (not records_.stat_of(now).version and _creation(now) != _creation(then)))
        for path, now, then in plan.changes
        if now is not None
    )


def _creation(record: bytes) -> tuple[int, int]:
    stat = records_.stat_of(record)
    return stat.czxid, stat.ctime_ms
