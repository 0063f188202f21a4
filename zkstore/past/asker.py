"""Who may see what of the past: the one rule, for every way in.

    a value          needs READ by the znode's ACL of then and of today, so closing a znode closes its past, too
    a digest         in an ACL needs ADMIN, then and today
    a name           belongs to the parent: it needs READ, then and today, up to the znode that the caller named
    what is gone     or was made anew since is for super alone, because no ACL of today could let anybody else in

A mirror that resumes is the one exception to the last line. Its ticket shows that it was there, so it gets what it
would have got if it had stayed, also of znodes that are gone. What is closed today is still closed to it. A ticket that
could have been worked out from a slice shows nothing, and is no exception (`wire.mirror`).

A refusal does not reveal that a znode was there once, and names no path but the one that the caller named. With
skipACL, no ACL of then or of today is checked, but what is gone stays gone.

`then` and `today` are a znode's records (`model.record`), or None where there is no such znode.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import NamedTuple

from zkstore.errors import NoAuthError, NoNodeError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.paths import ROOT, parent_of
from zkstore.model.record import acl_of, czxid_of, stat_of
from zkstore.past.tree_at import RecordOf, TreeAt


class Sight(Enum):
    """What a caller gets to see of a past znode."""

    SHOWN = 0
    CLOSED = 1
    ABSENT = 2


class HistoryAsker(NamedTuple):
    """A caller that asks about the past. `skips_acls` and `any_sasl_user` are the server's settings (`model.acl`)."""

    identities: tuple[Identity, ...]
    skips_acls: bool = False
    any_sasl_user: str | None = None

    @property
    def is_super(self) -> bool:
        """Whether everything is shown: what is gone, sessions' passwords, the log as it is."""
        return acls.has_super(self.identities)

    def may(self, permission: int, *acls_: tuple[Acl, ...]) -> bool:
        """Whether each of these ACLs gives the permission."""
        return self.skips_acls or all(
            acls.allows(acl, permission, self.identities, self.any_sasl_user) for acl in acls_
        )

    def demand_open(self, path: bytes, today: bytes | None) -> None:
        """Raises NoAuthError where the znode is there today and closed."""
        if today is not None and not self.may(acls.READ, acl_of(today)):
            raise NoAuthError(path)

    # --- values -------------------------------------------------------------------------------------

    def sight(self, zxid: int, then: bytes | None, today: bytes | None) -> Sight:
        """What the caller sees, as of `zxid`, of a znode that it names."""
        if self.is_super:
            return Sight.ABSENT if then is None else Sight.SHOWN
        if today is None:
            return Sight.ABSENT
        if not self.may(acls.READ, acl_of(today)):
            return Sight.CLOSED  # also for a younger znode, so that the answer reveals nothing of an earlier one
        if then is None or not lives_since(zxid, today):
            return Sight.ABSENT
        return Sight.SHOWN if self.may(acls.READ, acl_of(then)) else Sight.CLOSED

    def shown(self, path: bytes, zxid: int, then: bytes | None, today: bytes | None) -> bytes:
        """`then`, if `sight` allows it. Raises NoAuthError or NoNodeError."""
        sight = self.sight(zxid, then, today)
        if sight is Sight.CLOSED:
            raise NoAuthError(path)
        if sight is Sight.ABSENT or then is None:
            raise NoNodeError(path)
        return then

    def record(self, tree: TreeAt, path: bytes, today_of: RecordOf) -> bytes:
        """As `shown`, out of a tree that may also be today's."""
        record = tree.get(path)
        if not tree.is_now:
            return self.shown(path, tree.zxid, record, today_of(path))
        if record is None:
            raise NoNodeError(path)
        self.demand_open(path, record)
        return record

    def sees_version(self, czxid: int, today: bytes | None, *acls_then: tuple[Acl, ...]) -> bool:
        """As `sight`, where only the czxid and the ACLs of then are known."""
        if self.is_super:
            return True
        return today is not None and czxid_of(today) == czxid and self.may(acls.READ, acl_of(today), *acls_then)

    def sees_change(self, before: bytes | None, after: bytes | None, today: bytes | None) -> bool:
        """Whether the caller sees each side of a change that has a znode."""
        sides = (record for record in (before, after) if record is not None)
        return self.is_super or all(self.sees_version(czxid_of(side), today, acl_of(side)) for side in sides)

    def resumes(self, path: bytes, top: bytes, today_of: RecordOf) -> bool:
        """Whether a mirror of `top` gets a value that it has missed, given that the ACLs of then allowed it."""
        while (today := today_of(path)) is None or self.may(acls.READ, acl_of(today)):
            if path in (top, ROOT):
                return True
            path = parent_of(path)
        return False

    # --- digests ------------------------------------------------------------------------------------

    def acl(self, then: bytes, today: bytes | None) -> tuple[Acl, ...]:
        """The ACL of a znode that is shown, with its digests redacted unless the caller may see them."""
        acl = acl_of(then)
        return acl if self._administers(acl, today) else acls.redact(acl)

    def may_copy(self, zxid: int, then: bytes, today: bytes | None) -> bool:
        """Whether the caller may have all of a znode, with the digests in its ACL."""
        if self.sight(zxid, then, today) is not Sight.SHOWN:
            return False
        acl = acl_of(then)
        return not any(entry.scheme == "digest" for entry in acl) or self._administers(acl, today)

    def _administers(self, acl_then: tuple[Acl, ...], today: bytes | None) -> bool:
        return self.is_super or (today is not None and self.may(acls.ADMIN, acl_then, acl_of(today)))

    # --- names --------------------------------------------------------------------------------------

    def names_child(self, zxid: int, today: bytes | None) -> bool:
        """Whether a child that was there as of `zxid` is listed, given that its parent is shown."""
        return self.is_super or lives_since(zxid, today)

    def finds(
        self, tree: TreeAt, path: bytes, today_of: RecordOf, open_parents: dict[bytes, bool], top: bytes = ROOT
    ) -> bool:
        """Whether listing children from `top` down leads to a name. `open_parents` is a cache for this tree and top."""
        passed: list[bytes] = []  # each of these parents is open if the rest of the way up is
        is_found = True
        while is_found and path not in (top, ROOT):
            if not tree.is_now and not self.names_child(tree.zxid, today_of(path)):
                is_found = False
                break
            path = parent_of(path)
            if path in open_parents:
                is_found = open_parents[path]
                break
            passed.append(path)
            try:
                self.record(tree, path, today_of)
            except (NoNodeError, NoAuthError):
                is_found = False
        open_parents.update(dict.fromkeys(passed, is_found))
        return is_found

    def hears(
        self,
        zxid: int,
        path: bytes,
        top: bytes,
        today_of: RecordOf,
        acl_then: Callable[[bytes], tuple[Acl, ...] | None],
    ) -> bool:
        """Whether the caller learns that the txn `zxid` touched a znode at or below `top`.

        `acl_then` gives an ACL as of that txn, or None if it is still the same. It may be slow, so it is asked last.
        """
        if self.is_super:
            return True
        today = today_of(path)
        if not lives_since(zxid, today):
            return False
        while today is not None and self.may(acls.READ, acl_of(today)):
            then = acl_then(path) if stat_of(today).aversion else None
            if then is not None and not self.may(acls.READ, then):
                return False
            if path in (top, ROOT):
                return True
            path = parent_of(path)
            today = today_of(path)
        return False


def lives_since(zxid: int, today: bytes | None) -> bool:
    """Whether today's znode was already there as of `zxid`, and not deleted or made anew since."""
    return today is not None and czxid_of(today) <= zxid
