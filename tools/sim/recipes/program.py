"""The base class of simulated programs: their view of the world, a real client, and per-program faults."""

import logging
import math
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from random import Random
from typing import Final, NoReturn, Protocol
from unittest import mock

import trio

from tools.harness.plans.case import Case
from tools.harness.plans.faults import Fault, Partition
from tools.sim.recipes.dialer import Uplink, connect_string
from tools.sim.recipes.process import SimulatedProcess
from tools.sim.world.client_network import ClientNetwork
from tools.sim.world.clock import Scheduler
from zkstore.client import Client, connect, loops
from zkstore.client.loops.trio_loop import TrioLoop
from zkstore.errors import (
    ConnectionLossError,
    SessionExpiredError,
    SessionLostError,
    SessionMovedError,
    SystemFailureError,
)
from zkstore.model.tree import Tree
from zkstore.model.txns import Txn
from zkstore.protocol.opcodes import Opcode

TRANSIENT_ERRORS: Final = (
    ConnectionLossError,
    SessionLostError,
    SessionExpiredError,
    SessionMovedError,
    SystemFailureError,
)
"""The errors with which a plain request may fail during faults."""

STOPPED: Final = "stopped process"
ASLEEP: Final = "sleeping machine"
CUT_OFF: Final = "client cut off"
SERVER_CUT_OFF: Final = "client's server cut off"
LOST_REPLY: Final = "lost answer"
CANCELLATION: Final = "cancellation"
SWALLOWS: Final = "swallowed cancellation"
RAISES: Final = "error in a body"
CALLBACK_RAISES: Final = "error in a callback"
BLOCKS: Final = "blocked loop"
INTERRUPTED: Final = "interrupt"
BAD_HABITS: Final = (SWALLOWS, RAISES, CALLBACK_RAISES, BLOCKS, INTERRUPTED)
FAULTS: Final = (STOPPED, ASLEEP, CUT_OFF, SERVER_CUT_OFF, LOST_REPLY, CANCELLATION, *BAD_HABITS)

_TIMEOUTS_MS: Final = (1_500, 3_000)
_CONNECT_MS_MAX: Final = 600_000
_STEPS_MAX: Final = 60
_BETWEEN_FAULTS_US: Final = 6_000_000
_TIMEOUTS_LONG: Final = (0.2, 0.75, 1.0, 1.8)
"""How long a fault lasts, in session timeouts."""
_LOST_REPLY_RATES: Final = (0.02, 0.05, 0.15)
_HABIT_RATE: Final = 0.08
_WRITES: Final = frozenset({Opcode.CREATE, Opcode.CREATE2, Opcode.DELETE, Opcode.MULTI})


class ProgramError(Exception):
    """A bug in the program's own code."""


class Interrupt(BaseException):
    """Stands for KeyboardInterrupt, which would end the simulator itself."""


class ProgramContext(Protocol):
    """The world as programs and their checkers see it.

    Attributes:
        tree: the tree as of the last txn that any server has committed.
        is_calm: the faults have ended.
        is_resting: the servers are serving again, and programs should finish their work.
    """

    case: Case
    scheduler: Scheduler
    client_network: ClientNetwork
    tree: Tree
    counts: Counter[str]
    is_calm: bool
    is_resting: bool

    def check(self, rule: str, holds: bool, text: str) -> None:
        """Count one check of a rule in `RECIPE_RULES`. Unless it `holds`, report `text` as a violation."""

    def inject_now(self, fault: Fault) -> None:
        """Inject a server fault that is not in the plan, unless the faults have ended."""

    def trace_line(self, text: str) -> None:
        """Add a line to the trace."""


class RecipeWorkload(Protocol):
    """The programs of one run, and their checker."""

    programs: list[Program]

    def committed(self, zxid: int, txn: Txn) -> None:
        """Observe a txn that has just been applied to the context's tree."""

    def unfinished(self) -> Iterator[tuple[str, str]]:
        """Yield (rule, reason) for each rule that does not hold yet. All must hold soon after the faults end."""


