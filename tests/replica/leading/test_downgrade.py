"""The downgrade request: how the leader carries it out, and when it ends by itself."""

from __future__ import annotations

import pytest

from tests.consensus import harness
from tests.replica.ensemble import Ensemble
from tests.replica.leading.mixed_versions import NEW, OLD, restart, versions_of
from zkstore import limits
from zkstore.consensus.effects import Append, SetEnsembleVersion
from zkstore.model import downgrade_request
from zkstore.model.downgrade_request import DOWNGRADE, ORDER, DowngradeRequest
from zkstore.model.forget_requests import SUPER_ACL
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest
from zkstore.replica import server_writes
from zkstore.replica.leading.downgrade import WITHDRAW_DOWNGRADE

pytestmark = pytest.mark.thorough


@pytest.fixture
def ensemble() -> Ensemble:
    """An ensemble that has upgraded its version and then received a downgrade request."""
    made = Ensemble(1, 2, 3)
    made.settle()
    for server_id in (1, 2, 3):
        restart(made, server_id, NEW)
    made.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(made) == {6}
    for path, data in ((DOWNGRADE, b""), (ORDER, downgrade_request.encode(DowngradeRequest("alice")))):
        request = CreateRequest(path, data, SUPER_ACL, 0)
        server_writes.write(made.leader().replica, Opcode.CREATE, request.encode())
    return made


def order_in(ensemble: Ensemble) -> DowngradeRequest | None:
    return downgrade_request.find(ensemble.leader().tree)


def test_it_lasts_until_one_server_of_this_release_is_left(ensemble: Ensemble) -> None:
    ensemble.pass_time(3_000)
    assert versions_of(ensemble) == {5}
    assert order_in(ensemble) == DowngradeRequest("alice", ())
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(ensemble) == {5}, "though all could write more"
    followers = [node.server_id for node in ensemble.nodes.values() if node is not ensemble.leader()]
    restart(ensemble, followers[0], OLD)
    assert order_in(ensemble) is not None
    restart(ensemble, followers[1], OLD)
    ensemble.pass_time(1_000)
    assert order_in(ensemble) is None
    assert DOWNGRADE not in ensemble.leader().tree.records
    for server_id in followers:
        restart(ensemble, server_id, NEW)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(ensemble) == {6}, "upgraded again, it is not held up"
    ensemble.check()


def test_once_it_is_done_all_disks_say_so_even_after_a_crash(ensemble: Ensemble) -> None:
    order = order_in(ensemble)
    while order is None or order.hindrances is None:
        ensemble.pass_time(100)
        order = order_in(ensemble)
    for server_id in (1, 2, 3):
        ensemble.crash(server_id)
    ensemble.start()
    assert {node.peer.state.config.ensemble_version for node in ensemble.nodes.values()} == {5}


def test_it_waits_for_a_member_that_is_away(ensemble: Ensemble) -> None:
    away = next(node.server_id for node in ensemble.nodes.values() if node is not ensemble.leader())
    ensemble.crash(away)
    ensemble.pass_time(3_000)
    order = order_in(ensemble)
    assert order is not None and order.hindrances is not None
    assert f"server {away} is down, and has to take part" in order.hindrances[0]
    assert ensemble.leader().peer.state.config.ensemble_version == 6
    ensemble.start(away)
    ensemble.nodes[away].peer.set_abilities(ensemble.leader().peer.state.abilities)
    ensemble.pass_time(3_000)
    assert order_in(ensemble) == DowngradeRequest("alice", ())
    assert versions_of(ensemble) == {5}


def test_a_new_server_with_a_lagging_disk_records_the_latest_version(ensemble: Ensemble) -> None:
    """It learns of an upgrade, a downgrade and another upgrade before any of them is on its disk."""
    ensemble.pass_time(3_000)
    assert versions_of(ensemble) == {5}
    server_writes.write(ensemble.leader().replica, Opcode.MULTI, WITHDRAW_DOWNGRADE)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    new_client = ensemble.followers()[0]
    ensemble.crash(new_client.server_id)
    new_client.disk = harness.Disk()
    new_client.story.clear()
    new_client.hold_disk()
    ensemble.start(new_client.server_id)
    while not any(isinstance(effect, Append) for effect in new_client.pending_disk):
        new_client.step_disk(len(new_client.pending_disk))
        ensemble.turn()
        ensemble.run(50)
    new_client.is_slow = False
    ensemble.pass_time(3_000)
    assert versions_of(ensemble) == {6}
    assert [effect for effect in new_client.story if isinstance(effect, SetEnsembleVersion)] == [SetEnsembleVersion(6)]


def test_a_late_disk_records_the_lower_version_only_once_it_has_the_downgrade(ensemble: Ensemble) -> None:
    late = ensemble.followers()[0]
    late.story.clear()
    late.is_slow = True
    ensemble.pass_time(3_000)
    assert versions_of(ensemble) == {5}
    assert SetEnsembleVersion(5) not in late.story
    late.is_slow = False
    ensemble.pass_time(1_000)
    assert SetEnsembleVersion(5) in late.story
