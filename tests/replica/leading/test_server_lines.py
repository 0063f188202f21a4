"""Changing the membership by restarting servers with new `server.N` lines."""

from copy import deepcopy

import pytest

from tests.consensus import harness
from tests.replica.ensemble import Ensemble, Host
from zkstore.consensus.membership import Membership, parse
from zkstore.errors import ReconfigInProgressError
from zkstore.protocol.messages import LEADING, LOOKING
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest
from zkstore.replica.leading.reconfig import members_in

FOUR = harness.members(1, 2, 3, 4)
FIVE = harness.members(1, 2, 3, 4, 5)


@pytest.fixture
def ensemble() -> Ensemble:
    made = Ensemble(1, 2, 3)
    made.settle()
    return made


def add(ensemble: Ensemble, server_id: int, lines: Membership) -> None:
    """A new server, whose lines name itself."""
    ensemble.join(Host(ensemble, server_id, lines))
    ensemble.pass_time(1_000)


def restart(ensemble: Ensemble, server_id: int, lines: Membership) -> None:
    node = ensemble[server_id]
    node.settings = node.settings._replace(local_members=lines)
    ensemble.crash(server_id)
    ensemble.start(server_id)
    ensemble.pass_time(3_000)


def members_of(ensemble: Ensemble) -> set[int]:
    return set(ensemble.leader().peer.state.config.voters)


def test_new_lines_count_once_a_majority_was_started_with_them(ensemble: Ensemble) -> None:
    add(ensemble, 4, FIVE)
    add(ensemble, 5, FIVE)
    first, second = ensemble.followers()[:2]
    restart(ensemble, first.server_id, FIVE)
    assert members_of(ensemble) == {1, 2, 3}
    restart(ensemble, second.server_id, FIVE)
    assert members_of(ensemble) == {1, 2, 3}, "the leader has the old lines still"
    restart(ensemble, ensemble.leader().server_id, FIVE)
    assert members_of(ensemble) == {1, 2, 3, 4, 5}
    ensemble.settle()
    for node in ensemble.nodes.values():
        found = members_in(node.tree)
        assert found is not None
        assert found.has_same_members(FIVE)
        assert found == node.peer.state.config
    assert ensemble.leader().client().create(b"/a").code == 0
    told = [notice for node in ensemble.nodes.values() for notice in node.replica.notices]
    assert sum("the members change to those of the server lines: server.1=" in notice for notice in told) == 1
    ensemble.check()


def test_servers_that_are_in_no_line_any_more_leave(ensemble: Ensemble) -> None:
    add(ensemble, 4, FOUR)
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, FOUR)
    assert members_of(ensemble) == {1, 2, 3, 4}
    ensemble.crash(4)
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, harness.members(1, 2, 3))
    assert members_of(ensemble) == {1, 2, 3}
    ensemble.check()


def test_a_new_disk_keeps_its_lines_although_the_ensemble_has_once_had_the_same() -> None:
    ensemble, first = Ensemble(1, 2), harness.members(1, 2)
    add(ensemble, 3, grown := harness.members(1, 2, observers=[3]))
    for server_id in (1, 2):
        restart(ensemble, server_id, grown)
    assert 3 in ensemble.leader().peer.state.config.by_id
    ensemble.crash(1)
    node = Host(ensemble, 1, first)
    node.settings = node.settings._replace(local_members=first)
    ensemble.join(node)
    ensemble.pass_time(3_000)
    restart(ensemble, 2, first)
    assert 3 not in ensemble.leader().peer.state.config.by_id


def test_lines_that_differ_between_servers_change_nothing(ensemble: Ensemble) -> None:
    add(ensemble, 4, FIVE)
    add(ensemble, 5, FIVE)
    for server_id, lines in ((1, FIVE), (2, FOUR), (3, harness.members(1, 2, 3, 5))):
        restart(ensemble, server_id, lines)
    assert members_of(ensemble) == {1, 2, 3}


def test_members_that_are_not_there_are_waited_for(ensemble: Ensemble) -> None:
    lines = harness.members(1, 4, 5)
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, lines)
    assert members_of(ensemble) == {1, 2, 3}
    add(ensemble, 4, lines)
    ensemble.pass_time(2_000)
    assert members_of(ensemble) == {1, 4, 5}


