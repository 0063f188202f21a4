"""The search over leases finds no fault in the real code, and finds each planted one."""

import sys

import pytest

from tools.sim.exploration.leases import LEASE_SCENARIOS, LeaseScenario, LeaseSearch
from zkstore.replica.leases import renewal
from zkstore.replica.leases.expiry import Expiry

CHANGE = LEASE_SCENARIOS["lease and a change of voters"]._replace(wait=4, delay=0)


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(LeaseScenario(1, wait=4), id="a delay"),
        pytest.param(LeaseScenario(0, wait=4, delay=0, restart=1, recover=1), id="a restart"),
        pytest.param(CHANGE, id="a change of voters"),
        *(pytest.param(each, id=name, marks=pytest.mark.long) for name, each in LEASE_SCENARIOS.items()),
    ],
)
def test_no_session_expires_while_its_client_may_rely_on_a_lease(scenario: LeaseScenario) -> None:
    report = LeaseSearch().run(scenario, sys.maxsize)
    assert (report.violation, report.trace, report.is_complete) == (None, [], True)
    assert report.checks["S3"] > 100


def test_a_leader_that_asks_nobody_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Expiry, "wait_ms", lambda self, each: max(0, self._end_ms(each) - self._replica.now_ms))
    assert "S3" in LeaseSearch().run(LeaseScenario(1, delay=0), sys.maxsize).violation


@pytest.mark.python_alone
def test_a_lease_from_voters_that_know_of_their_successors_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    answer = renewal.Leases.answer
    monkeypatch.setattr(renewal.Leases, "answer", lambda *given: answer(*given)._replace(config_version=None))
    assert "S3" in LeaseSearch().run(CHANGE, sys.maxsize).violation


def test_timeouts_that_go_on_across_the_commit_of_a_change_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Expiry, "restart_timeouts", lambda self, at_ms: None)
    assert "S3" in LeaseSearch().run(CHANGE._replace(new_weights=(0, 1, 1, 3)), sys.maxsize).violation


@pytest.mark.long
def test_a_confirmation_by_slow_replies_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal, "_is_confirmed", lambda state, report, **_: state.has_quorum(set(report.epochs)))
    assert "S3" in LeaseSearch().run(LEASE_SCENARIOS["observer's lease and a restart"], sys.maxsize).violation


@pytest.mark.parametrize(("late_ms", "lease_ms"), [(499, 3_000), (500, 2_000)])
def test_two_followers_confirm_a_report_only_if_neither_can_have_recovered_from_a_restart(late_ms, lease_ms) -> None:
    search, ping = LeaseSearch(), (1_000, ("ping",))
    touched = renewal.Touched(renewal.TOUCHED, 0, 1)
    replies = (1_000, ("receive", 1, touched)), (1_000 + late_ms, ("receive", 2, touched))
    number, _ = search._replay((0, 0, True), (ping, *replies))
    assert search._processes[number].lease_ms == lease_ms
