"""A simulated machine with a disk, a clock, and a server process that can start, pause and crash.

A `Node` passes every event to its host and carries out the resulting effects. It reports messages and disk writes to
the observer. Each start is a new incarnation, and events for an earlier one are dropped.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable
from functools import lru_cache
from random import Random
from typing import Any, Final, Protocol, get_args

from tools.harness.checkers.invariants import InvariantChecker
from tools.harness.plans.case import Case
from tools.harness.plans.faults import (
    AFTER,
    BEFORE,
    DISK_EFFECTS,
    ClientsBlocked,
    ClientsCut,
    CrashAt,
    Fault,
    Replace,
    Roll,
)
from tools.sim.world.clock import Clock, Scheduler
from tools.sim.world.disk import CheckpointImage, SimulatedDisk
from tools.sim.world.files import SNAPSHOT
from tools.sim.world.host import HostImages, SimulatedHost
from tools.sim.world.network import Network, SimulatedLink
from tools.sim.world.trace import Trace, show
from zkstore.consensus.effects import (
    Adopt,
    Append,
    CloseLink,
    Dial,
    DiskEffect,
    Effect,
    Follow,
    Gossip,
    Lead,
    LogLine,
    Look,
    Notify,
    Send,
    SendSnapshot,
    SetEnsembleVersion,
    Stop,
)
from zkstore.consensus.membership import Membership
from zkstore.errors import DamageError, PeerMessageError
from zkstore.limits import PEER_VOTES_PER_SECOND_MAX
from zkstore.protocol import message_codec, messages
from zkstore.protocol.messages import (
    LEADING,
    LOOKING,
    Join,
    LinkMessage,
    Message,
    SnapshotBegin,
    SnapshotEnd,
    SnapshotRows,
    Vote,
)
from zkstore.protocol.segment import Segment

CODE_ERRORS: Final = (AssertionError, LookupError, ValueError, TypeError, AttributeError, ArithmeticError, RuntimeError)
"""The exceptions that indicate a bug in the server's code."""

(_RECEIVED, _SAID, _DISK, _ROLE, LIFE) = range(5)
_ON_DISK: Final = {kind: f"disk {name}" for name, kind in DISK_EFFECTS.items()}
_SENT: Final = {kind: f"sent {kind.__name__}" for kind in get_args(LinkMessage)}
_CHOKED_BYTES: Final = 64 << 10
_PUMP_BYTES: Final = 32 << 10
_QUEUE_SLACK_BYTES: Final = 8 << 20
"""What a link may queue beyond the window: the last segment, snapshot rows, heartbeats and forwarded requests."""

_CHECKPOINT_US: Final = 10_000
_PUMP_US: Final = 2_000
_WRONG_ADDRESS_US: Final = 10_000  # the time until a dial to a wrong address fails
_CHUNK_ROWS: Final = 8

decode: Final = lru_cache(maxsize=32)(message_codec.decode)
"""Decodes a message once for all the servers that it is sent to. Messages are immutable."""


class NodeWorld(Protocol):
    """The part of `world.World` that nodes and fault injection use."""

    case: Case
    scheduler: Scheduler
    trace: Trace
    observer: InvariantChecker
    network: Network
    nodes: dict[int, Node]
    counts: Counter[str]
    config: Membership
    images: HostImages
    site: str
    ghosts: int

    def make_host(self, node: Node) -> SimulatedHost: ...
    def find(self, server: int) -> Node | None: ...
    def later(self, delay_ms: int, action: Callable[[], None]) -> None: ...
    def record_fault(self, fault: Fault) -> None: ...
    def role_changed(self, node: Node, effect: Lead | Follow | Look) -> None: ...
    def on_crash(self, node: Node) -> None: ...
    def inject_client_fault(self, node: Node, fault: ClientsCut | ClientsBlocked) -> bool: ...
    def roll(self, fault: Roll) -> bool: ...
    def replace_release(self, node: Node, fault: Replace) -> bool: ...
    def is_traced(self, message: object) -> bool: ...


