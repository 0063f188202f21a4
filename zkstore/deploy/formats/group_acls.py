"""The ACLs that a push gives a group and its `trials`: those who read the path may report, and its writers may offer.

They name only whom the path's ACL names. So a member of a role gets no entry that outlasts its membership.
"""

from zkstore.model.acl import CREATE, DELETE, READ, WRITE, Acl, is_hidden
from zkstore.model.public import public_perms


def is_closed(of_path: tuple[Acl, ...]) -> bool:
    """Return whether strangers are kept from writing a path. Otherwise a closed group would protect nothing."""
    return not public_perms(of_path) & WRITE


def admits_strangers(of_group: tuple[Acl, ...]) -> bool:
    """Return whether everybody could report in a group with this ACL."""
    return bool(public_perms(of_group) & CREATE)


def of_trials(of_path: tuple[Acl, ...], of_existing_group: tuple[Acl, ...] = ()) -> tuple[Acl, ...]:
    """Return the ACL of `trials`. A group that exists may serve other paths, so its readers and writers count too.

    The right `a` shows the others' digests, so nobody gets it who does not have it already.
    """
    visible = (entry for entry in of_existing_group if not is_hidden(entry))
    return tuple(dict.fromkeys(_in_trials(entry) for entry in (*of_path, *visible) if entry.perms & (READ | WRITE)))


def of_group(of_path: tuple[Acl, ...]) -> tuple[Acl, ...]:
    """Return the ACL of a new group. Even if everybody may read the path, strangers may not report."""
    return tuple(
        entry if public_perms([entry]) else entry._replace(perms=entry.perms | CREATE) for entry in of_trials(of_path)
    )


def _in_trials(entry: Acl) -> Acl:
    if entry.perms & WRITE:
        return entry._replace(perms=entry.perms | READ | CREATE | DELETE)
    return entry._replace(perms=READ)
