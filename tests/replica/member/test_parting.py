"""A server that is about to be in another ensemble: who asks for a session meanwhile."""

from __future__ import annotations

from tests.replica.client import Client
from tests.replica.ensemble import Ensemble, Host


def newcomers(node: Host, client: Client) -> tuple[Client, Client]:
    """One who is new, and one who has a session already."""
    new, again = node.stranger(), node.stranger()
    new.greet()
    again.greet(session_id=client.session_id, password=client.password)
    return new, again


def test_they_wait_and_are_let_in_by_the_next_leader_without_coming_twice(ensemble: Ensemble) -> None:
    old, node = ensemble.leader(), ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    new, again = newcomers(node, client)
    ensemble.settle()
    assert new.output() == again.output() == b""
    ensemble.crash(old.server_id)
    ensemble.pass_time(1_000)
    assert new.greeted().session_id
    assert again.greeted().session_id == client.session_id
    assert not new.is_ended and not again.is_ended


def test_they_are_let_in_at_once_where_it_stays_after_all(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    new, again = newcomers(node, client)
    node.replica.set_switching(False)
    ensemble.settle()
    assert new.greeted().session_id
    assert again.greeted().session_id == client.session_id


def test_they_wait_no_longer_than_a_tick(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    client = node.client()
    node.replica.set_switching(True)
    waiting = newcomers(node, client)
    ensemble.pass_time(1_500)
    assert [each.output() for each in waiting] == [b"", b""]
    ensemble.pass_time(700)
    assert all(each.greeted().session_id for each in waiting)
    late, _ = newcomers(node, waiting[1])
    ensemble.settle()
    assert late.greeted().session_id


def test_who_was_waiting_for_the_leader_already_gets_one_session(ensemble: Ensemble) -> None:
    node = ensemble.followers()[0]
    early = node.stranger()
    early.greet()
    node.replica.set_switching(True)
    node.replica.set_switching(False)
    ensemble.settle()
    assert early.greeted().session_id
    assert len(node.tree.sessions) == 1
