"""The load `comparison`: one fault after another on an ensemble, each with new clients."""

import math
import os
import shutil
import socket
import struct
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final, NamedTuple, cast

import trio

from tools.bench.delays import Delays
from tools.bench.measures.plan import progress
from tools.crash.comparison import clients, libraries
from tools.crash.comparison.clients import BUSY, DEAD, ONE_ADDRESS, ONE_SERVER, POLL_S, ClientId, Rivals, Suffered
from tools.crash.comparison.faults import FAULTS
from tools.crash.comparison.libraries import CONNECTED, EXPIRED, Create, Library, SessionLog
from tools.crash.comparison.scene import DEVICES, DISKS, MOUNTS, NETWORK, SYNC_LIMIT, Scene
from tools.crash.nemesis import distance
from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.disk import SmallFileSystem
from tools.crash.nemesis.network import Namespaces
from tools.crash.nemesis.program_server import ProgramServer
from tools.crash.nemesis.runner import Runner
from tools.crash.nemesis.sandbox import Sandbox
from tools.harness import load
from tools.harness.load_requests import EPHEMERAL, EXISTS, connect_request, create_request, read_request, request
from tools.harness.real_runs.loads import hosts
from tools.harness.servers.ensemble_under_test import SERVING_S_MAX, srvr_line
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError, scratch
from zkstore.common.exception_groups import first_leaf
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse
from zkstore.testing.ports import free_ports

_IDS: Final = (1, 2, 3)
_CONNECTING_MAX: Final = 32
_THREADS: Final = 8
_UNREADY_TICKS: Final = 5
"""How long the load balancer still sends clients to a server that has failed."""

_DEATH_S: Final = 0.1
_MOVE_TICKS: Final = 0.5, 3.5
_RECOVERY_S_MAX: Final = 60
_CTIME_MS: Final = struct.Struct(">16xq")


class Timing(NamedTuple):
    """The servers' tick, and the clients' session timeouts."""

    tick_ms: int = 2000
    timeouts_ms: tuple[int, ...] = (6000, 18_000)


@dataclass
class Results:
    """What one program's clients have suffered in each fault, and why the other faults have no result."""

    version: str = ""
    suffered: dict[str, Suffered] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)


def lacking() -> set[str]:
    """Return what faults may need, and this machine does not offer."""
    absent = set() if shutil.which("cc") else {DISKS}
    try:
        Namespaces(_IDS).close()
    except OSError:
        absent |= {NETWORK, DEVICES}
    try:
        with scratch(None) as folder:
            SmallFileSystem(folder).close()
    except OSError:
        absent.add(MOUNTS)
    return absent if os.access(distance.TUN, os.W_OK) else absent | {DEVICES}


def run_faults(program: ServerUnderTest, names: Sequence[str], timing: Timing, seed: int, home: Path) -> Results:
    """Run the faults in order, on one ensemble where that can be. This needs a process of its own."""
    load.raise_open_files_limit(4096)
    results, scene = Results(), None
    with libraries.installed() as installed, ExitStack() as servers:
        everybody = clients.everybody(installed, timing.timeouts_ms)
        balanced = [client for client in everybody if client.addresses == ONE_ADDRESS]
        ports = dict(zip(balanced, free_ports(len(balanced)), strict=True))
        sharing = [name for name in names if not FAULTS[name].runs_alone]
        for name in names:
            progress(f"{program.name}: {name}")
            fault = FAULTS[name]
            try:
                if fault.runs_alone:
                    servers.close()
                    scene = _start(servers, program, [name], timing, home / name)
                elif scene is None:
                    scene = _start(servers, program, sharing, timing, home / name)
                leader = scene.runner.wait_until_serving()
                results.version = srvr_line(scene.servers[leader].address, "Zookeeper version") or ""
                one, other = (each for each in _IDS if each != leader)
                ids = (one, leader, other) if name.startswith("follower") else (leader, one, other)
                run = _FaultRun(name, scene._replace(ids=ids), fault.everybody(installed, timing.timeouts_ms), seed)
                results.suffered[name] = run.run(installed, ports)
            except (ServerUnderTestError, load.LoadError, OSError) as error:
                results.failures[name] = str(error)
            if name in results.failures or fault.slows or fault.runs_alone:
                scene = None
                servers.close()
    return results


def _start(stack: ExitStack, program: ServerUnderTest, names: Sequence[str], timing: Timing, home: Path) -> Scene:
    needs = {FAULTS[name].needs for name in names}
    case = NemesisCase(0, kinds=("partition",) if needs & {NETWORK, DEVICES} else ("kill",))
    settings = {"tickTime": str(timing.tick_ms), "initLimit": "10", "syncLimit": str(SYNC_LIMIT)}
    settings["maxSessionTimeout"] = str(max(20 * timing.tick_ms, *timing.timeouts_ms))
    for setting in filter(None, (FAULTS[name].first_setting for name in names)):
        settings |= setting.in_zoo_cfg(timing.tick_ms / 1000)
    home.mkdir(parents=True)
    sandbox = Sandbox(case, _IDS, home, stack)
    runner = Runner.of_program(program, settings, case, sandbox, home, lambda _: None)
    servers, volumes = cast(dict[int, ProgramServer], runner.ensemble.servers), {}
    for server_id, server in servers.items():
        if DISKS in needs:  # strace would slow each program down in its own way.
            (folder := home / f"{server_id}.delays").mkdir()
            sandbox.delays[server_id] = Delays(folder)
            server.under_test = sandbox.delays[server_id].preloaded(program)
        if MOUNTS in needs:
            volumes[server_id] = stack.enter_context(closing(SmallFileSystem(server.directory)))
    stack.enter_context(closing(runner)).start()
    return Scene(runner, servers, _IDS, volumes, timing.tick_ms / 1000)


