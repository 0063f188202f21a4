from tools.sim.world.clock import EPOCH_MS, Clock, Scheduler


def never() -> bool:
    return False


def test_events_run_by_time_and_then_in_the_order_of_scheduling() -> None:
    scheduler = Scheduler()
    seen: list[str] = []
    scheduler.call_at(20, seen.append, "late")
    scheduler.call_at(10, seen.append, "first")
    scheduler.call_at(10, seen.append, "second")
    scheduler.call_in(15, seen.append, "between")
    scheduler.run(100, never)
    assert seen == ["first", "second", "between", "late"]
    assert scheduler.now_us == 100
    assert scheduler.count == 4


def test_an_event_scheduled_in_the_past_runs_now() -> None:
    scheduler = Scheduler()
    scheduler.run(50, never)
    times: list[int] = []
    scheduler.call_at(10, lambda: times.append(scheduler.now_us))
    scheduler.run(60, never)
    assert times == [50]


def test_a_run_stops_before_its_end_time_or_as_soon_as_it_is_over() -> None:
    scheduler = Scheduler()
    seen: list[int] = []
    for at_us in (1, 2, 3):
        scheduler.call_at(at_us, seen.append, at_us)
    scheduler.run(3, lambda: len(seen) == 1)
    assert seen == [1] and scheduler.now_us == 1
    scheduler.run(3, never)
    assert seen == [1, 2]


def test_both_clocks_drift_and_only_the_wall_clock_jumps() -> None:
    scheduler = Scheduler()
    exact, fast = Clock(scheduler, 0, 1000), Clock(scheduler, 20_000, 0)
    scheduler.run(10_000_000, never)
    assert exact.now_ms == 11_000
    assert fast.now_ms == 10_200
    assert exact.time_ms == EPOCH_MS + 10_000
    exact.jump(-500)
    assert exact.time_ms == EPOCH_MS + 9_500
    assert exact.now_ms == 11_000
