"""Beside greedy clients, the servers work in slices, and the simulator notices if they do not."""

from dataclasses import replace

import pytest

from tools.harness.plans import faults as fx
from tools.harness.plans import plan as planning
from tools.harness.plans.case import Case
from tools.sim import simulation
from tools.sim.world import with_clients
from zkstore.replica.leading.closing import SessionCloser
from zkstore.replica.outstanding import Outstanding


def greedy_case() -> Case:
    planned = planning.make(1, 3)
    return replace(
        planned,
        observers=(),
        spares=(),
        drifts_ppm=(0,) * 3,
        is_grouped=False,
        weights=(),
        local_sessions=False,
        has_operator=False,
        historians=0,
        keeper_users=0,
        has_team=False,
        clients=3,
        greedy_clients=3,
        faults=(fx.Crash(at_ms=2_000, server=3, down_ms=100, part_permille=500, is_power=False),),
        calm_ms=3_000,
    )


def test_no_step_exceeds_its_bound() -> None:
    world = with_clients.ServingWorld(greedy_case())
    world.run()
    assert not world.observer.violations
    assert world.verdict is not None and not world.verdict.violations
    assert world.verdict.seen["sessions closed in slices"] > 0


@pytest.mark.parametrize(
    ("limit", "text"),
    [("turn_ns", "work for a client's input"), ("close_session_ephemerals_max", "one segment deletes")],
)
def test_a_server_that_does_everything_at_once_is_found(monkeypatch: pytest.MonkeyPatch, limit: str, text: str) -> None:
    monkeypatch.setattr(with_clients, "SMALL_LIMITS", with_clients.SMALL_LIMITS._replace(**{limit: 1 << 40}))
    assert any(text in violation.text for violation in simulation.run(greedy_case()).violations)


@pytest.mark.python_alone
def test_ephemerals_that_go_apart_or_oldest_first_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SessionCloser, "_fits_one_txn", lambda self, session_id: False)
    monkeypatch.setattr(Outstanding, "ephemeral_candidates", lambda self, owner: (self.ephemerals(owner)[:2][::-1], ()))
    texts = " ".join(violation.text for violation in simulation.run(greedy_case()).violations)
    assert "do not go together" in texts
    assert "which is newer" in texts
