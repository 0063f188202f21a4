"""When a leader drops a learner, steps down, or counts as failed, and when it wants to be woken to check."""

import pytest

from tests.consensus.leading.learners import FIVE, OBSERVER, THREE, Elected
from tests.consensus.script import ack, kinds, new_leader_ack
from zkstore.protocol import messages as m

E1 = 1 << 32


@pytest.mark.parametrize(
    ("is_first_try", "third", "limit_ms"),
    [(True, m.ENROLLED, 600), (False, m.ENROLLED, 20_000), (True, m.FRESH, 20_000)],
)
def test_a_stalled_disk_ends_discovery_early_only_at_the_first_try_and_if_the_others_have_a_quorum(
    is_first_try: bool, third: int, limit_ms: int
) -> None:
    script = Elected().begin(is_first_try=is_first_try)
    script.join(2)
    script.join_as(3, third)
    assert script.wait(limit_ms - 1) is None
    assert script.wait(1) == f"the disk has not stored the new epoch within {limit_ms} ms"


def test_a_leader_steps_down_once_a_proposal_has_waited_for_the_link_timeout_without_any_commit() -> None:
    script = Elected().lead(2)
    assert script.wait(30_000) is None, "an idle leader waits for nothing"
    script.write()
    script.write()
    assert script.wait(11_000) is None
    script.receive(2, ack(E1 + 1))
    assert script.wait(11_999) is None
    assert script.wait(1).startswith("nothing was committed for 12000 ms")


def test_a_leader_has_failed_after_half_the_sync_limit_without_a_commit_whoever_is_joining() -> None:
    script = Elected().lead(2).syncing(3)
    script.write()
    script.wait(4_999)
    assert not script.role.has_failed
    script.wait(1)
    assert script.role.has_failed
    script.role.hand_over()
    script.ack_all(2)
    assert not script.role.has_failed, "it has found a successor"


@pytest.mark.parametrize(
    ("enrolment", "waited_ms", "has_failed"),
    [(None, 999, False), (None, 1_000, True), (m.FRESH, 1_000, False), (m.ENROLLED, 1_000, False)],
)
def test_an_elected_server_has_failed_if_no_quorum_joins_it_for_half_a_tick(
    enrolment: int | None, waited_ms: int, has_failed: bool
) -> None:
    script = Elected().begin()
    if enrolment is not None:
        script.join_as(2, enrolment)
    script.wait(waited_ms)
    assert script.role.has_failed == has_failed


@pytest.mark.parametrize(("server_id", "has_failed"), [(3, True), (OBSERVER, False)])
def test_only_a_voters_silent_link_is_held_against_the_leader(server_id: int, has_failed: bool) -> None:
    script = Elected(config=THREE).lead(2, server_id)
    script.pass_ms(5_000)
    script.role.on_link_broken(server_id * 10)
    assert script.role.has_failed == has_failed


@pytest.mark.parametrize(
    ("server_id", "is_progress"),
    [(2, True), (3, False), (4, False), (5, False), (OBSERVER, False)],
    ids=["syncing", "adopted", "wiped", "joined", "observer"],
)
def test_a_pong_is_progress_only_from_a_voter_that_is_being_sent_the_history(server_id: int, is_progress: bool) -> None:
    script = Elected(config=FIVE).begin().syncing(2, 3, OBSERVER).syncing(4, enrolment=m.FRESH)
    script.receive(3, new_leader_ack())
    script.join(5)
    script.pass_ms(5_000)
    script.pong(server_id)
    assert script.role.has_failed != is_progress


def test_a_pong_is_progress_while_the_leader_reads_its_log_for_that_voter() -> None:
    script = Elected().begin()
    script.disk.prefetch = lambda *_: False
    assert script.syncing(2).wait(15_000) is None


@pytest.mark.parametrize(("third", "leaves"), [(m.ENROLLED, True), (m.FRESH, False)])
def test_a_new_leader_steps_down_if_the_links_of_a_quorum_get_stuck_at_once(third: int, leaves: bool) -> None:
    script = Elected().begin().syncing(2).syncing(3, enrolment=third)
    script.pass_ms(1_000)
    script.role.on_link_broken(20)
    script.role.on_link_broken(30)
    assert ("the links from servers 2, 3 got stuck" in (script.wait(0) or "")) == leaves == script.role.has_failed


def test_short_silences_of_joining_voters_do_not_depose_an_established_leader() -> None:
    script = Elected(config=FIVE).lead(2, 3)
    for server_id in (3, 4, 5):
        script.role.on_link_broken(server_id * 10)
        script.syncing(server_id).pass_ms(1_000)
        script.role.on_link_broken(server_id * 10)
    assert script.wait(0) is None


def test_a_learner_that_lags_by_the_link_timeout_is_dropped_only_if_it_serves() -> None:
    script = Elected(config=THREE).lead(2, 3).syncing(OBSERVER)
    for step_ms in (6_000, 5_999):
        script.write(2)
        script.wait(step_ms)
    assert script.hung_up(30) is None
    script.wait(1)
    assert "is 12000 ms behind" in script.hung_up(30)
    assert script.hung_up(20) is script.hung_up(OBSERVER * 10) is None


@pytest.mark.parametrize(("lag_ms", "may_serve"), [(5_000, True), (5_001, False)])
def test_a_learner_begins_to_serve_only_if_it_lags_by_at_most_half_the_sync_limit(lag_ms: int, may_serve: bool) -> None:
    script = Elected().lead(2).syncing(3)
    script.write(2)
    script.wait(lag_ms)
    assert kinds(script.receive(3, new_leader_ack())) == ["UpToDate"] * may_serve
    script.ack_all(3)
    assert len(script.told(3, m.UpToDate)) == 1


def test_parts_of_a_long_message_keep_only_the_link_of_a_learner_that_serves() -> None:
    script = Elected().lead(2)
    script.join(3)
    script.pass_ms(11_999)
    for link in (20, 30, 99):
        script.role.on_partial_message(link)
    script.pass_ms(1)
    assert script.hung_up(20) is None and script.hung_up(30) == "server 3 was silent for 12000 ms"


@pytest.mark.parametrize("event", ["nothing", "a join", "a lag", "an offer", "no quorum", "a stuck link"])
def test_a_leader_sleeps_until_the_next_ping_only_while_all_is_well(event: str) -> None:
    script = Elected().lead(2, 3)
    script.pass_ms(5_000)
    match event:
        case "a join":
            script.join(OBSERVER)
        case "a lag":
            script.write(2)
        case "an offer":
            script.role.offer_leadership(9)
        case "no quorum":
            script.role.on_link_broken(20)
            script.role.on_link_broken(30)
        case "a stuck link":
            script.role.on_link_broken(30)
            script.serving(3)
    script.wait(1)
    assert script.role.next_due_ms - script.core.running_ms == (999 if event == "nothing" else 200)
