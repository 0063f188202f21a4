"""ACLs at the edges: long ones, odd entries that only an import can bring, and the limits on size."""

import pytest

from zkstore import limits
from zkstore.errors import InvalidAclError
from zkstore.model import acl as acls
from zkstore.model.acl import ADMIN, ALL, OPEN_ACL, READ, WRITE, Acl, Identity

BOB = (Identity("sasl", "bob"),)


def others(count: int) -> tuple[Acl, ...]:
    return tuple(Acl(ALL, "digest", f"user{number}:x") for number in range(count))


@pytest.mark.parametrize("padding", [0, 20])
@pytest.mark.parametrize(
    ("entry", "identity", "is_allowed"),
    [
        ("ip:10.0.0.0/8", "ip:10.0.0.7", True),
        ("ip:10.0.0.0/8", "sasl:10.0.0.7", False),
        ("custom:10.0.0.0/8", "ip:10.0.0.7", False),
        ("ip:no address", "ip:10.0.0.7", False),
        ("ip:0.0.0.0/0", "ip:no address", False),
        ("ip:0.0.0.0/0", "ip:::1", False),
        ("world:bob", "sasl:bob", False),
        ("sasl:all", "sasl:bob", True),
        ("sasl:all", "x509:bob", False),
        ("x509:all", "x509:bob", False),
        ("sasl:bob", "sasl:super", True),
        ("x509:bob", "x509:super", False),
    ],
)
def test_an_entry_admits_only_its_own_scheme_in_an_acl_of_any_length(
    entry: str, identity: str, is_allowed: bool, padding: int
) -> None:
    acl = (*others(padding), Acl(READ, *entry.split(":", 1)))
    assert acls.allows(acl, READ, [Identity(*identity.split(":", 1))], "all") == is_allowed


def test_a_long_acl_follows_a_change_of_the_name_for_any_sasl_user() -> None:
    acl = (*others(20), Acl(READ, "sasl", "all"))
    assert [acls.allows(acl, READ, BOB, name) for name in ("all", None, "all")] == [True, False, True]


def test_a_check_for_several_permissions_needs_exactly_those() -> None:
    acl = (Acl(WRITE, "world", "anyone"), Acl(ADMIN, "sasl", "bob"))
    assert [perms for perms in range(1, ALL + 1) if acls.allows_all(acl, perms, BOB)] == [WRITE, ADMIN, WRITE | ADMIN]


def test_an_inherited_acl_must_have_room_for_its_creator() -> None:
    parent_acl = others(limits.ACL_ENTRIES_MAX)
    assert acls.inherited(parent_acl[1:], BOB, None) == (*parent_acl[1:], Acl(ALL, "sasl", "bob"))
    with pytest.raises(InvalidAclError):
        acls.inherited(parent_acl, BOB, None)


def test_an_empty_acl_is_inherited_as_the_open_one() -> None:
    assert acls.inherited((), BOB, None) == OPEN_ACL


def test_auth_expands_up_to_the_limit_in_bytes() -> None:
    name = "n" * (limits.EXPANDED_ACL_BYTES_MAX - acls.expanded_bytes([(ALL, "sasl", "")]))
    assert len(acls.fix_up([(ALL, "auth", "")], [Identity("sasl", name)])) == 1
    with pytest.raises(InvalidAclError):
        acls.fix_up([(ALL, "auth", "")], [Identity("sasl", name + "n")])


@pytest.mark.parametrize(
    ("scheme", "acl_id", "text_bytes"),
    [(None, None, 0), ("sasl", "bob", 7), ("sasl", "漢字", 12), ("auth", None, 4 + 12 + 7)],
)
def test_an_entrys_size_counts_wide_text_and_the_users_behind_auth(
    scheme: str | None, acl_id: str | None, text_bytes: int
) -> None:
    assert acls.expanded_bytes([(ALL, scheme, acl_id)], [*BOB, Identity("ip", "10.0.0.7")]) == 12 + text_bytes


def test_an_entry_for_super_keeps_its_id_and_never_stores_null() -> None:
    stored = acls.fix_up([(ALL, "super", None), (READ, "super", "note"), *acls.READ_ACL], [acls.SUPER])
    assert stored == (Acl(ALL, "super", ""), Acl(READ, "super", "note"), *acls.READ_ACL)
    with pytest.raises(InvalidAclError):
        acls.fix_up([(ALL, "custom", "id")], [acls.SUPER])
