"""While any voter is at its memory limit, the whole ensemble refuses writes that grow the tree."""

import pytest

from tests.replica.ensemble import Ensemble, Host
from zkstore.replica.leading.memory_limit import MemoryLimit

OK, SYSTEM_ERROR = 0, -1
HEARTBEAT_MS = 1_500  # a ping each half tick, and a tick of the leader's


@pytest.fixture
def ensemble() -> Ensemble:
    return Ensemble(1, 2, 3, observers=[4])


def create_at(host: Host, path: bytes) -> int:
    code: int = host.client().create(path).code
    return code


def be_tight(ensemble: Ensemble, *hosts: Host, is_tight: bool = True) -> None:
    for host in hosts:
        host.replica.is_memory_tight = is_tight
    ensemble.pass_time(HEARTBEAT_MS)


@pytest.mark.parametrize("index", [0, 1])
def test_a_follower_at_its_limit_stops_growth_for_all_clients(ensemble: Ensemble, index: int) -> None:
    voters = [host for host in ensemble.followers() if host.server_id != 4]
    tight = voters[index]
    assert create_at(tight, b"/old") == OK
    be_tight(ensemble, tight)
    for host in ensemble.nodes.values():
        assert create_at(host, b"/at-%d" % host.server_id) == SYSTEM_ERROR
    assert len(tight.tree.records) == len(ensemble.leader().tree.records)
    [notice] = ensemble.leader().replica.notices
    assert notice == f"writes that grow the tree are refused: server {tight.server_id} is at the memory limit"

    assert ensemble.leader().client().delete(b"/old").code == OK, "deletes go on"
    assert b"/old" not in tight.tree.records

    be_tight(ensemble, tight, is_tight=False)
    for host in ensemble.nodes.values():
        assert create_at(host, b"/at-%d" % host.server_id) == OK
    assert "all writes are served again" in ensemble.leader().replica.notices[-1]
    ensemble.check()


def test_a_leader_at_its_limit_refuses_for_its_own_sake(ensemble: Ensemble) -> None:
    be_tight(ensemble, ensemble.leader())
    assert create_at(ensemble.followers()[0], b"/a") == SYSTEM_ERROR
    assert ensemble.leader().replica.notices == []


def test_an_observer_at_its_limit_keeps_nobody_from_writing(ensemble: Ensemble) -> None:
    be_tight(ensemble, ensemble[4])
    assert [create_at(host, b"/at-%d" % host.server_id) for host in ensemble.nodes.values()] == [OK] * 4
    assert ensemble.leader().replica.notices == []


def test_a_follower_that_is_gone_keeps_nobody_from_writing(ensemble: Ensemble) -> None:
    tight = next(host for host in ensemble.followers() if host.server_id != 4)
    be_tight(ensemble, tight)
    ensemble.crash(tight.server_id)
    ensemble.pass_time(HEARTBEAT_MS)
    assert create_at(ensemble.leader(), b"/a") == OK


def test_the_next_leader_hears_of_it_as_well(ensemble: Ensemble) -> None:
    former = ensemble.leader()
    tight = next(host for host in ensemble.followers() if host.server_id != 4)
    be_tight(ensemble, tight)
    former.call("hand_over")
    ensemble.run(5_000)
    ensemble.pass_time(HEARTBEAT_MS)
    assert ensemble.leader() is not former
    assert create_at(former, b"/a") == SYSTEM_ERROR


def test_a_new_leader_at_its_limit_refuses_at_once(ensemble: Ensemble) -> None:
    replica = ensemble.leader().replica
    replica.is_memory_tight = True
    MemoryLimit(replica, ensemble.leader().member)
    assert replica.refuses_growth
