"""The roles that an ACL may name, and their members. Both are today's, also beside a past ACL."""

from collections.abc import Iterable
from typing import Any

from zkstore.model import roles
from zkstore.model.acl import ADMIN, READ, Identity
from zkstore.model.identity_names import identity_text
from zkstore.model.record import acl_of
from zkstore.web.reading import UserView


def names(reader: UserView) -> list[str]:
    """Return the names of all roles, sorted. Everybody may list them."""
    parent = reader.trees.current_record(roles.ROLES)
    if parent is None or acl_of(parent) != roles.ROLES_ACL:
        return []
    found = (roles.name_at(roles.PREFIX + name) for name in reader.trees.current().names(roles.ROLES))
    return [name for name in found if name is not None]


def value(reader: UserView, wanted: Iterable[str]) -> dict[str, Any]:
    """Return the names of all roles, and who is in each wanted role that the reader is a member or a manager of."""
    existing = names(reader)
    visible = {}
    for name in set(wanted).intersection(existing):
        record = reader.trees.current_record(roles.path_of(name))
        if record is None:
            continue
        acl = acl_of(record)
        if reader.access.has_permission(READ | ADMIN, acl):
            visible[name] = {"members": _texts(roles.members_of(acl)), "managers": _texts(roles.managers_of(acl))}
    return {"names": existing, "roles": visible}


def _texts(identities: Iterable[Identity]) -> list[str]:
    return sorted(set(map(identity_text, identities)))
