"""Turns a push's steps into its txn, and counts the bytes that a server needs for it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from zkstore.client import internals
from zkstore.client.client import Client
from zkstore.client.transaction import Transaction, request_bytes
from zkstore.deploy.formats import listing
from zkstore.deploy.push.push_plan import Operation, Verb
from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.restoring.logins import Rights

_LOGIN_BYTES: Final = 100
"""The most that one login adds to an ACL beside its user's name: a scheme, a digest, and the fields' lengths."""

_UNKNOWN_LOGINS: Final = 2  # ZooKeeper before 3.7 does not tell. Assume a certificate and a password.


class Pusher:
    """The user who pushes. `identities` is None if the server does not tell.

    Attributes:
        login_bytes: the size of the entries that a server stores for one `auth` in an ACL.
    """

    def __init__(self, identities: Sequence[Identity] | None) -> None:
        self._rights = Rights(identities)
        if identities is None:
            users = [""] * _UNKNOWN_LOGINS
        else:
            users = [each.id for each in identities if each.scheme not in ("ip", "role")]
        self.login_bytes = sum(_LOGIN_BYTES + len(user.encode()) for user in users)

    @staticmethod
    async def of(client: Client) -> Pusher:
        return Pusher(await internals.identities_of(client))

    def may_write(self, acl: tuple[Acl, ...]) -> bool:
        """Return whether it may set a znode with this ACL, in which `auth` stands for its own logins."""
        is_granted_to_logins = any(entry.scheme == "auth" and entry.perms & acls.WRITE for entry in acl)
        return is_granted_to_logins or self._rights.allow(acl, acls.WRITE)


class Txn(NamedTuple):
    """A txn that is ready to commit.

    Attributes:
        login_bytes: how much it grows when a server replaces each `auth` in its ACLs by the session's logins. Apache
            ZooKeeper logs it that way whatever its size, but cannot start from a log with an oversized txn.
    """

    transaction: Transaction
    login_bytes: int = 0

    def size(self) -> int:
        return request_bytes(self.transaction) + self.login_bytes


def build(client: Client, steps: Iterable[Operation], new_acls: Mapping[str, tuple[Acl, ...]], pusher: Pusher) -> Txn:
    """Return the txn of a plan's steps. `new_acls` has the ACL of each znode that they create."""
    transaction = client.transaction()
    for verb, path, old, data in steps:
        if old is None:
            _create(transaction, path, data, new_acls[path], pusher)
        elif verb is Verb.SET:
            transaction.set(path, data, version=old.stat.version)
        elif verb is Verb.DELETE:
            transaction.delete(path, version=old.stat.version)
        else:
            transaction.check(path, version=old.stat.version)
    entries = sum(entry.scheme == "auth" for acl in new_acls.values() for entry in acl)
    return Txn(transaction, entries * pusher.login_bytes)


def _create(transaction: Transaction, path: str, data: bytes | None, acl: tuple[Acl, ...], pusher: Pusher) -> None:
    found = listing.parse(path, data)
    if found is None or found.is_version_1:
        transaction.create(path, data, acl=acl)
    elif pusher.may_write(acl):  # The set tells a pushed folder from a restored one, which is only created.
        transaction.create(path, acl=acl).set(path, data, version=0)
    else:  # Listing 1 needs no set.
        transaction.create(path, listing.encode(found.marks), acl=acl)
