"""Enrolment: when a server with an empty or damaged disk counts towards a quorum."""

import pytest

from tests.consensus.harness import Disk, Node, World, members
from tests.consensus.script import ENSEMBLE, LeaderScript, LearnerScript
from zkstore.consensus import effects as fx
from zkstore.consensus.enrolment import declared, describe_unenrolled
from zkstore.consensus.log_reader import LogPosition
from zkstore.protocol import messages as m
from zkstore.protocol.messages import ENROLLED, FRESH, LEADING, LEARNING, LOST
from zkstore.protocol.versions import DEFAULT_SUPPORT

LONG_MS = 60_000


def wipe(node: Node, enrolment: int = FRESH) -> None:
    """Erase the disk of a server that is down."""
    node.disk = Disk()
    node.disk.enrolment = enrolment


def make_world(*voters: int) -> World:
    """Servers with new disks, none of them started."""
    world = World(members(*voters))
    for node in world.nodes.values():
        wipe(node)
    return world


def started(*voters: int, without: tuple[int, ...] = ()) -> World:
    """Return a world in which these servers serve and have committed something."""
    world = make_world(*voters)
    for absent in without:
        world.isolate(absent)
    world.start(*(voter for voter in voters if voter not in without))
    world.run(6_000)
    world.leader().propose()
    world.run()
    return world


def crash(world: World, *server_ids: int) -> None:
    for server_id in server_ids:
        world.crash(server_id)
    world.run()


def leaders(world: World) -> list[int]:
    return [node.server_id for node in world.nodes.values() if node.is_up and node.peer.state.role == LEADING]


# --- founding -------------------------------------------------------------------------------------


def test_new_servers_begin_at_once_when_all_are_there() -> None:
    world = make_world(1, 2, 3)
    world.start()
    world.run(500)
    assert leaders(world) == [3]
    assert [node.disk.enrolment for node in world.nodes.values()] == [ENROLLED] * 3
    assert "a new ensemble begins with all voters: 1, 2, 3" in world[3].notes


def test_a_quorum_of_new_servers_waits_two_ticks_for_the_others_and_then_begins() -> None:
    world = make_world(1, 2, 3)
    world.start(1, 2)
    world.run(3_500)
    assert leaders(world) == []
    world.run(1_500)
    assert leaders(world) == [2]
    assert any("servers that are all new: 1, 2" in note for note in world[2].notes)
    assert [world[n].disk.enrolment for n in (1, 2)] == [ENROLLED] * 2


def test_a_server_that_misses_the_founding_gets_a_vote_with_the_next_commit() -> None:
    world = started(1, 2, 3, without=(3,))
    world.heal()
    world.start(3)
    world.run(500)
    assert world[3].disk.enrolment == FRESH and leaders(world) == [2]
    world.leader().propose()
    world.run()
    assert world[3].disk.enrolment == ENROLLED
    crash(world, 2)
    world.run(3_000)
    assert leaders(world) == [3]


def test_a_sole_voter_founds_an_ensemble_by_itself() -> None:
    world = World(members(1, observers=(2,)))
    wipe(world[1])
    world.start()
    world.run(500)
    assert leaders(world) == [1] and world[1].disk.enrolment == ENROLLED


def with_founders(*founders: int) -> World:
    world = make_world(1, 2, 3)
    for node in world.nodes.values():
        node.settings = node.settings._replace(is_founder=node.server_id in founders)
    return world


@pytest.mark.parametrize(("founders", "running"), [((1,), (2, 3)), ((1, 3), (2, 3)), ((1,), (1, 3)), ((), (1, 2, 3))])
def test_a_server_that_is_no_founder_helps_no_empty_ensemble_begin(founders, running) -> None:
    world = with_founders(*founders)
    world.start(*running)
    world.run(LONG_MS)
    assert [node.disk.promised for node in world.nodes.values()] == [0, 0, 0]


def test_one_founder_begins_a_first_installation_once_all_voters_are_there() -> None:
    world = with_founders(1)
    world.start(2, 3)
    world.run(LONG_MS)
    world.start(1)
    world.run(500)
    assert leaders(world) == [1]
    assert [node.disk.enrolment for node in world.nodes.values()] == [ENROLLED] * 3


@pytest.mark.parametrize("restored", [(1,), (1, 2)])
def test_data_begins_an_ensemble_without_any_founder(restored: tuple[int, ...]) -> None:
    world = with_founders()
    for server_id in restored:
        world[server_id].disk.start = LogPosition(5, 77)
    world.start(1, 2)
    world[1].peer.state.abilities = world[2].peer.state.abilities = dict.fromkeys((1, 2), DEFAULT_SUPPORT)
    world.run(6_000)
    world.check_agreement()
    assert world[2].disk.end == (5, 77)


def test_an_ensemble_with_a_voter_without_weight_begins() -> None:
    world = World(members(1, 2, 3, more="group.1=1:2:3\nweight.1=0"))
    for node in world.nodes.values():
        wipe(node)
    world.start()
    world.run(500)
    assert leaders(world) == [3]
    assert [node.disk.enrolment for node in world.nodes.values()] == [ENROLLED] * 3


