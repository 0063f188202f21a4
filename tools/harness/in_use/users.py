"""The users of two tenants, and what an ACL allows each of them. This does not use the server's own ACL checks."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from kazoo.client import KazooClient
from kazoo.retry import KazooRetry
from kazoo.security import ACL, Id, make_digest_acl_credential

from tools.harness.raw_client import TIMEOUT_S
from zkstore.model.acl import ADMIN, ALL, OPEN_ACL, Acl

type Acls = tuple[Acl, ...]

QUICK_RECONNECTS: Final = {"max_tries": -1, "max_delay": 0.5}
"""By default kazoo doubles its pause without a limit, and so sleeps long after an outage."""

_EVERYBODY: Final = (("world", "anyone"), ("ip", "127.0.0.1"))  # All users connect from this address.


class User(NamedTuple):
    """A digest login. A user without a password does not log in."""

    name: str
    password: str = ""

    @property
    def credential(self) -> str:
        return f"{self.name}:{self.password}"

    @property
    def digest(self) -> str:
        return str(make_digest_acl_credential(self.name, self.password))

    def entry(self, perms: int = ALL) -> Acl:
        """Return an ACL entry for this user."""
        return Acl(perms, "digest", self.digest) if self.password else Acl(perms, "world", "anyone")

    def perms(self, acl: Acls) -> int:
        """Return the permissions that an ACL gives this user."""
        identities = (*_EVERYBODY, ("digest", self.digest))
        perms = 0
        for entry in acl:
            if (entry.scheme, entry.id) in identities:
                perms |= entry.perms
        return perms & ALL


SUPER: Final = User("super", "pw-of-super")
ALICE: Final = User("alice", "pw-of-alice")
"""Owns /shop."""
CLERK: Final = User("clerk", "pw-of-clerk")
"""Works in /shop without ADMIN, so the server hides the digests of its ACLs from this user."""
BOB: Final = User("bob", "pw-of-bob")
"""Owns /blog."""
ANYONE: Final = User("anyone")

ORDINARY_USERS: Final = (ALICE, CLERK, BOB, ANYONE)

SHOP_ACL: Final = (ALICE.entry(), CLERK.entry(ALL & ~ADMIN))


def for_kazoo(acl: Acls) -> list[ACL]:
    return [ACL(entry.perms, Id(entry.scheme, entry.id)) for entry in acl]


def patiently[T](request: Callable[..., T], *arguments: object) -> T:
    """Repeat a kazoo request whose connection is lost. A command may move a client to another server."""
    reply: T = KazooRetry(max_tries=-1, deadline=TIMEOUT_S)(request, *arguments)
    return reply


@contextmanager
def session_of(user: User, address: str, default_acl: Acls = OPEN_ACL) -> Iterator[KazooClient]:
    """Open a kazoo session with the longest timeout that the server grants."""
    logins = [("digest", user.credential)] if user.password else []
    client = KazooClient(
        address,
        timeout=TIMEOUT_S,
        auth_data=logins,
        default_acl=for_kazoo(default_acl),
        connection_retry=QUICK_RECONNECTS,
    )
    client.start(TIMEOUT_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()
