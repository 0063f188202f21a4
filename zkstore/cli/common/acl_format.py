"""Formats ACLs, for the shell and for the commands that read files."""

from collections.abc import Iterable

from zkstore.model.acl import Acl, perm_letters
from zkstore.model.escaping import escape_line
from zkstore.model.identity_names import shown_id


def shown_acl(acl: Iterable[tuple[int, str, str]]) -> tuple[Acl, ...]:
    """Return an ACL without bare passwords. It is for people to read, and must not be stored.

    A digest credential without a colon puts the bare password into the id, in place of the user's name.
    """
    return tuple(Acl(perms, scheme, shown_id(scheme, acl_id)) for perms, scheme, acl_id in acl)


def acl_text(acl: tuple[Acl, ...]) -> str:
    """Format an ACL on one line."""
    return escape_line(", ".join(f"{entry.scheme}:{entry.id}:{perm_letters(entry.perms)}" for entry in shown_acl(acl)))


def acl_value(acl: tuple[Acl, ...]) -> list[dict[str, str]]:
    """Convert an ACL to a JSON value, without bare passwords."""
    return exact_acl_value(shown_acl(acl))


def exact_acl_value(acl: tuple[Acl, ...]) -> list[dict[str, str]]:
    """Convert an ACL to a JSON value from which a script can set it again."""
    return [{"scheme": entry.scheme, "id": entry.id, "perms": perm_letters(entry.perms)} for entry in acl]
