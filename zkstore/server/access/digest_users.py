"""Tells the digest users that some ACL names from logins that are made up.

Finding out means reading every ACL, which is too slow for each request. So a thread looks for one znode that names the
user, and later requests check only that znode. A user whom no ACL names any more is thus unknown at once.
"""

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Final

import trio

from zkstore.common.caches import drop_oldest
from zkstore.model.acl import Acl, Identity
from zkstore.model.tree import ACLS_HELD_MAX, Tree

_USERS_MAX: Final = 4096
_IDENTITY_OF: Final = attrgetter("scheme", "id")


class DigestUsers:
    """The digest users that have logged in over HTTP, each with the path of a znode whose ACL names it."""

    def __init__(self, tree: Callable[[], Tree]) -> None:
        self._tree = tree
        self._paths: dict[Identity, bytes] = {}
        self._searching = trio.CapacityLimiter(1)  # Strangers can cause searches, so they must not run side by side.

    def is_named(self, user: Identity) -> bool:
        """Return whether the znode that `look_up` has found still names the user."""
        extras = self._tree().extras_by_path.get(self._paths.get(user, b""))
        return extras is not None and _names(extras.acl, user)

    async def look_up(self, user: Identity) -> None:
        """Search the tree for a znode that names the user."""
        async with self._searching:
            if self.is_named(user):
                return
            self._paths.pop(user, None)
            tree = self._tree()
            # Most trees have only ever held a few ACLs, and then those show that a login is made up.
            if len(tree.acls_held) <= ACLS_HELD_MAX and not any(_names(acl, user) for acl in tree.acls_held):
                return
            znodes = ((path, extras.acl) for path, extras in tree.extras_by_path.copy().items())
            if (path := await trio.to_thread.run_sync(_first_that_names, znodes, user)) is not None:
                drop_oldest(self._paths, _USERS_MAX - 1)
                self._paths[user] = path


def _first_that_names(znodes: Iterable[tuple[bytes, tuple[Acl, ...]]], user: Identity) -> bytes | None:
    return next((path for path, acl in znodes if _names(acl, user)), None)


def _names(acl: tuple[Acl, ...], user: Identity) -> bool:
    return user in map(_IDENTITY_OF, acl)
