"""The gate's rules hold for every reason, and when a connection passes from any reason to any other."""

from itertools import permutations

import pytest

from tests.replica.client import Ops
from tests.replica.flow.turn_taking import Frames
from tests.replica.limited_world import LimitedWorld
from zkstore import limits
from zkstore.protocol.history import HISTORY
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.replica.waiting import HistoryRead, Hold

TIMEOUT_MS = 4_000
STEP_MS = 250
VALUE_BYTES = 20_000
READ_AHEAD_BYTES = 100_000
UNBLOCKING_BYTES = 600_000
LONG_MULTI = [Ops.check(b"/" + b"x" * 200)] * 100


class Scene:
    """A client that owns a lock, and has sent requests that are held for each of `reasons` in turn."""

    def __init__(self, *reasons: Hold) -> None:
        self.world = world = LimitedWorld(
            tick_ms=100, requests_max=4, output_bytes_max=VALUE_BYTES, deferred_bytes_max=VALUE_BYTES
        )
        self.history_reads: list[HistoryRead] = []
        world.replica.read_history = self.history_reads.append
        self.client = world.client(timeout_ms=TIMEOUT_MS)
        self.connection = self.client.connection
        self.client.create(b"/lock", bytes(VALUE_BYTES), flags=1)
        world.impose("/hot", 0.001)
        world.is_stepped = True
        self.frames, self.xids = Frames(), list[int]()
        self.client.receive(b"".join([self._cause(reason) + self.frames.exists(b"/") for reason in reasons]))

    def _cause(self, reason: Hold) -> bytes:
        frames = self.frames
        return {
            Hold.QUORUM: lambda: frames._do(HISTORY, b"lose the leader"),
            Hold.OUTPUT: lambda: frames.get_data(b"/lock") + frames.get_data(b"/lock"),
            Hold.LONG_READ: lambda: frames._do(HISTORY, b""),
            Hold.PIPELINE: lambda: frames.set_data(b"/") + frames.get_data(b"/lock"),
            Hold.WINDOW: lambda: b"".join([frames.set_data(b"/") for _ in range(5)]),
            Hold.TURN: lambda: frames.multi(*LONG_MULTI),
            Hold.RATE: lambda: frames.exists(b"/hot") + frames.exists(b"/hot"),
        }[reason]()

    def read(self) -> None:
        assert self.connection.out_bytes < 3 * VALUE_BYTES
        self.xids += [reply.xid for reply in self.client.replies()]

    def go_on_until(self, reason: Hold | None) -> None:
        """Remove whatever holds the connection, until it is held for this reason."""
        world = self.world
        while (hold := self.connection.flow.hold) is not reason:
            assert hold is not None, f"it was never held for {reason}"
            if hold is Hold.OUTPUT:
                self.read()
            elif hold is Hold.QUORUM:
                world.replica.gate.is_closed = False
                world.replica.keep_alive.release(self.connection)
            elif hold is Hold.RATE:
                world.replica.limiter.update([])
                world.enforcer.release()
            elif hold is not Hold.TURN:
                world.run_disk()
                if self.history_reads:
                    world.replica.gate.is_closed = bool(self.history_reads[-1].body)
                    self.history_reads.pop().reply(0, b"")
            world.port.loop.settle()
            if self.connection.flow.hold is not reason and world.replica.turns.is_busy:
                world.clock.step_ns = limits.TURN_NS if reason is Hold.TURN else 1_000  # A slow core ends the turn.
                world.port.loop.turn()
                world.clock.step_ns = 1_000

    def wait(self, by_ms: int, behaviour: str) -> None:
        """Let time pass while the connection stays held."""
        for _ in range(by_ms // STEP_MS):
            if behaviour == "pings":
                self.client.request(Opcode.PING, b"", xid=XID_PING)
            elif behaviour == "floods" and not self.connection.flow.is_paused:
                self.client.receive(self.frames.set_data(b"/", bytes(VALUE_BYTES)))
            self.world.pass_time(STEP_MS)
            if self.connection.flow.hold is not Hold.OUTPUT:
                self.read()

    def finish(self) -> None:
        self.go_on_until(None)
        self.world.is_stepped = False
        self.world.run_disk()
        self.read()


@pytest.fixture(autouse=True)
def small_buffers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "READ_AHEAD_BYTES_MAX", READ_AHEAD_BYTES)
    monkeypatch.setattr(limits, "UNBLOCKING_BYTES_MAX", UNBLOCKING_BYTES)


@pytest.mark.parametrize("behaviour", ["pings", "floods", "freezes"])
@pytest.mark.parametrize("reasons", list(permutations(Hold, 2)), ids=lambda pair: f"{pair[0].name}-{pair[1].name}")
def test_no_pair_of_reasons_costs_a_client_a_guarantee(reasons: tuple[Hold, Hold], behaviour: str) -> None:
    scene = Scene(*reasons)
    connection, replica = scene.connection, scene.world.replica
    for reason in reasons:
        scene.go_on_until(reason)
        before_bytes, pings = connection.flow.held_bytes, scene.xids.count(XID_PING)
        scene.wait(TIMEOUT_MS // 2 + STEP_MS if behaviour == "freezes" else 3 * TIMEOUT_MS // 2, behaviour)
        assert connection.flow.hold is reason
        if reason is Hold.OUTPUT:
            assert not connection.flow.is_paused, "a client that sends before it reads would be deadlocked"
        else:
            assert connection.flow.held_bytes <= max(before_bytes, READ_AHEAD_BYTES) + 3 * VALUE_BYTES
            assert (scene.xids.count(XID_PING) > pings + 6) == (behaviour != "freezes")
    scene.finish()
    replied = [xid for xid in scene.xids if xid != XID_PING]
    assert replied == list(range(1, 1 + (len(replied) if behaviour == "freezes" else scene.frames.xid)))
    assert (b"/lock" in replica.tree.records) == (behaviour != "freezes")
    assert (replica.gate.held, connection.flow.held_bytes, replica.turns.writer_count) == ({}, 0, 0)
    assert (replica.window.count, replica.window.size_bytes, replica.window.work_ns) == (0, 0, 0)


def test_a_client_that_never_reads_is_read_up_to_a_bound_and_then_loses_its_session() -> None:
    scene = Scene(Hold.OUTPUT)
    scene.wait(4 * TIMEOUT_MS, "floods")
    assert UNBLOCKING_BYTES <= scene.connection.flow.held_bytes < UNBLOCKING_BYTES + 2 * VALUE_BYTES
    scene.world.is_stepped = False
    scene.world.run_disk()
    assert b"/lock" not in scene.world.tree.records


def test_reading_ahead_stops_before_memory_is_short() -> None:
    scene = Scene(Hold.OUTPUT)
    scene.world.replica.memory.set_limit(limits.CONNECTIONS_PARTS_MIN * 200_000, room_bytes=1 << 30)
    scene.wait(TIMEOUT_MS, "floods")
    assert scene.connection.flow.is_paused and scene.connection.flow.held_bytes < 150_000
    scene.finish()
    assert scene.xids == list(range(1, 1 + scene.frames.xid))


def test_a_large_value_can_be_read_many_times_behind_its_own_write() -> None:
    world, frames = LimitedWorld(), Frames()
    client, replies = world.client(), []
    client.receive(frames.set_data(b"/", bytes(700_000)) + frames.delete(b"/no") * 50 + frames.get_data(b"/") * 120)
    while client.connection.flow.hold or client.connection.out:
        world.run_disk()
        replies += [reply.xid for reply in client.replies()]
    assert replies == [1, *[2] * 50, *[3] * 120]
