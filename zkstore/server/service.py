"""Assembles one server from its parts, and runs it from startup to shutdown.

    start   lock the data directory, recover the tree, listen, then announce readiness
    run     client port, ticker, checkpoints; a storage error stops them all
    stop    stop accepting clients, drain the disk, close connections, checkpoint, record a clean shutdown

This order makes the shutdown graceful. No new requests are read, every proposed write is durable and has its reply, and
the checkpoint saves the next start the replay.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import secrets
import sys
import time
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from zkstore import limits, native
from zkstore.common import failpoints, system
from zkstore.common.clock import monotonic_ms, wall_ms
from zkstore.consensus.membership import ServerLine
from zkstore.errors import ConfigError, DiskFullError, InvariantError
from zkstore.model.acl import has_super
from zkstore.net import locality
from zkstore.net.clients.client_port import ClientPort
from zkstore.net.clients.client_socket import PortSettings
from zkstore.replica.clients.authentication import verify_login
from zkstore.replica.connection import FourLetterWordHandler
from zkstore.replica.replica import Replica
from zkstore.replica.settings import ReplicaSettings
from zkstore.replica.tick_schedule import TickSchedule
from zkstore.server import addresses_file
from zkstore.server.access import authentication, owner_token
from zkstore.server.access.authentication import Authentication
from zkstore.server.client_ports import move_ports, open_ports, with_committed_addresses
from zkstore.server.cluster.cluster import Cluster, after_takeover
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.events import Events
from zkstore.server.health import access_rules
from zkstore.server.history.workers import HistoryWorkers
from zkstore.server.host import boot, crash_dump
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.closing_sessions import finish_closing_sessions
from zkstore.server.host.host import Host
from zkstore.server.host.limit_worker import LimitWorker
from zkstore.server.host.machine import RealMachine, WriterThread
from zkstore.server.host.scrubber import Scrubber
from zkstore.server.host.ticker import Ticker
from zkstore.server.load.load_monitor import LoadMonitor
from zkstore.server.reports import health_reports
from zkstore.server.reports.ensemble_reports import EnsembleReports
from zkstore.server.reports.health_word import HealthWord
from zkstore.server.runtime import descriptors, memory
from zkstore.server.view import ServerView
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store

logger = logging.getLogger(__name__)

_TICK_S: Final = 0.1
_TICK_S_MIN: Final = 0.005
_WAKEUPS_PER_TICK: Final = 10  # Wake this often per ensemble tick (tickTime), which may be short.
_LIMIT_CHECK_INTERVAL_MS: Final = 1_000
_TRIM_INTERVAL_MS: Final = 500
_PLENTY_DIVISOR: Final = 4
_PYTHON_SLOWDOWN: Final = 3  # Work is forecast as the compiled build would take it.

# A thread that has finished a commit must not wait for the GIL for 5 ms, Python's default. That would severely limit
# the write throughput.
_SWITCH_INTERVAL_S: Final = 0.0005

# Nearly all long-lived objects are bytes and dicts of bytes, which the garbage collector does not track. All clients
# wait while it scans the rest, so the two young generations stay small enough for a few milliseconds. The last
# threshold makes full collections rare.
_GC_THRESHOLDS: Final = (10_000, 1, 3_500)

WordsFactory = Callable[[ServerView], Mapping[bytes, FourLetterWordHandler]]
"""Builds the four-letter word handlers for a server. They are injected, because `admin` is a higher layer."""


class Service:
    """A recovered server that is listening. `run` serves until `stop` is called or something fails.

    Attributes:
        ports: its client ports.
        token: the token that authenticates its owner.
        cluster: its connections to the other servers.
        has_given_way: set once it wants another member's data. The owner must stop it, and set its history aside.
        shutdown_marker: the clean-shutdown marker for the data directory; None until a graceful shutdown has finished.
    """

    def __init__(
        self, config: Config, auth: Authentication, store: Store, recovered: Recovered, words_of: WordsFactory
    ) -> None:
        config = after_takeover(config, store, recovered)
        self.shutdown_marker: ShutdownMarker | None = None
        self.token = owner_token.new()
        self._store = store
        self.is_closing_sessions = False  # True while a stop waits for the sessions that have begun to close.
        self._stopping, self.has_given_way = trio.Event(), trio.Event()
        self._tick_ms = max(1, round(longest_sleep_s(config) * 1000))
        self._next_limit_check_ms = self._next_trim_ms = 0
        self._limit = memory.current_limit()
        self._budget = memory.MemoryBudget()
        self._files = [files for files in (auth.certificates, auth.peer_certificates, auth.users) if files is not None]
        self.replica = self._make_replica(config, auth, recovered)
        self.member = boot.make_member(config, store, recovered, self.replica)
        if config.ensemble is not None:
            config = with_committed_addresses(config, config.ensemble.me, self.member.peer.own_line)
        self.ports = open_ports(config)
        plain, secure = self.ports.plain, self.ports.secure
        self._bound = replace(config, client_port=plain and plain[1], secure_client_port=secure and secure[1])
        machine = self._machine = RealMachine(store)
        self.checkpoints = Checkpoints(recovered.tree, machine, checkpoint_txns=config.checkpoint_txns)
        self.cluster = self._make_cluster(config, auth)
        self.host = Host(
            self.member,
            machine,
            self.checkpoints,
            self.cluster.peers,
            WriterThread,
            machine.open_marker,
            self._check_memory,
        )
        self.port = self._make_port(config, auth)
        self.cluster.attach(self.host, self.port)
        self._load_monitor = LoadMonitor(self.replica, config)
        self._limit_worker = LimitWorker(self.replica, self._dispatch)
        self._history = HistoryWorkers(self.replica, config, store, self.checkpoints, self.port.settle)
        self.forget_worker = self._history.forget_worker
        self.view: ServerView = self._make_view(auth)
        self._scrubber = Scrubber(store, self.checkpoints, self.view.warnings.scrubs, config.scrub_interval_hours)
        self.view.recovered_txns.add(recovered.report.txns)
        self.replica.words.update(words_of(self.view))
        reporters = {health_reports.REPORT: health_reports.report}
        self.reports: EnsembleReports = EnsembleReports(self.view, self.cluster, reporters)
        self.view.reports = self.reports
        self._health_word = HealthWord(self.view, self.token)

    def _make_replica(self, config: Config, auth: Authentication, recovered: Recovered) -> Replica:
        return Replica(
            recovered.tree,
            replace(
                replica_settings(config, auth),
                given_up_zxids=self._store.log.discarded_zxids,
                is_owner=partial(locality.is_owner, self.token),
            ),
            now_ms=monotonic_ms(),
            time_ms=wall_ms(),
            last_crc=boot.last_crc(self._store, recovered),
            clock=time.perf_counter_ns,
            make_password=lambda: secrets.token_bytes(limits.PASSWORD_BYTES),
            read_history=lambda read: self._history.read(read),
            # Failpoints rely on replies being sent after the commit.
            send_early=None if failpoints.are_armed() else lambda: self.port.send_early(),
        )

    def _make_cluster(self, config: Config, auth: Authentication) -> Cluster:
        """Raises ConfigError, after closing the client ports."""
        try:
            return Cluster(
                config,
                self.member,
                self._machine,
                self.checkpoints,
                certificates=auth.peer_certificates,
                token=self.token,
                is_super=lambda *login: has_super(verify_login(self.replica.settings, *login)),
                dispatch=self._dispatch,
                on_client_move=self._move_clients,
                on_takeover=self._on_takeover,
            )
        except ConfigError:
            for listener in self.ports.listeners:
                listener.socket.close()
            raise

    def _make_port(self, config: Config, auth: Authentication) -> ClientPort:
        port = ClientPort(
            self.replica,
            self.ports.listeners,
            PortSettings(
                connections_per_address_max=config.connections_per_address_max,
                connections_max=config.connections_max,
                descriptors_max=descriptors.connections_bound(),
                handshake_timeout_ms=config.handshake_timeout_ms,
            ),
            clock=self._read_clocks,
            batching=self.host.batching,
            certificates=auth.certificates,
        )
        port.add_source(self.host.disk.descriptor, self.host.acknowledge)
        return port

    def _make_view(self, auth: Authentication) -> ServerView:
        role_metrics = self.cluster.peers.role_metrics
        view = ServerView(
            self._bound, self.member, self._store, self.port, self.host.disk.sync_ms, self.checkpoints, role_metrics
        )
        view.events = self.cluster.events
        self.cluster.bound_config = lambda: self._bound
        view.warnings.forks = lambda: self.cluster.fork_warnings()  # A takeover replaces the function.
        view.own_facts.add_peers = lambda facts: self.cluster.add_facts(facts)
        view.own_facts.refusal, view.own_facts.disk_failure = self.port.refusal_of_all, lambda: self.host.disk.failure
        view.own_facts.access_rules = lambda: access_rules.fingerprints(self._bound, auth)
        view.warnings.clients = self.port.client_certificates
        view.warnings.add_port("client", auth.certificates)
        view.warnings.add_port("quorum", auth.peer_certificates)
        return view

    @property
    def address(self) -> tuple[str, int]:
        """The host and port for clients. The plain port is preferred over the TLS port."""
        address = self.ports.plain or self.ports.secure
        assert address is not None, "a server has at least one client port"
        return address

    async def wait_until_serving(self) -> str:
        """Wait until clients are served, and return this server's mode: standalone, leader, follower or observer."""
        await self.cluster.peers.serving.wait()
        return self.cluster.peers.mode

    def stop(self) -> None:
        """Begin a graceful shutdown. `run` returns when it is complete."""
        self.view.own_facts.is_stopping = True
        self._stopping.set()

    def reload(self) -> None:
        """Reload the TLS files and the users file, even if they look unchanged."""
        if not self._files:
            logger.info("there is nothing to reload: TLS is off, and there is no users file")
        for files in self._files:
            files.refresh(even_if_unchanged=True)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until `stop`. Raises InvariantError, and StorageError if the disk can no longer be trusted."""
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.cluster.run)
                self._check_memory()
                self._dispatch(self.member.start)  # Start it here, so that its log lines precede the announcement.
                nursery.start_soon(self.port.run)
                schedule = TickSchedule(self.member, self._tick_ms, self._next_due_ms)
                ticker = Ticker(schedule, self._now_ms, self._tick, self.view.stalls_ms)
                nursery.start_soon(ticker.run)
                nursery.start_soon(self.checkpoints.run, ticker.sleep)
                nursery.start_soon(self._scrubber.run, ticker.sleep)
                nursery.start_soon(self._limit_worker.run)
                nursery.start_soon(self._history.run, ticker.sleep)
                nursery.start_soon(self.view.warnings.run, ticker.sleep)
                nursery.start_soon(self._health_word.run)
                for files in self._files:
                    nursery.start_soon(files.watch)
                task_status.started()
                await self._stopping.wait()
                self.checkpoints.begin_shutdown()
                self.port.stop_accepting()
                self.is_closing_sessions = True
                await finish_closing_sessions(self.replica, self._dispatch)
                self.is_closing_sessions = False
                await self.cluster.peers.resign()
                nursery.cancel_scope.cancel()
            await self._finish()
        except* crash_dump.BUG_EXCEPTIONS as bugs:
            raise crash_dump.as_invariant_errors(bugs, self.replica.tree.zxid) from None
        finally:
            self.port.close()
            self.cluster.peers.close()
            self.host.close()

    async def _finish(self) -> None:
        """Finish all outstanding work, then prepare the clean-shutdown marker."""
        self.port.stop_accepting()
        if self.member.peer.logged_zxid < self.replica.tree.zxid:
            self.port.close()  # The disk is late, and may take long. The clients are better off at another server.
        while True:
            self.port.settle()
            self.host.batching.seal()
            if self.host.disk.is_busy:
                await trio.lowlevel.wait_readable(self.host.disk.descriptor)
                self._read_clocks()
                self.host.acknowledge()
            elif not self.replica.ready:
                break
        self.port.close()
        if await self.host.finish():
            failpoints.hit("service.before_note")
            self.shutdown_marker = ShutdownMarker(self.replica.tree.zxid, self.replica.tree.digest, wall_ms())

    def _dispatch(self, event: Callable[[], None]) -> None:
        """Run a member event that happened outside the client port's loop."""
        self._read_clocks()
        event()
        self.port.settle()

    def _move_clients(self, before: ServerLine, now: ServerLine) -> None:
        """Move the client ports after a reconfig has changed this server's line."""
        self.ports, self._bound = move_ports(
            self.ports, self._bound, with_committed_addresses(self._bound, before, now)
        )
        self.port.listen_on(self.ports.listeners)
        addresses_file.write(self._bound, self.ports)
        self.view.update_config(self._bound)

    def _on_takeover(self, ensemble: EnsembleConfig) -> None:
        self._bound = replace(self._bound, ensemble=ensemble)
        self.view.update_config(self._bound, self.cluster.peers.role_metrics)

    def _read_clocks(self) -> None:
        self.member.set_clocks(monotonic_ms(), wall_ms())

    def _now_ms(self) -> int:
        self._read_clocks()
        return self.replica.now_ms

    def _tick(self) -> None:
        """Run the periodic work of the member, its peers and the client port, which have no timers of their own."""
        self._load_monitor.tick()
        self.member.tick()
        if self.member.peer.forks.gives_way_to is not None:
            self.has_given_way.set()
        self._limit_worker.enforcer.tick()
        self.cluster.peers.tick()
        self.host.tick()
        self._check_memory()
        for notice in self.replica.notices:
            logger.warning("%s", notice)
        self.replica.notices.clear()
        for line in self.replica.client_log.take_lines():
            logger.info("%s", line)
        self.port.tick()
        self.host.batching.seal()
        self.port.settle()

    def _next_due_ms(self) -> int:
        has_work = self._stopping.is_set() or self._scrubber.is_wanted or self.view.warnings.backups.is_busy
        return self.replica.now_ms if has_work or not self.port.is_idle else self._limit_worker.enforcer.next_due_ms

    def _check_memory(self) -> None:
        """Check memory use and update the limits. This runs on each tick, and after bursts of writes."""
        replica = self.replica
        if replica.now_ms >= self._next_limit_check_ms:  # A container's limit can change while it runs.
            self._next_limit_check_ms = replica.now_ms + _LIMIT_CHECK_INTERVAL_MS
            self._limit = memory.current_limit()
        limit, used = self._limit, memory.resident_bytes()
        if memory.is_scarce(used, limit.own_bytes):
            memory.enable_eager_release()
        allowance = self._budget.compute(replica.tree, used, limit.growth_bytes, limit.own_bytes)
        if allowance.is_tight and (not replica.is_memory_tight or replica.now_ms >= self._next_trim_ms):
            self._next_trim_ms = replica.now_ms + _TRIM_INTERVAL_MS
            memory.release_free_memory()
            used = memory.resident_bytes()
            allowance = self._budget.compute(replica.tree, used, limit.growth_bytes, limit.own_bytes)
        replica.set_limits(memory.replica_limits(limit, allowance, used))
        self.view.own_facts.memory_bytes = used, limit.growth_bytes
        self.host.headroom_bytes = max(0, allowance.headroom_bytes)
        # Checkpointing in batches is slower, and unnecessary while most of the machine's memory is free.
        has_plenty = limit.is_unset and used < limit.total_bytes // _PLENTY_DIVISOR
        self._store.checkpoint.batch_bytes_max = None if has_plenty else allowance.batch_bytes_max
        if allowance.is_tight != replica.is_memory_tight:
            usage = f"{used >> 20} MiB of {limit.growth_bytes >> 20} MiB"
            self._set_tight(allowance.is_tight, usage, allowance.reserved_bytes)

    def _set_tight(self, is_tight: bool, usage: str, reserved_bytes: int) -> None:
        self.replica.is_memory_tight = is_tight
        self.member.on_memory_changed()
        advice = memory.advice(reserved_bytes) if is_tight else ""
        logger.warning(
            "memory: %s; %s%s", usage, memory.consequence(self.cluster.peers.mode, is_tight=is_tight), advice
        )


