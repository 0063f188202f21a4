"""What an ACL lets the public do."""

import pytest

from zkstore.model.acl import ALL, CREATE, OPEN_ACL, READ, READ_ACL, WRITE, Acl
from zkstore.model.public import is_public, public_perms

ALICE = Acl(ALL, "digest", "alice:x")


@pytest.mark.parametrize(
    ("acl", "perms"),
    [
        ((), ALL),
        (OPEN_ACL, ALL),
        ((ALICE,), 0),
        ((Acl(ALL, "auth", ""),), 0),
        ((ALICE, *READ_ACL), READ),
        ((Acl(CREATE, "world", "anyone"), Acl(WRITE, "ip", "::/0")), CREATE | WRITE),
        ((Acl(READ, "ip", "0.0.0.0/0"),), READ),
        ((Acl(READ, "ip", "10.0.0.0/00"),), READ),
        ((Acl(ALL, "ip", "10.0.0.0/10"), Acl(ALL, "ip", "10.0.0.0")), 0),
        ((Acl(ALL, "x509", "spiffe://shop/0"),), 0),
    ],
)
def test_the_public_gets_what_world_and_the_network_of_all_addresses_get(acl: tuple[Acl, ...], perms: int) -> None:
    assert public_perms(acl) == perms
    assert is_public(acl) == bool(perms & READ)
