"""One trial: runs a load until a failpoint fires, restarts the servers without repair, and checks the history."""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from signal import SIGKILL, SIGTERM
from typing import Any, Final

from tools.crash.failpoints.loads import FailpointFiredError, Load, loads_of, servers_of
from tools.harness.checkers.check import Tolerances
from tools.harness.clients.workloads import Workload
from tools.harness.real_runs.run import RecordedRun
from tools.harness.servers.ensemble import SYNC_LIMIT, EnsembleServer, RealEnsemble
from tools.harness.servers.fork_server import ForkServer
from zkstore.common.failpoints import FAILPOINTS
from zkstore.storage.directory import locate

TIMEOUT_MS: Final = 1_500

_CLIENTS: Final = 6
_THINK_US: Final = 15_000
_TICK_MS: Final = 250
_SERVE_US_MAX: Final = 180_000_000  # generous, for a busy machine
_STOP_US_MAX: Final = 60_000_000
_AFTER_US: Final = 1_200_000
_AGAIN_US: Final = 1_500_000
_KEEPS_ALL: Final = ("--history-bytes-max", str(1 << 40))
_KEPT_OF_HISTORY: Final = {"history": "100K", "far_behind": "200K"}
"""History limits by load. Each exceeds what a server writes between two stops, so that nothing is purged unread."""

_CHECKPOINTS: Final = ("--checkpoint-txns", "40")

ACTIONS: Final = ("crash", "delay(250)@1-4")


@dataclass(slots=True)
class TrialOutcome:
    """The result of a trial.

    Attributes:
        problems: one message per problem.
        has_struck: the failpoint fired.
        answered: the number of requests that got a reply.
        refused: a server exited with an error message because of the injected error.
    """

    name: str
    action: str
    load: str
    has_struck: bool = False
    answered: int = 0
    refused: bool = False
    took_s: float = 0.0
    problems: list[str] = field(default_factory=list)

    def to_json(self) -> dict[str, Any]:
        """Return the record that `--json` prints."""
        return asdict(self)


def trials(name: str) -> list[tuple[str, str, Load]]:
    """Return the trials of one failpoint: every action in every load, and every error once."""
    found = [(name, action, load) for load in loads_of(name) for action in ACTIONS]
    for error in FAILPOINTS[name].errors:
        if error not in ("EDQUOT", "ENFILE", "EROFS"):  # These are handled like ENOSPC, EMFILE and EIO.
            found.append((name, f"fail({error})@1-3", loads_of(name)[-1]))
    return found


