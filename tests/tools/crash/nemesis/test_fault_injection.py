"""Which faults are injected and which are skipped, with fake processes that record what is done to them."""

import signal
from collections.abc import Iterator
from typing import Any

import pytest

from tools.crash.nemesis.fault_injection import FaultContext, FaultInjector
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
        self.is_expected_up = self.should_run = self.is_running = self.serves = True
        self.is_armed = self.may_die_of_sigterm = False
        self.exit_code = 0

    def start(self, armed: str = "") -> None:
        self.done.append("start")
        self.is_expected_up = self.is_running = True

    def send(self, number: signal.Signals) -> None:
        self.done.append(number.name)

    def kill(self) -> None:
        self.done.append("kill")
        self.is_expected_up = self.is_running = False

    def terminate(self, now_us: int) -> None:
        self.done.append("terminate")
        self.is_expected_up = self.is_running = False

    def log_tail(self) -> str:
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
        return [server for server in self.servers.values() if server.is_expected_up and not server.is_running]

    def non_voters(self) -> list[Process]:
        return []


class Harness:
    """A fault injector on a fake ensemble."""

    def __init__(self, reconfig_client: Any = None) -> None:
        self.sockets = Sockets({})
        self.ensemble = Ensemble()
        self.damaged: list[int] = []
        sandbox: Any = type("Sandbox", (), {"namespaces": None, "small_disk": None, "powered": {}})
        self.context = FaultContext(
            self.sockets,
            self.ensemble,  # type: ignore[arg-type]
            sandbox,
            disturbed=lambda: None,
            is_served=lambda since_us: True,
            ended=lambda server: None,
            damage=lambda server, of_log, place_permille: self.damaged.append(server.server_id),
            tell=lambda text: None,
        )
        self.injector = FaultInjector(self.context, reconfig_client)

    def inject(self, *faults: Fault) -> None:
        for fault in faults:
            self.injector.schedule(fault, self.sockets.now_us)
        self.sockets.run(self.sockets.now_us + STEP_US)


@pytest.fixture
def harness() -> Iterator[Harness]:
    made = Harness()
    yield made
    made.sockets.close()


def test_the_leader_is_killed_and_started_again(harness: Harness) -> None:
    harness.inject(Kill(at_ms=0, server=0, down_ms=0))
    assert harness.ensemble.servers[2].done == ["SIGKILL", "kill", "start"]
    assert harness.ensemble.servers[1].done == []
    (inject,) = harness.injector.injected
    assert (inject.kind, inject.server_id, inject.hit_leader, inject.hit_all) == ("Kill", 2, True, False)


def test_all_are_killed_before_the_first_one_is_started(harness: Harness) -> None:
    harness.inject(KillAll(at_ms=0, down_ms=0))
    assert harness.injector.injected[0].hit_all
    assert all(server.done[-1] == "start" for server in harness.ensemble.servers.values())


def test_a_server_that_is_already_down_is_not_killed(harness: Harness) -> None:
    harness.inject(Kill(at_ms=0, server=1, down_ms=60_000), Kill(at_ms=0, server=1, down_ms=60_000))
    assert harness.injector.counts == {"Kill": 1}


def test_a_fault_that_is_due_after_healing_is_skipped(harness: Harness) -> None:
    harness.injector.schedule(Pause(at_ms=0, server=1, for_ms=60_000), 0)
    harness.injector.schedule(Rolling(at_ms=0, gap_ms=500), 0)
    harness.injector.heal()
    harness.sockets.run(harness.sockets.now_us + STEP_US)
    assert "SIGSTOP" not in harness.ensemble.servers[1].done
    assert harness.injector.injected == []


def test_healing_resumes_a_paused_server(harness: Harness) -> None:
    harness.inject(Pause(at_ms=0, server=1, for_ms=60_000))
    harness.injector.heal()
    assert harness.ensemble.servers[1].done == ["SIGSTOP", "SIGCONT"]


def test_no_second_server_is_damaged_while_the_first_one_has_not_come_back(harness: Harness) -> None:
    harness.inject(Damage(at_ms=0, server=1, down_ms=0, of_log=True, place_permille=500))
    harness.ensemble.servers[1].serves = False
    harness.inject(Damage(at_ms=0, server=3, down_ms=0, of_log=True, place_permille=500))
    assert harness.damaged == [1]
    harness.ensemble.servers[1].serves = True
    harness.inject(Damage(at_ms=0, server=3, down_ms=0, of_log=True, place_permille=500))
    assert harness.damaged == [1, 3]


@pytest.mark.parametrize(
    ("found", "is_at_target", "damaged"), [((2, 3), True, []), ((1, 2, 3), False, []), ((1, 2, 3), True, [3])]
)
def test_a_server_is_corrupted_only_if_the_others_can_resync_it(
    found: tuple[int, ...], is_at_target: bool, damaged: list[int]
) -> None:
    members = Membership(tuple(parse_member(one, f"10.0.0.{one}:2888:3888", "a test") for one in found))
    reconfig_client: Any = type("ReconfigClient", (), {"found": members, "is_at_target": is_at_target})
    harness = Harness(reconfig_client)
    harness.inject(Damage(at_ms=0, server=3, down_ms=0, of_log=True, place_permille=500))
    assert harness.damaged == damaged
    harness.sockets.close()


def test_a_server_that_exits_by_itself_is_reported_and_restarted(harness: Harness) -> None:
    harness.ensemble.servers[3].is_running = False
    harness.injector.watch()
    assert harness.context.findings == ["server 3 ended by itself with 0:\n..."]
    assert harness.ensemble.servers[3].done == ["start"]


@pytest.mark.parametrize(
    ("is_full", "words", "found"),
    [(True, "no space left on the disk", 0), (True, "x", 1), (False, "no space left on the disk", 1)],
)
def test_a_server_started_on_a_full_disk_may_exit_while_the_disk_is_full(
    harness: Harness, monkeypatch: pytest.MonkeyPatch, is_full: bool, words: str, found: int
) -> None:
    server = harness.ensemble.servers[3]
    server.is_running, server.exit_code = False, 1
    monkeypatch.setattr(server, "log_tail", lambda: words)
    harness.context.sandbox.small_disk = type("Disk", (), {"is_full": is_full})  # type: ignore[assignment]
    harness.injector.watch()
    assert len(harness.context.findings) == found
    assert server.done == ["start"]


def test_a_crash_at_an_armed_failpoint_is_expected(harness: Harness) -> None:
    server = harness.ensemble.servers[3]
    server.is_running, server.is_armed, server.exit_code = False, True, -signal.SIGKILL
    harness.injector.watch()
    assert harness.context.findings == []
    assert server.done == ["start"]
    assert harness.injector.counts == {"CrashedAtPoint": 1}


def test_faults_in_turn_come_one_after_the_other(harness: Harness) -> None:
    harness.injector.schedule_in_turn(
        [
            Kill(at_ms=1_501, server=1, down_ms=0),
            Kill(at_ms=1_511, server=2, down_ms=0),
            Kill(at_ms=1_521, server=3, down_ms=0),
        ]
    )
    harness.sockets.run(harness.sockets.now_us + 10 * STEP_US)
    assert [inject.server_id for inject in harness.injector.injected] == [1, 2, 3]
