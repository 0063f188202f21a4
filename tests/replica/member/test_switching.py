"""Clients that connect while their server is switching to another ensemble."""

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble, Host


def connecting_clients(node: Host, client: Client) -> tuple[Client, Client]:
    """Return a new client, and one that resumes a session."""
    new, again = node.raw_client(), node.raw_client()
    new.send_connect()
    again.send_connect(session_id=client.session_id, password=client.password)
    return new, again


def test_clients_wait_and_are_admitted_by_the_next_leader_without_reconnecting(ensemble: Ensemble) -> None:
    old, node = ensemble.leader(), ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    new, again = connecting_clients(node, client)
    ensemble.settle()
    assert new.output() == again.output() == b""
    ensemble.crash(old.server_id)
    ensemble.pass_time(1_000)
    assert new.connect_response().session_id
    assert again.connect_response().session_id == client.session_id
    assert not new.is_ended and not again.is_ended


def test_clients_are_admitted_at_once_if_the_switch_is_cancelled(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    new, again = connecting_clients(node, client)
    node.replica.set_switching(False)
    ensemble.settle()
    assert new.connect_response().session_id
    assert again.connect_response().session_id == client.session_id


def test_clients_wait_no_longer_than_a_tick(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    waiting = connecting_clients(node, client)
    ensemble.pass_time(1_500)
    assert [each.output() for each in waiting] == [b"", b""]
    ensemble.pass_time(700)
    assert all(each.connect_response().session_id for each in waiting)
    late, _ = connecting_clients(node, waiting[1])
    ensemble.settle()
    assert late.connect_response().session_id


def test_a_client_that_was_already_waiting_for_the_leader_gets_one_session(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    early = node.raw_client()
    early.send_connect()
    node.replica.set_switching(True)
    node.replica.set_switching(False)
    ensemble.settle()
    assert early.connect_response().session_id
    assert len(node.tree.sessions) == 1
