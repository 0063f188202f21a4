"""Compares ACLs, and builds those that a znode has only while a plan is being executed.

A plan is the list of writes for a restore or an undo, and a run is one execution of it. Servers store permission bits
that they do not know. An interim ACL is marked with such bits, so that a later run can recognise it, and finish what an
interrupted run has left.
"""

from collections import defaultdict
from functools import lru_cache
from typing import Final

from zkstore.model.acl import ALL, CREATE, OPEN_ACL, Acl, Identity

ANYONE: Final = Identity("world", "anyone")

_TEMPORARY: Final = 0x100  # marks an entry that is removed at the end
_WITHHELD_CREATE: Final = 0x200  # stands in for the CREATE bit, which the entry gets back at the end

OPENING_PERMS: Final = ALL | _TEMPORARY
WRITER_ENTRY: Final = Acl(OPENING_PERMS, "auth", "")
"""The temporary entry that lets the executor's logins write."""
NOBODY_ENTRY: Final = Acl(_TEMPORARY, *ANYONE)
"""A temporary entry that grants nothing. Servers refuse an ACL without entries."""


def without_create(acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return `acl` with every permission to create children withheld."""
    return tuple(
        entry._replace(perms=entry.perms & ALL & ~CREATE | _WITHHELD_CREATE) if entry.perms & CREATE else entry
        for entry in acl
    )


def withholds_create(acl: tuple[Acl, ...]) -> bool:
    """Return whether `acl` comes from `without_create`."""
    return any(map(_is_withheld, acl))


def lets_others_create(acl: tuple[Acl, ...]) -> bool:
    """Return whether `acl` lets a client other than the executor create children."""
    return any(entry.perms & CREATE and entry.perms != OPENING_PERMS for entry in acl or OPEN_ACL)


def _is_withheld(entry: Acl) -> bool:
    return entry.perms & ~ALL == _WITHHELD_CREATE


@lru_cache(maxsize=16)  # The cache lets a plan's steps with equal ACLs share one tuple.
def lasting(acl: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return `acl` without temporary entries, and with any withheld CREATE permission restored."""
    entries = tuple(
        entry._replace(perms=entry.perms & ALL | CREATE) if _is_withheld(entry) else entry
        for entry in acl
        if entry.perms not in (OPENING_PERMS, _TEMPORARY)
    )
    if entries == acl:
        return OPEN_ACL if acl == OPEN_ACL else acl  # Share an existing tuple instead of keeping an equal copy.
    return entries or (NOBODY_ENTRY,)  # A permission check treats an ACL without entries as open.


def perms_by_identity(acl: tuple[Acl, ...]) -> defaultdict[Identity, int]:
    """Return what `acl` grants to each identity, including what it grants to anyone."""
    granted: defaultdict[Identity, int] = defaultdict(int)
    for entry in acl or OPEN_ACL:
        granted[Identity(entry.scheme, entry.id)] |= entry.perms & ALL
    for_anyone = granted.get(ANYONE, 0)
    return defaultdict(lambda: for_anyone, {identity: perms | for_anyone for identity, perms in granted.items()})


def is_within(acl: tuple[Acl, ...], other: tuple[Acl, ...]) -> bool:
    """Return whether `other` grants everything that `acl` grants."""
    by_other = perms_by_identity(other)
    return all(perms & by_other[identity] == perms for identity, perms in perms_by_identity(acl).items())


def common(old: tuple[Acl, ...], new: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return an ACL that grants only what both grant. Under it, a znode may hold either its old or its new value."""
    if is_within(new, old):
        return new
    if is_within(old, new):
        return old
    by_old, by_new = perms_by_identity(old), perms_by_identity(new)
    entries = [Acl(by_old[identity] & by_new[identity], *identity) for identity in {**by_old, **by_new}]
    return tuple(entry for entry in entries if entry.perms) or (NOBODY_ENTRY,)