def test_a_new_disk_is_filled_in_one_go_though_all_members_of_the_past_are_gone() -> None:
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    for server_id in (4, 5, 6):
        old_lines = harness.members(1, 2, 3, observers=[server_id])
        node = Host(ensemble, server_id, old_lines, reconfig_enabled=True, skip_acl=True)
        node.settings = node.settings._replace(window_bytes=200)
        ensemble.join(node)
    ensemble.pass_time(1_000)
    client = ensemble.leader().client()
    joining = ",".join(f"server.{n}=h{n}:2888:3888;2181" for n in (4, 5, 6))
    for request in (
        ReconfigRequest("server.1=h1:2888:3888;2181", None, None, -1),
        ReconfigRequest(joining, "1,2,3", None, -1),
    ):
        for number in range(20):
            assert client.create(b"/before%x-%d" % (ensemble.leader().tree.zxid, number)).code == 0
        client.request(Opcode.RECONFIG, request.encode())
        ensemble.settle()
        assert [reply.code for reply in client.replies()] == [0]
    for server_id in (1, 2, 3):
        ensemble.crash(server_id)
    ensemble.pass_time(2_000)
    replaced = ensemble.followers()[0].server_id
    ensemble.crash(replaced)
    node = Host(ensemble, replaced, harness.members(4, 5, 6))
    node.settings = node.settings._replace(local_members=harness.members(4, 5, 6))
    node.is_slow = True
    ensemble.join(node)
    ensemble.run(500)
    known = set()
    while node.peer.state.role == LOOKING:
        node.step_disk()
        ensemble.run(1_000)
        known.add(node.peer.state.config.voters)
    assert known == {frozenset({1, 2, 3}), frozenset({4, 5, 6})}
    assert node.notes[0] == f"server {ensemble.leader().server_id} was elected leader: it is already leading"
    assert [note.partition("; ")[2] for note in node.notes[1:]] == [f"about {n} s are left" for n in (35, 25, 15, 5)]


# --- lines that leave out a quorum ------------------------------------------------------------------


def elsewhere(*voters: int) -> Membership:
    """Return the server lines for a copy of the ensemble on other hosts."""
    return parse("\n".join(f"server.{n}=copy{n}:2888:3888;2181" for n in voters))


def start_anew(old: Ensemble, lines: Membership, **data_of: int) -> Ensemble:
    """Start an ensemble from these lines. `data_of` gives servers the disks of old ones."""
    new = Ensemble(99)
    new.crash(99)
    new.nodes.clear()
    for server_id in sorted(lines.voters):
        node = Host(new, server_id, lines)
        node.settings = node.settings._replace(local_members=lines)
        if f"s{server_id}" in data_of:
            before = old[data_of[f"s{server_id}"]]
            node.disk, node.image = deepcopy(before.disk), before.image
        new.join(node)
    return new


def test_while_servers_that_have_moved_do_not_agree_on_where_to_nobody_changes_the_members() -> None:
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    for server_id in (1, 2, 3):
        restart(ensemble, server_id, elsewhere(1, 2, 3) if server_id == 3 else elsewhere(1, 2, server_id + 3))
    while ensemble.leader().server_id != 3:
        ensemble.leader().call("hand_over")
        ensemble.pass_time(1_000)
    client = ensemble.leader().client()
    client.request(Opcode.RECONFIG, ReconfigRequest(None, "2", None, -1).encode())
    ensemble.settle()
    assert [reply.code for reply in client.replies()] == [ReconfigInProgressError.code]


def test_a_leader_with_other_spellings_of_the_hosts_takes_a_reconfig() -> None:
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    restart(ensemble, 3, elsewhere(1, 2, 3))
    while ensemble.leader().server_id != 3:
        ensemble.leader().call("hand_over")
        ensemble.pass_time(1_000)
    ensemble.leader().client().request(Opcode.RECONFIG, ReconfigRequest(None, "2", None, -1).encode())
    ensemble.settle()
    assert members_of(ensemble) == {1, 3}


@pytest.mark.parametrize(("count", "staying"), [(2, 1), (3, 1), (5, 2), (6, 3)])
def test_half_of_the_voters_leave_by_consensus_only_if_the_operator_names_them(count: int, staying: int) -> None:
    everybody, lines = range(1, count + 1), harness.members(*range(1, staying + 1))
    ensemble = Ensemble(*everybody)
    ensemble.settle()
    for removed, voters in ((), everybody), (everybody[staying:], lines.voters):
        for server_id in sorted(lines.voters):
            ensemble[server_id].settings = ensemble[server_id].settings._replace(removed_servers=frozenset(removed))
            restart(ensemble, server_id, lines)
        ensemble.leader().peer.offer_leadership(1)
        ensemble.pass_time(3_000)
        assert (ensemble.leader().server_id, members_of(ensemble)) == (1, set(voters))
    assert not any("continues without" in note for node in ensemble.nodes.values() for note in node.notes)
    ensemble.check()


