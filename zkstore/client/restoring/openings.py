"""Keeps a restore, an undo, a copy or an import from opening what is closed. Everybody can read a public znode.

A plan opens a znode if it makes a closed one public, or creates a public one whose parent was public in the source and
is closed now. The user must then choose between the old ACLs and the target's. A znode that was public below a closed
parent was so on purpose, and needs no choice.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from typing import Final

from zkstore import errors
from zkstore.client.client import Client
from zkstore.client.restoring import interim_acls, pipelining, planner
from zkstore.client.restoring.planner import Plan, RecordChange, StepVerb, own_acl
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.paths import parent_of, text_of
from zkstore.model.record import data_of

UNREADABLE: Final = (interim_acls.NOBODY_ENTRY,)
"""Stands for an ACL that the user may not read. Such an ACL is closed."""

type ParentAcls = Mapping[bytes, tuple[Acl, ...]]
"""The parents that were public in the source, each with its ACL in the target."""


class Choice(Enum):
    """Whose ACLs the user wants: the source's, or the target's."""

    OLD = "old"
    KEEP = "keep"


@lru_cache(maxsize=16)  # Most znodes have the ACL of their neighbours.
def is_public(acl: tuple[Acl, ...]) -> bool:
    """Return whether a client without a login may read under `acl`, from any address."""
    for_networks = [entry for entry in acl if entry.scheme == "ip" and entry.perms & acls.READ]
    return acls.allows(acl, acls.READ, ()) or any(entry.id.endswith("/0") for entry in for_networks)


def public_among(records: Iterable[tuple[bytes, bytes | None]]) -> frozenset[bytes]:
    """Return the paths of the public znodes."""
    return frozenset(path for path, record in records if record is not None and is_public(own_acl(record)))


def parents_to_read(plan: Plan, were_public: Collection[bytes]) -> list[bytes]:
    """Return the existing parents of new znodes, as far as they were public in the source."""
    created = {path for path, current, wanted in plan.changes if current is None and wanted is not None}
    return sorted(parent for parent in set(map(parent_of, created)) - created if parent in were_public)


async def read_acls(client: Client, paths: list[bytes]) -> ParentAcls:
    """Return the ACLs of the znodes that exist."""

    async def read(path: str) -> tuple[Acl, ...] | None:
        try:
            acl, _ = await client.get_acl(path)
        except errors.NoAuthError:
            return UNREADABLE
        except errors.NoNodeError:
            return None
        return interim_acls.lasting(acl)

    found = pipelining.pipelined([path.decode() for path in paths], read)
    return {path.encode(): acl async for path, acl in found if acl is not None}


def decided(plan: Plan, were_public: Collection[bytes], parent_acls: ParentAcls, choice: Choice | None) -> Plan:
    """Return the plan with the chosen ACLs. Without a choice, its `openings` name the znodes that need one.

    `parent_acls` has the ACLs of `parents_to_read`. Raises StorageError if the user may not see an ACL to pass down.
    """
    if choice is Choice.OLD:
        return plan
    closing = _closing_acls(plan, were_public, parent_acls)
    if choice is None:
        return plan._replace(openings=list(closing))

    filled = {parent_of(path) for path, current, wanted in plan.changes if current is None and wanted is not None}
    kept = {each.path: own_acl(each.current) for each in plan.changes if each.current and _may_keep_acl(each, filled)}
    for path in closing.keys() - kept.keys():
        _check_visible(path, closing[path])
    return _with_acls(plan, closing | kept)


def _closing_acls(plan: Plan, were_public: Collection[bytes], parent_acls: ParentAcls) -> dict[bytes, tuple[Acl, ...]]:
    """Return each znode that the plan opens, with the ACL that keeps it closed: its own, or else its parent's."""
    closed_since = {path: acl for path, acl in parent_acls.items() if not is_public(acl)}
    closing = {}
    for path, current, wanted in plan.changes:
        if wanted is None:
            continue
        if not is_public(own_acl(wanted)):
            if current is None and path in were_public:  # It was closed, and then deleted too.
                closed_since[path] = own_acl(wanted)
        elif current is not None:
            if not is_public(own_acl(current)):
                closing[path] = own_acl(current)
        elif acl := closed_since.get(parent_of(path)):
            closing[path] = closed_since[path] = acl
    return closing


def _may_keep_acl(change: RecordChange, filled: Collection[bytes]) -> bool:
    """Return whether an existing znode can keep its ACL. It cannot if that would publish closed content."""
    path, current, wanted = change
    if current is None or wanted is None:
        return False
    gets_content = data_of(current) != data_of(wanted) or path in filled
    return not gets_content or is_public(own_acl(wanted)) or not is_public(own_acl(current))


def _check_visible(path: bytes, acl: tuple[Acl, ...]) -> None:
    with suppress(errors.StorageError):
        planner.check_acl(path.decode(), acl)
        if acl != UNREADABLE:
            return
    raise errors.StorageError(
        f"{text_of(path)} would get the ACL of its parent, which is hidden from you, so nothing was written",
        advice="Log in as a user that has the admin permission there",
    )


def _with_acls(plan: Plan, by_path: Mapping[bytes, tuple[Acl, ...]]) -> Plan:
    changes = []
    for change in plan.changes:
        path, _, wanted = change
        if wanted is not None and path in by_path and by_path[path] != own_acl(wanted):
            change = change._replace(wanted=planner.with_content(wanted, data_of(wanted), by_path[path]))
        changes.append(change)

    unfinished = {path for path, current, _ in changes if current is not None and planner.has_interim_acl(current)}
    steps = []
    for step in plan.steps:
        path = step.path.encode()
        if path not in by_path or step.verb not in (StepVerb.CREATE, StepVerb.SET_ACL):
            steps.append(step)
        elif step.verb is StepVerb.CREATE or path in unfinished:
            steps.append(step._replace(acl=by_path[path]))
    # The user has asked for those ACLs to stay.
    omissions = [each for each in plan.omissions if each.reason != planner.OTHER_ACL_STAYS]
    return plan._replace(changes=changes, steps=steps, omissions=omissions)
