"""Runs the simulator's recording clients against real servers, and checks the history. Subclasses add the faults."""

import time
from collections.abc import Callable
from typing import Final

from tools.harness.checkers.check import Tolerances
from tools.harness.checkers.verdict import Verdict
from tools.harness.clients.workloads import Workload
from tools.harness.real_runs.log_check import Clocks, CollectedLogs, DeferredHistory, check_logs
from tools.harness.real_runs.sockets import Sockets
from tools.harness.servers.ensemble import EnsembleServer, RealEnsemble
from tools.harness.servers.ensemble_under_test import srvr_line
from tools.harness.servers.under_test import mntr

_STEP_US: Final = 50_000
_FINAL_READ_US: Final = 2_000_000


class RecordedRun:
    """The servers, the clients' sockets and the recorded history of one run. A subclass must set `_workload`."""

    _workload: Workload

    def __init__(self, ensemble: RealEnsemble, *, local_sessions: bool = False, upgrades: bool = False) -> None:
        self.servers = ensemble.servers
        self._ensemble = ensemble
        self._tick_us = ensemble.tick_ms * 1000
        self._sockets = Sockets({server_id: server.address for server_id, server in self.servers.items()})
        self._history = DeferredHistory(report_us=self._tick_us, local_sessions=local_sessions, upgrades=upgrades)
        self._logs = CollectedLogs()

    def _disturbed(self) -> None:
        self._history.disturbed(self._sockets.now_us)

    def _ended(self, server: EnsembleServer) -> None:
        """Call this before a server restarts. A standalone server may then purge history, so its log is read now."""
        self._history.server_stopped(server.server_id, self._sockets.now_us)
        if len(self.servers) == 1:
            self._take(server)

    def _take(self, server: EnsembleServer) -> None:
        self._logs.read_log(server.server_id, server.directory)

    def _reply_count(self) -> int:
        return sum(call.returned_us >= 0 for channel in self._history.connections for call in channel.calls)

    def _run_for(self, for_us: int) -> None:
        """Run the clients for `for_us`."""
        self._sockets.run(self._sockets.now_us + for_us)
        self._ensemble.follow_logs(self._sockets.now_us)

    def _run_until(self, at_most_us: int, holds: Callable[[], bool]) -> None:
        until_us = self._sockets.now_us + at_most_us
        while self._sockets.now_us < until_us and not holds():
            self._run_for(_STEP_US)

    def _let_clients_rest(self, timeout_ms: int, served_us_max: int) -> None:
        """End the recording: wait for abandoned sessions to expire, and send a final read from each client."""
        self._workload.rest()
        self._run_for(2 * timeout_ms * 1000 + 4 * self._tick_us + 2 * self._sockets.late_us)
        self._run_until(served_us_max, self._workload.are_all_connected)
        self._workload.final_read()
        self._run_for(_FINAL_READ_US)
        self._history.ended(self._sockets.now_us)

    def _wait_until_idle(self, at_most_us: int) -> list[str]:
        """Wait until the voters have the same zxid and no sessions, and return the problem if they never do.

        The clients must not run again. Otherwise a session could expire, or move, while the servers stop one by one,
        and only some of them would log that txn.
        """
        until_us = self._sockets.now_us + at_most_us
        while True:
            addresses = [self.servers[voter].address for voter in self._ensemble.voters]
            sessions = [_session_count(address) for address in addresses]
            zxids = [srvr_line(address, "Zxid") for address in addresses]
            if set(sessions) == {0} and None not in zxids and len(set(zxids)) == 1:
                return []
            if self._sockets.now_us > until_us:
                return [f"the servers do not come to rest: their zxids are {zxids}, with {sessions} sessions"]
            time.sleep(_STEP_US / 1_000_000)
            self._ensemble.follow_logs(self._sockets.now_us)

    def _close(self) -> None:
        """Close the clients' connections, kill the servers, and read the rest of their output."""
        self._sockets.close()
        self._ensemble.kill()
        self._ensemble.follow_logs(self._sockets.now_us)

    def _read_disks(self) -> None:
        for server in self.servers.values():
            self._take(server)
        for server in self._ensemble.non_voters():
            self._logs.trim(server.server_id)

    def _verdict(self, tolerances: Tolerances) -> tuple[Verdict, list[str]]:
        """Return the checkers' verdict, and the problems in the voters' directories. Call `_read_disks` first."""
        directories = {voter: self.servers[voter].directory for voter in self._ensemble.voters}
        steps = {server_id: server.clock for server_id, server in self.servers.items()}
        clocks = Clocks(self._sockets.began_ms, self._ensemble.leaders(), steps)
        return check_logs(self._history, self._logs, directories, clocks, tolerances)


def _session_count(address: tuple[str, int]) -> int | None:
    """Return the number of global sessions, or None if the server is not serving."""
    try:
        found = mntr(address).get("zk_global_sessions")
    except OSError:
        return None
    return int(found) if found else None