@pytest.mark.parametrize(("established", "heard"), [({4}, set()), (set(), {4})], ids=["admitted", "refused"])
def test_lines_without_lost_servers_count_only_when_nobody_has_heard_them_for_long(established, heard) -> None:
    ensemble = Ensemble(1, 2, 3, 4, 5)
    assert ensemble.leader().client().create(b"/a").code == 0
    ensemble.settle()
    for server_id in range(1, 6):
        ensemble.crash(server_id)
    for server_id in (1, 2):
        ensemble[server_id].settings = ensemble[server_id].settings._replace(local_members=harness.members(1, 2))
        ensemble.start(server_id)
    ensemble.pass_time(15_000)
    assert not any(node.peer.state.role == LEADING for node in ensemble.nodes.values() if node.is_up)
    for server_id in (1, 2):
        ensemble[server_id].peer.set_peers(possible={1, 2}, established=established, heard=heard)
    ensemble.pass_time(15_000)
    assert not any(node.peer.state.role == LEADING for node in ensemble.nodes.values() if node.is_up)
    for server_id in (1, 2):
        ensemble[server_id].peer.set_peers(possible={1, 2}, established=set(), heard={1, 2})
    ensemble.pass_time(15_000)
    assert ensemble[1].peer.state.config.voters == {1, 2, 3, 4, 5}, "server 4 may only be restarting"
    ensemble.pass_time(10_000)
    assert members_of(ensemble) == {1, 2}
    assert ensemble.leader().client().get_data(b"/a").code == 0
    for server_id in (1, 2):
        (note,) = (note for note in ensemble[server_id].notes if "continues without servers 3, 4, 5" in note)
        assert note.endswith("may be missing")
    ensemble.check()


@pytest.mark.parametrize("is_committed", [True, False], ids=["committed", "pending"])
@pytest.mark.parametrize("leaving", ["1", "3"])
def test_survivors_go_on_although_one_has_missed_the_last_reconfiguration(leaving: str, is_committed: bool) -> None:
    ensemble = Ensemble(1, 2, 3, 4, 5, reconfig_enabled=True, skip_acl=True)
    client = ensemble[5].client()
    ensemble.settle()
    for server_id in (1,) if is_committed else (1, 2, 3):
        ensemble.mute(server_id)
    client.request(Opcode.RECONFIG, ReconfigRequest(None, leaving, None, -1).encode())
    ensemble.pass_time(100)
    assert ensemble[5].peer.state.newest_config_version > ensemble[1].peer.state.newest_config_version
    for server_id in range(1, 6):
        ensemble.crash(server_id)
    ensemble.heal()
    for server_id in (1, 5):
        restart(ensemble, server_id, harness.members(1, 5))
    ensemble.pass_time(30_000)
    assert members_of(ensemble) == {1, 5}
    assert ensemble[1].client().create(b"/a").code == 0
    assert not any(ensemble[server_id].peer.state.forked.by_id for server_id in (1, 5))


@pytest.mark.parametrize(
    ("voters", "data_of"),
    [
        ((1,), {"s1": 1}),
        ((4, 5, 6), {"s4": 1, "s5": 2, "s6": 3}),
        ((1, 4, 5), {"s1": 1}),
        ((1, 2, 3), {"s1": 3, "s2": 3, "s3": 3}),
    ],
    ids=["one of three", "with other numbers", "with new ones", "all from one"],
)
def test_a_copy_needs_none_of_the_servers_that_it_was_made_of(
    ensemble: Ensemble, voters: tuple[int, ...], data_of: dict[str, int]
) -> None:
    assert ensemble.leader().client().create(b"/a").code == 0
    ensemble.settle()
    copy = start_anew(ensemble, elsewhere(*voters), **data_of)
    for server_id in voters:  # The handshakes tell new servers who has an ensemble already.
        copy[server_id].peer.state.established_peers = {int(name[1:]) for name in data_of} - {server_id}
    copy.pass_time(copy[voters[0]].settings.init_ms + 5_000)
    assert members_of(copy) == set(voters)
    found = members_in(copy.leader().tree)
    assert found is not None and found.has_same_members(elsewhere(*voters))
    assert copy.leader().client().get_data(b"/a").code == 0
    assert copy.leader().client().create(b"/b").code == 0
    copy.settle()
    copy.check()
    for server_id in voters:
        copy.crash(server_id)
    for server_id in voters:
        copy.start(server_id)
    copy.pass_time(5_000)
    assert copy.leader().client().get_data(b"/b").code == 0
