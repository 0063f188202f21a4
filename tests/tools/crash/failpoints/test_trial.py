"""The failpoint sweep: every failpoint has trials, and they pass on real servers."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tools.crash.failpoints import trial as trial_module
from tools.crash.failpoints.loads import LOADS, Load, ensemble, later_life, life, servers_of
from tools.crash.failpoints.trial import Trial, trials
from tools.harness.servers.fork_server import ForkServer
from zkstore.common.failpoints import FAILPOINTS
from zkstore.storage.store import Store

pytestmark = pytest.mark.interop

_SOME: tuple[tuple[str, str, Load], ...] = (
    ("log.journal.before_sync", "crash", later_life),
    ("log.journal.before_sync", "fail(EIO)@1-3", life),
    ("log.settle.after_sync", "crash", later_life),
    ("discovery.promise.after", "crash", ensemble),
)


@pytest.fixture
def fork_server() -> Iterator[ForkServer]:
    made = ForkServer()
    yield made
    made.close()


def run(trial: tuple[str, str, Load], root: Path, fork_server: ForkServer) -> trial_module.TrialOutcome:
    outcome = Trial(*trial, root, fork_server).run()
    assert outcome.problems == []
    assert outcome.has_struck
    assert outcome.answered > 0
    return outcome


@pytest.mark.parametrize("trial", _SOME, ids=lambda trial: f"{trial[0]}={trial[1]}-{trial[2].__name__}")
@pytest.mark.heavy
def test_nothing_is_lost_at_selected_failpoints(
    trial: tuple[str, str, Load], tmp_path: Path, fork_server: ForkServer
) -> None:
    outcome = run(trial, tmp_path, fork_server)
    assert outcome.refused == (trial[1] == "fail(EIO)@1-3")


@pytest.mark.heavy
def test_no_session_is_left_to_expire_while_the_servers_stop(tmp_path: Path, fork_server: ForkServer) -> None:
    run(("discovery.promise.after", "crash", ensemble), tmp_path, fork_server)
    for server_id in (1, 2, 3):
        with closing(Store.open(tmp_path / str(server_id))) as store:
            assert not store.recover().tree.sessions


@pytest.mark.long
@pytest.mark.parametrize("name", FAILPOINTS)
def test_nothing_is_lost_at_any_failpoint(name: str, tmp_path: Path, fork_server: ForkServer) -> None:
    for number, trial in enumerate(trials(name)):
        root = tmp_path / str(number)
        root.mkdir()
        run(trial, root, fork_server)


def test_every_failpoint_is_tried_with_a_crash_a_delay_and_its_errors() -> None:
    for name, failpoint in FAILPOINTS.items():
        actions = [action for _, action, _ in trials(name)]
        assert {"crash", "delay(250)@1-4"} <= set(actions)
        assert any(action.startswith("fail") for action in actions) == bool(failpoint.errors)


def test_every_load_is_used_by_some_failpoint() -> None:
    used = {load for name in FAILPOINTS for _, _, load in trials(name)}
    assert used == {load for loads in LOADS.values() for load in loads}
    assert {servers_of(load) for load in used} == {1, 3}


def test_a_failpoint_that_is_never_reached_is_a_problem(tmp_path: Path, fork_server: ForkServer) -> None:
    outcome = Trial("election.lead", "crash", life, tmp_path, fork_server).run()
    assert outcome.problems == ["the load never reaches the failpoint"]
