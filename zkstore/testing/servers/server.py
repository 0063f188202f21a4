"""A test server that runs in a thread of this process, with a real port and real files."""

from __future__ import annotations

import logging
import os
import re
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final

import outcome
import trio

from zkstore import native
from zkstore.admin import side_services
from zkstore.common import failpoints
from zkstore.common.exception_groups import first_leaf
from zkstore.common.failpoints import FAILPOINTS, InjectedCrash, Injection
from zkstore.common.system import clock_s
from zkstore.errors import ConfigError, StorageError, ZkStoreError
from zkstore.model.integers import hex_text
from zkstore.replica.leading.leader import LeaderRole
from zkstore.server.access import authentication
from zkstore.server.assembly import assemble
from zkstore.server.cluster.ensemble_peers import EnsemblePeers
from zkstore.server.config import loading
from zkstore.server.config.config import Config
from zkstore.server.config.settings import BY_NAME
from zkstore.server.host import boot
from zkstore.server.service import Service
from zkstore.testing import environment, forks
from zkstore.testing.hints import explain_missing
from zkstore.testing.ports import HeldPort
from zkstore.testing.session_ids import SessionOrClient, session_id_of
lazy from zkstore.testing.servers import restoring

logger = logging.getLogger(__name__)


START_S_MAX: Final = 30.0
HOST: Final = "127.0.0.1"
_POLL_S: Final = 0.01
# The quorum port and the election port in a line such as "server.1=127.0.0.1:2888:3888;2181".
_PEER_PORTS_PATTERN: Final = re.compile(r"^server\.[^;|]*:(\d+):(\d+)")


class ServerFailedError(ZkStoreError):
    """A server failed to start, stopped unexpectedly, or was used while it was not running."""


def refuse_unknown(settings: Mapping[str, object]) -> None:
    """Raise TypeError if a key is not a server setting."""
    if unknown := sorted(settings.keys() - BY_NAME.keys()):
        raise TypeError(f"a server has no setting {', '.join(unknown)}; `zkstore serve --help-all` lists what it has")


def serves_with_vote(service: Service) -> bool:
    """Return whether a server serves clients and, if it is a follower, may vote.

    A new follower serves a moment before it may vote. If the leader crashed in between, none could be elected.
    """
    awaits_vote = service.peers.mode == "follower" and not service.member.peer.state.is_enrolled
    return service.replica.role.is_serving and not awaits_vote


def wait_for[T](poll: Callable[[], T | None], timeout_s: float, message: str) -> T:
    """Return the first true result of `poll`. Raises ServerFailedError."""
    deadline_s = clock_s() + timeout_s
    while not (reply := poll()):
        if clock_s() > deadline_s:
            raise ServerFailedError(f"{message} after {timeout_s:g} s")
        time.sleep(_POLL_S)
    return reply


def restore_into(servers: Sequence[Server], source: Path | str, close: Callable[[], None]) -> None:
    """Give servers that have never run a copy of the source's tree. If that raises, call `close` first."""
    with ExitStack() as on_failure:
        on_failure.callback(close)
        if reason := environment.harmful_patch():
            raise ServerFailedError(reason)
        if not source:  # An unset variable must not stand for the working directory.
            raise ServerFailedError("restore is empty; name a snapshot, a backup or a data directory")
        logs = servers[0]._settings.get("data_log_dir")
        try:
            restoring.fill(Path(source), [server.data_dir for server in servers], Path(logs) if logs else None)
        except (StorageError, OSError) as error:
            raise ServerFailedError(f"cannot restore {source}: {error}") from error
        on_failure.pop_all()


