"""The runner of all fault tests on real servers: it starts them, injects the faults, and has a load work and check."""

import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import trio

from tools.crash.nemesis.case import NemesisCase, NemesisOutcome
from tools.crash.nemesis.fault_injection import FaultContext, FaultInjector
from tools.crash.nemesis.program_server import ProgramServer
from tools.crash.nemesis.reconfig_client import ReconfigClient
from tools.crash.nemesis.sandbox import Sandbox
from tools.harness.command_line import Reporter
from tools.harness.real_runs.faults import ServerFault
from tools.harness.real_runs.sockets import Sockets
from tools.harness.servers.ensemble import RealEnsemble, RoleChange
from tools.harness.servers.ensemble_under_test import POLL_INTERVAL_S, SERVING_S_MAX, leader_among
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError

_TIMERS_US: Final = 200
_TIMERS_EVERY_S: Final = 0.005


class Load(Protocol):
    """The clients of a run, and its checks. Both methods report problems in the runner's outcome."""

    runner: Runner

    def work(self) -> None:
        """Run the clients, and have faults injected. All servers serve at the start."""

    def check(self) -> None:
        """Check what happened. The servers have been killed."""


class Runner:
    """The servers and faults of one run."""

    def __init__(self, case: NemesisCase, context: FaultContext, reconfig_client: ReconfigClient | None = None) -> None:
        self.context = context
        self.ensemble = context.ensemble
        self.injector = FaultInjector(context, reconfig_client)
        self.outcome = NemesisOutcome(case, context.sandbox.kinds, context.findings, struck=self.injector.counts)
        self.outcome.left_out = context.sandbox.left_out

    @classmethod
    def of_program(
        cls,
        program: ServerUnderTest,
        settings: Mapping[str, str],
        case: NemesisCase,
        sandbox: Sandbox,
        root: Path,
        tell: Reporter,
    ) -> Runner:
        """Return a runner for the servers of any program, such as Apache's. `settings` must include `tickTime`."""
        ensemble = RealEnsemble(
            root,
            case.servers,
            dict.fromkeys(sandbox.directories, ()),
            tick_ms=int(settings["tickTime"]),
            network=sandbox.namespaces,
            directories=sandbox.directories,
            kind=partial(ProgramServer, program, settings),
        )
        return cls(case, FaultContext(Sockets({}), ensemble, sandbox, tell))

    def play(self, load: Load) -> NemesisOutcome:
        """Start the servers, let the load work, kill the servers, and let the load check."""
        try:
            self.start()
            load.work()
        except ServerUnderTestError as error:
            self.context.find(str(error))
            return self.outcome
        finally:
            self.close()
        self.outcome.starts = sum(server.starts for server in self.ensemble.servers.values())
        load.check()
        return self.outcome

    def start(self) -> None:
        """Start the voters, and wait until they serve."""
        for voter in self.ensemble.voters:
            self.ensemble.servers[voter].start()
        self.wait_until_serving()

    def wait_until_serving(self) -> int:
        """Return the id of a leader that all voters follow. Raise ServerUnderTestError if none comes."""
        voters = [self.ensemble.servers[voter] for voter in self.ensemble.voters]
        give_up_s = time.monotonic() + SERVING_S_MAX
        while (leader := leader_among([server.address for server in voters])) is None:
            for server in self.ensemble.unexpected_ends():
                text = f"server {server.server_id} ended by itself with {server.exit_code}:\n{server.log_tail()}"
                raise ServerUnderTestError(text)
            if time.monotonic() > give_up_s:
                raise ServerUnderTestError(f"the servers follow no leader after {SERVING_S_MAX:.0f} s")
            time.sleep(POLL_INTERVAL_S)
        for server in voters:
            if isinstance(server, ProgramServer):
                server.roles = [RoleChange(self.context.sockets.now_us, int(server is voters[leader]))]
        return voters[leader].server_id

    async def inject(self, *faults: ServerFault) -> None:
        """Inject faults now, and wait until they are over. This is for loads whose clients run under trio."""
        for fault in faults:
            self.injector.inject(fault)
        sockets = self.context.sockets
        while not self.injector.is_calm:
            await trio.sleep(_TIMERS_EVERY_S)
            sockets.run(sockets.now_us + _TIMERS_US)

    def close(self) -> None:
        """Close the clients' connections, kill the servers, and read the rest of their output."""
        self.context.sockets.close()
        self.ensemble.kill()
        self.injector.close()
        self.ensemble.follow_logs(self.context.sockets.now_us)
