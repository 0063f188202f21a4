"""Keeps a restore, an undo, a copy or an import from letting the public read or write what is protected now.

A plan opens a znode if the public gains READ or WRITE on it, or if it creates one with a permission that the public had
on its parent in the source, and lacks there now. The user must then choose between the old ACLs and the target's. A
znode that was more open than its parent was so on purpose, and needs no choice.
"""

from collections.abc import Iterable, Mapping
from enum import Enum

from zkstore import errors
from zkstore.model.acl import READ, WRITE, Acl, is_hidden
from zkstore.model.paths import parent_of, text_of
from zkstore.model.public import narrowed, opens, public_perms
from zkstore.model.record import acl_of, data_of
from zkstore.restoring import planner
from zkstore.restoring.planner import Plan, StepVerb, own_acl

type PublicPerms = Mapping[bytes, int]
"""What the public could do in the source, by the paths in the target. A znode on which it had nothing may be absent."""

type Acls = Mapping[bytes, tuple[Acl, ...]]


class Choice(Enum):
    """Whose ACLs the user wants: the source's, or the target's."""

    OLD = "old"
    KEEP = "keep"


def public_among(records: Iterable[tuple[bytes, bytes | None]]) -> dict[bytes, int]:
    """Return the public's permissions on these znodes."""
    return {path: perms for path, record in records if record and (perms := public_perms(own_acl(record)))}


def parents_to_read(plan: Plan, were_public: PublicPerms) -> list[bytes]:
    """Return the existing parents of new znodes, as far as the public could use them in the source."""
    created = {path for path, current, wanted in plan.changes if current is None and wanted is not None}
    return sorted(parent for parent in set(map(parent_of, created)) - created if parent in were_public)


def decided(plan: Plan, were_public: PublicPerms, parent_acls: Acls, choice: Choice | None) -> Plan:
    """Return the plan with the chosen ACLs. Without a choice, its `openings` name the znodes that need one.

    `parent_acls` has the ACLs of `parents_to_read`. Raises StorageError if the user may not see an ACL to pass down.
    """
    if choice is Choice.OLD:
        return plan
    openings, closing = _openings(plan, were_public, parent_acls)
    if choice is None:
        return plan._replace(openings=openings)

    filled = {parent_of(path) for path, current, wanted in plan.changes if current is None and wanted is not None}
    for path, current, wanted in plan.changes:
        if current is not None and wanted is not None:
            gets_content = data_of(current) != data_of(wanted) or path in filled
            if not (gets_content and opens(own_acl(current), own_acl(wanted)) & READ):  # That would publish it.
                closing[path] = own_acl(current)
                continue
        if any(map(is_hidden, closing.get(path, ()))):
            raise errors.StorageError(
                f"{text_of(path)} would get the ACL of its parent, which is hidden from you, so nothing was written",
                advice="Log in as a user that has the admin permission there",
            )
    return _with_acls(plan, closing)


def _openings(
    plan: Plan, were_public: PublicPerms, parent_acls: Acls
) -> tuple[dict[bytes, int], dict[bytes, tuple[Acl, ...]]]:
    """Return what the plan opens on each znode, and the ACL that prevents it: the znode's own, or else its parent's."""
    openings, closing = {}, {}
    # For each parent: its ACL in the target, and what that keeps from the public although the source did not.
    parents = {path: (acl, were_public[path] & ~public_perms(acl)) for path, acl in parent_acls.items()}
    for path, current, wanted in plan.changes:
        if wanted is None:
            continue
        acl = own_acl(wanted)
        limit, lost = parents.get(parent_of(path), ((), 0)) if current is None else (own_acl(current), READ | WRITE)
        if lost and (gained := opens(acl, limit) & lost):
            openings[path] = gained
            acl = closing[path] = narrowed(limit, acl)
        # A new parent may also have been protected, and then deleted too.
        if current is None and (lost := (were_public.get(path, 0) | openings.get(path, 0)) & ~public_perms(acl)):
            parents[path] = acl, lost
    return openings, closing


def _with_acls(plan: Plan, by_path: Acls) -> Plan:
    changes = []
    for change in plan.changes:
        path, _, wanted = change
        if wanted is not None and path in by_path and by_path[path] != own_acl(wanted):
            change = change._replace(wanted=planner.with_content(wanted, data_of(wanted), by_path[path]))
        changes.append(change)

    # An existing znode's ACL is still set if it has a temporary entry, or had to be narrowed.
    differing = {path for path, current, _ in changes if current is not None and acl_of(current) != by_path.get(path)}
    steps = []
    for step in plan.steps:
        path = step.path.encode()
        if path not in by_path or step.verb not in (StepVerb.CREATE, StepVerb.SET_ACL):
            steps.append(step)
        elif step.verb is StepVerb.CREATE or path in differing:
            steps.append(step._replace(acl=by_path[path]))
    # The user has asked for those ACLs to stay.
    omissions = [each for each in plan.omissions if each.reason != planner.OTHER_ACL_STAYS]
    return plan._replace(changes=changes, steps=steps, omissions=omissions)
