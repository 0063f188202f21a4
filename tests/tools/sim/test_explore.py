"""The output and exit codes of `python -m tools explore-consensus`."""

import pytest

from tests.tools.sim.exploration.bugs import Patch, everybody_is_a_quorum, one_acknowledgement_commits
from tools.sim import explore
from tools.sim.takeover_model.transitions import TakeoverExplorer
from tools.sim.takeover_model.world import Transition, UnsafeTakeoverError


def test_a_search_that_stops_at_its_bound_is_no_success(capsys: pytest.CaptureFixture[str]) -> None:
    assert explore.main(["new leader", "--states", "300"]) == 2
    out = capsys.readouterr().out
    assert "new leader: a server crashes during a proposal, and another leads" in out
    assert "no invariant broken; stopped at the bound" in out
    assert out.endswith("incomplete, because of --states 300: new leader\n")


@pytest.mark.python_alone
def test_the_command_prints_the_trace_to_a_violation(capsys: pytest.CaptureFixture[str], monkeypatch: Patch) -> None:
    one_acknowledgement_commits(monkeypatch)
    assert explore.main(["broken link", "birth", "--states", "300"]) == 1
    out = capsys.readouterr().out
    assert "BROKEN I4: " in out
    assert "  1 server 3: proposes\n" in out


def test_the_command_walks_at_random(capsys: pytest.CaptureFixture[str], monkeypatch: Patch) -> None:
    assert explore.main(["--walks", "3", "--seed", "7"]) == 0
    assert "3 walks of " in capsys.readouterr().out
    everybody_is_a_quorum(monkeypatch)
    assert explore.main(["--walks", "30"]) == 1
    out = capsys.readouterr().out
    assert out.startswith("seed ")
    assert "BROKEN I" in out


def test_the_command_names_the_scenarios_it_knows(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        explore.main(["nonsense"])
    assert "there is no scenario 'nonsense'; choose from 'birth'" in capsys.readouterr().err


def test_the_command_takes_over_at_random(capsys: pytest.CaptureFixture[str], monkeypatch: Patch) -> None:
    assert explore.main(["--takeovers", "12"]) == 0
    assert "12 takeovers of " in capsys.readouterr().out

    def broken(self: Transition) -> None:
        raise UnsafeTakeoverError("lost: everything")

    monkeypatch.setattr(Transition, "_check_invariants", broken)
    monkeypatch.setattr(TakeoverExplorer, "advance_to", lambda self, state, stage: state)
    assert explore.main(["--takeovers", "1"]) == 1
    assert "BROKEN lost: everything\n    1 " in capsys.readouterr().out