async def _until(holds: Callable[[], bool], failure: str) -> None:
    give_up_s = trio.current_time() + SERVING_S_MAX
    while not holds():
        if trio.current_time() > give_up_s:
            raise ServerUnderTestError(f"{failure} after {SERVING_S_MAX:.0f} s")
        await trio.sleep(POLL_S)


class _FaultRun:
    """One fault and its clients."""

    def __init__(self, name: str, scene: Scene, everybody: Sequence[ClientId], seed: int) -> None:
        self._fault, self._scene, self._seed = FAULTS[name], scene, f"{name} {seed}"
        self._locks, self._writes = f"/{name}-locks", f"/{name}-writes"
        self._addresses = [scene.servers[server_id].address for server_id in scene.ids]
        self._ready = list(self._addresses)
        self._logs = {client: SessionLog() for client in everybody}
        self._live = [client for client in everybody if client.library != DEAD]
        self._dead = [client for client in everybody if client.library == DEAD]
        self._holders: dict[ClientId, Create] = {}
        self._moved: Suffered = {}
        self._connecting = trio.Semaphore(_CONNECTING_MAX)
        self._is_over = trio.Event()

    def run(self, installed: Mapping[str, Library], ports: Mapping[ClientId, int]) -> Suffered:
        try:
            return trio.run(self._play, installed, ports)
        except BaseExceptionGroup as group:
            raise first_leaf(group) from None

    async def _play(self, installed: Mapping[str, Library], ports: Mapping[ClientId, int]) -> Suffered:
        with load.setup_session(self._addresses[0]) as session:
            session.create_all(iter([self._locks.encode(), self._writes.encode()]), b"")
        async with trio.open_nursery() as background:
            for client, port in ports.items():
                (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
                random = Random(f"{self._seed} {client.number}")
                background.start_soon(clients.balance, listener, self._addresses[client.place], self._ready, random)
            async with trio.open_nursery() as sessions:
                for client in self._live:
                    sessions.start_soon(self._hold_lock, client, installed[client.library], ports.get(client))
                await _until(lambda: len(self._holders) == len(self._live), "some clients have no lock")
                sessions.start_soon(self._keep_writing)
                await trio.sleep(self._scene.tick_s * Random(self._seed).uniform(1, 2))
                suffered = await self._disturb()
                self._is_over.set()
            background.cancel_scope.cancel()
        return suffered

    async def _hold_lock(self, client: ClientId, library: Library, port: int | None) -> None:
        log, lock = self._logs[client], f"{self._locks}/{client.name}"
        others = [address for place, address in enumerate(self._addresses) if place != client.place]
        Random(f"{self._seed} {client.number}").shuffle(others)
        if client.addresses == ONE_SERVER:
            others = []
        addresses = [("127.0.0.1", port)] if port else [self._addresses[client.place], *others]
        await self._connecting.acquire()
        async with library(hosts(addresses), client.timeout_ms, log) as create:
            await _until(lambda: log.state == CONNECTED, f"a client of {client.library} has no session")
            log.sent[lock] = time.time()
            create(lock, True)
            await _until(lambda: lock in log.succeeded, f"a client of {client.library} has no lock")
            self._connecting.release()
            self._holders[client] = create
            await self._is_over.wait()
            del self._holders[client]

    async def _keep_writing(self) -> None:
        """Let the busy clients write twice a tick, as programs do that have a pool of threads.

        They take turns. If all wrote at once, a fault would catch either every client's write in flight or none.
        """
        busy = [client for client in self._live if client.activity == BUSY]
        Random(self._seed).shuffle(busy)
        next_s = trio.current_time()
        for client in cycle(busy):
            if self._is_over.is_set():
                return
            log = self._logs[client]
            waiting = len(log.sent) - len(log.succeeded) - len(log.failed)
            if log.state != EXPIRED and waiting < _THREADS:
                path = f"{self._writes}/{client.name}-{len(log.sent)}"
                log.sent[path] = time.time()
                self._holders[client](path, False)
            next_s += self._scene.tick_s / 2 / len(busy)
            await trio.sleep_until(next_s)

    async def _call_the_dead(self, socks: Sequence[socket.socket], frames: Iterable[bytes]) -> None:
        """Send each a request that has one reply, and then read the replies."""
        for sock, frame in zip(socks, frames, strict=True):
            sock.sendall(frame)
        receive = load.receive_exactly
        await trio.to_thread.run_sync(lambda: [receive(sock, int.from_bytes(receive(sock, 4))) for sock in socks])

    async def _disturb(self) -> Suffered:
        with ExitStack() as stack:
            socks = [stack.enter_context(load.connect(self._addresses[each.place])) for each in self._dead]
            call = partial(self._call_the_dead, socks)
            await call(connect_request(each.timeout_ms) for each in self._dead)
            await call(create_request(1, f"{self._locks}/{each.name}".encode(), b"", EPHEMERAL) for each in self._dead)
            rivals = Rivals(self._addresses, self._locks, [client.name for client in self._logs])
            stack.callback(rivals.stop)
            await _until(lambda: rivals.are_ready, "a server lists no locks")
            # Nobody can be asked to get in at a server that a load balancer would drop.
            movers = clients.movers(max(each.timeout_ms for each in self._dead), range(self._fault.hides, len(_IDS)))
            sessions = []
            for mover in movers:  # On a busy machine, opening them all outlasts the short timeout.
                sessions.append(await trio.to_thread.run_sync(self._open, mover))
                await call(request(XID_PING, Opcode.PING) for _ in socks)
            if rivals.gone:
                raise ServerUnderTestError(
                    f"{len(rivals.gone)} locks went before the fault; is the machine overloaded?"
                )
            began_s = time.time()
            async with trio.open_nursery() as moves, trio.open_nursery() as tasks:
                for client, session in zip(movers, sessions, strict=True):
                    moves.start_soon(self._move, client, session)
                tasks.start_soon(self._meanwhile, socks)
                await self._fault.do(self._scene)
                tasks.cancel_scope.cancel()
            await self._scene.leader()
            self._ready[:] = self._addresses
            healed_s = time.time()
            await trio.sleep(self._scene.tick_s)
            with trio.move_on_after(_RECOVERY_S_MAX):  # Who has not recovered by then has waited until the end.
                await _until(lambda: all(self._has_recovered(each, rivals, healed_s) for each in self._logs), "")
            return self._judge(dict(rivals.gone), began_s, time.time()) | self._moved

    def _open(self, client: ClientId) -> ConnectResponse:
        request = ConnectRequest(0, 0, client.timeout_ms, 0, bytes(16), False)
        return clients.handshake(self._addresses[client.place - 1], request, load.REPLY_TIMEOUT_S)

    async def _move(self, client: ClientId, session: ConnectResponse) -> None:
        await trio.sleep(self._scene.tick_s * Random(f"{self._seed} {client.number}").uniform(*_MOVE_TICKS))
        has_resumed = await trio.to_thread.run_sync(clients.resumes, self._addresses[client.place], session)
        self._moved[client] = {clients.STRANDED: int(not has_resumed)}

    async def _meanwhile(self, socks: Sequence[socket.socket]) -> None:
        """Let the dead clients die once the fault has begun, and the load balancer notice it later."""
        await trio.sleep(_DEATH_S)
        for client, sock in zip(self._dead, socks, strict=True):
            path = f"{self._writes}/{client.name}"
            clients.die(sock, self._logs[client], path, create_request(2, path.encode(), b""))
        await trio.sleep(_UNREADY_TICKS * self._scene.tick_s)
        if self._fault.hides:
            del self._ready[0]

    def _has_recovered(self, client: ClientId, rivals: Rivals, healed_s: float) -> bool:
        log = self._logs[client]
        if client.name in rivals.gone:
            return client.library == DEAD or log.state == EXPIRED or self._fault.shuts_out(client)
        is_served = client.activity != BUSY or max(list(log.succeeded.values())) > healed_s
        return log.state == CONNECTED and is_served

    def _judge(self, gone: Mapping[str, float], began_s: float, end_s: float) -> Suffered:
        suffered: Suffered = {}
        with load.setup_session(self._addresses[1]) as session:
            for client, running in self._logs.items():
                log = SessionLog(*(part.copy() for part in vars(running).values()))  # Its library may still add to it.
                stats = {path: session.call(read_request(1, EXISTS, path.encode()))[1] for path in log.failed}
                created = {path: _CTIME_MS.unpack_from(stat)[0] / 1000 for path, stat in stats.items() if stat}
                values: dict[str, float] = {
                    clients.LATE: clients.late_writes(log, created, SYNC_LIMIT * self._scene.tick_s)
                }
                if client.library == DEAD:
                    values[clients.RELEASE] = gone.get(client.name, end_s) - began_s - client.timeout_ms / 1000
                elif self._fault.shuts_out(client):
                    absent_s = clients.longest_absence_s(log, began_s, gone.get(client.name, end_s))
                    values[clients.RELEASE] = absent_s - client.timeout_ms / 1000
                else:
                    values[clients.LOST] = int(client.name in gone)
                    values[clients.WAIT] = clients.longest_wait_s(log, began_s, end_s)
                if client.library != DEAD:
                    values[clients.OVERLAP] = clients.overlap_s(log, gone.get(client.name, math.inf), end_s)
                suffered[client] = values
        return suffered
