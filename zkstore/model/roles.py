"""Roles: named sets of logins. The ACL entry `role:NAME:perms` admits the members of the role NAME.

A role is the ACL of the znode /zookeeper/roles/NAME. The logins with READ are its members, and those with ADMIN
manage them. So members are validated, versioned, ordered by the leader, audited and redacted like any ACL. Roles are
flat: a role may manage another role, but is never a member.

Invariants:

- Roles count only while /zookeeper/roles has `ROLES_ACL`. Only super can store that ACL, and only by a create. So roles
  that somebody else has planted there never count.
- Roles are looked up at each check, in the state that the check is about. They are never stored with a connection, or
  sent to another server. Otherwise a follower that lags would let a removed member write.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final, Protocol, final

from zkstore.errors import BadArgumentsError, InvalidAclError
from zkstore.model.acl import (
    ADMIN,
    ALL,
    OPEN_ACL,
    READ,
    ROLE,
    SUPER,
    USER_SCHEMES,
    Acl,
    Identity,
    is_role_name,
    role_entries,
)
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, SetAclTxn, Txn, parts_of
from zkstore.native import compiled, i64, use_compiled

ROLES: Final = b"/zookeeper/roles"
PREFIX: Final = ROLES + b"/"
ROLES_ACL: Final = (Acl(ALL, SUPER.scheme, SUPER.id), Acl(READ, "world", "anyone"))

NAME_RULE: Final = "1 to 64 of a-z, 0-9, '.', '_' and '-', beginning with a letter or a digit"
"""What `acl.is_role_name` accepts, for messages."""


class Memberships(Protocol):
    """The roles in some state: a tree's, or the leader's after its outstanding txns."""

    def is_member(self, name: str, identities: tuple[Identity, ...]) -> bool:
        """Return whether one of the identities is a member of this role."""


@compiled
def path_of(name: str) -> bytes:
    """Return the path of a role's znode."""
    return PREFIX + name.encode()


def name_at(path: bytes) -> str | None:
    """Return the name of the role that a znode at this path would be, or None."""
    if not path.startswith(PREFIX):
        return None
    name = path.removeprefix(PREFIX).decode("utf-8", "replace")
    return name if is_role_name(name) else None


def is_at_or_below_roles(path: bytes) -> bool:
    """Return whether the path is /zookeeper/roles or below it."""
    return path == ROLES or path.startswith(PREFIX)


def named_in(acl: Iterable[Acl]) -> frozenset[str]:
    """Return the roles that an ACL names."""
    return frozenset(name for _, scheme, name in acl if scheme == ROLE)


@compiled
def names_any(acl: tuple[Acl, ...]) -> bool:
    """Return whether an ACL names a role."""
    return ROLE in [entry.scheme for entry in role_entries(acl)]


def members_of(acl: Iterable[Acl]) -> frozenset[Identity]:
    """Return the members of a role with this ACL. Other entries are ignored, since an older leader accepts them."""
    return frozenset(Identity(scheme, name) for perms, scheme, name in acl if perms & READ and scheme in USER_SCHEMES)


def managers_of(acl: Iterable[Acl]) -> frozenset[Identity]:
    """Return the logins and roles that manage a role with this ACL. Super always does, and is not listed."""
    return frozenset(
        Identity(scheme, name) for perms, scheme, name in acl if perms & ADMIN and scheme in (*USER_SCHEMES, ROLE)
    )


