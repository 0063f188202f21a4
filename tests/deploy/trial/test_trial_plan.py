"""The decisions of a trial, on drawn fleets and by example."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkstore.deploy.formats.reports import Answer, Kind, Report, Verdict
from zkstore.deploy.formats.trials import TrialStep
from zkstore.deploy.trial import trial_plan
from zkstore.deploy.trial.trial_plan import Ask, Commit, Rounds, Stop, Wait

CHANGED = {"/shop/a/file", "/shop/b/file"}
PATHS = ["/", "/shop", "/shop/a", "/shop/b/file", "/shop/c", "/shopping"]


def target(name, path="/shop", kind=Kind.FOLLOWER):
    return Report(path, 1, "", name, name, kind)


class Fleet:
    """Targets that answer as the test says, and the pusher's loop around `Rounds`."""

    def __init__(self, *targets, count=0):
        self.targets = {each.id: each for each in targets}
        self.rounds = Rounds(CHANGED, {"/shop": count})
        self.turns = {}
        self.asks = []

    def decide(self, **options):
        decision = self.rounds.decide(self.targets, **options)
        if isinstance(decision, Ask):
            self.asks.append(decision)
            self.rounds.note_turns(decision.targets, len(self.asks))
            self.turns |= {each.id: len(self.asks) for each in decision.targets}
        return decision

    def answer(self, name, verdict=Verdict.PASSED, *, was_failing=False):
        self.set_answer(name, Answer(self.turns[name], verdict, "why", was_failing))

    def set_answer(self, name, answer):
        self.targets[name] = self.targets[name]._replace(answer=answer)

    def pass_round(self):
        for each in self.decide().targets:
            self.answer(each.id)


@st.composite
def fleets(draw):
    count = draw(st.integers(0, 40))
    kinds = st.sampled_from([Kind.FOLLOWER] * 3 + [Kind.PROGRAM])
    return Fleet(*(target(f"h{n}", draw(st.sampled_from(PATHS)), draw(kinds)) for n in range(count)))


def changes_for(each):
    return each.path == "/shop/b/file" or (each.kind is Kind.FOLLOWER and each.path in PATHS[:3])


def is_last_step(step, each):
    return step is TrialStep.SWITCH or each.kind is Kind.PROGRAM


