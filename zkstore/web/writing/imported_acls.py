"""Chooses the ACLs of imported znodes.

An existing znode keeps its ACL, and a new one gets the ACL in the file. It gets its parent's instead if the file gives
it none, or if both it and its parent are open in the file, as in an open /staging for a protected /prod.

If the user asks for the file's ACLs, they apply exactly, to existing znodes too.

`own_acl` returns a znode's ACL without the temporary entry that an unfinished write of many znodes may have added.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from zkstore import errors
from zkstore.model import acl as acls
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.paths import ROOT, parent_of
from zkstore.restoring import planner, scheduling
from zkstore.restoring.planner import Plan, own_acl
from zkstore.web.writing.actions import Writer

_ALL_BUT_ADMIN: Final = acls.ALL & ~acls.ADMIN


class ImportedFile(NamedTuple):
    """A file's znodes under their new paths, parents first.

    Attributes:
        without_acl: the znodes whose lines have no `acl`.
        is_relocated: whether the new paths differ from those in the file.
        ephemerals: how many ephemerals were left out.
    """

    records: dict[bytes, bytes]
    without_acl: Collection[bytes]
    is_relocated: bool
    ephemerals: int


class AclChoice:
    """The ACLs of one import. `existing` has the target znodes that already exist, read with the user's rights."""

    def __init__(self, writer: Writer, file: ImportedFile, existing: Mapping[bytes, bytes], *, file_acls: bool) -> None:
        self._writer = writer
        self._file = file
        self._existing = existing
        self._takes_file_acls = file_acls
        self._passed_down: dict[bytes, tuple[Acl, ...]] = {}  # All children of a parent share one ACL object.
        self._hidden: set[bytes] = set()  # the new znodes that inherit digests which the user may not see
        self.by_path: dict[bytes, tuple[Acl, ...]] = {}
        for path, record in file.records.items():
            choose = self._for_existing if path in existing else self._for_new
            self.by_path[path] = choose(path, own_acl(record))

    def _for_existing(self, path: bytes, in_file: tuple[Acl, ...]) -> tuple[Acl, ...]:
        current = own_acl(self._existing[path])
        if not self._takes_file_acls or path in self._file.without_acl or current == in_file:
            return current
        if self._writer.may(acls.ADMIN, current):
            return self._from_file(path, in_file)
        # Without the admin permission, the user has read the ACL without its digests. If nothing else differs from the
        # file's ACL, there may be nothing to change.
        if acls.may_be_redacted(current, in_file):
            return current
        raise errors.NoAuthError(path)

    def _for_new(self, path: bytes, in_file: tuple[Acl, ...]) -> tuple[Acl, ...]:
        if not self._follows_parent(path, in_file):
            return self._from_file(path, in_file)
        if (parent := parent_of(path)) not in self._passed_down:
            self._passed_down[parent] = self._acl_below(parent)
        acl = self._passed_down[parent]
        if not self._writer.may(acls.READ, acl):
            raise _hidden_acl_error(path)
        # The ACL has digests, and only the admin permission would let the user see them.
        if acl != acls.redact(acl) and not self._writer.may(acls.ADMIN, acl):
            self._hidden.add(path)
        return acl

    def _from_file(self, path: bytes, acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
        planner.check_acl(path.decode(), acl)
        return self._writer.as_stored(path, acl)

    def _follows_parent(self, path: bytes, in_file: tuple[Acl, ...]) -> bool:
        """Return whether a new znode gets its parent's ACL, instead of the one in the file."""
        if path in self._file.without_acl:
            return True
        parent = parent_of(path)
        # The ACL of the root names the administrators, not the programs that use the tree, so the user must choose.
        if self._takes_file_acls or in_file != OPEN_ACL or parent == ROOT:
            return False
        parent_in_file = self._file.records.get(parent)
        # The file's top znode has no parent in the file. It follows its parent only if it is imported to a new path.
        return self._file.is_relocated if parent_in_file is None else own_acl(parent_in_file) == OPEN_ACL

    def _acl_below(self, parent: bytes) -> tuple[Acl, ...]:
        """Return the ACL that a parent passes down to its new children."""
        acl = self.by_path.get(parent)
        if acl is None or (parent in self._existing and acl == own_acl(self._existing[parent])):
            stored = self._writer.tree.get(parent)  # What the user has read may lack the digests.
            if stored is None:
                raise errors.NoNodeError(parent)
            acl = own_acl(stored)
        if not self._writer.inherits_acl:
            return acl or OPEN_ACL
        return acls.inherited(acl, self._writer.access.identities, self._writer.access.any_sasl_user)

    def check_digests_stay_hidden(self, plan: Plan) -> None:
        """Raise NoAuthError if a temporary ACL entry could let the user read the digests in a parent's ACL.

        While `restoring.executor` writes, it may add an ACL entry for the user. It does so on a znode where the
        user lacks a permission, and on a new parent that it closes for a while. That entry could also reveal the
        digests that the znode has inherited.
        """
        if not self._hidden:
            return
        schedule = scheduling.of(plan, self._writer.bytes_max, self._writer.answers.allowance.advance_max)
        closed = {*schedule.closed_queues, *(path for path, goal in schedule.goals.items() if goal.is_new_queue)}
        for path in self._hidden:
            if path.decode() in closed or not self._writer.may(_ALL_BUT_ADMIN, self.by_path[path]):
                raise _hidden_acl_error(path)


def _hidden_acl_error(path: bytes) -> errors.NoAuthError:
    error = errors.NoAuthError(path)
    error.add_note(
        "it would get the ACL of its parent, which is hidden from you, so nothing was written. Import as a user with"
        " the read and admin permissions there, or give the znode an ACL of its own in the file"
    )
    return error
