"""Decides which znodes a grant reaches. It does no I/O.

A grant reaches a znode if it reaches its parent, and the two have the same ACL. They also count as the same if only the
child has got an entry that is being granted, by this grant or by another unfinished one.
"""

from collections.abc import Collection
from typing import Final

from zkstore.control.access import rules
from zkstore.control.access.rules import Rights, Roles, Step, rights_in
from zkstore.model import acl_marks
from zkstore.model.acl import Acl, Identity
from zkstore.model.text_paths import parent_of

_OTHER_ACL: Final = "it has another ACL"
_CHANGED_SINCE: Final = "somebody has changed its ACL again since"


class Grant:
    """One run of a grant. `step` must see each znode for the first time after its parent.

    Attributes:
        planned: the top znode, and those that `step` has found to need the entry.
        done: the znodes that have got the entry. They do not get it twice, since somebody may have revoked it.
    """

    def __init__(
        self, top: str, top_acl: tuple[Acl, ...], entry: Acl, caller: Collection[Identity], unfinished: Collection[Acl]
    ) -> None:
        """`unfinished` has the marks of the unfinished grants above `top`."""
        self.top = top
        self.entry = entry
        self.planned = {top}
        self.done = set[str]()
        self._caller = caller
        self._who = Identity(entry.scheme, entry.id)
        self._old_perms = rights_in(top_acl).get(self._who)
        self._unfinished = {*unfinished, *filter(acl_marks.is_of_grant, top_acl)}
        # Each reached znode's ACL, at the first look and at the last one. A new child may have inherited either.
        self._first_acls = {top: top_acl}
        self._last_acls = {top: top_acl}

    def step(self, path: str, acl: tuple[Acl, ...], roles: Roles) -> Step:
        """Return what to do with a znode."""
        if path == self.top:
            self._unfinished.update(filter(acl_marks.is_of_grant, acl))
        new = rules.granted(acl, self.entry)
        is_granted = rights_in(new) == rights_in(acl)

        if path in self.done:
            if not (is_granted and self._is_still_open(path, acl)):
                return Step(skipped=_CHANGED_SINCE)
        elif path in self.planned:
            if not self._is_still_open(path, acl):
                return Step(skipped=_OTHER_ACL, problem=rules.CHANGED_MEANWHILE)
        elif not self._is_like_parent(path, acl):
            return Step(skipped=_OTHER_ACL)
        elif not is_granted:
            self.planned.add(path)

        self._first_acls.setdefault(path, acl)
        self._last_acls[path] = acl
        return rules.step_to(new, acl, self._caller, roles)

    def mark_unfinished(self, path: str, acl: tuple[Acl, ...], roles: Roles) -> Step:
        """Return the step that gives the top znode the mark of this grant. Its own `step` removes that."""
        return rules.step_to(rules.with_entry(acl, acl_marks.of_grant(self.entry)), acl, self._caller, roles)

    def _is_still_open(self, path: str, acl: tuple[Acl, ...]) -> bool:
        """Another manager's grant only adds rights, so both can succeed. Any other change may have closed the znode."""
        first = self._first_acls[path]
        if acl == first:
            return True
        if not set(filter(acl_marks.is_of_secret, acl)).issubset(first):
            return False
        rights = rights_in(acl)
        return any(_covers(rights, rights_in(each)) for each in (first, rules.granted(first, self.entry)))

    def _is_like_parent(self, path: str, acl: tuple[Acl, ...]) -> bool:
        parent = parent_of(path)
        for parent_acl in (self._first_acls[parent], self._last_acls[parent]):
            if acl == parent_acl:
                return True
            own, parents = rights_in(acl), rights_in(parent_acl)
            differing = {identity for identity, _ in own.items() ^ parents.items()}
            if all(self._may_differ(identity, own.get(identity), parent) for identity in differing):
                return True
        return False

    def _may_differ(self, identity: Identity, perms: int | None, parent: str) -> bool:
        """`perms` are the child's, or None if it has no such entry."""
        if Acl(0, *identity) in self._unfinished or acl_marks.is_of_grant_to(Acl(0, *identity), self._who):
            return True
        if identity == self._who and perms == self._old_perms:
            return parent in self.planned  # If its parent had the entry before, it was left out on purpose.
        if perms is None:
            return False
        entry = Acl(perms, *identity)
        return entry == self.entry or acl_marks.of_grant(entry) in self._unfinished


def _covers(rights: Rights, others: Rights) -> bool:
    return all(rights.get(identity, 0) & perms == perms for identity, perms in others.items())
