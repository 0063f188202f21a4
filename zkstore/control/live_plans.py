"""Plans the writes of `zkstore undo` and `zkstore restore` against what a live server has now.

An interim ACL is a znode's ACL plus a temporary entry, which lets the undo or restore write to that znode.

A client without a login may get a generated one for that entry. `logins.resume_login` gives a later run the same login,
so that it can read what an interrupted run has left.
"""

from collections.abc import Callable
from contextlib import suppress
from shlex import quote
from typing import Final, NamedTuple

from zkstore.client import new_acls
from zkstore.client.client import Client
from zkstore.deploy.formats.listing_comparison import is_rewrite
from zkstore.errors import NoAuthError, NodeExistsError, NoNodeError, StorageError
from zkstore.history import undo_listings
from zkstore.history.deleted_records import DeletedRecords
from zkstore.model import paths
from zkstore.model import record as records_
from zkstore.model.paths import parent_of
from zkstore.model.text_paths import child_of
from zkstore.restoring import (
    containers,
    interim_acls,
    logins,
    openings,
    pipelining,
    planner,
    refreshing,
    subtrees,
)
from zkstore.restoring.planner import Omission, Plan, RecordChange, StepVerb

_CHANGED_ADVICE: Final = (
    "See `zkstore inspect SOURCE history`; a newer --since, or --txn, may still work. --merge undoes the other znodes"
)


async def for_undo(client: Client, plan: Plan, *, merges: bool = False) -> Plan:
    """Bring a plan from history up to date. Raises StorageError if it no longer fits the server's tree.

    With `merges`, the znodes that others have changed since are left out instead.
    """
    in_history = {path: current for path, current, _ in plan.changes}
    plan = undo_listings.without_outdated_listings(
        plan, await _readable_records(client, undo_listings.replaced_listings(plan))
    )
    plan = containers.noted_in(await refreshing.refreshed(client, plan, _CHANGED_ADVICE, merges=merges), in_history.get)
    if not merges:
        planner.check_childless(plan.changes)
        await _require_parents(client, plan.changes)
    plan = await _with_true_listings(client, plan)
    return plan.with_live_ephemerals(await _ephemerals_below(client, plan.paths_with_new_acl))


async def for_deletion(client: Client, deleted: DeletedRecords, progress: Callable[[str], None]) -> Plan:
    """Plan to recreate deleted znodes. Raises StorageError and RequestError."""
    # The deleted znodes come first, because their records stay the same between runs. A parent may be written.
    await logins.resume_login(client, deleted.znodes.values(), deleted.parents.values())
    await client.sync()
    # A parent that is unreadable exists, so it need not be recreated.
    found = await _readable_records(client, [path.decode() for path in deleted.parents])
    live_parents = {path.encode(): record for path, record in found.items()}
    plan = await for_merge(client, deleted.wanted(live_parents), progress, deleted.recreated.get)
    return deleted.noted_in(await _with_true_listings(client, plan))


async def _with_true_listings(client: Client, plan: Plan) -> Plan:
    return undo_listings.without_others_files(plan, await _readable_records(client, undo_listings.paths_to_read(plan)))


async def for_merge(
    client: Client,
    wanted: dict[bytes, bytes],
    progress: Callable[[str], None],
    stored: containers.Stored = lambda _: None,
) -> Plan:
    """Plan to add `wanted` to the server's tree; see `planner.merge`. Raises StorageError and RequestError."""
    await logins.resume_login(client, wanted.values())
    await client.sync()
    tops = [path.decode() for path in wanted if path == paths.ROOT or parent_of(path) not in wanted]
    live = await _read(client, tops, lambda path: path.encode() in wanted, progress)
    plan = containers.noted_in(planner.merge(await live.changes_to(client, wanted)), stored)
    plan = plan.with_live_ephemerals(await _ephemerals_below(client, plan.paths_with_new_acl))
    await _require_parents(client, plan.changes)
    return live.noted_in(plan)


async def with_chosen_acls(
    client: Client, plan: Plan, old_parents: openings.Acls, choice: openings.Choice | None
) -> Plan:
    """Apply `openings.decided`, with the ACLs that the parents have now. Raises StorageError and RequestError."""
    found = await new_acls.acls_of(client, map(bytes.decode, openings.parents_to_read(plan, old_parents)))
    parent_acls = {path.encode(): interim_acls.lasting(acl) for path, acl in found.items()}
    return openings.decided(plan, old_parents, parent_acls, choice)


class _LiveZnodes(NamedTuple):
    """The znodes on the server. Nothing is known about an `unreadable` znode, or about its descendants."""

    records: dict[bytes, bytes]
    unreadable: set[bytes]

    async def changes_to(self, client: Client, wanted: dict[bytes, bytes]) -> list[RecordChange]:
        changes = await subtrees.changes(client, self.records, wanted)
        if not self.unreadable:
            return changes
        return [each for each in changes if self.unreadable.isdisjoint((each.path, *paths.ancestors(each.path)))]

    def noted_in(self, plan: Plan) -> Plan:
        reason = (
            "you may not read it, so it and the znodes below it are neither compared nor written. An earlier run may"
            " have finished them; to check that, repeat this with a login from its ACL"
        )
        omissions = [Omission(path.decode(), reason) for path in sorted(self.unreadable)]
        return plan._replace(omissions=[*plan.omissions, *omissions])


