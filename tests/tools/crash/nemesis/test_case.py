"""Saving and loading nemesis cases."""

import json
from pathlib import Path

import pytest

from tools.crash.nemesis.case import NemesisCase, NemesisOutcome, read_case, write_case
from tools.harness.real_runs.faults import FaultPace, Kill
from zkstore.errors import ConfigError

CASE = NemesisCase(7, 3, 5_000, kinds=("kill", "pause"), timeouts_ms=(700,), pace=FaultPace((1, 2), (3, 4), (5, 6)))


def test_a_case_survives_a_json_round_trip() -> None:
    planned = CASE.with_plan(("kill",))
    for case in (CASE, planned):
        assert NemesisCase.from_json(json.loads(json.dumps(case.to_json()))) == case


def test_a_case_with_a_plan_does_what_the_seed_would_have_done() -> None:
    planned = CASE.with_plan(("kill",))
    assert planned.plan == CASE.faults(("kill",)) == planned.faults(("pause",))
    assert len(CASE.faults(("kill",))) > 3


def test_without_available_kinds_there_are_no_faults() -> None:
    assert CASE.faults(()) == ()


def test_the_case_of_a_failed_run_can_be_run_again(tmp_path: Path) -> None:
    path = tmp_path / "case.json"
    write_case(
        path,
        NemesisOutcome(
            NemesisCase(3, 1, plan=(Kill(at_ms=10, server=1, down_ms=0),)), ("kill",), findings=["it was wrong"]
        ),
    )
    assert read_case(path) == NemesisCase(3, 1, kinds=("kill",), plan=(Kill(at_ms=10, server=1, down_ms=0),))


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        '{"case": 5}',
        '{"case": {}}',
        '{"case": {"seed": 1, "colour": "blue"}}',
        '{"case": {"seed": 1, "plan": [{"fault": "Plague"}]}}',
        '{"case": {"seed": 1, "pace": {"gap": 3}}}',
    ],
)
def test_a_file_that_holds_no_case_is_refused(text: str, tmp_path: Path) -> None:
    path = tmp_path / "case.json"
    path.write_text(text)
    with pytest.raises(ConfigError, match="case"):
        read_case(path)
