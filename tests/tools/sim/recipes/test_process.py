"""A simulated process runs real trio code on simulated time, and can be paused."""

from random import Random

import pytest
import trio

from tools.sim.recipes.process import SimulatedProcess
from tools.sim.world.clock import Scheduler


def run_for(scheduler: Scheduler, seconds: float) -> None:
    scheduler.run(round(seconds * 1e6), lambda: False)


@pytest.mark.parametrize(("is_sleep", "woken_s", "loop_s"), [(False, 6.0, 6.0), (True, 7.0, 2.0)])
def test_a_pause_holds_up_one_process_and_only_a_sleep_stops_its_loop_clock(
    is_sleep: bool, woken_s: float, loop_s: float
) -> None:
    scheduler = Scheduler()
    woken = []

    async def main() -> None:
        await trio.sleep(2)
        woken.append((scheduler.now_us / 1e6, trio.current_time()))

    paused, other = SimulatedProcess(scheduler, Random(1), main), SimulatedProcess(scheduler, Random(2), main)
    paused.start()
    other.start()
    scheduler.call_at(1_000_000, lambda: paused.pause(5_000_000, is_sleep=is_sleep))
    run_for(scheduler, 10)
    assert woken == [(2.0, 2.0), (woken_s, loop_s)]
    assert paused.is_done and other.is_done


def test_the_seed_decides_in_which_order_tasks_run() -> None:
    def order(seed: int) -> list[int]:
        ran = []

        async def note(number: int) -> None:
            ran.append(number)

        async def main() -> None:
            async with trio.open_nursery() as nursery:
                for number in range(10):
                    nursery.start_soon(note, number)

        SimulatedProcess(Scheduler(), Random(seed), main).start()
        return ran

    assert order(1) == order(1) != order(2)


def test_a_busy_loop_is_an_error_and_disposal_ends_it() -> None:
    async def main() -> None:
        try:
            while True:
                await trio.lowlevel.checkpoint()
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(100)

    process = SimulatedProcess(Scheduler(), Random(1), main)
    process.start()
    assert "without waiting" in str(process.error)
    process.dispose()
    assert process.is_done