@contextlib.asynccontextmanager
async def open_service(config: Config, words_of: WordsFactory) -> AsyncIterator[Service]:
    """Recover a server and open its ports. Raises ConfigError and StorageError, after releasing everything."""
    started_s = time.perf_counter()
    descriptors.raise_limit()
    auth = authentication.load(config)
    await boot.look_up_hosts(config)
    # Recover in a thread, so that health probes get responses meanwhile. Ctrl-C does not wait for the thread.
    store, recovered = await trio.to_thread.run_sync(boot.open_store, config, boot.await_quorum, abandon_on_cancel=True)
    service: Service | None = None
    at_start = [recovered]  # A leader's snapshot may replace this tree, so this frame must not keep a reference to it.
    del recovered
    try:
        for warning in at_start[0].report.warnings:
            logger.warning("%s", warning)
        events = Events()
        events.on_recovered(logger, store, at_start[0], (time.perf_counter() - started_s) * 1000)
        _log_extension()
        with memory.limited_to(config.memory_bytes_max):
            service = Service(config, auth, store, at_start[0], words_of)
            service.cluster.events.recent += events.recent
            at_start.clear()
            _tune_interpreter()
            yield service
    except* InvariantError as broken:
        if service is not None:
            crash_dump.save(broken, store, service.replica.tree, service.member)
        else:
            crash_dump.save(broken, store, at_start[0].tree, None)
        raise
    finally:
        _close(store, None if service is None else service.shutdown_marker)


