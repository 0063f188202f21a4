"""Keeps an undo or a restore from bringing a team's secret within the reach of later grants. It does no I/O.

A *secret* is a znode that gives somebody less than its parent does. A grant skips it, because the two ACLs differ.
An undo or a restore can take that difference away in two ways:

- A parent gets back an ACL that gives somebody less. The user must choose that; see `narrowed_parents`.
- A deleted secret comes back, and its parent gives somebody less than it did. The secret then gets a mark, as it does
  in a revoke; see `model.acl_marks`.

Both apply only where the parent's ACL names a role.
"""

from collections.abc import Mapping

from zkstore.model import acl_marks, roles
from zkstore.model.acl import Acl, redact
from zkstore.model.paths import parent_of
from zkstore.model.record import czxid_of, data_of, stat_of
from zkstore.restoring import interim_acls, planner, preview
from zkstore.restoring.planner import Plan, own_acl

type Acls = Mapping[bytes, tuple[Acl, ...]]


def narrowed_parents(plan: Plan) -> list[bytes]:
    """Return the znodes of teams that have children, and on which the plan takes a permission from somebody."""
    found = []
    for path, current, wanted in plan.changes:
        if current and wanted and stat_of(current).num_children and planner.is_same_znode(current, wanted):
            present, old = own_acl(current), own_acl(wanted)
            if roles.named_in((*present, *old)) and not interim_acls.is_within(present, old):
                found.append(path)
    return found


def returning(plan: Plan) -> dict[bytes, bytes]:
    """Return the old records of the deleted znodes that come back, also into a znode that somebody has recreated."""
    return {
        path: wanted
        for path, current, wanted in plan.changes
        if wanted and (current is None or _gets_value_of_another_znode(current, wanted))
    }


def _gets_value_of_another_znode(current: bytes, wanted: bytes) -> bool:
    return data_of(current) != data_of(wanted) and not planner.is_same_znode(current, wanted)


def with_marks(plan: Plan, old_records: Mapping[bytes, bytes], old_parents: Acls, live_parents: Acls) -> Plan:
    """Mark the secrets that come back.

    Args:
        old_records: the result of `returning`, before the user's choice has changed any ACL.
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
    has_own_mark = any(acl_marks.is_of_secret(entry) and entry not in parent_acl for entry in acl)
    # The server may have hidden the digests in the parent's ACL.
    return has_own_mark or acl_marks.stays_different(redact(acl), redact(parent_acl))
