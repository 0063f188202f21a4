"""Marks the secrets that an undo or a restore would bring within the reach of later grants. This module does no I/O.

A *secret* is a znode that gives somebody less than its parent does. A grant skips it, because the two ACLs differ.
An undo or a restore can take that difference away, because it puts together znodes from different times:

- a secret comes back, and its parent has lost that somebody since;
- a parent gets its old ACL back, and a secret below it is newer than that ACL.

Such a secret gets a mark, as it does in a revoke; see `model.acl_marks`. This happens only where an ACL names a role.
In other trees, an undo and a restore write exactly the old ACLs.
"""

from collections.abc import Mapping

from zkstore.model import acl_marks, roles
from zkstore.model.acl import Acl, redact
from zkstore.model.paths import parent_of
from zkstore.model.record import czxid_of, data_of, stat_of
from zkstore.restoring import interim_acls, planner, preview
from zkstore.restoring.planner import Plan, RecordChange, StepVerb, SubtreeWrite, own_acl

type Acls = Mapping[bytes, tuple[Acl, ...]]


def on_returning_secrets(plan: Plan, old_acls: Acls, old_parents: Acls, live_parents: Acls) -> Plan:
    """Mark the secrets that the plan creates.

    Args:
        old_acls: the ACL that each new znode had in the source.
        old_parents: the ACLs that their parents had there.
        live_parents: the ACLs that those parents have now.
    """
    planned = {**live_parents, **{path: own_acl(wanted) for path, _, wanted in plan.changes if wanted}}
    marked: dict[bytes, tuple[Acl, ...]] = {}
    for path, current, wanted in plan.changes:
        parent = parent_of(path)
        if current or not wanted or not old_parents.get(parent) or parent not in planned:
            continue
        acl, old_parent, new_parent = planned[path], old_parents[parent], marked.get(parent, planned[parent])
        if old_acls[path] == old_parent:  # It was no secret, so a grant on a marked parent should reach it.
            if acl_marks.only_adds_marks(new_parent, acl):
                marked[path] = new_parent
        elif _needs_mark(old_acls[path], old_parent, new_parent):
            marked[path] = (*acl, _mark_of(path, wanted))
    return _with_caution(planner.with_acls(plan, marked), list(marked)) if marked else plan


def narrowed_parents(plan: Plan) -> dict[bytes, tuple[tuple[Acl, ...], tuple[Acl, ...]]]:
    """Return the present and the planned ACL of each znode of a team on which somebody loses a permission."""
    return {
        path: (old, new)
        for path, old, new in preview.changed_acls(plan)
        if roles.named_in((*old, *new)) and not interim_acls.is_within(old, new)
    }


def on_newer_secrets(plan: Plan, newer: Mapping[bytes, bytes]) -> Plan:
    """Mark the secrets below the `narrowed_parents`.

    `newer` has the present records of the znodes there that were created, or got an ACL, after the time to which the
    plan goes back. Any other child only gets back the parent that it had then.
    """
    if not newer:
        return plan
    parents = narrowed_parents(plan)
    deleted = {path for path, _, wanted in plan.written if wanted is None}
    marks: dict[bytes, Acl] = {}
    for path in sorted(newer.keys() - deleted):
        parent, acl = parent_of(path), own_acl(newer[path])
        if parent in parents and _needs_mark(acl, *parents[parent]):
            marks[path] = _mark_of(path, newer[path])
        elif parent in marks and acl == own_acl(newer[parent]):
            marks[path] = marks[parent]
    return _with_caution(_with_marks(plan, marks, newer), list(marks)) if marks else plan


def _with_marks(plan: Plan, marks: Mapping[bytes, Acl], records: Mapping[bytes, bytes]) -> Plan:
    """Add the marks to existing znodes. `records` is used for those that the plan does not write yet."""
    written = {path: (current, wanted) for path, current, wanted in plan.written if current and wanted}
    changes = {change.path: change for change in plan.changes}
    steps = [step for step in plan.steps if step.verb is not StepVerb.SET_ACL or step.path.encode() not in marks]
    for path, mark in marks.items():
        current, wanted = written.get(path, (records[path], records[path]))
        acl = (*own_acl(wanted), mark)
        changes[path] = RecordChange(path, current, planner.with_content(wanted, data_of(wanted), acl))
        steps.append(SubtreeWrite(StepVerb.SET_ACL, path.decode(), acl=acl, version=stat_of(current).aversion))
    return plan._replace(changes=list(changes.values()), steps=steps)


def _needs_mark(acl: tuple[Acl, ...], old_parent: tuple[Acl, ...], new_parent: tuple[Acl, ...]) -> bool:
    """Return whether a znode lacks a permission that its parent loses, and differs from it in no lasting way."""
    if old_parent == new_parent or not roles.named_in((*acl, *old_parent)):
        return False
    if any(acl_marks.is_of_secret(entry) and entry not in new_parent for entry in acl):
        return False
    own, old, new = map(interim_acls.perms_by_identity, (acl, old_parent, new_parent))
    lacks_what_is_lost = any(perms & ~new[identity] & ~own[identity] for identity, perms in old.items())
    # The server may have hidden the digests in the parent's ACL.
    return lacks_what_is_lost and not acl_marks.stays_different(redact(acl), redact(new_parent))


def _mark_of(path: bytes, record: bytes) -> Acl:
    return acl_marks.of_secret(path.decode(), czxid_of(record))


def _with_caution(plan: Plan, marked: list[bytes]) -> Plan:
    caution = (
        "these znodes get a mark, an ACL entry that grants nothing, so that later grants from above still skip them:"
        f" {preview.listed(marked)}"
    )
    return plan._replace(cautions=[*plan.cautions, caution])