class Node:
    """One machine and its server process.

    Attributes:
        observer: the world's checker, unless this server has another history.
        host: the process, or None while it is down.
        life: the number of the current incarnation. It increases at each start and crash.
        has_power: whether the machine responds.
        is_lost: it will never start again.
        site: the machine's location, as named by a `Move`.
        lines: its `server.N` lines at that site, or None at the first site.
        wanted: the members in its edited `server.N` lines, for as long as those apply.
        traps: crashes that wait for a disk effect, each with the number of effects still to wait for.
    """

    def __init__(self, world: NodeWorld, server_id: int, clock: Clock, random: Random) -> None:
        self.world = world
        self.observer = world.observer
        self.server_id = server_id
        self.clock = clock
        self.disk: SimulatedDisk
        self.host: SimulatedHost | None = None
        self.life = 0
        self.has_power = True
        self.is_paused = False
        self.is_lost = False
        self.is_damaged = False
        self._has_unseen_failure = False
        self.site = ""
        self.lines: Membership | None = None
        self.wanted: Membership | None = None
        self.traps: list[tuple[CrashAt, int]] = []
        self.join: tuple[int, bytes] | None = None
        self._random = random
        self._inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._dials: dict[int, int] = {}
        self._next_link = 1
        self._recorded = 0, 0  # the life and the zxid for which the disk has the lineage
        self._encoded: tuple[Message | None, bytes] = None, b""

    # --- process lifecycle ----------------------------------------------------------------------------

    @property
    def is_up(self) -> bool:
        """See `Endpoint`."""
        return self.host is not None and self.has_power

    def boot(self) -> None:
        """Start the process, unless it is running, its disk is corrupt, or the node is lost."""
        if self.host is not None or self.is_lost:
            return
        self.life += 1
        self.has_power = True
        self.is_paused = False
        self._next_link = 1
        self._trace(LIFE, f"starts, life {self.life}")
        try:
            self.disk.files.recover()
            host = self.world.make_host(self)
        except DamageError as error:
            self.is_damaged = True
            self._trace(LIFE, f"refuses to start: {error}")
            if not self.disk.files.may_refuse_start:
                self.observer.violate("code", self.server_id, 0, f"refuses an intact disk: {error}")
            return
        except CODE_ERRORS as error:
            self._report_exception(error)
            return
        self.host = host
        self._step(host.start, ())
        self._tick(self.life)

    def crash(self, part_permille: int, *, is_power: bool = False) -> None:
        """Kill the process. `part_permille` of the disk write in progress survives."""
        if self.host is None:
            return
        self._trace(LIFE, "loses its power" if is_power else "crashes")
        self.host = None
        self.has_power = not is_power
        self.is_paused = False
        self._inbox.clear()
        self._has_unseen_failure = False
        self._dials.clear()
        self.world.network.end_life(self.server_id, self.life, is_power=is_power)
        self.world.on_crash(self)
        self.life += 1
        self.disk.crash(part_permille / 1000)

    def wipe(self) -> None:
        """Kill the process and erase its disk."""
        self.crash(0)
        self.disk.wipe()
        self.is_damaged = False
        self.observer.wiped(self.server_id)

    def pause(self) -> None:
        """Pause the process."""
        self.is_paused = True
        self._trace(LIFE, "is paused")

    def resume(self) -> None:
        """Resume the process and deliver the queued events. Its timer fires either first or last."""
        if not self.is_paused:
            return
        self.is_paused = False
        self._trace(LIFE, "resumes")
        inbox, self._inbox = self._inbox, []
        host = self.host
        if host is None:
            return
        if self._random.random() < 0.5:
            inbox.insert(0, (host.tick, ()))
        else:
            inbox.append((host.tick, ()))
        for event, arguments in inbox:
            if self.host is host:
                self._step(event, arguments)

    def _tick(self, life: int) -> None:
        host = self.host
        if host is not None and self.life == life:
            self.world.scheduler.call_in(self.world.case.tick_ms * 100, self._tick, life)
            if not (self.is_paused or self._is_asleep()):
                self._step(host.tick, ())
                peer = host.peer
                self.disk.files.needed_zxid = peer.needed_zxid
                stored = life, min(peer.committed_zxid, peer.logged_zxid)
                if self._recorded != stored and peer.role != LOOKING and not self.disk.condition.is_full:
                    self._recorded, self.disk.epoch_starts = stored, peer.committed_starts

    def _is_asleep(self) -> bool:
        """Return whether the process skips its ticks now."""
        return False

    # --- events -----------------------------------------------------------------------------------

    def post(self, life: int, event: Callable[..., None], *arguments: Any) -> None:
        """Deliver an event to the process now, or queue it while the process is paused."""
        if life != self.life or self.host is None:
            return
        if self.is_paused:
            self._inbox.append((event, arguments))
        else:
            self._step(event, arguments)

    def do(self, action: Callable[[SimulatedHost], bool]) -> bool:
        """Call `action` on the host now, and return its result. Return False if the host is down or paused."""
        host = self.host
        if host is None or self.is_paused:
            return False
        reply: list[bool] = []
        self._step(lambda: reply.append(action(host)), ())
        return reply == [True]

    def _step(self, event: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        host = self.host
        assert host is not None, "only a running process receives events"
        try:
            host.set_time(self.clock.now_ms, self.clock.time_ms)
            event(*arguments)
            effects = host.take_effects()
        except DamageError as error:
            self._trace(LIFE, f"finds damage: {error}")
            if not self.disk.log.rotten:
                self.observer.violate("code", self.server_id, 0, f"finds corruption on an intact disk: {error}")
            self.is_damaged = True
            self.crash(0)
            return
        except CODE_ERRORS as error:
            self._report_exception(error)
            return
        peer = host.peer
        if self.wanted is not None and peer.local_members is None and peer.logged_zxid >= peer.config.version:
            self.wanted = None  # A real server's record of this waits in the disk's queue, behind the reconfig.
        for other, forked in host.peer.forked_peers.items():
            self.observer.found_fork(self.server_id, other, forked.fork.kind.name)
        for effect in effects:
            if self.host is not host:
                return
            self._carry_out(effect)

    def _report_exception(self, error: BaseException) -> None:
        frames = traceback.extract_tb(error.__traceback__)[-3:]
        where = " < ".join(
            f"{frame.name} ({frame.filename.rpartition('/')[2]}:{frame.lineno})" for frame in frames[::-1]
        )
        self.observer.violate("code", self.server_id, 0, f"{type(error).__name__}: {error} in {where}")

    # --- network events -------------------------------------------------------------------------------

    @property
    def is_choked(self) -> bool:
        """Implements `Endpoint`, as do the following methods."""
        if self.host is None or self.host.peer.backlog_bytes <= _CHOKED_BYTES or self.leads:
            return False  # A real server stops reading only the link to its leader.
        # As in a real server, segments stay within the leader's window. Only a snapshot arrives faster.
        catch_up = self.host.peer.catch_up()
        return (
            bool(catch_up and catch_up.is_snapshot) or self.host.peer.backlog_bytes > 2 * self.world.case.window_bytes
        )

    def on_gossip(self, life: int, sender: int, data: bytes) -> None:
        message = decode(data)
        self._trace_received(message, data)
        if self.host is not None and isinstance(message, Vote):
            self.post(life, self.host.on_vote, message)
        elif self.host is not None:
            self.post(life, self.host.on_lease_message, sender, message)

    def on_link_accepted(self, life: int, wire: SimulatedLink) -> int:
        link = self._next_link
        self._next_link += 1
        if self.host is not None:
            # The network must know the link's number first, or a refusal would be lost.
            self.world.scheduler.call_in(0, self.post, life, self.host.accepted, link)
        return link

    def on_link_dialled(self, life: int, link: int, server_id: int) -> None:
        if self.host is not None:
            self.post(life, self.host.dialled, link, server_id)

    def on_link_data(self, life: int, link: int, data: bytes) -> None:
        try:
            message = decode(data)
        except PeerMessageError as error:
            self.observer.violate("code", self.server_id, 0, f"received a message that it cannot decode: {error}")
            return
        assert not isinstance(message, Vote), "votes travel only as gossip"
        self._trace_received(message, data, link)
        if self.host is not None:
            self.post(life, self.host.received, link, message)

    def on_link_broken(self, life: int, link: int) -> None:
        if self.host is not None:
            self.post(life, self.host.broke, link)

    def _trace_received(self, message: Any, data: bytes, link: int = 0) -> None:
        trace = self.world.trace
        trace.event(self.world.scheduler.now_us, _RECEIVED, self.server_id, data)
        if trace.is_on and self.world.is_traced(message):
            trace.line(self.world.scheduler.now_us, self.server_id, f"<- {f'({link}) ' if link else ''}{show(message)}")

    # --- disk events ----------------------------------------------------------------------------------

    def disk_changed(self, effect: DiskEffect, removed: list[Segment]) -> None:
        """Implements `DiskOwner`, as do the next two methods."""
        observer = self.observer
        self.world.counts[_ON_DISK[type(effect)]] += 1
        if isinstance(effect, Append):
            observer.appended(self.server_id, effect.segment)
        elif isinstance(effect, Adopt) and effect.enrols:
            observer.enrolled(self.server_id)
        observer.disk_changed(self.server_id, removed)
        self._trace(
            _DISK, f"on disk: {show(effect)}" if self.world.trace.is_on and self.world.is_traced(effect) else ""
        )
        self._trigger_trap(effect, AFTER)

    def disk_done(self, effects: list[DiskEffect]) -> None:
        if self.host is not None:
            self.post(self.life, self.host.disk_done, effects)

    def disk_failed(self, effect: DiskEffect, is_full: bool, text: str) -> None:
        self._trace(_DISK, f"not on disk: {show(effect)}: {text}" if self.world.trace.is_on else "")
        if self.host is not None:
            self._has_unseen_failure = True
            self.post(self.life, self._see_failure, self.host, effect, is_full, text)

    def _see_failure(self, host: SimulatedHost, effect: DiskEffect, is_full: bool, text: str) -> None:
        self._has_unseen_failure = False
        host.disk_failed(effect, is_full, text)

    def set_trap(self, trap: CrashAt) -> None:
        """Arrange a crash at the disk effect that `trap` names."""
        self.traps.append((trap, trap.nth))

    def _trigger_trap(self, effect: DiskEffect, moment: str) -> bool:
        """Schedule a crash that waits for this effect. Return True if it must come before the effect is written."""
        for index, (trap, left) in enumerate(self.traps):
            if trap.moment == moment and isinstance(effect, DISK_EFFECTS[trap.effect]):
                self.traps[index] = (trap, left - 1)
                if left == 1:
                    del self.traps[index]
                    # The disk may be in the middle of a call, so crash right after this step.
                    self.world.scheduler.call_in(0, self._trapped, trap, self.life)
                    return moment == BEFORE
        return False

    def _trapped(self, trap: CrashAt, life: int) -> None:
        if self.life == life and self.host is not None:
            self.world.record_fault(trap)
            self.crash(0)
            self.world.scheduler.call_in(trap.down_ms * 1000, self.boot)

    # --- effects ----------------------------------------------------------------------------------

    def _carry_out(self, effect: Effect) -> None:
        world = self.world
        if isinstance(effect, Send):
            self._send(effect.link, effect.message)
        elif isinstance(effect, Notify):
            other = world.nodes.get(effect.to)
            if not world.site or other is None or can_reach(self, other) or can_reach(other, self):
                world.network.send_gossip(self.server_id, effect.to, self._encode(effect.message))
        elif self._has_unseen_failure and isinstance(effect, DiskEffect | SetEnsembleVersion):
            pass  # A real disk's writer, too, drops all tasks until the server has seen the failure.
        elif isinstance(effect, SetEnsembleVersion):
            self.disk.ask(effect)
        elif isinstance(effect, DiskEffect):
            if self._trigger_trap(effect, BEFORE):
                self.is_paused = True  # Nothing may run between this effect and the crash.
            self.disk.ask(effect)
        elif isinstance(effect, Gossip):
            self.observer.sent(self.server_id, effect.vote)
            other = world.nodes.get(effect.to)
            if world.site and other is not None and not (can_reach(self, other) or can_reach(other, self)):
                return
            sent = world.network.gossip(self.server_id, effect.to, message_codec.encode(effect.vote))
            if sent > PEER_VOTES_PER_SECOND_MAX:
                self.observer.violate("code", self.server_id, 0, f"a flood of {sent} votes to server {effect.to}")
        elif isinstance(effect, Dial):
            self._dials[effect.link] = effect.server_id
            other = world.nodes.get(effect.server_id)
            if world.site and other is not None and not can_reach(self, other):
                world.scheduler.call_in(_WRONG_ADDRESS_US, self.on_link_broken, self.life, effect.link)
                return
            world.network.dial(self, effect.link, effect.server_id)
        elif isinstance(effect, CloseLink):
            self._trace(_SAID, f"closes link ({effect.link}): {effect.reason}")
            world.network.hang_up(self.server_id, self.life, effect.link)
        elif isinstance(effect, SendSnapshot):
            self._send_snapshot(self.life, effect)
        elif isinstance(effect, Lead | Follow | Look):
            self._trace(_ROLE, show(effect))
            world.role_changed(self, effect)
        elif isinstance(effect, LogLine):
            self._trace(_ROLE, f"logs: {effect.text}")
        elif isinstance(effect, Stop):
            self._trace(_ROLE, show(effect))
            self.observer.violate(
                "code", self.server_id, effect.zxid, f"stops itself: {effect.invariant}: {effect.text}"
            )
        else:
            raise AssertionError(f"{effect!r:.80} is not an effect that the world supports")

    def _encode(self, message: Message) -> bytes:
        if message != self._encoded[0]:
            self._encoded = message, message_codec.encode(message)
        return self._encoded[1]

    def _send(self, link: int, message: LinkMessage) -> None:
        world = self.world
        self.observer.sent(self.server_id, message)
        data = self._encode(message)
        world.counts[_SENT[type(message)]] += 1
        if isinstance(message, Join) and link in self._dials:
            self.join = (self._dials[link], data)
        if world.trace.is_on and world.is_traced(message):
            world.trace.line(world.scheduler.now_us, self.server_id, f"-> ({link}) {show(message)}")
        queued = world.network.send(self.server_id, self.life, link, data)
        if queued > world.case.window_bytes + _QUEUE_SLACK_BYTES:
            self.observer.violate(
                "code", self.server_id, 0, f"{queued} bytes wait on link {link}, after {show(message)}"
            )

    def _send_snapshot(self, life: int, effect: SendSnapshot) -> None:
        """Send the checkpoint. If it is too old for the learner, write a new one first."""
        world, link = self.world, effect.link
        if life != self.life or self.host is None:
            return
        image = self.disk.checkpoint or world.images.blank(world.config)
        if image.zxid < effect.after_zxid or self.is_paused or not self.disk.files.check(SNAPSHOT):
            if world.network.queued_bytes(self.server_id, life, link) is not None:
                self.take_checkpoint(kept=len(self.disk.log))
                world.scheduler.call_in(2 * _CHECKPOINT_US, self._send_snapshot, life, effect)
            return
        self._trace(_SAID, f"sends a snapshot of {image.zxid:#x} ({link})")
        self._send(link, SnapshotBegin(messages.SNAPSHOT_BEGIN, image.zxid, image.crc, image.digest))
        self._pump(life, link, image, world.images.rows(image))

    def take_checkpoint(self, kept: int) -> bool:
        """Start a checkpoint, if the server is running. It purges all but `kept` segments of the log before it."""
        if self.host is None or self.is_paused:
            return False
        image = self.host.image()
        if image.zxid == 0:
            return False
        self.disk.take_checkpoint(image, kept, _CHECKPOINT_US)
        return True

    def _pump(self, life: int, link: int, image: CheckpointImage, rows: list[tuple[bytes, bytes]]) -> None:
        """Send a snapshot's rows as fast as the connection drains."""
        world = self.world
        if life != self.life or self.host is None:
            return
        queued = world.network.queued_bytes(self.server_id, life, link)
        if queued is None:
            return
        if queued < _PUMP_BYTES and not self.is_paused:
            chunk, rows = rows[:_CHUNK_ROWS], rows[_CHUNK_ROWS:]
            self._send(link, SnapshotRows(messages.SNAPSHOT_ROWS, tuple(chunk)))
            if not rows:
                self._send(link, SnapshotEnd(messages.SNAPSHOT_END, world.images.sessions(image)))
                self.post(life, self.host.snapshot_sent, link, image.zxid, image.crc)
                return
        world.scheduler.call_in(_PUMP_US, self._pump, life, link, image, rows)

    def _trace(self, kind: int, text: str) -> None:
        trace, now_us = self.world.trace, self.world.scheduler.now_us
        trace.event(now_us, kind, self.server_id, b"")
        if trace.is_on and text:
            trace.line(now_us, self.server_id, text)

    # --- queries --------------------------------------------------------------------------------------

    @property
    def leads(self) -> bool:
        """Whether it believes that it leads."""
        return self.host is not None and self.host.peer.role == LEADING


def can_reach(caller: Node, called: Node) -> bool:
    """Return whether `caller` has an address on which `called` listens, or can dial back a server that called it."""
    if caller.host is None or called.host is None:
        return True  # the network refuses the connection
    places = caller.host.peer.addresses.get(called.server_id)
    line = called.host.peer.own_line
    if line is None and called.lines is not None:
        line = called.lines.by_id.get(called.server_id)
    machine = f"h{called.server_id}{called.site}"
    here = [(one.host, one.peer_port) for one in line.addresses if one.host == machine] if line is not None else []
    return places is None or any(place in here for place in places)
