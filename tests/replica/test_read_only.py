"""Read-only mode: a member without a leader serves reads to clients that accept it."""

from typing import Any

import pytest

from tests.consensus.harness import Disk
from tests.replica.client import Client
from tests.replica.ensemble import Ensemble, Host
from tests.replica.keeper import frames
from zkstore.errors import NotReadOnlyError
from zkstore.model.tree import Tree
from zkstore.protocol.messages import FRESH
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.versions import DEFAULT_SUPPORT
from zkstore.replica.read_only import READ_ONLY_DELAY_MS, ReadOnlyRole

NOT_READ_ONLY = NotReadOnlyError.code
TIMEOUT_MS = 10_000


def left_alone(*, read_only_mode: bool = True, local_sessions: bool = True, **more: Any) -> tuple[Ensemble, Host]:
    """Return an ensemble that has written /a, and one of its servers, which has lost all the others."""
    ensemble = Ensemble(1, 2, 3, read_only_mode=read_only_mode, local_sessions=local_sessions, **more)
    ensemble.settle()
    assert ensemble[1].client().create(b"/a", b"x").code == 0
    ensemble.settle()
    ensemble.isolate(1)
    ensemble.pass_time(20_000)
    return ensemble, ensemble[1]


@pytest.fixture
def ensemble() -> Ensemble:
    return left_alone()[0]


@pytest.fixture
def host(ensemble: Ensemble) -> Host:
    return ensemble[1]


def reader(host: Host) -> Client:
    client = host.raw_client()
    client.send_connect(read_only=True, timeout_ms=TIMEOUT_MS)
    assert client.connect_response().read_only is True
    return client


def test_a_member_without_a_leader_serves_a_read_only_client(host: Host) -> None:
    client = reader(host)
    assert client.get_data(b"/a").data == b"x"
    assert host.tree.sessions.get(client.session_id) is None


def test_keepers_reads_are_served_and_its_writes_refused() -> None:
    _, host = left_alone(abilities=dict.fromkeys((1, 2, 3), DEFAULT_SUPPORT))
    client = reader(host)
    assert frames.ask(client, frames.list_recursive(b"/a")) == frames.names()
    assert frames.ask(client, frames.remove_recursive(b"/a")) == NOT_READ_ONLY


def test_a_read_write_client_is_disconnected(host: Host) -> None:
    client = host.raw_client()
    client.send_connect()
    assert client.is_ended
    assert client.output() == b""


def test_nobody_is_served_where_it_is_not_switched_on() -> None:
    _, host = left_alone(read_only_mode=False)
    client = host.raw_client()
    client.send_connect(read_only=True)
    assert client.is_ended


def test_no_global_session_is_created() -> None:
    _, host = left_alone(local_sessions=False)
    assert host.replica.role.is_read_only
    client = host.raw_client()
    client.send_connect(read_only=True)
    assert client.is_ended
    assert client.output() == b""


@pytest.mark.parametrize("has_part_of_the_log", [False, True])
def test_a_server_that_began_empty_serves_reads_only_after_it_has_caught_up(
    ensemble: Ensemble, host: Host, has_part_of_the_log: bool
) -> None:
    ensemble.crash(1)
    if not has_part_of_the_log:
        host.disk = Disk()
    host.disk.enrolment = FRESH
    host.boot()
    ensemble.pass_time(10_000)
    assert not host.replica.role.is_serving

    ensemble.heal()
    ensemble.pass_time(10_000)
    ensemble.isolate(1)
    ensemble.pass_time(20_000)
    assert reader(host).get_data(b"/a").data == b"x"


def test_a_server_with_data_serves_reads_after_a_restart_without_a_leader(ensemble: Ensemble, host: Host) -> None:
    ensemble.crash(1)
    host.boot()
    ensemble.pass_time(10_000)
    assert host.replica.role.is_read_only


def test_a_leader_is_looked_for_before_the_mode_begins() -> None:
    ensemble = Ensemble(1, 2, 3, read_only_mode=True)
    ensemble.isolate(1)
    replica, began_ms = ensemble[1].replica, 0
    while not isinstance(replica.role, ReadOnlyRole):
        ensemble.pass_time(100)
        if not began_ms and not replica.role.is_serving:
            began_ms = replica.now_ms
    assert replica.now_ms - began_ms >= READ_ONLY_DELAY_MS - 100
    assert any("read-only mode begins" in notice for notice in replica.notices)


def test_writes_and_syncs_are_refused_in_their_turn_among_the_replies(host: Host) -> None:
    client = reader(host)
    client.send.get_data(b"/a")
    client.send.create(b"/b")
    client.send.set_data(b"/a", b"y")
    client.send.get_data(b"/a")
    client.send.delete(b"/a")
    client.send.multi(client.world.ops.delete(b"/a"))
    client.send.sync(b"/")
    host.call("flush")
    replies = client.replies()
    assert [reply.xid for reply in replies] == [1, 2, 3, 4, 5, 6, 7]
    refused = [NOT_READ_ONLY, NOT_READ_ONLY]
    assert [reply.code for reply in replies] == [0, *refused, 0, *refused, NOT_READ_ONLY]
    assert {reply.zxid for reply in replies} == {host.tree.zxid}
    assert host.tree.records.keys() >= {b"/a"}


def test_a_session_of_the_mode_can_come_back_and_needs_its_password(host: Host) -> None:
    client = reader(host)
    client.disconnect()
    again, thief = host.raw_client(), host.raw_client()
    again.send_connect(session_id=client.session_id, password=client.password, read_only=True)
    assert again.connect_response().session_id == client.session_id
    thief.send_connect(session_id=client.session_id, password=bytes(16), read_only=True)
    assert thief.connect_response().timeout_ms == 0


def test_a_session_of_the_ensemble_is_neither_granted_nor_said_to_be_gone(ensemble: Ensemble, host: Host) -> None:
    client = ensemble[2].client()
    anonymous = host.raw_client()
    anonymous.send_connect(session_id=client.session_id, password=client.password, read_only=True)
    assert anonymous.is_ended
    assert anonymous.output() == b""


def test_a_session_of_the_mode_can_be_closed(host: Host) -> None:
    client = reader(host)
    client.send.close()
    host.call("flush")
    (reply,) = client.replies()
    assert reply.code == 0
    assert client.is_ended
    assert not host.replica.role.has_session(client.session_id)


def test_a_silent_session_of_the_mode_expires_and_one_in_touch_does_not(ensemble: Ensemble, host: Host) -> None:
    silent, lively = reader(host), reader(host)
    for _ in range(8):
        lively.request(Opcode.PING, b"", xid=-2)
        ensemble.pass_time(TIMEOUT_MS // 4)
    assert silent.is_ended
    assert not lively.is_ended


def test_looking_for_a_leader_anew_disturbs_nobody_who_reads(host: Host) -> None:
    client = reader(host)
    host.replica.go_idle("no quorum took part")
    assert client.get_data(b"/a").data == b"x"


def test_the_mode_ends_when_a_tree_from_elsewhere_takes_the_place_of_this_one(host: Host) -> None:
    client, replica = reader(host), host.replica
    replica.replace(Tree.new(), 0)
    assert client.is_ended
    assert not replica.role.is_serving


def test_the_mode_ends_when_there_is_a_leader_again(ensemble: Ensemble, host: Host) -> None:
    client = reader(host)
    ensemble.heal()
    ensemble.pass_time(10_000)
    assert client.is_ended
    assert not host.replica.role.is_read_only
    assert host.client().create(b"/b").code == 0
    ensemble.settle()
    ensemble.check()
