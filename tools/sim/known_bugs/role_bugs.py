"""Mutants that let a login use a role after it has left."""

from dataclasses import replace
from random import Random

from tools.harness.plans.case import Case
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.model.acl import Acl, Identity
from zkstore.model.roles import RoleIndex
from zkstore.replica.outstanding import Outstanding


def with_team(case: Case, _: Random) -> Case:
    """Add a team to a case."""
    return replace(case, has_team=True)


@mutant(
    "the leader takes a role's members from its committed tree",
    origin="zkstore",
    violates={"leavers"},
    seeds_max=20,
    is_bare=False,
    bias=with_team,
)
def committed_members(patches: Patches) -> None:
    """The leader overlooks a removal that it has proposed and not yet applied. It orders the leaver's write after that
    removal.
    """

    def is_member(self: Outstanding, name: str, identities: tuple[Identity, ...]) -> bool:
        """Ask the tree."""
        return self._tree.roles.is_member(name, identities)

    patches.set(Outstanding, "is_member", is_member)


@mutant(
    "a server keeps a leaver among a role's members",
    origin="zkstore",
    violates={"leavers"},
    seeds_max=20,
    is_bare=False,
    bias=with_team,
)
def readers_stay(patches: Patches) -> None:
    """Reads and events use the roles that a login has ever had, as they would if a connection stored its roles. The
    leader still refuses the leaver's writes.
    """
    ever: set[Identity] = set()

    def note(self: RoleIndex, path: bytes, acl: tuple[Acl, ...]) -> None:
        """Remember all members."""
        original(self, path, acl)
        ever.update(self._names_by_login)

    original = patches.set(RoleIndex, "note", note)
    patches.set(RoleIndex, "is_member", lambda self, name, identities: not ever.isdisjoint(identities))


ROLE_MUTANTS = (committed_members, readers_stay)
