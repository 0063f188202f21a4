"""How `zkstore takeover` plans from the membership that the old ensemble reports."""

import pytest

from zkstore.control.takeover import plan
from zkstore.errors import ZkStoreError

_SERVERS = b"server.1=a:2888:3888:participant\nserver.2=b:2888:3888:participant\nserver.3=c:2888:3888:observer\n"


def test_the_old_servers_are_those_that_the_ensemble_names() -> None:
    assert [(each.host, each.is_voter) for each in plan.servers_in(_SERVERS + b"version=0")] == [
        ("a", True),
        ("b", True),
        ("c", False),
    ]


def test_an_ensemble_whose_leader_may_decide_alone_is_not_taken_over() -> None:
    """Such a leader has a quorum while the other voters are suspended, and acknowledges writes that no other has."""
    with pytest.raises(ZkStoreError, match="groups"):
        plan.servers_in(_SERVERS + b"group.1=1:2\nweight.1=3\nweight.2=1\nversion=0")


def test_an_ensemble_of_one_voter_is_sent_to_the_import() -> None:
    with pytest.raises(ZkStoreError, match=r"one voter.*import"):
        plan.servers_in(b"server.1=a:2888:3888:participant\nversion=0")


def test_a_leader_that_calls_itself_by_a_wildcard_gets_the_address_at_which_it_is_followed() -> None:
    old = plan.servers_in(b"server.1=127.0.1.1:2888:3888\nserver.2=0.0.0.0:2888:3888\nserver.3=127.0.1.3:2888:3888")
    leader = plan.leader_of(old, "127.0.1.2:2888")
    assert (leader.server_id, leader.host) == (2, "127.0.1.2")
