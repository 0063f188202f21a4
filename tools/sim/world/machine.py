"""The simulator's side of `server.host.interfaces`: clocks, threads and tasks, as events of the scheduler."""

from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import Random
from threading import Lock
from types import coroutine
from typing import Any, Final, Protocol

from tools.harness.plans.faults import AFTER, BEFORE
from tools.sim.world.clock import Clock
from tools.sim.world.disk import SimulatedDisk
from zkstore.consensus.effects import Append, Install
from zkstore.server.host import interfaces
from zkstore.server.host.disk import Disk
from zkstore.server.host.disk_tasks import Task
from zkstore.storage.disk_space import DiskSpace
from zkstore.storage.paced_io import Urgency

_REPORT_DELAY_US_MAX: Final = 200
_WRITE_US_MAX: Final = 12_000_000  # A large write to a very slow disk must not outlast the fault by minutes.
_WORK_US_MAX: Final = 4_000
_POLL_US: Final = 20_000
_DISK_BYTES: Final = 1 << 40

_Coroutine = Coroutine[Any, Any, object]


class MachineOwner(Protocol):
    """The part of `node.Node` that its process runs on."""

    life: int
    disk: SimulatedDisk
    clock: Clock
    random: Random

    def post(self, life: int, event: Callable[..., None], *arguments: Any) -> None: ...
    def on_disk_tasks(self, tasks: Sequence[Task], moment: str) -> bool: ...