class Server:
    """A server that runs for the duration of the `with` block, or from `start` to `close`.

    You can pass the options of `zkstore serve` as keyword arguments, with underscores for dashes:
    `Server(tick_ms=200, super_digest=...)`. Without `data_dir`, the data is stored in a temporary directory, which
    `close` removes. The port is chosen at the first start, and stays the same after a restart. On failure, methods
    raise ServerFailedError with the server's error message.

    With `restore`, the server starts on a copy of a snapshot, a backup, or any other source that `zkstore restore`
    accepts. The copy is made only once, by the constructor, so your writes survive a restart. If you also pass
    `data_dir`, that directory must be new or empty.

    The environment variable ZKSTORE_COMPILED decides whether zkstore's optional C extension is used. If you pass a
    conflicting value as `compiled`, that value is ignored with a warning. If the environment variable
    ZKSTORE_FAILPOINTS is set, its value is applied as if you had passed it to `failpoint`.

    Attributes:
        data_dir: the data directory.
        server_id: its id in an ensemble; 1 for a standalone server.
    """

    def __init__(
        self,
        data_dir: Path | str | None = None,
        *,
        server_id: int = 1,
        lines: Sequence[str] = (),
        restore: Path | str | None = None,
        **settings: object,
    ) -> None:
        refuse_unknown(settings)  # Validate first, so that an error does not leak the temporary directory.
        self._failpoints = failpoints.Scope(lambda: self._running().request_end(is_crash=True))
        try:
            self._failpoints.arm(os.environ.get(failpoints.VARIABLE, ""))
        except ConfigError as error:
            raise ConfigError(f"{failpoints.VARIABLE}: {error}") from None
        self._temporary = None if data_dir is not None else Path(tempfile.mkdtemp(prefix="zkstore-"))
        self.data_dir = Path(data_dir or self._temporary or "")
        self.server_id = server_id
        self._lines = list(lines)
        self._settings = {BY_NAME[name].field: _text(value) for name, value in settings.items()}
        self._port = int(self._settings.pop("client_port", "0"))
        self._held_port: HeldPort | None = None
        self._runner: _ServerThread | None = None
        self._shunned: tuple[int, ...] = ()
        self._members: Sequence[Server] = (self,)  # An `Ensemble` puts all of its servers here.
        if restore is not None:
            restore_into([self], restore, self.close)

    # --- lifecycle --------------------------------------------------------------------------------

    def __enter__(self) -> Server:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    if not TYPE_CHECKING:  # A type checker would take every name for valid.
        __getattr__ = explain_missing

    def start(self, *, is_waiting: bool = True) -> None:
        """Start the server with its existing data, and wait until it serves clients.

        With `is_waiting=False`, the call waits only until the server listens on its port. The same applies if the
        server belongs to an `Ensemble` and cannot reach a quorum.
        """
        if reason := environment.harmful_patch():
            raise ServerFailedError(reason)
        if self._runner is not None and not self.is_running:
            self.crash()
        if self._runner is not None:
            raise ServerFailedError(f"server {self.server_id} is running already")
        if not self._port:
            self._held_port = HeldPort()
            self._port = self._held_port.number
        config = self._config()
        self._runner = _ServerThread(config, self._shunned, self._failpoints)
        peer_ports = [
            int(port) for line in self._lines for ports in _PEER_PORTS_PATTERN.findall(line) for port in ports
        ]
        ports = [self._port, config.secure_client_port, config.metrics_port, config.metrics_secure_port, *peer_ports]
        if config.admin_enabled:
            ports.append(config.admin_port)
        forks.running[self] = forks.Owned(ports, peer_ports, self.data_dir / "lock")

        try:
            self._runner.start()
            _, self._port = self._runner.service.address  # This is the TLS port if there is no plain one.
            if is_waiting and self._reaches_quorum():
                self.wait_until_serving()
        except BaseException:
            self._end(is_crash=True)
            raise

    def stop(self) -> None:
        """Shut down gracefully, as on SIGTERM. The server can be started again."""
        self._end(is_crash=False)

    def crash(self) -> None:
        """Stop abruptly, like kill -9. Outstanding work is not finished, and client connections break."""
        self._end(is_crash=True)

    def kill(self) -> None:
        """Stop abruptly, like kill -9. This is an alias of `crash`."""
        self.crash()

    def freeze(self) -> AbstractContextManager[object]:
        """Stop the server where it is, like kill -STOP, until the `with` block ends or you call `thaw`.

            with server.freeze():
                wait_until_the_program_notices()

        Its connections stay open, and new ones are accepted, but it answers neither clients nor other servers. Its
        clock goes on, so sessions may expire when it thaws. You can also stop or crash a frozen server.
        """
        self._running().freeze()
        thawing = ExitStack()
        thawing.callback(self.thaw)
        return thawing

    def thaw(self) -> None:
        """Let a frozen server go on, like kill -CONT. This does nothing to any other."""
        if self._runner is not None and self._runner.is_frozen:
            self._runner.thaw(self._shunned)

    def restart(self) -> None:
        """Shut down gracefully if running, then start again with the same port and data."""
        if self._runner is not None:
            self.stop()
        self.start()

    def close(self) -> None:
        """Stop the server, and remove its data unless you created the Server with a `data_dir`."""
        if self._runner is not None:
            self.crash()
        for injection in self._failpoints.injections:
            injection.disarm()
        if self._held_port is not None:
            self._held_port.release()
        if self._temporary is not None:
            shutil.rmtree(self._temporary, ignore_errors=True)
            self._lines_file.unlink(missing_ok=True)

    def _end(self, *, is_crash: bool) -> None:
        self._running().end(is_crash=is_crash)
        self._runner = None
        forks.running.pop(self, None)
        self._failpoints.forget_crash()

    # --- queries and faults -----------------------------------------------------------------------

    @property
    def is_running(self) -> bool:
        """Whether the server was started and has not stopped."""
        return self._runner is not None and self._runner.is_alive and not self._failpoints.crashed_at

    @property
    def _answers(self) -> bool:
        return self.is_running and not self._running().is_frozen

    @property
    def port(self) -> int:
        """The client port, which stays the same across restarts."""
        if not self._port:
            raise ServerFailedError(f"server {self.server_id} was never started, so it has no port yet")
        return self._port

    @property
    def address(self) -> str:
        """The connection string for clients: `127.0.0.1:PORT`."""
        return f"{HOST}:{self.port}"

    @property
    def mode(self) -> str:
        """The server's role: standalone, leader, follower, observer, or looking (for a leader)."""
        return self.run(lambda service: service.peers.mode)

    @property
    def is_serving(self) -> bool:
        """Whether the server is running and currently serves clients."""
        return self._holds(lambda service: service.replica.role.is_serving)

    @property
    def sessions(self) -> list[int]:
        """The ids of the ensemble's sessions, as far as this server knows them.

        Local sessions, which exist on only one server, are not included.
        """
        return self.run(lambda service: list(service.replica.tree.sessions))

    def wait_until_serving(self, timeout_s: float = START_S_MAX) -> None:
        """Wait until the server serves clients."""
        self._running().wait_until_serving(timeout_s)

    def expire(self, session_id: SessionOrClient) -> None:
        """Expire a session as if it had timed out: its ephemeral znodes are deleted, and its client is notified.

        Pass either the session's id, or a zkstore or kazoo client. The call returns once every reachable server that
        serves clients has applied the expiry. In an ensemble, call this on the leader, or use `Ensemble.expire`. Raises
        KeyError if there is no such session.
        """
        session_id = session_id_of(session_id)
        self.run(partial(_expire, session_id=session_id))

        def has_session(service: Service) -> bool:
            return service.replica.role.is_serving and session_id in service.replica.tree.sessions

        wait_for(
            lambda: not any(server._holds(has_session) for server in self._reached()),
            START_S_MAX,
            f"the end of session {hex_text(session_id)} is not committed",
        )

    def expire_session(self, session_id: SessionOrClient) -> None:
        """Expire a session, as if it had timed out. This is an alias of `expire`."""
        self.expire(session_id)

    def failpoint(self, text: str) -> Injection:
        """Make this server crash or fail at a failpoint, which is a named place in zkstore's code.

        `text` names the failpoint and an action, as in the example below or in the environment variable
        ZKSTORE_FAILPOINTS. An invalid text raises ConfigError.

            with server.failpoint("log.journal.before_sync=crash@2"):
                place_orders(server.address)
            server.start()

        `@2` means the second time that the server reaches the failpoint after this call, even across restarts. The
        action `crash` stops only this server, not your process.
        """
        # The server may still be finishing a commit whose reply the caller already has. That commit must not trigger
        # the new failpoints. `_holds` runs in the server's thread, and so waits for that commit. Arm them afterwards.
        self._holds(_reply_after_commit)
        return self._failpoints.arm(text)

    def disk_full(self) -> Injection:
        """Make this server's writes to disk fail with ENOSPC: `with server.disk_full(): ...`."""
        names = [name for name, failpoint in FAILPOINTS.items() if "ENOSPC" in failpoint.errors]
        return self.failpoint(";".join(f"{name}=fail(ENOSPC)" for name in names))

    def disk_slow(self, delay_ms: float) -> Injection:
        """Make each sync to this server's disk take `delay_ms` longer: `with server.disk_slow(300): ...`."""
        if not delay_ms >= 0:
            raise ValueError(f"delay_ms is at least 0, not {delay_ms}")
        names = [name for name in FAILPOINTS if name.endswith((".sync", ".before_sync"))]
        return self.failpoint(";".join(f"{name}=delay({round(delay_ms)})" for name in names))

    def disconnect(self, session_id: SessionOrClient | None = None) -> None:
        """Close the connection of the given session or client, or by default all connections. Sessions survive."""
        self.run(partial(_disconnect, session_id=None if session_id is None else session_id_of(session_id)))

    def shun(self, server_ids: Sequence[Server | int]) -> None:
        """Cut this server off from the given servers of its ensemble. The effect lasts across restarts.

        Each call replaces the previous list, so `shun([])` unblocks all servers.
        """
        if not isinstance(server_ids, Iterable):
            raise TypeError("give a list of servers or of their ids, as in shun([2, 3])")
        self._shunned = tuple(each.server_id if isinstance(each, Server) else each for each in server_ids)
        if self._answers:
            self.run(partial(_shun, server_ids=self._shunned))

    def run[T](self, question: Callable[[Service], T]) -> T:
        """Call `question` in the server's thread, and return its result.

        Its argument is the server's internal `Service` object, which `zkstore/server/service.py` documents.
        """
        return self._running().run(question)

    def _holds(self, condition: Callable[[Service], bool | None]) -> bool:
        """Like `run`, but return False if the server is down or frozen. A failpoint may crash it at any moment."""
        with suppress(ServerFailedError):
            return self.is_running and bool(self.run(condition))
        return False

    def _reached(self) -> list[Server]:
        """Return the answering members that no partition separates from this server, including the server itself."""
        return [
            other
            for other in self._members
            if other._answers and other.server_id not in self._shunned and self.server_id not in other._shunned
        ]

    def _reaches_quorum(self) -> bool:
        reached = {self.server_id, *(server.server_id for server in self._reached())}

        def has_majority(service: Service) -> bool:
            voters = service.member.peer.state.config.voters
            return 2 * len(voters & reached) > len(voters)

        return len(self._members) == 1 or self._holds(has_majority)

    def _running(self) -> _ServerThread:
        if self._runner is None:
            raise ServerFailedError(f"server {self.server_id} is not running; start it first")
        return self._runner

    @property
    def _lines_file(self) -> Path:
        return self.data_dir.parent / f"{self.data_dir.name}.cfg"

    def _config(self) -> Config:
        values = {
            "client_host": HOST,
            "client_port": str(self._port),
            "data_dir": str(self.data_dir),
            **self._settings,
        }
        for name in ("secure_client_host", "metrics_host"):  # With a zoo.cfg, they would be on every interface.
            values.setdefault(name, values["client_host"])
        values.setdefault("admin_enabled", str("admin_port" in values).lower())  # Test servers cannot share port 8080.
        if not any(line.startswith(("4lw.commands.whitelist", "four_letter_words")) for line in self._lines):
            values.setdefault("four_letter_words", "*")
        path: Path | None = None
        try:
            if self._lines:
                self.data_dir.mkdir(parents=True, exist_ok=True)
                path = self._lines_file
                path.write_text("\n".join(self._lines) + "\n", encoding="utf-8")
                values["my_id"] = str(self.server_id)
                if not any(line.startswith("zkstore.keepConnections") for line in self._lines):
                    # An election in ZooKeeper closes all connections, and the program under test has to survive that.
                    values.setdefault("keep_connections", "false")
            config, _ = loading.load(path, values, environment.inherited())
        except (ConfigError, OSError) as error:
            raise ServerFailedError(f"server {self.server_id}: {error}") from error
        # Warn if the setting asks for the C extension while it is switched off, or the reverse.
        if "compiled" in values and config.compiled == native.is_switched_off():
            logger.warning(
                "compiled=%s has no effect on a server inside this process; set %s before Python starts",
                config.compiled,
                native.VARIABLE,
            )
        # The timer would use files in the middle of any test, and so call that test's mocks of `open` or `shutil`.
        return replace(config, snapshot_interval=config.snapshot_interval or 0)


