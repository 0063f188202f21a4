"""Formats ACLs, for the shell and for the commands that read files."""

from __future__ import annotations

from zkstore.model.acl import Acl
from zkstore.model.escaping import escape_line


def acl_text(acl: tuple[Acl, ...]) -> str:
    """Format an ACL on one line."""
    return escape_line(", ".join(f"{entry.scheme}:{entry.id}:{perm_letters(entry.perms)}" for entry in acl))


def acl_value(acl: tuple[Acl, ...]) -> list[dict[str, str]]:
    """Convert an ACL to a JSON value."""
    return [{"scheme": entry.scheme, "id": entry.id, "perms": perm_letters(entry.perms)} for entry in acl]


def perm_letters(perms: int) -> str:
    """Format permissions as letters, in zkCli.sh's order."""
    return "".join(letter for letter, bit in zip("cdrwa", (4, 8, 1, 2, 16), strict=True) if perms & bit)