@given(fleets())
def test_a_good_offer_is_checked_by_all_whose_files_change_and_then_run_once_by_each_such_follower(fleet):
    concerned = [each for each in fleet.targets.values() if changes_for(each)]
    followers = [each for each in concerned if each.kind is Kind.FOLLOWER]
    while isinstance(decision := fleet.decide(), Ask):
        for each in decision.targets:
            assert isinstance(fleet.decide(), Wait)
            fleet.answer(each.id)

    assert isinstance(decision, Commit)
    assert fleet.asks[:1] == ([Ask(TrialStep.CHECK, concerned)] if concerned else [])
    passed = []
    for step, wave in fleet.asks[1:]:
        assert step is TrialStep.SWITCH
        assert 1 <= len(wave) <= max(1, min(len(passed), len(followers) // 4))
        for path, size in Counter(each.path for each in wave).items():
            done, total = (sum(each.path == path for each in some) for some in (passed, followers))
            assert size <= max(1, min(done, total // 4))
        passed += wave
    assert Counter(passed) == Counter(followers)
    tried = {path for path in CHANGED for each in concerned if path.startswith(each.path)}
    assert set(fleet.rounds.untried()) == CHANGED - tried


@given(fleets(), st.data())
def test_whatever_the_targets_do_a_trial_passes_only_without_a_failure_a_lost_host_or_an_untried_file(fleet, data):
    sick = {name for name in fleet.targets if data.draw(st.integers(0, 5)) == 0}
    deeds = st.sampled_from([Verdict.PASSED] * 12 + [Verdict.FAILED, Verdict.ABSTAINS, "leaves"])
    done = []
    while isinstance(decision := fleet.decide(), Ask):
        for each in data.draw(st.permutations(decision.targets)):
            done.append((decision.step, each, deed := data.draw(deeds)))
            if deed == "leaves":
                del fleet.targets[each.id]
            else:
                fleet.answer(each.id, deed, was_failing=each.id in sick)

    vouched = {(step, each.path) for step, each, deed in done if deed is Verdict.PASSED}
    bad = [
        each
        for step, each, deed in done
        if (deed is Verdict.FAILED and not (each.id in sick and (step, each.path) in vouched))
        or (deed == "leaves" and step is TrialStep.SWITCH)
    ]
    asked = fleet.asks[0].targets if fleet.asks else []
    tried = {each.path for step, each, deed in done if deed is Verdict.PASSED and is_last_step(step, each)}
    skipped = [
        path
        for path in CHANGED
        if any(path.startswith(each.path) for each in asked) and not path.startswith(tuple(tried))
    ]
    assert isinstance(decision, Stop if bad or skipped else Commit)
    assert {each.id for each in bad} <= {each.id for ask in fleet.asks[-1:] for each in ask.targets}
    checked = {each.id for step, each, deed in done if step is TrialStep.CHECK and deed is Verdict.PASSED}
    switched = [each.id for wave in fleet.rounds.waves for each in wave]
    assert set(switched) <= checked
    assert [name in sick for name in switched] == sorted(name in sick for name in switched)


@pytest.mark.parametrize(("count", "sizes"), [(1, [1]), (5, [1] * 5), (50, [1, 1, 2, 4, 8, 12, 12, 10])])
def test_waves_double_up_to_a_quarter(count, sizes):
    fleet = Fleet(*(target(f"h{n}") for n in range(count)))
    for _ in range(1 + len(sizes)):
        fleet.pass_round()
    assert fleet.decide() == Commit()
    assert list(map(len, fleet.rounds.waves)) == sizes


def test_a_failure_stops_the_round_without_waiting_for_the_others():
    fleet = Fleet(target("a"), target("b"))
    fleet.decide()
    fleet.answer("a", Verdict.FAILED)
    assert fleet.decide() == Stop(["a: why"])


def test_the_answer_to_the_check_is_none_to_the_switch():
    fleet = Fleet(target("a"))
    fleet.pass_round()
    assert fleet.decide().step is TrialStep.SWITCH
    assert fleet.decide() == Wait()
    assert fleet.decide(is_overdue=True) == Stop(["a: it has not answered within --timeout"])


def test_a_follower_that_is_silent_at_the_check_stops_the_trial_and_may_lack_a_right():
    fleet = Fleet(target("a"), target("b"))
    fleet.decide()
    fleet.answer("a")
    (reason,) = fleet.decide(is_overdue=True).reasons
    assert reason.startswith("b: it has not answered")
    assert "may not read `trials`" in reason


@pytest.mark.parametrize("step", TrialStep)
@pytest.mark.parametrize(("path", "is_excused"), [("/shop", True), ("/shop/a", False)])
def test_a_failing_follower_that_hangs_is_excused_only_if_its_path_has_passed_elsewhere(step, path, is_excused):
    fleet = Fleet(target("well"), target("sick", path)._replace(problem="it was killed", session_id=1))
    decision = fleet.decide()
    while isinstance(decision, Ask):
        for each in decision.targets:
            if (each.id, decision.step) != ("sick", step):
                fleet.answer(each.id, was_failing=each.id == "sick")
        decision = fleet.decide(is_overdue=True)
    assert isinstance(decision, Commit if is_excused else Stop)
    assert ("sick" in fleet.rounds.left_out) is is_excused


def test_a_host_that_has_passed_still_stops_the_trial_if_it_takes_that_back_or_leaves():
    fleet = Fleet(target("a"), target("b"))
    fleet.pass_round()
    fleet.pass_round()
    fleet.decide()
    fleet.answer("a", Verdict.FAILED)
    del fleet.targets["b"]
    assert fleet.decide() == Stop(["a: why", "b has left the group in its trial"])


@pytest.mark.parametrize(("count", "decision"), [(1, Commit()), (2, Stop(["only 1 of 2 hosts remain"]))])
def test_a_host_may_leave_after_it_has_passed_if_enough_remain(count, decision):
    fleet = Fleet(target("a"), target("b"), count=count)
    for _ in range(3):
        fleet.pass_round()
    del fleet.targets["a"]
    assert fleet.decide() == decision


@given(st.integers(1, 40), st.integers(1, 8), st.data())
def test_after_a_stop_failing_hosts_go_back_at_once_and_the_others_wave_by_wave(count, rounds, data):
    fleet = Fleet(*(target(f"h{n}") for n in range(count)))
    for _ in range(1 + rounds):
        for each in getattr(fleet.decide(), "targets", []):
            fleet.answer(each.id)
    waves = [{each.id for each in wave} for wave in fleet.rounds.waves]
    holding, returning, failed = set().union(*waves), set(), set()
    while (due := fleet.rounds.next_to_go_back(fleet.targets)) is not None:
        ids = {each.id for each in due}
        assert holding & failed <= ids <= holding
        if ids - failed:
            assert (returning, ids) == (set(), next(wave & holding for wave in reversed(waves) if wave & holding))
        holding, returning = holding - ids, returning | ids
        name = data.draw(st.sampled_from(sorted(holding | returning)))
        if name in holding:
            fleet.answer(name, Verdict.FAILED)
            failed.add(name)
        else:
            fleet.set_answer(name, None)
            returning.remove(name)
    assert not holding


def test_a_host_that_does_not_come_back_holds_up_the_next_wave_only_once():
    fleet = Fleet(*map(target, "abc"))
    for _ in range(4):
        fleet.pass_round()

    def names(**options):
        return [each.id for each in fleet.rounds.next_to_go_back(fleet.targets, **options)]

    assert (names(), names(), names(is_overdue=True), names()) == (["c"], [], ["b"], [])
    fleet.set_answer("b", None)
    assert names() == ["a"]


def test_a_latecomer_gets_no_turn_but_counts():
    fleet = Fleet(target("a"), target("b"), count=2)
    fleet.pass_round()
    fleet.targets["late"] = target("late")
    del fleet.targets["b"]
    fleet.pass_round()
    assert fleet.decide() == Commit()
    del fleet.targets["late"]
    assert fleet.decide() == Stop(["only 1 of 2 hosts remain"])


def test_one_of_a_programs_workers_must_pass_and_a_refusal_counts_even_if_its_worker_has_left_since():
    workers = [target(name, "/shop/a/file", Kind.PROGRAM)._replace(host="api") for name in "abc"]
    fleet = Fleet(*workers, count=1)
    fleet.decide()
    assert fleet.decide(is_overdue=True) == Stop(["no host of /shop/a/file has tried it", trial_plan.AT_ONCE])

    fleet = Fleet(*workers, count=1)
    fleet.decide()
    fleet.answer("a")
    assert fleet.decide(is_overdue=True) == Commit()
    assert fleet.rounds.untried() == ["/shop/b/file"]

    fleet = Fleet(*workers, count=1)
    fleet.decide()
    fleet.answer("a", Verdict.FAILED, was_failing=True)
    assert fleet.decide() == Wait()
    fleet.targets.clear()
    assert fleet.decide() == Stop(["api: why (it was failing before, too)"])


def test_a_file_that_only_a_follower_without_turns_follows_stops_the_trial():
    fleet = Fleet(target("new", "/shop/a"), target("old", "/shop/b")._replace(id=""), count=2)
    fleet.pass_round()
    fleet.pass_round()
    assert fleet.decide().reasons[:2] == ["no host of /shop/b has tried it", "old takes no part in trials; upgrade it"]


def test_a_follower_that_may_not_read_its_path_is_no_host():
    locked_out = target("a")._replace(problem="it may not read /shop")
    assert trial_plan.shortage([locked_out, target("b")], {"/shop": 2}) == ("/shop", 1, 2)


def test_a_host_is_back_once_its_answer_is_gone_or_belongs_to_the_next_push():
    fleet = Fleet(*map(target, "abcd"))
    for _ in range(4):
        fleet.pass_round()
    fleet.decide()
    fleet.set_answer("a", Answer(100, Verdict.PASSED))
    fleet.targets["b"] = target("b")._replace(problem="it is down")
    del fleet.targets["c"]
    assert not fleet.rounds.are_back(fleet.targets)
    assert fleet.rounds.stragglers(fleet.targets) == [
        "b has gone back, but fails: it is down",
        "c has left, and may still run the trial's files",
        "d has not gone back yet",
    ]
    fleet.set_answer("d", None)
    assert fleet.rounds.are_back(fleet.targets)


@pytest.mark.parametrize(
    ("earlier", "followed", "queues"),
    [("/shop/a", "/x", True), ("/shop", "/x", True), ("/shop/b", "/shop", True), ("/shop/b", "/shop/a", False)],
)
def test_pushes_queue_if_they_share_a_path_or_a_target(earlier, followed, queues):
    targets = {"a": target("a", followed)}
    assert trial_plan.must_queue("/shop/a", earlier, targets) is queues
    assert trial_plan.must_queue(earlier, "/shop/a", targets) is queues
