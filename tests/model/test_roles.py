"""The rules for roles, and the tree's index of their members."""

from random import Random

import pytest

from zkstore import limits
from zkstore.errors import InvalidAclError
from zkstore.model import acl as acls
from zkstore.model import apply, roles
from zkstore.model.acl import ADMIN, ALL, CREATE, OPEN_ACL, READ, WRITE, Acl, Identity
from zkstore.model.tree import Tree
from zkstore.model.txns import CREATE as CREATE_KIND
from zkstore.model.txns import DELETE, SET_ACL, CreateTxn, DeleteTxn, SetAclTxn, Txn

DEV, LEAD = Identity("x509", "CN=dev"), Identity("sasl", "lead")
SHOP = Identity("role", "shop")


@pytest.mark.parametrize("name", ["a", "0", "shop-apps_v1.2", "a" * 64])
def test_an_acl_may_name_a_role_whatever_schemes_the_server_has(name: str) -> None:
    assert acls.fix_up([(READ, "role", name)], (), schemes=()) == (Acl(READ, "role", name),)
    assert roles.name_at(roles.path_of(name)) == name


@pytest.mark.parametrize("name", ["", "Shop", ".", "..", "-a", "a/b", "a b", "a:b", "a\n", "é", "a" * 65])
def test_a_bad_name_is_no_role(name: str) -> None:
    with pytest.raises(InvalidAclError):
        acls.fix_up([(READ, "role", name)], ())
    assert roles.name_at(roles.path_of(name)) is None


def test_an_acl_names_a_limited_number_of_roles() -> None:
    entries = [(READ, "role", f"r{number}") for number in range(limits.ACL_ROLES_MAX + 1)]
    assert len(acls.fix_up(entries[:-1], ())) == limits.ACL_ROLES_MAX
    with pytest.raises(InvalidAclError):
        acls.fix_up(entries, ())


def test_auth_expands_to_logins_and_not_to_roles() -> None:
    assert acls.fix_up([(ALL, "auth", "")], (DEV, SHOP)) == (Acl(ALL, *DEV),)


def test_only_logins_are_members_and_only_logins_and_roles_are_managers() -> None:
    public = (Acl(ALL, "world", "anyone"), Acl(ALL, "ip", "10.0.0.0/8"), Acl(ALL, "super", ""))
    acl = (Acl(READ, *DEV), Acl(ADMIN, *LEAD), Acl(READ | ADMIN, *SHOP), *public)
    assert roles.members_of(acl) == {DEV}
    assert roles.managers_of(acl) == {LEAD, SHOP}


@pytest.mark.parametrize(
    ("parent_acl", "adds_creator"),
    [
        ((Acl(CREATE | READ, *SHOP),), False),
        ((Acl(ALL, *SHOP), Acl(CREATE, *DEV)), False),
        ((Acl(CREATE | READ, *SHOP), Acl(CREATE, *DEV)), True),
        ((Acl(WRITE, *SHOP), Acl(CREATE, "world", "anyone")), True),
    ],
)
def test_a_creator_gets_no_entry_through_a_role(parent_acl: tuple[Acl, ...], adds_creator: bool) -> None:
    assert acls.inherited(parent_acl, (DEV, SHOP), None) == parent_acl + (Acl(ALL, *DEV),) * adds_creator


def draw_txn(tree: Tree, random: Random, logins: list[Identity]) -> Txn:
    path = random.choice([roles.ROLES, *map(roles.path_of, ("a", "b", "Invalid"))])
    if roles.ROLES not in tree.records:
        path = roles.ROLES
    acl = tuple(Acl(random.choice((READ, ADMIN, ALL)), *each) for each in logins if random.random() < 0.5) or OPEN_ACL
    if path == roles.ROLES and random.random() < 0.7:
        acl = roles.ROLES_ACL
    if path not in tree.records:
        return CreateTxn(CREATE_KIND, 1, 1, 0, path, b"", None if acl is OPEN_ACL else acl, 0)
    if path not in tree.children and random.random() < 0.3:
        return DeleteTxn(DELETE, 1, 1, 0, path)
    return SetAclTxn(SET_ACL, 1, 1, 0, path, acl, tree.stat(path).aversion + 1)


def test_the_index_follows_any_txns_and_foretells_whom_they_concern() -> None:
    random, tree, logins = Random(1), Tree.new(), [DEV, LEAD, Identity("digest", "web:x")]
    for zxid in range(1, 1000):
        txn = draw_txn(tree, random, logins)
        before = {login: tree.roles.of([login]) for login in logins}
        concerned = {login for change in roles.acls_set_by(txn) for login in tree.roles.affected_by(*change)}
        apply.apply(tree, zxid, txn)
        tree.seal()
        loaded = Tree.load(reversed(list(tree.records.items())), {}, tree.zxid, tree.digest)
        for login in logins:
            names = [name for name in "ab" if login in roles.members_of(tree.acl(roles.path_of(name)))]
            expected = tuple(Identity("role", name) for name in names if tree.acl(roles.ROLES) == roles.ROLES_ACL)
            assert tree.roles.of([login]) == loaded.roles.of([login]) == expected
            assert expected == before[login] or login in concerned