class Program:
    """One process with one client. It works until `is_resting`, and keeps its session until `leave` is called."""

    def __init__(self, context: ProgramContext, name: str) -> None:
        self.context = context
        self.name = name
        self.random = Random(f"program {context.case.seed} {name}")
        self.timeout_ms = self.random.choice(_TIMEOUTS_MS)
        self.process = SimulatedProcess(context.scheduler, Random(self.random.getrandbits(64)), self._main)
        self.uplink = Uplink(context.client_network, self.process, self)
        self.client: Client | None = None
        self.has_finished = False
        self._faults = Random(self.random.getrandbits(64))
        self._lost_reply_rate = self._faults.choice(_LOST_REPLY_RATES)
        self._stall_warnings = 0
        self._naps: list[trio.CancelScope] = []
        self._leaves = trio.Event()

    async def work(self, client: Client) -> None:
        """Use the client until the context's `is_resting` is set."""
        raise NotImplementedError

    def start(self) -> None:
        """Start the process and schedule its faults."""
        self.process.start()
        self._plan_fault()

    def leave(self) -> None:
        """Close the client and exit."""
        self.process.post(self._leaves.set)

    @property
    def was_paused_recently(self) -> bool:
        """Whether it is paused, or its timers may still be late from a sleep."""
        return (
            self.process.is_paused or self.context.scheduler.now_us - self.process.ran_since_us < self.timeout_ms * 1000
        )

    async def think(self) -> None:
        """Sleep for a random think time."""
        await trio.sleep(self.random.expovariate(1e6 / self.context.case.think_us))

    async def nap(self, seconds: float) -> None:
        """Sleep, but wake when a pause ends, so that interrupted work resumes before any server's message is read."""
        with trio.move_on_after(seconds) as scope:
            self._naps.append(scope)
            try:
                await trio.sleep_forever()
            finally:
                self._naps.remove(scope)

    async def _main(self) -> None:
        async with connect(
            connect_string(self.context.case.voters),
            timeout_ms=self.timeout_ms,
            connect_timeout_ms=_CONNECT_MS_MAX,
            renew_session=True,
            dial=self.uplink.dial,
            rng=Random(self.random.getrandbits(64)),
        ) as self.client:
            await self.work(self.client)
            self.has_finished = True
            await self._leaves.wait()

    def logged(self, record: logging.LogRecord) -> None:
        """Trace a log record of this program's client, and fail on errors."""
        text = f"{self.name} logs: {logging.Formatter().format(record)}"
        # A traceback has paths and line numbers, which would make a seed's digest depend on the checkout.
        self.context.trace_line(f"{self.name} logs: {record.getMessage()}")
        self._stall_warnings += "stood still" in text
        is_own = isinstance(record.exc_info[1], ProgramError) if record.exc_info else False
        self.context.check("no crash", record.levelno < logging.ERROR or is_own, text)

    def recipe_tasks(self) -> list[str]:
        """Return the names of the tasks that are inside a recipe's code."""
        with self.process.entered():
            root = trio.lowlevel.current_root_task()
        tasks, names = [root] if root else [], []
        while tasks:
            task = tasks.pop()
            tasks += [child for nursery in task.child_nurseries for child in nursery.child_tasks]
            if any(".client.recipes" in frame.f_globals["__name__"] for frame, _ in task.iter_await_frames()):
                names.append(task.name)
        return sorted(names)

    # --- the uplink's tap -------------------------------------------------------------------------

    def sent(self, data: bytes) -> bool:
        """Count the requests, and decide whether to lose the reply to a write. See `Tap`."""
        opcodes = opcodes_of(data)
        self.context.counts["requests"] += len(opcodes)
        is_lost = not _WRITES.isdisjoint(opcodes) and self._faults.random() < self._lost_reply_rate
        return is_lost and self._should_inject(LOST_REPLY)

    def received(self, data: bytes) -> None: ...

    # --- faults -----------------------------------------------------------------------------------

    @contextmanager
    def cancelled_at_any_step(self, chance: float) -> Iterator[None]:
        """With that chance, cancel the block after a random number of the scheduler's steps."""
        is_inside = True

        def cancel() -> None:
            if is_inside and self._should_inject(CANCELLATION):
                scope.cancel()

        with trio.CancelScope() as scope:
            if self._faults.random() < chance:
                self.process.after_steps(self._faults.randint(1, _STEPS_MAX), cancel)
            try:
                yield
            finally:
                is_inside = False

    async def misbehave(self) -> None:
        """Sometimes do what careless code does within a block. Raises ProgramError or Interrupt."""

        def has_habit(habit: str) -> bool:
            return self._faults.random() < _HABIT_RATE and self._should_inject(habit)

        def fail() -> NoReturn:
            raise ProgramError

        assert self.client is not None
        if has_habit(CALLBACK_RAISES):  # It runs before the callbacks of later holders.
            (await self.client.session_lease()).on_end(fail)
        if has_habit(BLOCKS):
            self.process.pause(self._fault_us(), is_sleep=False)
            await trio.lowlevel.checkpoint()
        if has_habit(SWALLOWS):
            self.inject_soon()
            with suppress(trio.Cancelled):
                await self.nap(self.timeout_ms / 1000)
        if has_habit(RAISES):
            fail()
        if has_habit(INTERRUPTED):
            raise Interrupt

    def _fault_us(self) -> int:
        random = self._faults
        return math.ceil(self.timeout_ms * 1000 * random.choice(_TIMEOUTS_LONG) * random.uniform(0.8, 1.2))

    def _should_inject(self, fault: str) -> bool:
        if self.context.is_calm or fault not in self.context.case.program_faults:
            return False
        self.context.counts[fault] += 1
        self.context.trace_line(f"FAULT {self.name}: {fault}")
        return True

    def _plan_fault(self) -> None:
        if not self.context.is_calm:
            self.context.scheduler.call_in(
                round(self._faults.expovariate(1 / _BETWEEN_FAULTS_US)), self._inject_and_plan
            )

    def _inject_and_plan(self) -> None:
        self.inject_soon()
        self._plan_fault()

    def inject_soon(self) -> None:
        """Inject a fault into this program within its next few steps."""
        random, for_us = self._faults, self._fault_us()
        faults = {
            STOPPED: partial(self._pause, for_us, is_sleep=False),
            ASLEEP: partial(self._pause, for_us, is_sleep=True),
            CUT_OFF: partial(self._cut_off, for_us),
            SERVER_CUT_OFF: partial(self._cut_off_server, for_us),
        }
        if planned := [faults[name] for name in self.context.case.program_faults if name in faults]:
            self.process.after_steps(random.randint(1, _STEPS_MAX // 4), random.choice(planned))

    def _pause(self, for_us: int, *, is_sleep: bool) -> None:
        if not self.process.is_paused and self._should_inject(ASLEEP if is_sleep else STOPPED):
            self.process.pause(for_us, is_sleep=is_sleep)
            for nap in self._naps:
                self.process.post(nap.cancel)
            if not is_sleep and for_us > self.timeout_ms * 1000 and self.client and self.client.state.is_connected:
                self.context.scheduler.call_in(for_us, self._expect_warning, self._stall_warnings)

    def _expect_warning(self, warnings_before: int) -> None:
        if not self.process.is_paused and not self.has_finished:
            has_warned = self._stall_warnings > warnings_before
            self.context.check("standstill told", has_warned, f"{self.name} has lost its session without a warning")

    def _cut_off(self, for_us: int) -> None:
        if self._should_inject(CUT_OFF):
            self.uplink.go_down()
            self.context.scheduler.call_in(for_us, self.uplink.come_up)

    def _cut_off_server(self, for_us: int) -> None:
        """Partition the client's server from the other servers. The client can still reach it."""
        if self.uplink.streams and self._should_inject(SERVER_CUT_OFF):
            server_id = self.uplink.streams[-1].server_id
            self.context.inject_now(Partition(self.context.scheduler.now_us // 1000, for_us // 1000, (server_id,)))


@contextmanager
def simulated_system(programs: list[Program]) -> Iterator[None]:
    """Give each client its process's clock and random numbers, and route its log records to its program."""

    def loop() -> TrioLoop:
        made = TrioLoop(loops.clock_s)
        made.now = current().process.time_since_boot
        return made

    def current() -> Program:
        return next(program for program in programs if program.process is SimulatedProcess.current)

    def guid() -> uuid.UUID:
        return uuid.UUID(int=current().process.random.getrandbits(128), version=4)

    class ToProgram(logging.Handler):
        """Passes records of `zkstore.client` and its child loggers to the running program."""

        def emit(self, record: logging.LogRecord) -> None:
            current().logged(record)

    with (
        mock.patch.object(loops, "current", loop),
        mock.patch.object(uuid, "uuid4", guid),
        mock.patch.multiple(logging.getLogger("zkstore.client"), handlers=[ToProgram()], propagate=False),
    ):
        yield


def frames_of(data: bytes) -> Iterator[bytes]:
    """Yield the payload of each frame. The simulated network never splits a frame."""
    while data:
        end = 4 + int.from_bytes(data[:4])
        yield data[4:end]
        data = data[end:]


def opcodes_of(data: bytes) -> list[int]:
    """Return the opcodes of the requests in `data`. A handshake, which has 0 in place of an xid, is skipped."""
    return [int.from_bytes(frame[4:8], signed=True) for frame in frames_of(data) if any(frame[:4])]
