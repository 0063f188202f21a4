"""The servers of a torture run: one or three, zkstore or Apache, all with the same short tick."""

from __future__ import annotations

import signal
import time
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from tools.crash.nemesis.network import Namespaces
from tools.crash.torture.evidence import LoggedChange, ServerLog
from tools.harness.servers.ensemble import ServerNetwork
from tools.harness.servers.ensemble_under_test import SERVING_S_MAX, srvr_line
from tools.harness.servers.process import ENDS_WITH_PARENT
from tools.harness.servers.under_test import RunningServer, ServerUnderTest, ServerUnderTestError

_TICKS_A_TIMEOUT: Final = 10
_SETTINGS: Final = {
    "initLimit": "100",
    # A partitioned follower must keep serving for longer than the session timeout, or no client would be misled.
    "syncLimit": str(2 * _TICKS_A_TIMEOUT),
    "admin.enableServer": "false",
}
_WHOLE_LOG: Final = {"snapshotSizeFactor": "1000000", "commitLogCount": "20000"}
"""With these settings, Apache's leader sends a follower the txns that it missed instead of a snapshot."""


class TortureServer:
    """One server, with the methods that fault injection needs."""

    def __init__(
        self, program: ServerUnderTest, home: Path, address: tuple[str, int], settings: dict[str, str]
    ) -> None:
        self.address = address
        self.directory = home / "data"
        self._program = program
        self._settings = {**settings, "clientPortAddress": address[0]}
        self.directory.mkdir(parents=True)

    def start(self) -> None:
        """Start the server on its existing data."""
        home, port = self.directory.parent, self.address[1]
        self._running = RunningServer(self._program, home, snap_count=10**7, port=port, settings=self._settings)

    def send(self, number: signal.Signals) -> None:
        """Send a signal to the server."""
        self._running.kill(number)

    def wait(self) -> None:
        """Wait until the server has exited."""
        self._running.stop()

    def kill(self) -> None:
        """Send SIGKILL, and wait."""
        self.send(signal.SIGKILL)
        self.wait()


class TortureServers:
    """The running servers. `stack` kills them on exit.

    Attributes:
        servers: the servers by id.
        namespaces: their network, if it can be partitioned. That needs several servers and network namespaces.
    """

    def __init__(self, program: ServerUnderTest, count: int, timeout_ms: int, home: Path, stack: ExitStack) -> None:
        ids = range(1, count + 1)
        self._is_apache = program.name == "Apache"
        self.namespaces: Namespaces | None = None
        if count > 1:
            with suppress(OSError):
                self.namespaces = Namespaces(ids)
                stack.callback(self.namespaces.close)
        network = self.namespaces or ServerNetwork(ids)
        settings = {**_SETTINGS, "tickTime": str(timeout_ms // _TICKS_A_TIMEOUT)}
        if self._is_apache:
            settings |= _WHOLE_LOG
        if count > 1:
            settings |= dict(network.line(one).split("=") for one in ids)
        self.servers: dict[int, TortureServer] = {}
        for one in ids:
            placed = replace(program, command=[*network.prefix(one), *ENDS_WITH_PARENT, *program.command])
            address = network.hosts[one], network.ports[one].client
            server = self.servers[one] = TortureServer(placed, home / f"server-{one}", address, settings)
            if count > 1:
                (server.directory / "myid").write_text(f"{one}\n")
            server.start()
            stack.callback(server.kill)

    async def modes(self) -> dict[int, str | None]:
        """Return each server's mode: leader, follower, standalone, or None if it does not serve."""
        return {
            one: await trio.to_thread.run_sync(srvr_line, server.address, "Mode", 0.5)
            for one, server in self.servers.items()
        }

    async def wait_until_serving(self) -> None:
        """Wait until all servers serve. Raise an error on timeout."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while not all((modes := await self.modes()).values()):
            if time.monotonic() > give_up_s:
                raise ServerUnderTestError(f"the servers are {modes} after {SERVING_S_MAX:.0f} s")
            await trio.sleep(0.1)

    def changes(self) -> list[LoggedChange]:
        """Return the changes in the longest complete log of the stopped servers. Raise an error if all have gaps."""
        logs = [ServerLog() for _ in self.servers]
        for log, server in zip(logs, self.servers.values(), strict=True):
            (log.read_apache if self._is_apache else log.read_zkstore)(server.directory)
        whole = [log.changes for log in logs if not log.has_gap]
        if not whole:
            raise ServerUnderTestError(
                "no server has a log without gaps, so the run cannot be judged; try another seed"
            )
        return max(whole, key=len)