class SimulatedMachine:
    """The `Machine` of one process, and the `Thread` of its disk. `acknowledge` takes the disk's reports."""

    data_dir, descriptor = Path("/data"), -1
    _disk: Disk

    def __init__(self, node: MachineOwner, acknowledge: Callable[[], None]) -> None:
        self._node, self._life, self._random, self._scheduler = node, node.life, node.random, node.disk.scheduler
        self._acknowledge = acknowledge
        self.store, self.urgency, self._lock = node.disk, Urgency(), Lock()
        self.tree_lock: interfaces.Lock = self._lock
        self.batch_bytes_max = partial(self._random.choice, (None, 1 << 20))  # A limit makes for more slices.
        self.begin_checkpoint_afresh = partial(self.store.begin_checkpoint, is_afresh=True)
        self.remove_damaged_snapshots, self.rebuild_log = self.store.remove_damaged_snapshots, self.store.rebuild_log
        self.set_data_aside = self.store.write
        self._tasks: dict[_Coroutine, None] = {}
        self._writing: list[Task] = []
        self._began_us = self._spent_us = 0
        self._timer = 0  # Only the newest timer ends the write in progress.

    def monotonic_ms(self) -> int:
        return self._node.clock.now_ms

    def wall_ms(self) -> int:
        return self._node.clock.time_ms

    def precise_ns(self) -> int:
        """The writer's first look at this clock tells when its write began."""
        spent_us, self._spent_us = self._spent_us, 0
        return (self._scheduler.now_us - spent_us) * 1000

    def loop_time_s(self) -> float:
        return self._scheduler.now_us / 1e6

    def take_snapshot(self, checks_source: bool) -> float:
        self.store.take_snapshot()
        return 0.0

    @property
    def is_tree_free(self) -> bool:
        """Whether nothing holds `tree_lock`."""
        return not self._lock.locked()

    def checkpoint_bytes(self) -> int:
        return 0

    def disk_space(self) -> DiskSpace:
        return DiskSpace(0 if self.store.condition.is_full else _DISK_BYTES, _DISK_BYTES)

    def is_tree_read_only(self) -> bool:
        return self.store.condition.is_failing

    def lacks_files(self) -> bool:
        return False

    def report_missing_checkpoint(self) -> None: ...
    def restore_files(self) -> None: ...
    def release_free_memory(self) -> None: ...

    # --- tasks ------------------------------------------------------------------------------------

    def start_soon(self, work: Callable[[], _Coroutine]) -> None:
        """Start a task, which waits while the process is paused, and dies with it."""
        self._scheduler.call_in(0, self._node.post, self._life, lambda: self._resume(work()))

    def _resume(self, task: _Coroutine) -> None:
        self._tasks.pop(task, None)
        with suppress(StopIteration):
            self._scheduler.call_in(task.send(None), self._node.post, self._life, self._resume, task)
            self._tasks[task] = None

    @coroutine
    def _wait(self, delay_us: int) -> Generator[int]:
        yield delay_us

    async def sleep(self, seconds: float) -> None:
        await self._wait(int(seconds * 1e6))

    async def in_thread[*Arguments, Result](
        self, work: Callable[[*Arguments], Result], /, *arguments: *Arguments
    ) -> Result:
        """Let other events come first, half of the time."""
        if (delay_us := self._random.randrange(-_WORK_US_MAX, _WORK_US_MAX)) > 0:
            await self._wait(delay_us * self.store.condition.factor // 4)
        while self.store.stall_us or (work == self._lock.acquire and not self.is_tree_free):
            await self._wait(_POLL_US)
        return work(*arguments)

    def cancel_tasks(self) -> None:
        """End all tasks where they wait."""
        while self._tasks:
            self._tasks.popitem()[0].close()

    # --- the disk's thread ----------------------------------------------------------------------------

    def start_thread(self, disk: Disk) -> SimulatedMachine:
        """Work for this disk."""
        self._disk = disk
        return self

    def wake(self) -> None:
        """Begin the next write, unless one is in progress."""
        if not self._writing and self._take():
            condition = self.store.condition
            size = sum(len(task.segment.data) for task in self._writing if type(task) is Append)
            lasts_us = condition.write_us + self._random.randrange(condition.jitter_us + 1)
            self._end_in(min((lasts_us + size * condition.byte_ns // 1000) * condition.factor, _WRITE_US_MAX))

    def wake_and_wait(self, timeout_ms: int) -> bool:
        """Time stands still during an event, so half of a fast disk's writes take none, and the others are late."""
        condition = self.store.condition
        is_late = condition.factor > 1 or self.store.stall_us or self._writing or self._random.random() < 0.5
        is_done = not is_late and self.write_now()
        self.wake()
        return is_done

    def write_now(self) -> bool:
        """Finish the write in progress, or else the next one. Return whether the server lives to see it."""
        if not (self._writing or self._take()):
            return False
        tasks, self._writing = self._writing, []
        self._spent_us, self._timer = self._scheduler.now_us - self._began_us, self._timer + 1
        self._disk.execute(tasks)
        return not self._node.on_disk_tasks(tasks, AFTER)

    def _take(self) -> bool:
        while not self._writing and self._disk.has_work():
            self._writing, self._began_us = self._disk.take(), self._scheduler.now_us
        return bool(self._writing) and not self._node.on_disk_tasks(self._writing, BEFORE)

    def _end_in(self, delay_us: int) -> None:
        self._timer += 1
        self._scheduler.call_in(delay_us, self._end, self._timer)

    def _end(self, timer: int) -> None:
        if timer != self._timer or not self._writing:
            return
        if self.store.stall_us or (type(self._writing[0]) is Install and not self.is_tree_free):
            self._end_in(self.store.stall_us or _POLL_US)
        elif self.write_now():
            self.notify_loop()
            self.wake()

    def notify_loop(self) -> None:
        delay_us = self._random.randrange(_REPORT_DELAY_US_MAX)
        self._scheduler.call_in(delay_us, self._node.post, self._life, self._acknowledge)

    def hurry(self) -> None:
        """Let the write in progress end soon, because the disk is well again."""
        self._end_in(self.store.condition.write_us)

    def crash(self, part: float) -> None:
        """End the process. The first `part` (0 to 1) of the write in progress becomes durable."""
        self.cancel_tasks()
        tasks, self._writing = self._writing[: round(part * len(self._writing))], []
        if tasks:
            self._disk.execute(tasks)

    def pause(self, seconds: float) -> bool:
        raise AssertionError("only a server that follows Apache's leader defers segments")

    def clear_notice(self) -> None: ...
    def close(self) -> None: ...