# --- empty disks ----------------------------------------------------------------------------------


def test_a_wiped_server_and_one_that_lags_lead_nobody_while_the_one_that_knows_is_down() -> None:
    world = started(1, 2, 3)
    crash(world, 1)
    committed = world.leader().propose().last_zxid
    world.run()
    crash(world, 2, 3)
    wipe(world[2])
    world.start(1, 2)
    world.run(LONG_MS)
    assert leaders(world) == []
    assert any("without a vote: servers 2 (their data directories were empty)" in str(one) for one in world[1].story)
    world.start(3)
    world.run(30_000)
    assert world.leader().applied >= committed
    world.check_agreement()


def test_a_wiped_server_does_not_help_one_that_never_was_there_while_an_old_one_is_seen() -> None:
    world = started(1, 2, 3, without=(3,))
    crash(world, 1, 2)
    wipe(world[1])
    world.heal()
    world.start()
    world.run(5_000)
    assert leaders(world) == [2], "all voters are there, and nobody knows more"
    world.check_agreement()


def test_a_wiped_server_is_synchronised_and_votes_after_the_next_commit() -> None:
    world = started(1, 2, 3)
    crash(world, 1)
    wipe(world[1])
    world.start(1)
    world.run(200)
    assert fx.ProposeNoop() in world[3].story, "on an idle leader, something is to be proposed"
    [learner] = [learner for learner in world[3].peer.state.learners() if learner.server_id == 1]
    assert learner.is_up_to_date and not learner.is_enrolled
    world.leader().propose()
    world.run()
    assert world[1].disk.enrolment == ENROLLED and world[1].peer.state.is_enrolled
    crash(world, 2)
    world.leader().propose()
    world.run()
    assert world[1].applied == world[3].applied == world[3].disk.end.zxid, "its acknowledgement counts"


def test_the_acknowledgement_of_a_wiped_server_commits_nothing() -> None:
    world = started(1, 2, 3)
    crash(world, 1)
    wipe(world[1])
    world.start(1)
    world.run(200)
    crash(world, 2)
    proposed = world[3].propose().last_zxid
    world.run()
    assert world[1].disk.end.zxid == proposed > world[3].applied
    world.run(20_000)
    assert leaders(world) == [], "no quorum follows it"


def test_a_wiped_server_stays_without_a_vote_when_it_restarts_before_it_is_in_sync() -> None:
    world = started(1, 2, 3)
    crash(world, 1)
    wipe(world[1])
    world.start(1)
    world.run(200)
    crash(world, 1, 2)
    assert world[1].disk.end == world[3].disk.end
    world.start(1)
    world.run(30_000)
    assert leaders(world) == []
    world.start(2)
    world.run(10_000)
    assert leaders(world) != [] and world[1].disk.enrolment == ENROLLED


def test_a_wiped_server_that_joins_before_an_epoch_is_chosen_gets_its_vote_with_it() -> None:
    world = started(1, 2, 3)
    crash(world, 1, 2, 3)
    wipe(world[1])
    world.start(1, 3)
    world.run(1_000)
    assert leaders(world) == []
    world.start(2)
    world.run(3_000)
    assert leaders(world) == [3]
    assert [node.disk.enrolment for node in world.nodes.values()] == [ENROLLED] * 3


# --- damaged disks --------------------------------------------------------------------------------


def test_a_server_that_lost_its_data_is_enrolled_like_a_wiped_one() -> None:
    world = started(1, 2, 3)
    crash(world, 1)
    wipe(world[1], LOST)
    world.start(1)
    world.run(200)
    world.leader().propose()
    world.run()
    assert world[1].disk.enrolment == ENROLLED


def test_all_voters_begin_nothing_while_one_of_them_has_set_damaged_data_aside() -> None:
    world = started(1, 2, 3)
    crash(world, 1, 2, 3)
    wipe(world[1], LOST)
    wipe(world[2], LOST)
    world.start()
    world.run(LONG_MS)
    assert leaders(world) == []
    assert any("damaged and set aside; see `zkstore manual recovery`" in str(one) for one in world[3].story)


def test_new_servers_begin_nothing_beside_an_ensemble_that_has_yet_to_let_them_in() -> None:
    world = make_world(1, 2, 3, 4, 5)
    world.start(3, 4, 5)
    for server_id in (3, 4, 5):
        world[server_id].peer.state.established_peers = {1, 2}
    world.run(LONG_MS)
    assert leaders(world) == []
    assert any("because servers 1, 2 already have one" in str(one) for one in world[5].story)
    for server_id in (3, 4, 5):
        world[server_id].peer.state.established_peers = set()
    world.run(LONG_MS)
    assert leaders(world) == [5], "the old ones are gone"


# --- one role at a time ---------------------------------------------------------------------------


def join(server_id: int, enrolment: int) -> m.Join:
    return m.Join(m.JOIN, m.VERSION, server_id, ENSEMBLE, 0, 0, enrolment)


