"""Differential test: replicas with and without the C extension have the same state and output after every step."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.native.deep_compare import DifferenceError, Normalisers, assert_deep_equal
from tests.native.scenario import Scenario
from tests.trials import IN_CI
from zkstore import limits
from zkstore.replica import compiled, learning
from zkstore.replica.clients import requests
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.replica import Replica

NORMALISERS: Normalisers = {
    # The switch itself.
    "ReplicaState.extension": lambda _: None,
    "Replica._serve_all": lambda _: None,
    "ReplicaState.settings": lambda chosen: repr(replace(chosen, compiled=False)),
    # The same bytes go out, however they are cut into pieces.
    "ClientConnection.out": b"".join,
    # Python counts a run of children in their parent at its end. A checkpoint takes the paths in any order.
    "Tree._dirty": lambda records: sorted(records.items()),
    # Equal latencies are counted in runs, which end at other places.
    "Summary._new": lambda counts: sorted(counts.items()),
}

KINDS: dict[str, dict[str, Any]] = {
    "usual": {},
    "overloaded": {"outstanding_max": 12, "frame_bytes_max": 8_180},
    "audited": {"audits": True},
    "enforcing quotas": {"enforce_quota": True},
    "with local sessions": {"local_sessions": True, "local_sessions_upgrading": True},
}


@contextmanager
def low_limits() -> Iterator[None]:
    """Lower the limits, so that a few short requests reach them."""
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(requests, "SOFT_UNSENT_BYTES", 700)
            patch.setattr(requests, "HEAVY_WRITES_BYTES", 600)
            patch.setattr(requests, "BACKPRESSURE_INTERVAL", 4)
            patch.setattr(limits, "DEFERRED_BYTES_MAX", 250)
            patch.setattr(limits, "WAITING_REQUESTS_MAX", 14)
            patch.setattr(learning, "FORWARD_BATCH_BYTES", 200)
            compiled.bind(Replica)
            yield
    finally:
        compiled.bind(Replica)


def run_both(seed: int | str, count: int = 50, **how: Any) -> None:
    native, plain = Scenario(seed, compiled=True, **how), Scenario(seed, compiled=False, **how)
    assert native.leader.extension is not None and plain.leader.extension is None
    for number, (step, _) in enumerate(zip(native.steps(count), plain.steps(count), strict=True)):
        try:
            assert_deep_equal(native.state(), plain.state(), NORMALISERS)
        except DifferenceError as error:
            error.add_note(f"after step {number}, {step}; the compiled side is named first")
            raise


@pytest.mark.parametrize("has_learner", [False, True], ids=["alone", "with a learner"])
@pytest.mark.parametrize("kind", KINDS)
@settings(max_examples=8 if IN_CI else 2, phases=[Phase.generate])
@given(seed=st.integers(0, 1 << 32))
def test_c_and_python_have_the_same_state_after_every_step(kind: str, has_learner: bool, seed: int) -> None:
    run_both(f"{kind} {seed}", has_learner=has_learner, oddness=(0.15, 0.05, 0.3)[seed % 3], **KINDS[kind])


def test_a_reply_to_a_write_counts_against_the_memory_on_every_path() -> None:
    """In this scenario, Python replies inline to a write that the extension leaves to the general path."""
    run_both("usual 24506", has_learner=True, oddness=0.3)


@pytest.mark.parametrize("has_learner", [False, True], ids=["alone", "with a learner"])
@settings(max_examples=12 if IN_CI else 3, phases=[Phase.generate])
@given(seed=st.integers(0, 1 << 32))
def test_c_and_python_pause_at_the_same_request(has_learner: bool, seed: int) -> None:
    with low_limits():
        run_both(seed, has_learner=has_learner, oddness=(0.03, 0.15)[seed % 2])


@pytest.mark.parametrize("has_learner", [False, True], ids=["alone", "with a learner"])
def test_the_extension_does_much_of_the_work_in_these_scenarios(
    monkeypatch: pytest.MonkeyPatch, has_learner: bool
) -> None:
    in_python: Counter[bool] = Counter()
    propose_set = LeaderRole.propose_set

    def counting(leading: LeaderRole, *arguments: Any) -> Any:
        in_python[leading.replica.settings.compiled] += 1
        return propose_set(leading, *arguments)

    monkeypatch.setattr(LeaderRole, "propose_set", counting)
    for seed in range(5):
        for is_compiled in (True, False):
            list(Scenario(seed, has_learner=has_learner, oddness=0.05, compiled=is_compiled).steps(50))
    assert in_python[True] < 0.7 * in_python[False]


def test_the_comparison_finds_a_difference_deep_inside() -> None:
    one, other = (Scenario(1, has_learner=False, oddness=0.0) for _ in range(2))
    list(one.steps(10)), list(other.steps(10))
    assert_deep_equal(one.state(), other.state(), NORMALISERS)
    next(iter(other.leader.tracker._sessions.values())).touched_ms += 1
    with pytest.raises(DifferenceError, match="touched_ms"):
        assert_deep_equal(one.state(), other.state(), NORMALISERS)
