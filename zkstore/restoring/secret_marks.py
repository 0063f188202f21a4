"""Keeps an undo or a restore from bringing a team's secret within the reach of later grants. It does no I/O.

A *secret* is a znode that gives somebody less than its parent does. A grant skips it, because the two ACLs differ.
An undo or a restore can take that difference away in two ways:

- A parent gets back an ACL that gives somebody less, while later writes below it stay: because an undo does not cover
  them, or because they are ephemerals. The user must choose that; see `Plan.mixed_parents`.
- A deleted secret comes back, and its parent gives somebody less than it did. The secret then gets a mark, as it does
  in a revoke; see `model.acl_marks`.

Both apply only where the parent's ACL names a role.
"""

from collections.abc import Mapping

from zkstore.model import acl_marks, roles
from zkstore.model.acl import Acl, redact
from zkstore.model.paths import ancestors, parent_of
from zkstore.model.record import czxid_of, data_of
from zkstore.restoring import interim_acls, planner, preview
from zkstore.restoring.planner import Plan, own_acl

type Acls = Mapping[bytes, tuple[Acl, ...]]


def narrowed(plan: Plan) -> set[bytes]:
    """Return the znodes of teams on which the plan takes a permission from somebody."""
    return {
        path
        for path, present, old in preview.changed_acls(plan)
        if roles.named_in((*present, *old)) and not interim_acls.is_within(present, old)
    }


def above_spared_secrets(plan: Plan) -> set[bytes]:
    """Return the `narrowed` znodes that would get the ACL of a secret, which stays only for an ephemeral's sake."""
    if not plan.spared_acls:
        return set()
    parents = narrowed(plan)
    acls = {path: (present, old) for path, present, old in preview.changed_acls(plan) if path in parents}
    found = set()
    for path, acl in plan.spared_acls.items():
        if (parent := parent_of(path)) in acls:
            present, old = acls[parent]
            if _lacks_what_is_lost(acl, present, old) and not _stays_different(acl, old):
                found.add(parent)
    return found


def returning(plan: Plan) -> dict[bytes, bytes]:
    """Return the old records of the deleted znodes that come back, parents first.

    A znode that somebody has recreated counts if it gets its old value, or if a znode below it comes back.
    """
    deleted = [
        (path, current, wanted)
        for path, current, wanted in plan.changes
        if wanted and not (current and planner.is_same_znode(current, wanted))
    ]
    filled = {path for path, current, wanted in deleted if not current or data_of(current) != data_of(wanted)}
    above = {ancestor for parent in set(map(parent_of, filled)) for ancestor in (parent, *ancestors(parent))}
    return {path: wanted for path, _, wanted in deleted if path in filled or path in above}


def with_marks(plan: Plan, old_records: Mapping[bytes, bytes], old_parents: Acls, live_parents: Acls) -> Plan:
    """Mark the secrets that come back.

    Args:
        old_records: the `returning` znodes, with the ACLs that they have in the source.
        old_parents: the ACLs that their parents had in the source.
        live_parents: the ACLs that those parents have now.
    """
    planned = {**live_parents, **{path: own_acl(wanted) for path, _, wanted in plan.changes if wanted}}
    marked: dict[bytes, tuple[Acl, ...]] = {}
    for path, record in old_records.items():
        parent = parent_of(path)
        old_parent = old_parents.get(parent, ())
        if parent not in planned or not roles.named_in(old_parent):
            continue
        acl, new_parent = planned[path], marked.get(parent, planned[parent])
        if own_acl(record) == old_parent:  # It was no secret, so a grant on a marked parent should reach it.
            if acl_marks.only_adds_marks(new_parent, acl):
                marked[path] = new_parent
        elif _lacks_what_is_lost(own_acl(record), old_parent, new_parent) and not _stays_different(acl, new_parent):
            marked[path] = (*acl, acl_marks.of_secret(path.decode(), czxid_of(record)))
    if not marked:
        return plan

    caution = (
        "these znodes get a mark, an ACL entry that grants nothing, so that later grants from above still skip them:"
        f" {preview.listed(list(marked))}"
    )
    return planner.with_acls(plan, marked)._replace(cautions=[*plan.cautions, caution])


def _lacks_what_is_lost(acl: tuple[Acl, ...], old_parent: tuple[Acl, ...], new_parent: tuple[Acl, ...]) -> bool:
    """Return whether a znode lacks a permission that somebody has lost on its parent."""
    own, old, new = map(interim_acls.perms_by_identity, (acl, old_parent, new_parent))
    return any(perms & ~new[identity] & ~own[identity] for identity, perms in old.items())


def _stays_different(acl: tuple[Acl, ...], parent_acl: tuple[Acl, ...]) -> bool:
    """Return whether a znode has a mark, or still gives less than its parent. A revoke marks it before that ends."""
    has_own_mark = any(acl_marks.is_of_secret(entry) and entry not in parent_acl for entry in acl)
    # The server may have hidden the digests in the parent's ACL.
    return has_own_mark or not interim_acls.is_within(redact(parent_acl), redact(acl))
