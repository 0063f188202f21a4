"""The servers of a torture run: one or three, zkstore or Apache, all with the same short tick."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from tools.crash.nemesis.network import Namespaces
from tools.crash.torture.evidence import LoggedChange, ServerLog
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest, srvr_line
from tools.harness.servers.process import ENDS_WITH_PARENT
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError

_TICKS_A_TIMEOUT: Final = 10
_SETTINGS: Final = {
    "initLimit": "100",
    # A partitioned follower must keep serving for longer than the session timeout, or no client would be misled.
    "syncLimit": str(2 * _TICKS_A_TIMEOUT),
    "snapCount": "10000000",
    "admin.enableServer": "false",
}
_WHOLE_LOG: Final = {"snapshotSizeFactor": "1000000", "commitLogCount": "20000"}
"""With these settings, Apache's leader sends a follower the txns that it missed instead of a snapshot."""


def start_servers(
    program: ServerUnderTest, count: int, timeout_ms: int, home: Path, stack: ExitStack
) -> EnsembleUnderTest:
    """Start servers that `stack` kills on exit. Several get network namespaces if possible, to be partitioned."""
    network = None
    if count > 1:
        with suppress(OSError):
            network = Namespaces(range(1, count + 1))
            stack.callback(network.close)
    settings = {**_SETTINGS, "tickTime": str(timeout_ms // _TICKS_A_TIMEOUT)}
    if program.name == "Apache":
        settings |= _WHOLE_LOG
    program = replace(program, command=[*ENDS_WITH_PARENT, *program.command])
    return stack.enter_context(EnsembleUnderTest(program, home, settings, count=count, network=network))


def namespaces_of(cluster: EnsembleUnderTest) -> Namespaces | None:
    """Return the servers' network, if it can be partitioned."""
    return cluster.network if isinstance(cluster.network, Namespaces) else None


async def modes_of(cluster: EnsembleUnderTest) -> dict[int, str | None]:
    """Return each server's mode: leader, follower, standalone, or None if it does not serve."""
    return {
        one: await trio.to_thread.run_sync(srvr_line, server.address, "Mode", 0.5)
        for one, server in cluster.servers.items()
    }


def logged_changes(cluster: EnsembleUnderTest) -> list[LoggedChange]:
    """Return the changes in the longest complete log of the stopped servers. Raise an error if all have gaps."""
    logs = [ServerLog() for _ in cluster.servers]
    for log, server in zip(logs, cluster.servers.values(), strict=True):
        (log.read_apache if cluster.program.name == "Apache" else log.read_zkstore)(server.directory)
    whole = [log.changes for log in logs if not log.has_gap]
    if not whole:
        raise ServerUnderTestError("no server has a log without gaps, so the run cannot be judged; try another seed")
    return max(whole, key=len)
