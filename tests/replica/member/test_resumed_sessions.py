"""A resumed session sees each of its earlier writes that will ever commit, wherever it was and wherever it is."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product

import pytest

from tests.replica.client import Client
from tests.replica.ensemble import AS_ZOOKEEPER, Ensemble, Host
from tests.replica.world import World
from zkstore.errors import NoNodeError
from zkstore.protocol.opcodes import XID_PING, Opcode

ROLES = ("leader", "follower", "observer")


def started(*, is_local: bool = False) -> tuple[Ensemble, dict[str, Host]]:
    ensemble = Ensemble(1, 2, 3, observers=[4], local_sessions=is_local, local_sessions_upgrading=is_local)
    ensemble.settle()
    return ensemble, dict(zip(ROLES, (ensemble.leader(), ensemble.followers()[0], ensemble[4]), strict=True))


@contextmanager
def disks_held(*nodes: Host) -> Iterator[None]:
    for node in nodes:
        node.hold_disk()
    yield
    for node in nodes:
        node.is_slow = False
        while node.pending_disk:
            node.step_disk()
    nodes[0].world.settle()


def resume(client: Client, server: Host | World) -> Client:
    again = server.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password)
    return again


@pytest.mark.parametrize(
    ("here", "there", "is_local"), [*product(ROLES, ROLES, [False]), *((role, role, True) for role in ROLES)]
)
def test_a_read_waits_for_a_write_of_the_lost_connection_but_a_ping_does_not(
    here: str, there: str, is_local: bool
) -> None:
    ensemble, nodes = started(is_local=is_local)
    client = nodes[here].client()
    with disks_held(*ensemble.nodes.values()):
        client.send.create(b"/a")
        ensemble.turn()
        client.disconnect()
        again = resume(client, nodes[there])
        ensemble.turn()
        assert again.connect_response().session_id == client.session_id
        again.send.exists(b"/a")
        again.send.delete(b"/a")
        again.request(Opcode.PING, b"", XID_PING)
        ensemble.turn()
        assert [reply.xid for reply in again.replies()] == [XID_PING]
    assert [reply.code for reply in again.replies()] == [0, 0]


def test_a_standalone_server_keeps_that_order_and_replies_if_the_write_is_lost() -> None:
    world = World()
    client = world.client()
    for outcome, code in ((world.lose, NoNodeError.code), (world.run_disk, 0)):
        client.send.create(b"/a")
        client = resume(client, world)
        client.connect_response()
        client.send.exists(b"/a")
        assert client.replies() == []
        outcome()
        assert [reply.code for reply in client.replies()] == [code]


@pytest.mark.parametrize(("here", "there"), list(product(ROLES, ROLES)))
def test_a_local_session_sees_the_ephemeral_that_is_upgrading_it(here: str, there: str) -> None:
    ensemble, nodes = started(is_local=True)
    client = nodes[here].client()
    with disks_held(*ensemble.nodes.values()):
        client.send.create(b"/a", flags=1)
        ensemble.turn()
        again = resume(client, nodes[there])
        ensemble.turn()
    again.connect_response()
    assert again.exists(b"/a").code == 0


def test_a_follower_that_is_behind_catches_up_first(ensemble: Ensemble) -> None:
    client, behind = ensemble.leader().client(), ensemble.followers()[0]
    with disks_held(behind):
        client.send.create(b"/a")
        ensemble.turn()
        again = resume(client, behind)
        ensemble.turn()
        again.connect_response()
        again.send.exists(b"/a")
    assert [reply.code for reply in again.replies()] == [0]


def test_without_leases_a_leader_that_may_be_deposed_resumes_a_session_but_serves_it_no_read() -> None:
    ensemble = Ensemble(1, 2, 3, abilities=AS_ZOOKEEPER)
    client, leader = ensemble.followers()[0].client(), ensemble.leader()
    ensemble.isolate(leader.server_id)
    again = resume(client, leader)
    again.connect_response()
    again.send.exists(b"/")
    ensemble.pass_time(12_000)
    assert again.is_ended and again.replies() == []


def test_of_two_connections_that_wait_for_the_leader_the_first_gets_no_chance_to_write(ensemble: Ensemble) -> None:
    follower = ensemble.followers()[0]
    client = follower.client()
    resume(client, follower).send.create(b"/a")
    again = resume(client, follower)
    ensemble.settle()
    again.connect_response()
    assert again.exists(b"/a").code == NoNodeError.code


def test_a_request_that_has_waited_at_the_leader_does_not_take_the_session_back(ensemble: Ensemble) -> None:
    leader, (one, other) = ensemble.leader(), ensemble.followers()
    with disks_held(leader):
        client = one.client()
        client.create(b"/a")
        resume(client, one)
        ensemble.turn()
        leader.step_disk()
        assert client.session_id in leader.tree.sessions and b"/a" not in leader.tree.records
        resume(client, other)
        ensemble.turn()
    assert leader.leading.sessions.owners[client.session_id] == other.server_id