def _close(store: Store, marker: ShutdownMarker | None) -> None:
    """Close the store. On a full disk the marker is skipped: the next start checks more, but loses nothing."""
    try:
        store.close(marker)
    except DiskFullError as error:
        logger.warning("the server could not record its clean shutdown, so the next start checks more. %s", error)


def longest_sleep_s(config: Config) -> float:
    """Return the longest interval between two ticks of a server that is not idle. Tests reap znodes every few ms."""
    longest_s = min(_TICK_S, max(_TICK_S_MIN, config.container_check_ms / 1000))
    return longest_s if config.ensemble is None else min(longest_s, config.tick_ms / _WAKEUPS_PER_TICK / 1000)


def replica_settings(config: Config, auth: Authentication) -> ReplicaSettings:
    """Extract the replica's settings from `config`."""
    return ReplicaSettings(
        server_id=1 if config.ensemble is None else config.ensemble.server_id,
        tick_ms=config.tick_ms,
        session_timeout_ms_min=config.session_timeout_ms_min,
        session_timeout_ms_max=config.session_timeout_ms_max,
        frame_bytes_max=config.frame_bytes_max,
        outstanding_max=config.outstanding_requests_max,
        super_digest=config.super_digest,
        digest_algorithm=config.digest_algorithm,
        x509_super_user=config.x509_super_user,
        acl_schemes=auth.acl_schemes,
        ensemble_names=config.ensemble_names,
        required_schemes=auth.required_schemes,
        sasl=auth.sasl,
        any_sasl_user=config.sasl_any_user,
        skip_acl=config.skip_acl,
        close_root=config.close_root,
        inherit_acl=config.inherit_acl,
        extended_types=config.extended_types,
        keeper_features_off=config.keeper_features_off,
        availability_zone=config.availability_zone or "",
        container_check_interval_ms=config.container_check_ms,
        close_session_paths_max=config.close_session_ephemerals_max,
        container_never_used_ms=config.container_unused_ms,
        container_reaps_per_minute=config.container_reaps,
        throttle=config.connection_throttle(),
        requests=config.request_limits(),
        window_ns=limits.WINDOW_NS if native.is_used() else limits.WINDOW_NS // _PYTHON_SLOWDOWN,
        reconfig_enabled=config.reconfig_enabled,
        standalone_enabled=config.ensemble is None or config.ensemble.standalone_enabled,
        eager_acl_check=config.checks_acl_early and config.ensemble is not None,
        read_only_mode=config.read_only_mode,
        local_sessions=config.local_sessions and config.ensemble is not None,
        local_sessions_upgrading=config.local_sessions_upgrading,
        enforce_quota=config.enforce_quota,
    )


def _tune_interpreter() -> None:
    """Tune the GIL and the garbage collector, once the tree is loaded."""
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    gc.collect()
    gc.freeze()
    gc.set_threshold(*_GC_THRESHOLDS)


def _log_extension() -> None:
    """Log the state of the C extension. pip hides the build's output, so users learn here if it is missing."""
    state, _, error = native.load()
    is_missed = state is native.ExtensionState.NOT_BUILT and system.can_have_extension() and os.isatty(2)
    faults = native.ExtensionState.BUILD_FAILED, native.ExtensionState.STALE, native.ExtensionState.BROKEN
    level = logging.WARNING if is_missed or state in faults else logging.INFO
    logger.log(level, "the server runs %s", native.describe(state, error))
