"""When exactly one server suspects its leader, leaves it, and becomes patient. `test_suspicion.py` has ensembles."""

import pytest

from tests.consensus.election.voting import looking, sent_votes, vote
from tests.consensus.script import LearnerScript, Script, joining, leading
from zkstore.consensus.suspicion import Suspicion
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, SNAPSHOT_BEGIN, SnapshotBegin
from zkstore.protocol.versions import DEFAULT_SUPPORT

TICK_MS, SYNC_MS, LINK_TIMEOUT_MS = 2_000, 10_000, 12_000


class Watch:
    """The suspicion of a scripted server, which has just heard from its leader or its followers."""

    def __init__(self, script: Script) -> None:
        self.core, self.role = script.core, script.role
        self.election = looking(1, self.core.config)
        self.election.gossip.clear()
        self.suspicion = Suspicion(self.core, self.election)

    def leaves(self, after_ms: int, announced_epoch: int = 0) -> bool:
        self.core.running_ms += after_ms
        self.suspicion.check(self.role, vote(2, 2, state=LEADING, epoch=announced_epoch) if announced_epoch else None)
        return self.core.leaving is not None

    @property
    def is_patient(self) -> bool:
        return self.core.evidence.patient_until_ms > self.core.running_ms


def installing() -> LearnerScript:
    script = LearnerScript().syncing()
    script.receive(SnapshotBegin(SNAPSHOT_BEGIN, 9, 7, 0))
    return script


@pytest.mark.parametrize(
    ("silent_ms", "epoch", "leaves"), [(TICK_MS, 6, True), (TICK_MS - 1, 6, False), (TICK_MS, 5, False)]
)
def test_a_learner_leaves_a_silent_leader_for_one_of_a_later_epoch(silent_ms: int, epoch: int, leaves: bool) -> None:
    for script in (LearnerScript().syncing(5), LearnerScript().serving(5)):
        watch = Watch(script)
        assert watch.leaves(silent_ms, epoch) is leaves and not watch.is_patient


def test_a_learner_that_does_not_know_its_leaders_epoch_takes_no_other_for_later() -> None:
    assert not Watch(joining()).leaves(TICK_MS, 6)


def test_a_learner_whose_clients_would_lose_their_connections_suspects_nobody() -> None:
    watch = Watch(LearnerScript().serving())
    watch.core.abilities = {2: DEFAULT_SUPPORT._replace(keeps_connections=False)}
    assert not watch.leaves(TICK_MS, 6) and not watch.suspicion.suspects(watch.role)


def test_a_learner_that_reads_no_link_concludes_nothing_from_silence() -> None:
    for watch in map(Watch, (LearnerScript().begin(), installing())):
        assert not watch.leaves(TICK_MS, 6) and not watch.suspicion.suspects(watch.role)
        watch.suspicion.on_left(watch.role)
        watch.suspicion.on_vote(vote(3, 3, round=2))
        assert not watch.is_patient


def test_a_learner_reports_a_silence_after_a_tick_and_repeats_that_at_intervals() -> None:
    watch = Watch(LearnerScript().serving())
    for step_ms, receivers in ((TICK_MS - 1, []), (1, [2]), (199, []), (1, [2])):
        assert not watch.leaves(step_ms)
        assert list(sent_votes(watch.election)) == receivers


@pytest.mark.parametrize(
    ("state", "age_ms", "leaves"), [(LOOKING, 1_000, True), (LOOKING, 1_001, False), (FOLLOWING, 0, False)]
)
def test_another_voters_report_of_silence_counts_for_half_a_tick(state: int, age_ms: int, leaves: bool) -> None:
    watch = Watch(LearnerScript().serving())
    assert not watch.leaves(TICK_MS - age_ms)
    watch.suspicion.on_vote(vote(2, 3, state=state))
    assert watch.leaves(age_ms) is leaves


@pytest.mark.parametrize(
    ("left_ms", "back_ms", "state", "is_patient"),
    [
        (TICK_MS - 1, SYNC_MS, LOOKING, False),
        (TICK_MS, SYNC_MS, LOOKING, True),
        (TICK_MS, SYNC_MS, LEADING, False),
        (SYNC_MS - 1, LINK_TIMEOUT_MS - 1, LOOKING, True),
        (SYNC_MS - 1, LINK_TIMEOUT_MS, LOOKING, False),
        (SYNC_MS, SYNC_MS, LOOKING, False),
    ],
)
def test_a_learner_becomes_patient_if_zookeeper_would_have_kept_the_leader(left_ms, back_ms, state, is_patient) -> None:
    watch = Watch(LearnerScript().serving())
    watch.core.running_ms += left_ms
    watch.suspicion.on_left(watch.role)
    watch.core.running_ms += back_ms - left_ms
    watch.suspicion.on_vote(vote(3, 3, state=state, round=2))
    assert watch.is_patient is is_patient


@pytest.mark.parametrize(("away_ms", "is_patient"), [(SYNC_MS - 1, True), (SYNC_MS, False)])
def test_a_replaced_leader_becomes_patient_if_it_was_away_for_less_than_the_sync_limit(away_ms, is_patient) -> None:
    watch = Watch(leading())
    watch.core.evidence.on_paused(away_ms - TICK_MS, watch.core.running_ms + 1)
    assert watch.leaves(TICK_MS, 2) and watch.is_patient is is_patient


@pytest.mark.parametrize(("heard_after_ms", "is_patient"), [(TICK_MS - 1, False), (TICK_MS, True)])
def test_what_a_leader_reads_just_after_a_long_pause_does_not_show_that_it_still_led(
    heard_after_ms, is_patient
) -> None:
    watch = Watch(leading(2))
    watch.suspicion.note_contact(watch.role, paused_ms=SYNC_MS)
    watch.core.running_ms += heard_after_ms
    watch.role.on_partial_message(20)
    assert watch.leaves(TICK_MS, 2) and watch.is_patient is is_patient


@pytest.mark.parametrize(
    ("left_ms", "silent_ms", "as_leader", "as_learner"),
    [(1, TICK_MS - 1, False, False), (1, TICK_MS, True, True), (0, TICK_MS, False, False), (1, SYNC_MS, False, True)],
)
def test_a_silence_renews_patience_but_ends_a_leaders_at_the_sync_limit(left_ms, silent_ms, as_leader, as_learner):
    for watch, is_patient in ((Watch(leading()), as_leader), (Watch(LearnerScript().serving()), as_learner)):
        watch.core.evidence.patient_until_ms = watch.core.running_ms + left_ms
        assert not watch.leaves(silent_ms) and watch.is_patient is is_patient