def test_an_enrolled_leader_chooses_no_epoch_with_a_server_that_may_have_forgotten() -> None:
    script = LeaderScript().begin()
    script.role.accept(20)
    script.receive(2, join(2, FRESH))
    assert script.all(fx.Promise) == []
    script.join(3)
    assert script.all(fx.Promise) == [fx.Promise(1)]
    script.disk_all()
    script.ack_epoch(2)
    assert script.all(fx.Adopt) == [], "its promise does not count"
    script.ack_epoch(3)
    assert script.all(fx.Adopt) == [fx.Adopt(1)]


def test_enrol_comes_before_the_first_proposal_of_the_epoch() -> None:
    script = LeaderScript(enrolment=FRESH).begin()
    for server_id in (2, 3):
        script.role.accept(server_id * 10)
        script.receive(server_id, join(server_id, FRESH))
    script.disk_all()
    for server_id in (2, 3):
        script.ack_epoch(server_id)
    script.disk_all()
    assert script.receive(2, m.NewLeaderAck(m.NEW_LEADER_ACK, 1))[-2:] == [
        m.UpToDate(m.UP_TO_DATE, 1, 0),
        m.Enrol(m.ENROL, 1),
    ]
    assert script.all(fx.Adopt)[-1] == fx.Adopt(1, enrols=True), "the leader's own"
    script.disk_all()
    assert script.core.is_enrolled and script.role.is_established


def test_an_epoch_of_all_voters_ends_when_one_comes_anew_in_between() -> None:
    script = LeaderScript(enrolment=FRESH).begin()
    for server_id in (2, 3):
        script.role.accept(server_id * 10)
        script.receive(server_id, join(server_id, FRESH))
    script.disk_all()
    script.role.on_link_broken(20)
    script.role.accept(20)
    script.receive(2, join(2, FRESH))
    assert script.core.leaving == "server 2 has come back without a vote, and this epoch needs its vote"


def test_leadership_is_not_handed_to_a_server_without_a_vote() -> None:
    script = LeaderScript().lead(3)
    script.role.accept(20)
    script.receive(2, join(2, LOST))
    script.ack_epoch(2, 0, *script.core.end)
    script.receive(2, m.NewLeaderAck(m.NEW_LEADER_ACK, script.role.epoch))
    script.role.hand_over()
    assert script.core.first_choice == 3


def test_a_learner_puts_its_enrolment_on_disk_once() -> None:
    script = LearnerScript(enrolment=LOST).serving()
    script.receive(m.Enrol(m.ENROL, 5))
    assert script.all(fx.Adopt)[-1] == fx.Adopt(5, enrols=True)
    script.disk_all()
    assert script.disk.enrolment == ENROLLED
    script.receive(m.Enrol(m.ENROL, 5))
    assert not script.asked


def test_enrol_of_another_epoch_or_too_early_ends_the_link() -> None:
    for script, message in (
        (LearnerScript(enrolment=LOST).serving(), m.Enrol(m.ENROL, 4)),
        (LearnerScript(enrolment=LOST).syncing(), m.Enrol(m.ENROL, 5)),
    ):
        script.receive(message)
        assert "is unexpected at stage" in (script.hung_up() or "")
        assert not script.core.is_enrolled


# --- log lines ------------------------------------------------------------------------------------


def test_what_has_begun_to_arrive_is_said() -> None:
    assert declared(FRESH, is_of_ensemble=True, has_history=True) == LEARNING
    assert declared(FRESH, is_of_ensemble=True, has_history=False) == FRESH
    assert declared(FRESH, is_of_ensemble=False, has_history=True) == FRESH
    assert declared(LOST, is_of_ensemble=True, has_history=True) == LOST


def test_the_log_names_who_does_not_count_and_why() -> None:
    assert describe_unenrolled({1: ENROLLED, 2: ENROLLED}) == ""
    text = describe_unenrolled({1: ENROLLED, 2: FRESH, 3: FRESH, 4: LOST, 5: LEARNING})
    assert "servers 2, 3 (their data directories were empty)" in text
    assert "servers 5 (they have not caught up with a leader yet)" in text
    assert "servers 4 (their data was damaged" in text


def test_only_a_voter_says_that_it_has_a_vote() -> None:
    for config, notes in ((members(1, 2, 3), 1), (members(2, 3, observers=(1,)), 0), (members(2, 3), 0)):
        script = LearnerScript(enrolment=FRESH, config=config).serving()
        script.receive(m.Enrol(m.ENROL, 5))
        said_so = [note for note in script.all(fx.LogLine) if "this server has a vote from now on" in note.text]
        assert len(said_so) == notes
        script.disk_all()
        assert script.core.is_enrolled, "it will count once it is made a voter"


def test_a_server_that_gives_up_just_before_the_leader_is_logged_too() -> None:
    script = LeaderScript(promised=1, adopted=1).begin()
    script.role.accept(20)
    script.receive(2, join(2, FRESH))
    script.role.on_link_broken(20)
    script.pass_ms(20_000)
    assert script.core.leaving == (
        "no quorum took part in discovery within 20000 ms;"
        " without a vote: servers 2 (their data directories were empty)"
    )
