"""The ensemble version rises when all servers support the new one, and not before."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.ensemble import Ensemble
from tests.replica.leading.mixed_versions import NEW, OLD, restart, versions_of
from zkstore import limits
from zkstore.consensus.membership import parse
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest
from zkstore.protocol.versions import FIRST, Versions, VersionSupport, target_version

pytestmark = pytest.mark.thorough

ABILITIES = st.builds(VersionSupport, st.builds(Versions, st.just(5), st.integers(5, 9)), st.booleans())


@given(st.integers(5, 9), st.lists(st.none() | ABILITIES, max_size=5))
def test_one_server_that_cannot_or_will_not_upgrade_holds_the_version_back(
    now: int, abilities: list[VersionSupport | None]
) -> None:
    found = target_version(now, 5, abilities)
    if found > now:
        assert all(each is not None and not each.holds and each.versions.most >= found for each in abilities)
    elif found < now:
        assert found == 5
        assert all(each is not None and each.holds for each in abilities)


@pytest.fixture
def ensemble() -> Ensemble:
    made = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    made.settle()
    for server_id in (1, 2, 3):
        restart(made, server_id, OLD)
    return made


def test_the_version_rises_a_while_after_the_last_server_was_upgraded(ensemble: Ensemble) -> None:
    for server_id in (1, 2, 3):
        ensemble.pass_time(limits.VERSION_SWITCH_DELAY_MS)
        assert versions_of(ensemble) == {FIRST}
        restart(ensemble, server_id, NEW)
    ensemble.pass_time(limits.VERSION_SWITCH_DELAY_MS // 2)
    assert versions_of(ensemble) == {FIRST}, "there is time to go back"
    ensemble.pass_time(limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(ensemble) == {6}
    told = [notice for node in ensemble.nodes.values() for notice in node.replica.notices]
    assert sum("the ensemble switches to version 6" in notice for notice in told) == 1
    ensemble.check()


def test_servers_speak_version_7_in_pairs_and_can_go_back_to_6_at_any_time(ensemble: Ensemble) -> None:
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, VersionSupport(Versions(5, 7)))
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    restart(ensemble, 3, NEW)
    assert versions_of(ensemble) == {6} and len(ensemble.followers()) == 2
    assert [ensemble[1].peer.state.version_with(other) for other in (2, 3)] == [7, 6]


def test_the_version_drops_at_once_when_all_servers_ask_for_a_downgrade(ensemble: Ensemble) -> None:
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, NEW)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    for server_id in (1, 2, 3):
        assert versions_of(ensemble) == {6}
        restart(ensemble, server_id, NEW._replace(holds=True))
    assert versions_of(ensemble) == {FIRST}
    restart(ensemble, 3, OLD)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(ensemble) == {FIRST}
    ensemble.check()


@pytest.mark.parametrize("last", [OLD, NEW._replace(holds=True)], ids=["an older one", "one that holds"])
def test_one_server_is_enough_to_keep_it_where_it_is(ensemble: Ensemble, last: VersionSupport) -> None:
    for server_id, ability in ((1, NEW), (2, NEW), (3, last)):
        restart(ensemble, server_id, ability)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert versions_of(ensemble) == {FIRST}
    ensemble.crash(3)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    assert ensemble.leader().peer.state.config.ensemble_version == FIRST, "it may come back as it was"


def test_a_change_of_the_members_keeps_the_version(ensemble: Ensemble) -> None:
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, NEW)
    ensemble.pass_time(2 * limits.VERSION_SWITCH_DELAY_MS)
    before = ensemble.leader().peer.state.config
    assert before.ensemble_version == 6
    client = ensemble.leader().client()
    lines = "\n".join(before.lines()).replace("server.1=h1:2888:3888:participant", "server.1=h1:2888:3888:observer")
    client.request(Opcode.RECONFIG, ReconfigRequest(None, None, f"{lines}\n# ensembleVersion=9", -1).encode())
    ensemble.settle()
    assert client.replies()[0].code == 0
    ensemble.pass_time(3_000)
    assert ensemble.leader().peer.state.config.observers == {1}
    assert versions_of(ensemble) == {6}


def test_a_later_version_is_a_comment_among_the_members_and_the_first_leaves_no_trace() -> None:
    members = parse("server.1=h:2888:3888;2181")
    assert "ensembleVersion" not in members.format()
    later = replace(members, ensemble_version=6)
    assert later.format().split("\n")[-2:] == ["# ensembleVersion=6", "version=0"]
    assert parse(later.format()) == later
    assert later.has_same_members(members)


def test_a_full_disk_is_logged_occasionally_and_not_at_every_tick() -> None:
    ensemble = Ensemble(1)
    ensemble.settle()
    restart(ensemble, 1, OLD)
    restart(ensemble, 1, NEW)
    node = ensemble[1]
    node.is_slow = True
    ensemble.pass_time(limits.VERSION_SWITCH_DELAY_MS)
    for _ in range(100):
        if node.pending_disk:
            node.fail_disk()
        ensemble.pass_time(100)
    told = [notice for notice in node.replica.notices if "switches to" in notice and "version 6" in notice]
    assert len(told) == 3
    node.step_disk()
    assert versions_of(ensemble) == {6}