def without_public(acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return what counts of a role's ACL. An older leader accepts `world` and `ip` there, but they manage nothing."""
    return (Acl(ALL, SUPER.scheme, SUPER.id), *(entry for entry in acl if entry.scheme in (*USER_SCHEMES, ROLE)))


def invalid_reason(acl: Iterable[Acl]) -> str:
    """Return why a role cannot have this ACL, or "" if it can."""
    for perms, scheme, _ in acl:
        if scheme == SUPER.scheme:
            continue
        if scheme not in (*USER_SCHEMES, ROLE):
            return "only digest, sasl and x509 logins can be members of a role"
        if perms & ~(READ | ADMIN):
            return "a role's ACL has only the letters r, for a member, and a, for a manager"
        if scheme == ROLE and perms & READ:
            return "a role can manage another role, but cannot be its member"
    return ""


def acls_set_by(txn: Txn) -> list[tuple[bytes, tuple[Acl, ...]]]:
    """Return the ACLs that a txn gives to /zookeeper/roles and the znodes below it. A deletion gives the open ACL."""
    found: list[tuple[bytes, tuple[Acl, ...]]] = []
    for part in parts_of(txn):
        if isinstance(part, CreateTxn | SetAclTxn) and is_at_or_below_roles(part.path):
            found.append((part.path, tuple(map(Acl._make, part.acl or OPEN_ACL))))
        elif isinstance(part, DeleteTxn) and is_at_or_below_roles(part.path):
            found.append((part.path, OPEN_ACL))
        elif isinstance(part, CloseSessionTxn):  # An older leader accepts an ephemeral role.
            found += [(path, OPEN_ACL) for path in part.paths if is_at_or_below_roles(path)]
    return found


# --- the leader's checks of a write ---------------------------------------------------------------


def check_create(path: bytes, acl: tuple[Acl, ...], owner: int, *, has_roles: bool) -> None:
    """Raise InvalidAclError or BadArgumentsError if a new znode would be an invalid role, or parent of roles.

    `owner` is 0 for a persistent znode. `has_roles` says whether /zookeeper/roles has `ROLES_ACL`.
    """
    if path == ROLES and acl == ROLES_ACL and owner:
        raise InvalidAclError(path)
    if has_roles and path.startswith(PREFIX):
        if name_at(path) is None:
            raise BadArgumentsError(path)
        if owner or invalid_reason(acl):
            raise InvalidAclError(path)


def check_set_acl(path: bytes, acl: tuple[Acl, ...], former: tuple[Acl, ...], *, has_roles: bool) -> None:
    """Raise InvalidAclError if a setACL would make a role invalid, adopt planted roles, or end all roles."""
    if path == ROLES and (acl == ROLES_ACL) != (former == ROLES_ACL):
        raise InvalidAclError(path)
    if has_roles and path.startswith(PREFIX) and invalid_reason(acl):
        raise InvalidAclError(path)


def check_named(
    path: bytes, acl: tuple[Acl, ...], known: Iterable[tuple[Acl, ...]], exists: Callable[[str], bool]
) -> None:
    """Raise InvalidAclError if an ACL names a missing role, which is likely a typo, and no `known` ACL names it."""
    missing = {name for name in named_in(role_entries(acl)) if not exists(name)}
    if missing and missing.difference(*[named_in(role_entries(each)) for each in known]):
        raise InvalidAclError(path)


# --- who has a role -------------------------------------------------------------------------------


@compiled
def granted(acl: tuple[Acl, ...], perm: i64) -> list[str]:
    """Return the roles to whose members `acl` grants any bit of `perm`."""
    names: list[str] = []
    entry: Acl
    for entry in role_entries(acl):
        if entry.scheme == ROLE and entry.perms & perm:
            names.append(entry.id)
    return names


def held_in(acl: tuple[Acl, ...], identities: tuple[Identity, ...], state: Memberships) -> tuple[Identity, ...]:
    """Return those roles of the identities that an ACL names."""
    named = sorted(named_in(role_entries(acl)))
    return tuple(Identity(ROLE, name) for name in named if state.is_member(name, identities))


@compiled
@final
class RoleIndex:
    """The roles of one tree, by login. The tree keeps it current.

    Attributes:
        are_in_force: whether /zookeeper/roles has `ROLES_ACL`.
    """

    __slots__ = ("_acls", "_names_by_login", "are_in_force")

    def __init__(self) -> None:
        self.are_in_force: bool = False
        self._acls: dict[str, tuple[Acl, ...]] = {}
        self._names_by_login: dict[Identity, set[str]] = {}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RoleIndex) and (self.are_in_force, self._acls) == (other.are_in_force, other._acls)

    def note(self, path: bytes, acl: tuple[Acl, ...]) -> None:
        """Note the ACL that a znode has now. Pass the open ACL for a deleted znode."""
        if path == ROLES:
            self.are_in_force = acl == ROLES_ACL
        name = name_at(path)
        if name is None:
            return
        before = members_of(self._acls.pop(name, ()))
        after = members_of(acl)
        if acl != OPEN_ACL:
            self._acls[name] = acl
        for login in before - after:
            self._names_by_login[login].remove(name)
            if not self._names_by_login[login]:
                del self._names_by_login[login]
        for login in after - before:
            self._names_by_login.setdefault(login, set()).add(name)

    @compiled
    def is_member(self, name: str, identities: tuple[Identity, ...]) -> bool:
        """Return whether one of the identities is a member of this role."""
        return self.are_in_force and self.lists(name, identities)

    @compiled
    def lists(self, name: str, identities: tuple[Identity, ...]) -> bool:
        """Like `is_member`, whatever the ACL of /zookeeper/roles is."""
        for identity in identities:
            names: set[str] | None = self._names_by_login.get(identity)
            if names is not None and name in names:
                return True
        return False

    def exists(self, name: str) -> bool:
        """Return whether there is such a role."""
        return self.are_in_force and name in self._acls

    def has_any(self, identities: Iterable[Identity]) -> bool:
        """Return whether one of the identities is a member of some role."""
        return self.are_in_force and not self._names_by_login.keys().isdisjoint(identities)

    def of(self, identities: Collection[Identity]) -> tuple[Identity, ...]:
        """Return the roles that these identities have now, sorted by name."""
        if not self.has_any(identities):
            return ()
        names = {name for identity in identities for name in self._names_by_login.get(identity, ())}
        return tuple(Identity(ROLE, name) for name in sorted(names))

    def added_to(self, identities: tuple[Identity, ...]) -> tuple[Identity, ...]:
        """Return these identities and their roles, for `acl.allows`. The result holds only for the tree's zxid."""
        return identities + self.of(identities)

    def affected_by(self, path: bytes, acl: tuple[Acl, ...]) -> Collection[Identity]:
        """Return the logins that may join or leave a role when a znode gets this ACL. See `note`."""
        if path == ROLES:
            return self._names_by_login.keys()
        name = name_at(path)
        if name is None:
            return ()
        return members_of(self._acls.get(name, ())) ^ members_of(acl)


use_compiled(__name__)
