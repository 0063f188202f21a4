"""What the client that executes a plan may do, and the login that it gets if it has none."""

import hashlib
from collections.abc import Iterable, Sequence
from typing import Final

import anyio.to_thread

from zkstore.client import internals
from zkstore.client.client import Client
from zkstore.errors import AuthFailedError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.identity_names import NO_USER
from zkstore.model.record import acl_of, data_of, stat_of

_USER: Final = "zkstore-restore"
_NO_DIGEST: Final = (
    "these writes need a login, and the server refuses the scheme digest; log in with SASL or a certificate, or as the"
    " server's owner"
)


class Rights:
    """A client's permissions, as far as its identities show them.

    `identities` is None for a server before 3.7, which does not report them.
    """

    def __init__(self, identities: Sequence[Identity] | None) -> None:
        self._identities = identities
        self.is_super = acls.has_super(identities or ())
        self.has_login = any(identity.scheme != "ip" for identity in identities or ())

    def allow(self, acl: tuple[Acl, ...], perms: int) -> bool:
        """Return whether `acl` grants all of `perms` to the client.

        For a digest identity, a server reports only the user name, so this assumes that the password matches. If the
        server reports no identities, this assumes that the client is every user in `acl`. Both guesses lean towards
        True, because False can make the caller change the ACL, while a wrong True only leads to a refused write.
        """
        users = [Identity(entry.scheme, entry.id) for entry in acl if entry.scheme not in ("world", "ip")]
        if self._identities is None:
            return acls.allows_all(acl, perms, users)
        own_users = [user for user in users if (user.scheme, acls.user_name(user)) in self._identities]
        if any(each.scheme == "digest" for each in self._identities):
            # A server shows NO_USER in place of a user name that is really a password. An entry with such a hidden name
            # may be the client's own.
            own_users += [user for user in users if acls.user_name(user) == NO_USER]
        return acls.allows_all(acl, perms, [*self._identities, *own_users])


async def rights_of(client: Client) -> Rights:
    """Ask the server who the client is."""
    return Rights(await internals.identities_of(client))


async def ensure_login(client: Client, wanted: Iterable[bytes]) -> None:
    """Give an anonymous client a login, to which a temporary ACL entry can grant access.

    An entry for the client's IP address would also admit other clients at that address.

    The password is a hash of `wanted`, the records that are to be written. So a later run from the same source can
    finish an interrupted one, and only somebody who already has those records can compute the password.
    """
    if not (await rights_of(client)).has_login:
        await _log_in(client, await anyio.to_thread.run_sync(_password, wanted))


async def _log_in(client: Client, password: str) -> None:
    try:
        await client.add_auth("digest", f"{_USER}:{password}".encode())
    except AuthFailedError as error:
        raise AuthFailedError(reason=_NO_DIGEST) from error


def _password(records: Iterable[bytes]) -> str:
    """Hash records in any order. Their sequence counters are left out, because programs raise them between runs."""
    hashes = []
    for record in records:
        stat = stat_of(record)
        facts = (stat.czxid, stat.ctime_ms, stat.mzxid, stat.mtime_ms, acl_of(record))
        hashes.append(hashlib.sha256(repr(facts).encode() + (data_of(record) or b"")).digest())
    return hashlib.sha256(b"".join(sorted(hashes))).hexdigest()


async def resume_login(client: Client, *wanted: Iterable[bytes]) -> None:
    """Get the login that an earlier run with the same `wanted` records had. Call this before you read the target.

    An interrupted run may have left znodes that only its own login can read. Of several groups of records, the first
    with a protected record decides the password.
    """
    groups = ([record for record in records if acl_of(record) != acls.OPEN_ACL] for records in wanted)
    protected = next(filter(None, groups), None)
    if protected:
        await ensure_login(client, protected)