class _RealClock(trio.abc.Clock):
    """The clock for the server's timers. It keeps running when a test freezes or mocks the time."""

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return clock_s()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - clock_s()


class _ServerThread:
    """The thread of one server run, from start to stop."""

    def __init__(self, config: Config, shunned: Sequence[int], scope: failpoints.Scope) -> None:
        self._config = config
        self._failpoints = scope
        self._shunned = shunned
        self._listens = threading.Event()
        self._serves = threading.Event()
        self._failure: BaseException | None = None
        self._token: trio.lowlevel.TrioToken | None = None
        self._ending: trio.Event | None = None
        self._is_crash = False
        self._stop_requested = False
        self._service: Service | None = None
        self._work = trio.CancelScope()
        self._thawing: SimpleQueue[Sequence[int] | None] | None = None  # set while it is frozen
        self._thread = threading.Thread(target=self._run, name="zkstore server", daemon=True)

    @property
    def service(self) -> Service:
        """The service. Use it only in the server's thread, except for attributes that never change."""
        assert self._service is not None, "it has not started"
        return self._service

    @property
    def is_alive(self) -> bool:
        """Whether the thread is running."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Start the thread, and wait until the server listens."""
        self._thread.start()
        self._wait(self._listens, START_S_MAX, "listen")

    def wait_until_serving(self, timeout_s: float) -> None:
        """Wait until clients are served, even if the server has served before and has since lost its leader."""
        deadline_s = clock_s() + timeout_s
        self._wait(self._serves, timeout_s, "serve clients")
        while not self.run(serves_with_vote):
            if clock_s() > deadline_s:
                raise self._timeout_error("serve clients")
            time.sleep(_POLL_S)

    def run[T](self, function: Callable[[Service], T]) -> T:
        """Run a function in the server's thread. `trio.from_thread` would fail if the caller also runs trio."""
        future: Future[outcome.Outcome[T]] = Future()
        if self._token is None:
            raise ServerFailedError(f"the server with its data in {self._config.data_dir} is still starting")
        if self.is_frozen:
            raise ServerFailedError(f"the server with its data in {self._config.data_dir} is frozen; thaw it first")
        try:
            self._token.run_sync_soon(lambda: future.set_result(outcome.capture(function, self.service)))
            return future.result(START_S_MAX).unwrap()
        except trio.RunFinishedError, InjectedCrash:
            raise self._failed("it has stopped by itself") from self._failure

    @property
    def is_frozen(self) -> bool:
        return self._thawing is not None

    def freeze(self) -> None:
        """Block the server's thread, and return once it is blocked."""
        thawing = SimpleQueue[Sequence[int] | None]()
        is_blocked = threading.Event()

        def block() -> None:
            is_blocked.set()
            shunned = thawing.get()
            if self._is_crash:  # It must not answer what has arrived meanwhile.
                self._work.cancel()
            elif shunned is not None and isinstance(self.service.peers, EnsemblePeers):
                _shun(self.service, shunned)

        self.run(lambda _: trio.lowlevel.current_trio_token().run_sync_soon(block))
        self._thawing = thawing
        self._wait(is_blocked, START_S_MAX, "freeze")

    def thaw(self, shunned: Sequence[int] | None) -> None:
        """Let the thread go on, if it is blocked. It first cuts itself off from the `shunned` servers."""
        thawing, self._thawing = self._thawing, None
        if thawing is not None:
            thawing.put(shunned)

    def end(self, *, is_crash: bool) -> None:
        """Stop the server, and wait for its thread to end."""
        self.request_end(is_crash=is_crash)
        self._thread.join()

    def request_end(self, *, is_crash: bool) -> None:
        """Tell the server to stop. Its own threads may call this too."""
        self._is_crash |= is_crash
        self._stop_requested = True  # A server that is still starting checks this flag once it is up.
        if self._token is not None and self._ending is not None:
            with suppress(trio.RunFinishedError):  # It has already stopped by itself.
                self._token.run_sync_soon(self._ending.set)
        self.thaw(None)

    def _wait(self, event: threading.Event, timeout_s: float, what: str) -> None:
        if not event.wait(timeout_s):
            raise self._timeout_error(what)
        if self._failure is not None:
            raise self._failed(f"it could not {what}") from self._failure

    def _timeout_error(self, what: str) -> ServerFailedError:
        return ServerFailedError(f"the server with its data in {self._config.data_dir} does not {what}")

    def _failed(self, what: str) -> ServerFailedError:
        failure: BaseException | None = self._failure
        if isinstance(failure, BaseExceptionGroup):
            failure = first_leaf(failure)
        failpoint = self._failpoints.crashed_at
        reason = f"it crashed at the failpoint {failpoint}" if failpoint else failure
        return ServerFailedError(f"the server with its data in {self._config.data_dir}: {what}: {reason}")

    def _run(self) -> None:
        self._failpoints.enter()
        ended = outcome.capture(lambda: trio.run(self._main, clock=_RealClock()))
        if isinstance(ended, outcome.Error):
            self._failure = ended.error  # The next caller raises it in its own thread.
        self._listens.set()
        self._serves.set()

    async def _main(self) -> None:
        async with side_services.opened(self._config) as attach:
            await self._serve(attach)

    async def _serve(self, attach: Callable[[Service], None]) -> None:
        self._ending = trio.Event()
        auth = authentication.load(self._config)
        store, recovered = boot.open_store(self._config)
        service: Service | None = None
        try:
            service = assemble(self._config, auth, store, recovered)
            self._service = service
            if self._shunned:
                _shun(service, self._shunned)
            attach(service)
            async with trio.open_nursery() as nursery:
                self._work = nursery.cancel_scope
                await nursery.start(service.run)
                self._token = trio.lowlevel.current_trio_token()
                if self._stop_requested:
                    self._ending.set()
                self._listens.set()
                async with trio.open_nursery() as waiting:  # A member may be stopped before it has ever served.
                    waiting.start_soon(self._signal_when_serving, service)
                    await self._ending.wait()
                    waiting.cancel_scope.cancel()
                if self._is_crash:
                    self._work.cancel()
                else:
                    service.stop()
        finally:
            if self._is_crash or service is None:
                store.abandon()
            else:
                store.close(service.shutdown_marker)

    async def _signal_when_serving(self, service: Service) -> None:
        await service.wait_until_serving()
        self._serves.set()


