"""Keeps a protected znode out of the reach of later grants from above.

A znode is protected if it gives WHO less than its parent does, and a grant skips it because its ACL differs. If the
parent loses WHO's letters, that difference would go. So the znode first gets a mark: an entry that grants nothing.

Each protected znode has a mark of its own, so that a secret still differs from a marked folder around it.
"""

from collections.abc import Collection, Mapping
from functools import cache

from zkstore.control.access.rules import ANYBODY, perms_of, rights_in, without
from zkstore.model import acl_marks
from zkstore.model.acl import ADMIN, Acl, Identity
from zkstore.model.text_paths import parent_of


def needed(
    who: Identity,
    losses: Mapping[str, int],
    acls: Mapping[str, tuple[Acl, ...]],
    czxids: Mapping[str, int],
    unfinished_above: Collection[Acl],
) -> dict[str, Acl]:
    """Return the mark for each znode that needs one, if WHO loses the permissions `losses` on these paths.

    The znodes below a protected one that have its ACL get its mark too, so that a grant on it still reaches them.
    While a grant to WHO is unfinished further up, the top znode is protected too, or that grant would reach it.
    """
    is_protected = cache(_is_protected)
    distinct = set(acls.values())
    above = {entry for entry in unfinished_above if acl_marks.is_of_grant_to(entry, who)}
    unfinished = above | {entry for acl in distinct for entry in acl if acl_marks.is_of_grant_to(entry, who)}
    # These differ from their parents only because a grant has not got that far.
    ahead = {acl for acl in distinct if acl_marks.of_grant(Acl(perms_of(who, acl), *who)) in unfinished}
    marks: dict[str, Acl] = {}
    for path in sorted(acls):
        parent = parent_of(path)
        if path == "/" or parent not in acls:
            if above:
                marks[path] = acl_marks.of_secret(path, czxids[path])
        elif acls[path] not in ahead and is_protected(who, losses.get(parent, 0), acls[path], acls[parent]):
            marks[path] = acl_marks.of_secret(path, czxids[path])
        elif parent in marks and rights_in(acls[path]) == rights_in(acls[parent]):
            marks[path] = marks[parent]
    return marks


def _is_protected(who: Identity, lost: int, acl: tuple[Acl, ...], parent_acl: tuple[Acl, ...]) -> bool:
    others, parents_others = without(acl, who), without(parent_acl, who)
    public = perms_of(ANYBODY, others)
    if not lost & ~(perms_of(who, acl) | public):
        return False
    if perms_of(ANYBODY, parents_others) & ~public:  # It is marked when the parent loses these public rights.
        return False
    # A znode that lacks an admin of its parent, such as another team's or a host's report, still differs by that.
    return _admins(others) >= _admins(parents_others)


def _admins(acl: tuple[Acl, ...]) -> set[Identity]:
    return {identity for identity, perms in rights_in(acl).items() if perms & ADMIN}
