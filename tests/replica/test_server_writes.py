"""A server's own writes, which go through the leader as the user super."""

from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from tools.harness.turns import has_outstanding
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.replica import server_writes
from zkstore.replica.replica import Replica


def write(replica: Replica, path: bytes) -> None:
    server_writes.write(replica, Opcode.CREATE, CreateRequest(path, b"mine", SUPER_ACL, 0).encode())


def test_a_standalone_server_writes_as_super_and_ignores_failures() -> None:
    world = World()
    for _ in range(2):
        write(world.replica, b"/own")
        world.run_disk()
    assert world.tree.acl(b"/own") == SUPER_ACL
    assert not has_outstanding(world.replica)


def test_every_member_writes_and_all_have_it() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    for _ in range(2):
        for server_id, host in ensemble.nodes.items():
            write(host.replica, b"/own-%d" % server_id)
    client = ensemble.followers()[0].client()
    assert client.create(b"/a-clients").code == 0
    ensemble.settle()
    ensemble.check()
    assert {b"/own-1", b"/own-2", b"/own-3", b"/a-clients"} <= set(ensemble[1].tree.records)


def test_without_a_leader_it_is_lost_and_harms_nobody() -> None:
    world = World()
    world.replica.go_idle("no reason")
    write(world.replica, b"/own")
    server_writes.propose_noop(world.replica)
    assert b"/own" not in world.tree.records
