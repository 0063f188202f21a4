"""With `inherit_acl`, a create with the open ACL takes its parent's."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.replica.client import Client, Ops
from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.errors import InvalidAclError, NoAuthError, SystemFailureError
from zkstore.model.acl import ALL, CREATE, EXPLICIT_OPEN_ACL, OPEN_ACL, READ, READ_ACL, Acl, digest_id
from zkstore.protocol.multi import Op
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.testing.servers import Server

SHOP = (Acl(ALL, "digest", digest_id(b"shop:pw")),)
LONG = (*SHOP, *(Acl(READ, "digest", f"{number:0100}:x") for number in range(1000)))


@pytest.fixture
def world() -> World:
    return World(inherit_acl=True)


def as_shop(client: Client) -> Client:
    client.add_auth("digest", b"shop:pw")
    return client


def test_every_kind_of_create_is_closed_to_other_clients(world: World) -> None:
    shop, billing = as_shop(world.client()), world.client()
    shop.create(b"/shop", acl=SHOP)
    shop.create(b"/shop/a")
    shop.create2(b"/shop/a/b-", flags=3)
    shop.create_container(b"/shop/c")
    shop.create_ttl(b"/shop/d", 60_000)
    shop.multi(Ops.create(b"/shop/e", opcode=Opcode.CREATE_IF_NOT_EXISTS))
    paths = [path for path in world.tree.records if path.startswith(b"/shop/")]
    assert [world.tree.acl(path) for path in paths] == [SHOP] * 5
    assert {billing.get_data(path).code for path in paths} == {NoAuthError.code}
    world.check_chain()


def test_the_parent_counts_as_earlier_operations_leave_it(world: World) -> None:
    shop = as_shop(world.client())
    shop.create(b"/shop")
    parent = Op(Opcode.CREATE, CreateRequest(b"/shop", b"", SHOP, 0))
    shop.multi(Ops.create(b"/open"), Ops.delete(b"/shop"), parent, Ops.create(b"/shop/a"), Ops.create(b"/shop/a/b"))
    assert [world.tree.acl(path) for path in (b"/open", b"/shop/a", b"/shop/a/b")] == [OPEN_ACL, SHOP, SHOP]


def test_a_creator_keeps_all_rights_below_a_parent_that_only_lets_it_create(world: World) -> None:
    shop, inbox = as_shop(world.client()), (Acl(CREATE, "world", "anyone"),)
    shop.create(b"/inbox", acl=inbox)
    shop.create(b"/inbox/a")
    shop.create(b"/inbox/a/b")
    assert world.tree.acl(b"/inbox/a") == world.tree.acl(b"/inbox/a/b") == (*inbox, *SHOP)


def test_other_acls_and_set_acl_are_stored_as_given(world: World) -> None:
    shop = as_shop(world.client())
    shop.create(b"/shop", acl=SHOP)
    shop.create(b"/shop/a", acl=READ_ACL)
    shop.create(b"/shop/b", acl=EXPLICIT_OPEN_ACL)
    shop.create(b"/shop/c")
    shop.set_acl(b"/shop/c", OPEN_ACL)
    assert [world.tree.acl(b"/shop/" + name) for name in (b"a", b"b", b"c")] == [READ_ACL, OPEN_ACL, OPEN_ACL]


def test_inherited_acls_count_towards_the_limits_of_a_multi_and_of_memory(world: World) -> None:
    shop = as_shop(world.client())
    shop.create(b"/shop", acl=LONG)
    reply = shop.multi(*(Ops.create(b"/shop/%d" % number) for number in range(30)))
    assert InvalidAclError.code.to_bytes(4, signed=True) in reply.body
    assert world.tree.stat(b"/shop").num_children == 0
    world.replica.reserve_bytes, world.replica.is_memory_tight = 8 << 20, True
    world.pass_time(100)
    assert (shop.create(b"/shop/a").code, shop.create(b"/a").code) == (SystemFailureError.code, 0)


def test_all_members_store_the_acl_that_the_leader_has_chosen() -> None:
    ensemble = Ensemble(1, 2, 3, inherit_acl=True)
    ensemble.settle()
    follower = ensemble.followers()[0]
    follower.replica.settings = replace(follower.replica.settings, inherit_acl=False)
    shop = as_shop(follower.client())
    shop.create(b"/shop", acl=SHOP)
    shop.create(b"/shop/a")
    ensemble.settle()
    assert {host.replica.tree.acl(b"/shop/a") for host in ensemble.nodes.values()} == {SHOP}
    ensemble.check()


@pytest.mark.thorough
def test_a_restore_brings_an_open_acl_back_below_a_closed_parent(tmp_path: Path) -> None:
    closed, file = (Acl(ALL, "ip", "127.0.0.1"),), str(tmp_path / "a.zkb")
    with Server(tmp_path / "data", inherit_acl=True) as server, connect_blocking(server.address) as client:
        client.create("/shop", acl=closed)
        client.create("/shop/public")
        assert client.get_acl("/shop/public")[0] == closed
        client.set_acl("/shop/public", OPEN_ACL)
        client.create("/shop/public/a")
        assert zkstore(["backup", str(server.data_dir), file]) == 0
        for subtree, copy, public in (("/shop", "/copy", "/copy/public"), ("/shop/public", "/shop/b", "/shop/b")):
            assert zkstore(["restore", file, "--subtree", subtree, "--as", copy, "--to", server.address]) == 0
            assert client.get_acl(public)[0] == client.get_acl(f"{public}/a")[0] == OPEN_ACL