async def _read(
    client: Client, tops: list[str], is_wanted: Callable[[str], bool], progress: Callable[[str], None]
) -> _LiveZnodes:
    live = _LiveZnodes({}, set())

    async def visit(path: str) -> tuple[bytes, list[str]] | None:
        try:
            return await subtrees.record_and_children(client, path)
        except NoAuthError:
            live.unreadable.add(path.encode())
            return None

    async for path, record in pipelining.subtrees(tops, visit, is_wanted):
        live.records[path.encode()] = record
        progress(f"{len(live.records):,} {'znode' if len(live.records) == 1 else 'znodes'} read from the server")
    return live


async def _readable_records(client: Client, wanted_paths: list[str]) -> dict[str, bytes | None]:
    """Return the record of each znode, or None if it is missing. Those that the client may not read are left out."""
    records: dict[str, bytes | None] = {}

    async def read(path: str) -> None:
        with suppress(NoAuthError):
            records[path] = await subtrees.record(client, path)

    async for _ in pipelining.pipelined(wanted_paths, read):
        pass
    return records


async def _ephemerals_below(client: Client, parents: list[str]) -> list[bytes]:
    """Return the ephemeral children that the client may see."""

    async def children_of(parent: str) -> list[str]:
        with suppress(NoAuthError, NoNodeError):
            return [child_of(parent, name) for name in await client.children(parent)]
        return []

    async def is_ephemeral(path: str) -> bool:
        with suppress(NoAuthError):
            stat = await client.exists(path)
            return stat is not None and bool(stat.ephemeral_owner)
        return False

    children = {child async for _, listed in pipelining.pipelined(parents, children_of) for child in listed}
    unknown = sorted(children.difference(parents))
    return [path.encode() async for path, is_live in pipelining.pipelined(unknown, is_ephemeral) if is_live]


async def _is_missing(client: Client, path: str) -> bool:
    with suppress(NoAuthError):  # A client may create below a parent that it cannot read.
        return await client.exists(path) is None
    return False


async def _require_parents(client: Client, changes: list[RecordChange]) -> None:
    """Raise StorageError if a znode would be recreated below a parent that is missing and not part of the plan."""
    created = {each.path: each for each in changes if each.current is None and each.wanted is not None}
    for parent in sorted({parent_of(path) for path in created} - created.keys()):
        if await _is_missing(client, parent.decode()):
            child = next(path for path in created if parent_of(path) == parent)
            raise StorageError(
                f"{child.decode()} cannot be recreated, because {parent.decode()} is gone, too",
                advice=f"Undo that first: `zkstore inspect SOURCE deleted {quote(parent.decode())}` tells how",
            )


async def for_restore(
    client: Client,
    target: str,
    wanted: dict[bytes, bytes],
    progress: Callable[[str], None],
    *,
    overwrites: bool,
    resumes: bool = False,
) -> Plan:
    """Plan the writes that turn the subtree at `target` into `wanted`. Raises StorageError and RequestError.

    `resumes` says that an earlier run was interrupted. Znodes that the client may not read are then left out.
    """
    in_use = StorageError(
        f"{target} is on the server already" if target != "/" else "there are znodes on the server already",
        advice="Add what is missing with --merge, which keeps what programs have written there. Or restore to another"
        " path with --as PATH, or replace it with --overwrite (try --dry-run first)",
    )
    await logins.resume_login(client, wanted.values())
    await client.sync()
    parent = paths.parent_of(target.encode()).decode()
    if await _is_missing(client, parent):
        raise NoNodeError(f"{parent}, below which {target} is to be created")
    # Without --overwrite, an existing target is accepted only if an interrupted run of this restore has left it.
    is_guarded = not overwrites and await _would_overwrite(client, target)
    try:
        plan = await _plan(client, target, wanted, progress, resumes=resumes)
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


async def _plan(
    client: Client, target: str, wanted: dict[bytes, bytes], progress: Callable[[str], None], *, resumes: bool
) -> Plan:
    live = await _read(client, [target], lambda path: not paths.is_reserved(path.encode()), progress)
    # An interrupted run may have finished znodes that its user cannot read. They must not block the rest of its work.
    if live.unreadable and not resumes and not any(map(planner.has_interim_acl, live.records.values())):
        raise NoAuthError(min(live.unreadable))
    for path, record in live.records.items():
        if planner.is_ephemeral(record) and path in wanted:
            raise NodeExistsError(path)
    plan = live.noted_in(planner.plan(await live.changes_to(client, wanted), checks_versions=False))
    # Sort by path, but put the deletes last and keep their order.
    plan.steps.sort(key=lambda step: (True, "") if step.verb is StepVerb.DELETE else (False, step.path))
    return containers.noted_in(plan)


def _resumes_restore(plan: Plan) -> bool:
    """Return whether the plan resumes an interrupted restore: work remains, and all znodes are unmodified copies."""
    if not plan.steps or plan.ephemerals:
        return False
    return all(
        _is_unmodified_copy(path, current, wanted) for path, current, wanted in plan.changes if current is not None
    )


def _is_unmodified_copy(path: bytes, current: bytes, wanted: bytes | None) -> bool:
    """Return whether the live znode looks as if a restore had made it, and only trials had set its data since."""
    if wanted is None:
        return False
    if is_rewrite(records_.data_of(wanted), records_.data_of(current)):
        return planner.own_acl(current) == planner.own_acl(wanted) and not planner.is_same_znode(current, wanted)
    if not planner.is_partly_restored(current, wanted):
        return False
    if path == paths.ROOT:  # The root always exists, so a restore changes it and does not create it.
        return True
    # A restore creates a new znode. A live znode with the czxid and ctime of the wanted one is the original.
    return records_.stat_of(current).version == 0 and not planner.is_same_znode(current, wanted)
