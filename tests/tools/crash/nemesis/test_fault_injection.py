"""Which faults are injected and which are skipped, with fake processes that record what is done to them."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from typing import Any

import pytest

from tools.crash.nemesis.fault_injection import Stage, Striker
from tools.harness.plans.faults import Pause
from tools.harness.real_runs.faults import Damage, Fault, Kill, KillAll, Rolling
from tools.harness.real_runs.sockets import Sockets
from zkstore.consensus.membership import Membership, parse_member

STEP_US = 30_000


class Process:
    """A fake server whose process reacts immediately."""

    def __init__(self, server_id: int) -> None:
        self.server_id = server_id
        self.directory = None
        self.pid = 7
        self.done: list[str] = []
        self.is_wanted = self.is_meant = self.is_running = self.serves = True
        self.is_armed = self.may_break_off = False
        self.exit_code = 0

    def start(self, armed: str = "") -> None:
        self.done.append("start")
        self.is_wanted = self.is_running = True

    def send(self, number: signal.Signals) -> None:
        self.done.append(number.name)

    def kill(self) -> None:
        self.done.append("kill")
        self.is_wanted = self.is_running = False

    def terminate(self, now_us: int) -> None:
        self.done.append("terminate")
        self.is_wanted = self.is_running = False

    def last_words(self) -> str:
        return "..."


class Ensemble:
    """Three fake servers, with server 2 as the leader."""

    def __init__(self) -> None:
        self.voters = range(1, 4)
        self.servers = {server_id: Process(server_id) for server_id in self.voters}

    def leader(self) -> Process:
        return self.servers[2]

    def follow_logs(self, now_us: int) -> None:
        """There is nothing to read."""

    def unexpected_ends(self) -> list[Process]:
        return [server for server in self.servers.values() if server.is_wanted and not server.is_running]

    def visitors(self) -> list[Process]:
        return []


class Scene:
    """A fault injector on a fake ensemble."""

    def __init__(self, admin: Any = None) -> None:
        self.sockets = Sockets({})
        self.ensemble = Ensemble()
        self.damaged: list[int] = []
        places: Any = type("Places", (), {"namespaces": None, "small_disk": None, "powered": {}})
        self.stage = Stage(
            self.sockets,
            self.ensemble,  # type: ignore[arg-type]
            places,
            disturbed=lambda: None,
            is_served=lambda since_us: True,
            ended=lambda server: None,
            damage=lambda server, of_log, place_permille: self.damaged.append(server.server_id),
            tell=lambda text: None,
        )
        self.striker = Striker(self.stage, admin)

    def strike(self, *faults: Fault) -> None:
        for fault in faults:
            self.striker.schedule(fault, self.sockets.now_us)
        self.sockets.run(self.sockets.now_us + STEP_US)


@pytest.fixture
def scene() -> Iterator[Scene]:
    made = Scene()
    yield made
    made.sockets.close()


def test_the_leader_is_killed_and_started_again(scene: Scene) -> None:
    scene.strike(Kill(0, 0, 0))
    assert scene.ensemble.servers[2].done == ["SIGKILL", "kill", "start"]
    assert scene.ensemble.servers[1].done == []
    (strike,) = scene.striker.strikes
    assert (strike.kind, strike.server_id, strike.hit_leader, strike.hit_all) == ("Kill", 2, True, False)


def test_all_are_killed_before_the_first_one_is_started(scene: Scene) -> None:
    scene.strike(KillAll(0, 0))
    assert scene.striker.strikes[0].hit_all
    assert all(server.done[-1] == "start" for server in scene.ensemble.servers.values())


def test_a_server_that_is_already_down_is_not_killed(scene: Scene) -> None:
    scene.strike(Kill(0, 1, 60_000), Kill(0, 1, 60_000))
    assert scene.striker.struck == {"Kill": 1}


def test_a_fault_that_is_due_after_healing_is_skipped(scene: Scene) -> None:
    scene.striker.schedule(Pause(0, 1, 60_000), 0)
    scene.striker.schedule(Rolling(0, 500), 0)
    scene.striker.heal()
    scene.sockets.run(scene.sockets.now_us + STEP_US)
    assert "SIGSTOP" not in scene.ensemble.servers[1].done
    assert scene.striker.strikes == []


def test_healing_resumes_a_paused_server(scene: Scene) -> None:
    scene.strike(Pause(0, 1, 60_000))
    scene.striker.heal()
    assert scene.ensemble.servers[1].done == ["SIGSTOP", "SIGCONT"]


def test_no_second_server_is_damaged_while_the_first_one_has_not_come_back(scene: Scene) -> None:
    scene.strike(Damage(0, 1, 0, True, 500))
    scene.ensemble.servers[1].serves = False
    scene.strike(Damage(0, 3, 0, True, 500))
    assert scene.damaged == [1]
    scene.ensemble.servers[1].serves = True
    scene.strike(Damage(0, 3, 0, True, 500))
    assert scene.damaged == [1, 3]


@pytest.mark.parametrize(
    ("found", "is_content", "damaged"), [((2, 3), True, []), ((1, 2, 3), False, []), ((1, 2, 3), True, [3])]
)
def test_a_server_is_corrupted_only_if_the_others_can_resync_it(
    found: tuple[int, ...], is_content: bool, damaged: list[int]
) -> None:
    members = Membership(tuple(parse_member(one, f"10.0.0.{one}:2888:3888", "a test") for one in found))
    admin: Any = type("Admin", (), {"found": members, "is_content": is_content})
    scene = Scene(admin)
    scene.strike(Damage(0, 3, 0, True, 500))
    assert scene.damaged == damaged
    scene.sockets.close()


def test_a_server_that_exits_by_itself_is_reported_and_restarted(scene: Scene) -> None:
    scene.ensemble.servers[3].is_running = False
    scene.striker.watch()
    assert scene.stage.findings == ["server 3 ended by itself with 0:\n..."]
    assert scene.ensemble.servers[3].done == ["start"]


@pytest.mark.parametrize(
    ("is_full", "words", "found"),
    [(True, "no space left on the disk", 0), (True, "x", 1), (False, "no space left on the disk", 1)],
)
def test_a_server_started_on_a_full_disk_may_exit_while_the_disk_is_full(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, is_full: bool, words: str, found: int
) -> None:
    server = scene.ensemble.servers[3]
    server.is_running, server.exit_code = False, 1
    monkeypatch.setattr(server, "last_words", lambda: words)
    scene.stage.places.small_disk = type("Disk", (), {"is_full": is_full})  # type: ignore[assignment]
    scene.striker.watch()
    assert len(scene.stage.findings) == found
    assert server.done == ["start"]


def test_a_crash_at_an_armed_failpoint_is_expected(scene: Scene) -> None:
    server = scene.ensemble.servers[3]
    server.is_running, server.is_armed, server.exit_code = False, True, -signal.SIGKILL
    scene.striker.watch()
    assert scene.stage.findings == []
    assert server.done == ["start"]
    assert scene.striker.struck == {"CrashedAtPoint": 1}


def test_faults_in_turn_come_one_after_the_other(scene: Scene) -> None:
    scene.striker.schedule_in_turn([Kill(1_501, 1, 0), Kill(1_511, 2, 0), Kill(1_521, 3, 0)])
    scene.sockets.run(scene.sockets.now_us + 10 * STEP_US)
    assert [strike.server_id for strike in scene.striker.strikes] == [1, 2, 3]
