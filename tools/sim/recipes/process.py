"""A simulated process: a separate trio run that the simulator steps, on simulated clocks.

Each run uses trio's guest mode, with the simulator's scheduler as the host loop. Trio allows one run per thread, so a
process swaps its run in for its turn and out afterwards. This and seeded task scheduling need trio's private names.
"""

import math
import signal
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any, ClassVar, Final

import outcome
import trio
from trio._core import _run

from tools.sim.world.clock import Scheduler

_TRIO: Final[Any] = _run
_STEPS_MAX: Final = 20_000
"""A program that takes this many steps without waiting is in a busy loop."""

_DISPOSAL_JUMPS_MAX: Final = 200


class SimulatedProcess(trio.abc.Clock):
    """One program on one machine. It is also its event loop's clock, which stops while the machine sleeps.

    Attributes:
        current: the process that is running now.
        error: the exception that ended the program, if any.
        ran_since_us: when it last resumed after a pause.
    """

    current: ClassVar[SimulatedProcess | None] = None

    def __init__(self, scheduler: Scheduler, random: Random, main: Callable[[], Awaitable[None]]) -> None:
        self.random = random
        self.error: BaseException | None = None
        self.is_done = False
        self.is_paused = False
        self.ran_since_us = -math.inf
        self._scheduler = scheduler
        self._main = main
        self._scope = trio.CancelScope()
        self._task_random = Random(random.getrandbits(64))
        self._slept_us = 0
        self._asleep_since_us: int | None = None
        self._alarm_us = -1
        self._steps = 0
        self._step: Callable[[], object] | None = None
        self._inbox: deque[Callable[[], object]] = deque()
        self._at_step: dict[int, list[Callable[[], object]]] = {}
        self._run: dict[str, Any] = {}
        self._generator_hooks = sys.get_asyncgen_hooks()

    # --- clocks -----------------------------------------------------------------------------------

    def start_clock(self) -> None:
        """Implements `trio.abc.Clock`, as do the next two methods."""

    def current_time(self) -> float:
        now_us = self._scheduler.now_us if self._asleep_since_us is None else self._asleep_since_us
        return (now_us - self._slept_us) / 1e6

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return 0, because the simulator does the waiting for trio."""
        return 0.0

    def time_since_boot(self) -> float:
        """Read the clock that keeps running while the machine sleeps."""
        return self._scheduler.now_us / 1e6

    # --- for the world ----------------------------------------------------------------------------

    def start(self) -> None:
        """Run the program until it first waits."""
        on_interrupt = signal.getsignal(signal.SIGINT)
        with self.entered():
            trio.lowlevel.start_guest_run(
                self._run_main,
                run_sync_soon_threadsafe=self._on_step_ready,
                done_callback=self._on_done,
                host_uses_signal_set_wakeup_fd=True,
                clock=self,
            )
        if signal.getsignal(signal.SIGINT) is not on_interrupt:
            signal.signal(signal.SIGINT, on_interrupt)  # Ctrl-C must reach the simulator.
        self._take_turn()

    def post(self, action: Callable[[], object]) -> None:
        """Call `action` within the run, as soon as the process runs."""
        self._inbox.append(action)
        self._scheduler.call_in(0, self._take_turn)

    def after_steps(self, count: int, action: Callable[[], object]) -> None:
        """Call `action` within the run, after `count` more steps of trio's scheduler."""
        self._at_step.setdefault(self._steps + count, []).append(action)

    def pause(self, for_us: int, *, is_sleep: bool) -> None:
        """Pause as after SIGSTOP or in a blocking call. With `is_sleep`, suspend the whole machine."""
        if not self.is_paused:
            self.is_paused = True
            self._asleep_since_us = self._scheduler.now_us if is_sleep else None
            self._scheduler.call_in(for_us, self._resume)

    def dispose(self) -> None:
        """Cancel the program and skip its waits. Simulated time does not advance meanwhile."""
        self.is_paused, self._asleep_since_us = False, None
        self._at_step.clear()
        self._inbox.append(self._scope.cancel)
        for _ in range(_DISPOSAL_JUMPS_MAX):
            if self.is_done or self._step is None:
                return
            self._take_turn()
            self._slept_us -= max(0, self._alarm_us - self._scheduler.now_us)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Make this process's run the thread's current one, in order to step or inspect it."""
        context = vars(_TRIO.GLOBAL_RUN_CONTEXT)
        assert not context, "another trio run has this thread"
        hooks, task_random, is_seeded = sys.get_asyncgen_hooks(), _TRIO._r, _TRIO._ALLOW_DETERMINISTIC_SCHEDULING
        context.update(self._run)
        sys.set_asyncgen_hooks(*self._generator_hooks)
        _TRIO._r, _TRIO._ALLOW_DETERMINISTIC_SCHEDULING, SimulatedProcess.current = self._task_random, True, self
        try:
            yield
        finally:
            self._run, self._generator_hooks = dict(context), sys.get_asyncgen_hooks()
            context.clear()
            sys.set_asyncgen_hooks(*hooks)
            _TRIO._r, _TRIO._ALLOW_DETERMINISTIC_SCHEDULING, SimulatedProcess.current = task_random, is_seeded, None

    # --- internals ------------------------------------------------------------------------------------

    async def _run_main(self) -> None:
        with self._scope:
            await self._main()

    def _on_step_ready(self, step: Callable[[], object]) -> None:
        self._step = step

    def _on_done(self, result: outcome.Outcome[None]) -> None:
        self.is_done = True
        if isinstance(result, outcome.Error):
            self.error = result.error
            if isinstance(self.error, KeyboardInterrupt) or (
                isinstance(self.error, BaseExceptionGroup) and self.error.subgroup(KeyboardInterrupt)
            ):
                raise KeyboardInterrupt

    def _resume(self) -> None:
        if self._asleep_since_us is not None:
            self._slept_us += self._scheduler.now_us - self._asleep_since_us
        self.is_paused, self._asleep_since_us, self.ran_since_us = False, None, self._scheduler.now_us
        self._take_turn()

    def _on_alarm(self, alarm_us: int) -> None:
        if alarm_us == self._alarm_us:
            self._take_turn()

    def _take_turn(self) -> None:
        """Step the run until all its tasks wait, and set the alarm for its next deadline."""
        if self.is_paused or self.is_done:
            return
        with self.entered():
            while self._inbox:
                self._inbox.popleft()()
            wait_s = self._step_until_idle()
        if math.isfinite(wait_s):
            alarm_us = self._scheduler.now_us + max(1, math.ceil(wait_s * 1e6))
            if alarm_us != self._alarm_us:
                self._alarm_us = alarm_us
                self._scheduler.call_at(alarm_us, self._on_alarm, alarm_us)

    def _step_until_idle(self) -> float:
        for _ in range(_STEPS_MAX):
            if self.is_paused or self.is_done:
                return math.inf
            state = trio.lowlevel.current_statistics()
            if not state.tasks_runnable and not state.run_sync_soon_queue_size and state.seconds_to_next_deadline > 0:
                return state.seconds_to_next_deadline
            assert self._step is not None, "trio asks for the next step at the end of each"
            self._step()
            self._steps += 1
            for action in self._at_step.pop(self._steps, ()):
                if not self.is_done:
                    action()
        self.error = RuntimeError(f"the program took {_STEPS_MAX} steps without waiting")
        return math.inf
