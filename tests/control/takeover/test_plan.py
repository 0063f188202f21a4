"""How `zkstore takeover` plans from the membership that the old ensemble reports."""

from __future__ import annotations

import pytest

from zkstore.client.connect_string import Address
from zkstore.control.takeover import plan
from zkstore.control.takeover.plan import NewServer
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


@pytest.mark.parametrize(
    ("reports", "is_well"),
    [
        ([("following", 3), ("following", 3)], True),
        ([("succeeded", 0), ("succeeded", 0)], True),
        ([("following", 3), ("following", 0)], False),
        ([("following", 0), ("following", 0)], False),
        ([("armed", 0), ("armed", 0)], False),
        ([("succeeded", 0), ("armed", 0)], False),
    ],
)
def test_servers_are_healthy_if_each_follows_a_leader_or_all_have_taken_over(
    reports: list[tuple[str, int]], is_well: bool
) -> None:
    found = [NewServer(Address("new", 2181), {"stage": stage, "epoch": epoch}) for stage, epoch in reports]
    assert plan.are_healthy(found) is is_well
    assert not plan.are_healthy([*found, NewServer(Address("gone", 2181), {}, "no answer")])
