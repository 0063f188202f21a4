"""An ensemble that sleeps does everything at the same time as one that never does."""

from collections import Counter
from collections.abc import Callable

import pytest

from tests.replica.ensemble import Ensemble, Host
from zkstore.replica.tick_schedule import TickSchedule
from zkstore.replica.waiting import NEVER_MS

STEP_MS = 100

Outcome = Callable[[], bool]


class Scheduled:
    """Three members that tick when their schedules say so."""

    def __init__(self, *, may_sleep: bool = True) -> None:
        self.ensemble = Ensemble(1, 2, 3, container_check_ms=7_300)
        self.leader = self.ensemble.leader()
        self.ticks: Counter[Host] = Counter()
        nodes = self.ensemble.nodes.values()
        self.schedules = {node: TickSchedule(node.member, STEP_MS, lambda: NEVER_MS * may_sleep) for node in nodes}
        self.notices: list[str] = []

    def run(self, duration_ms: int) -> None:
        for _ in range(0, duration_ms, STEP_MS):
            self.ensemble.now_ms += STEP_MS
            for node, schedule in self.schedules.items():
                if node.is_up and self.ensemble.now_ms >= schedule.due_ms:
                    self.ticks[node] += 1
                    node.call("tick")
                    self.notices += node.replica.notices
                    node.replica.notices.clear()
                    schedule.after_tick()
            self.ensemble.turn()
            for schedule in self.schedules.values():
                schedule.after_event()


def session_expires(world: Scheduled) -> Outcome:
    session_id = world.ensemble.followers()[0].client(timeout_ms=8_000).session_id
    return lambda: session_id not in world.leader.tree.sessions


def container_is_reaped(world: Scheduled) -> Outcome:
    client = world.leader.client(timeout_ms=40_000)
    client.create_container(b"/box")
    client.create(b"/box/a")
    client.delete(b"/box/a")
    return lambda: b"/box" not in world.leader.tree.records


def silent_leader_is_given_up(world: Scheduled) -> Outcome:
    world.run(4_300)
    follower = world.ensemble.followers()[0]
    role = follower.replica.role
    del world.schedules[world.leader]
    return lambda: follower.replica.role is not role


def leader_without_followers_steps_down(world: Scheduled) -> Outcome:
    world.run(4_300)
    for follower in world.ensemble.followers():
        world.ensemble.crash(follower.server_id)
    return lambda: not world.leader.replica.role.is_serving


@pytest.mark.parametrize(
    "begin", [session_expires, container_is_reaped, silent_leader_is_given_up, leader_without_followers_steps_down]
)
def test_sleep_delays_no_timer(begin: Callable[[Scheduled], Outcome]) -> None:
    sleepy, awake = Scheduled(), Scheduled(may_sleep=False)
    for world in (sleepy, awake):
        has_happened = begin(world)
        while not has_happened():
            assert world.ensemble.now_ms < 60_000
            world.run(STEP_MS)
    assert sleepy.ensemble.now_ms == awake.ensemble.now_ms
    assert sleepy.ticks.total() < awake.ticks.total()


def test_each_idle_member_ticks_once_a_second_and_takes_that_for_no_stall() -> None:
    world = Scheduled()
    world.run(4_000)
    world.ticks.clear()
    world.notices.clear()
    world.run(20_000)
    assert list(world.ticks.values()) == [20, 20, 20]
    assert world.notices == []


@pytest.mark.parametrize("pause_ms", range(600, 2_700, 300))
def test_a_pause_that_reaches_a_sessions_deadline_is_noticed_wherever_it_begins(pause_ms: int) -> None:
    world = Scheduled()
    has_expired = session_expires(world)
    world.run(4_000)
    (deadline_ms,) = world.leader.replica.tracker.buckets()
    world.run(deadline_ms - pause_ms - world.ensemble.now_ms)
    world.ensemble.now_ms += pause_ms
    world.run(STEP_MS)
    assert not has_expired()