def _expire(service: Service, session_id: int) -> None:
    replica = service.replica
    role = replica.role
    if session_id in replica.local_sessions:
        replica.local_sessions.remove(session_id)
        if session_id in replica.by_session:
            replica.by_session[session_id].end("the session expired")
    elif isinstance(role, LeaderRole) and session_id in replica.tree.sessions:
        role.sessions.closer.close(session_id)
    else:
        raise KeyError(f"no session {hex_text(session_id)} here that this server could end")
    # This runs outside the server's own tasks, so propose the txn now, and flush the pending output.
    service.host.batching.seal()
    service.port.settle()


def _reply_after_commit(service: Service) -> None:
    """Make the server send replies only after a whole commit, like a server that was started with failpoints.

    Otherwise a reply could leave before a failpoint that is meant to come first.
    """
    service.replica.send_early = None


def _disconnect(service: Service, session_id: int | None) -> None:
    attached = service.replica.by_session
    if session_id is not None and session_id not in attached:
        raise KeyError(f"session {hex_text(session_id)} is not connected to this server")
    connections = list(attached.values()) if session_id is None else [attached[session_id]]
    for connection in connections:
        connection.end(None)
    service.port.settle()


def _shun(service: Service, server_ids: Sequence[int]) -> None:
    assert isinstance(service.peers, EnsemblePeers), "a standalone server has no peers to block"
    service.peers.links.shun(server_ids)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
