"""The load `upgrades`: servers roll from the last release to this checkout and back, under the recording clients."""

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

from tools.crash.nemesis.case import NemesisCase, NemesisOutcome
from tools.crash.nemesis.history_load import HistoryLoad
from tools.harness import old_releases
from tools.harness.command_line import Reporter
from tools.harness.real_runs.faults import Kill, Restart
from tools.harness.servers.ensemble import EnsembleServer

UPGRADES: Final = NemesisCase(0, clients=4, kinds=("restart",), timeouts_ms=(4_000,), calm_ms=1_000, load="upgrades")

_WORK_US: Final = 300_000
_TIMEOUT_US: Final = 60_000_000
# An election takes a few tenths of a second. The bound is far above that, and grows if the machine keeps the clients
# themselves waiting.
_STALL_US_MAX: Final = 4_000_000
_SLACK: Final = 20


class _TwoReleaseServer(EnsembleServer):
    """A server that runs the code in `released` first, and switches between that and this checkout at each start."""

    def __init__(self, released: Path, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._released = released

    def environ(self) -> dict[str, str]:
        return old_releases.environment_for(self._released if self.starts % 2 == 0 else old_releases.ROOT)


class UpgradeLoad(HistoryLoad):
    """Each round replaces all servers, in an order that the seed chooses. A leader is killed, not stopped."""

    def __init__(self, case: NemesisCase, root: Path, stack: ExitStack, tell: Reporter) -> None:
        """Raise NoHistoryError if the release's code is unavailable."""
        code = old_releases.code_of(old_releases.RELEASES[-1], root)
        super().__init__(case, root, stack, tell, partial(_TwoReleaseServer, code))

    def _inject_faults(self, began_us: int) -> None:
        random, voters = Random(f"upgrades {self._case.seed}"), self._ensemble.voters
        order = [voter for _ in range(self._case.rounds) for voter in random.sample(voters, len(voters))]
        for done, voter in enumerate(order):
            self._await_starts(len(voters) + done)
            at_ms = (self._sockets.now_us - began_us) // 1000
            leads = self._ensemble.leader() is self.servers[voter]
            self.runner.injector.inject(Kill(at_ms, voter, 0) if leads else Restart(at_ms, voter))
        self._await_starts(len(voters) + len(order))

    def _await_starts(self, starts: int) -> None:
        """Wait until `starts` processes have been started, all servers serve, and the clients have run briefly."""
        servers = [self.servers[voter] for voter in self._ensemble.voters]

        def all_serve() -> bool:
            return sum(server.starts for server in servers) == starts and all(server.serves for server in servers)

        self._run_until(_TIMEOUT_US, all_serve)
        if not all_serve():
            self.runner.context.find(f"not all servers serve after {starts} starts")
        self._run_for(_WORK_US)

    def check(self) -> None:
        """Check the history, and how long writes stalled."""
        super().check()
        check_stalls(self.runner.outcome)


def check_stalls(outcome: NemesisOutcome) -> None:
    """Record the longest time in which writes were pending and none got a reply. Several seconds are a problem."""
    stall_us = max((outage.until_us - outage.from_us for outage in outcome.timeline.outages), default=0)
    allowed_us = _STALL_US_MAX + _SLACK * outcome.late_us
    if stall_us:
        outcome.stats["longest stall of writes, ms"] = stall_us // 1000
    if stall_us > allowed_us:
        outcome.findings.append(f"writes stalled for {stall_us // 1000} ms, and {allowed_us // 1000} ms are allowed")
