"""Marks are the entries that `zkstore access` adds to ACLs for its own use. They grant nothing.

A *secret's mark* keeps a znode's ACL different from its parent's, so that grants from above skip it. An *unfinished
grant's mark* stands on the top znode of that grant, and tells which entry some of the znodes below have got already.

A mark is an address in 0.0.0.0/8, because no client comes from there, and every server accepts an `ip` entry.
"""

from ipaddress import IPv4Address
from typing import Final
from zlib import crc32

from zkstore.model.acl import ALL, Acl
from zkstore.model.identity_names import identity_text

_UNFINISHED: Final = 1 << 23  # The bits below it tell the marks of one kind apart.


def of_secret(path: str, czxid: int) -> Acl:
    """Return a znode's own mark. A repeat of an interrupted command finds the same one."""
    checksum = crc32(f"{czxid} {path}".encode())  # One txn can create a znode and its parent.
    return _mark(checksum % _UNFINISHED)


def of_grant(entry: Acl) -> Acl:
    """Return the mark of an unfinished grant of this entry."""
    checksum = crc32(identity_text((entry.scheme, entry.id)).encode())
    return _mark(_UNFINISHED | checksum % _UNFINISHED & ~ALL | entry.perms & ALL)


def is_of_secret(entry: Acl) -> bool:
    number = _number_of(entry)
    return number is not None and number < _UNFINISHED


def is_of_grant(entry: Acl) -> bool:
    number = _number_of(entry)
    return number is not None and number >= _UNFINISHED


def is_of_grant_to(entry: Acl, who: tuple[str, str]) -> bool:
    """Return whether an entry marks an unfinished grant of any permissions to WHO."""
    number = _number_of(entry)
    return number is not None and entry == of_grant(Acl(number & ALL, *who))


def only_adds_marks(acl: tuple[Acl, ...], other: tuple[Acl, ...]) -> bool:
    """Return whether `acl` is `other` with one or more marks of secrets added."""
    return set(acl) > set(other) and all(map(is_of_secret, set(acl).difference(other)))


def _mark(number: int) -> Acl:
    return Acl(0, "ip", str(IPv4Address(number)))


def _number_of(entry: Acl) -> int | None:
    if entry.perms or entry.scheme != "ip" or not entry.id.startswith("0."):
        return None
    try:
        return int(IPv4Address(entry.id))
    except ValueError:
        return None