class Trial(RecordedRun):
    """One trial, with its files below an empty directory. The fork server starts its servers."""

    def __init__(self, name: str, action: str, load: Load, root: Path, fork_server: ForkServer) -> None:
        self.outcome = TrialOutcome(name, action, load.__name__)
        self._name = name
        self._armed = f"{name}={action}"
        if name in ("log.append.after_failure", "write.failed"):  # These are reached only after another failure.
            self._armed += ";log.journal.before_sync=fail(ENOSPC)@9"
        self._load = load
        count = servers_of(load)
        flags = {server_id: self._flags(server_id, count) for server_id in range(1, count + 1)}
        super().__init__(RealEnsemble(root, count, flags, tick_ms=_TICK_MS, fork_server=fork_server))
        self._served_us = 0
        self._workload = Workload(
            self._sockets,
            self._history,
            Random(f"sweep {name} {action}"),
            tuple(self.servers),
            count=_CLIENTS,
            timeouts_ms=(TIMEOUT_MS,),
            think_us=_THINK_US,
            is_small=load.__name__ in _KEPT_OF_HISTORY,
        )

    def _flags(self, server_id: int, count: int) -> tuple[str, ...]:
        """Return a server's flags. In an ensemble, server 1 keeps all history for the checker, and the others may
        purge.
        """
        kept = _KEPT_OF_HISTORY.get(self._load.__name__) if count == 1 or server_id > 1 else None
        return (*_CHECKPOINTS, *(("--history-bytes-max", kept) if kept else _KEEPS_ALL))

    def run(self) -> TrialOutcome:
        """Run the load until the failpoint fires, recover, let the clients finish, and check the history."""
        began_s = time.monotonic()
        outcome = self.outcome
        try:
            self._workload.start()
            with suppress(FailpointFiredError):
                self._load(self)
            outcome.has_struck = self._has_fired()
            if not outcome.has_struck:
                outcome.problems.append("the load never reaches the failpoint")
            self._recover()
            self._rest()
        finally:
            self._close()
        for server in self.servers.values():
            outcome.problems += [f"server {server.server_id} had a traceback:\n{each}" for each in server.tracebacks()]
        self._check()
        outcome.took_s = round(time.monotonic() - began_s, 1)
        return outcome

    # --- the steps of `loads.LoadDriver` ------------------------------------------------------------

    def start(self, *ids: int, armed: bool = True) -> None:
        """Start servers. `loads.LoadDriver` documents this and the following methods."""
        for server_id in ids:
            self._launch(self.servers[server_id], self._armed if armed else "")

    def serve(self, *ids: int) -> None:
        """On timeout, record a problem and end the load."""

        def is_served() -> bool:
            return all(self.servers[each].is_ready for each in ids) if ids else self._is_served()

        self._load_until(_SERVE_US_MAX, is_served)
        if not is_served():
            self.outcome.problems.append(f"no clients are served within {_SERVE_US_MAX // 1_000_000} s")
            raise FailpointFiredError

    def work(self, for_s: float, answers: int = 0) -> None:
        """Return silently if the replies do not arrive in time."""
        wanted = self._reply_count() + answers
        self._load_until(int(for_s * 1_000_000), lambda: False)
        self._load_until(_SERVE_US_MAX, lambda: self._reply_count() >= wanted)

    def stop(self, *ids: int) -> None:
        """If a server does not exit in time, kill it and record a problem."""
        for server_id in ids:
            self.servers[server_id].send(SIGTERM)
        self._disturbed()
        self._load_until(_STOP_US_MAX, lambda: self._have_ended(*ids))
        for server_id in ids:
            if self.servers[server_id].is_running:
                self.outcome.problems.append(f"server {server_id} does not stop")
                self.servers[server_id].kill()

    def kill(self, *ids: int) -> None:
        """Record a single disturbance in the history, after all of these servers are dead."""
        for server_id in ids:
            self.servers[server_id].kill()
        self._disturbed()

    def leader(self) -> int:
        leaders = self._ensemble.leaders()
        return leaders[max(leaders)] if leaders else max(self.servers)

    # --- after the failpoint has fired ----------------------------------------------------------------

    def _recover(self) -> None:
        """Restart the servers that have exited, and those in which the failpoint could still fire, unarmed and
        unrepaired.

        The others must recover by themselves, even if it fired in them. From now on, all history is kept.
        """
        self._run_for(_AFTER_US)
        self._restart_ended()
        for server in self.servers.values():
            if not self._is_harmless(server):
                server.kill()
                self._restart_ended()
        self._run_until(_SERVE_US_MAX, self._are_ready)
        self._served_us = self._sockets.now_us
        before = self._reply_count()
        self._run_until(_SERVE_US_MAX, lambda: self._reply_count() > before)
        self._run_for(_AGAIN_US)
        if not self._is_served():
            self.outcome.problems.append("no quorum serves after the recovery")
        elif self._reply_count() == before:
            self.outcome.problems.append("no client gets a reply after the recovery")

    def _are_ready(self) -> bool:
        """Return whether all servers serve. On a busy machine, one may exit only now because of an earlier fault."""
        self._restart_ended()
        return all(server.is_ready for server in self.servers.values())

    def _is_harmless(self, server: EnsembleServer) -> bool:
        if self._load.__name__ == "history":
            return False  # It would purge history that the checker needs.
        return not server.is_armed or ("@" in self._armed and self._has_fired(server))

    def _restart_ended(self) -> None:
        for server in self.servers.values():
            if server.is_running:
                continue
            bad = _bad_end(server, may_refuse="fail(" in self._armed)
            if bad is not None:
                self.outcome.problems.append(bad)
            elif server.exit_code in (1, 2):
                self.outcome.refused = True
            self._launch(server, "", *_KEEPS_ALL)

    def _rest(self) -> None:
        self._let_clients_rest(TIMEOUT_MS, _SERVE_US_MAX)
        self.outcome.problems += self._wait_until_idle(_STOP_US_MAX)
        for server in self.servers.values():
            if not server.is_running:
                text = _bad_end(server, may_refuse=False) or f"server {server.server_id} has ended by itself"
                self.outcome.problems.append(text)
            server.send(SIGTERM)
        for server in self.servers.values():
            server.wait_or_kill()
            if server.exit_code != 0:
                self.outcome.problems.append(f"server {server.server_id} ended with {server.exit_code} after SIGTERM")

    def _check(self) -> None:
        self._read_disks()
        self._history.led(max(self._history.calm_us, self._served_us))
        allowances = Tolerances(
            tick_us=self._tick_us,
            clock_error=0.05,
            settle_us=5_000_000,
            quiet_us=(SYNC_LIMIT + 6) * self._tick_us,
            behind_us=60_000_000,
            serve_us=240_000_000,
        )
        verdict, findings = self._verdict(allowances)
        self.outcome.problems += [*findings, *map(str, verdict.violations)]
        self.outcome.answered = self._reply_count()

    # --- helpers ----------------------------------------------------------------------------------------

    def _launch(self, server: EnsembleServer, armed: str, *flags: str) -> None:
        if server.starts:
            self._ended(server)
        self._disturbed()
        server.start(armed, flags)

    def _take(self, server: EnsembleServer) -> None:
        """Read the server's log. Without a format file, it never got far enough to serve a client."""
        if locate(server.directory).format.exists():
            super()._take(server)

    def _is_served(self) -> bool:
        ready = sum(server.is_ready for server in self.servers.values())
        return ready > len(self.servers) // 2

    def _has_fired(self, *servers: EnsembleServer) -> bool:
        """Return whether the failpoint has fired in one of these servers, or in any if none are given."""
        return any(f"failpoint {self._name}: ".encode() in server.log() for server in servers or self.servers.values())

    def _load_until(self, at_most_us: int, holds: Callable[[], bool]) -> None:
        """Run until `holds` is true or no server runs. Raise FailpointFiredError as soon as the failpoint has fired."""
        self._run_until(at_most_us, lambda: holds() or self._has_fired() or self._have_ended(*self.servers))
        if self._has_fired():
            self._disturbed()
            raise FailpointFiredError

    def _have_ended(self, *ids: int) -> bool:
        return not any(self.servers[server_id].is_running for server_id in ids)


def _bad_end(server: EnsembleServer, *, may_refuse: bool) -> str | None:
    """Return a problem if the server exited abnormally. With `may_refuse`, an exit with an error message is normal."""
    code, output = server.exit_code, server.log_since_start()
    has_refused = code in (1, 2) and (b'"level": "critical"' in output or b"zkstore serve: " in output)
    if code in (None, 0, -SIGKILL) or (may_refuse and has_refused):
        return None
    return f"server {server.server_id} ended with {code}: {server.log()[-1_000:].decode(errors='replace')}"
