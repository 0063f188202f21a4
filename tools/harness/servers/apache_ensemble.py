"""Runs three Apache ZooKeeper servers on loopback, tuned for a small footprint and a fast start.

    python -m tools start-apache

runs them until Ctrl-C, and prints their addresses. In a program:

    with ensemble(home) as apaches:
        leader = apaches.wait_until_serving()
        apaches.kill(leader, signal.SIGKILL)  # SIGSTOP and SIGCONT pause it
        apaches.wait_for_exit(leader)
        apaches.start(leader)

The servers are killed when the block ends, or when this process exits for any reason.
"""

import argparse
import shlex
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import EnsembleUnderTest
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS, ServerUnderTest, ServerUnderTestError, scratch

TICK_MS: Final = 500
SYNC_LIMIT: Final = 4
"""In ticks, which makes 2 s. On a busy machine a JVM can pause for as long as a second."""

_JAVA_OPTIONS: Final = (*FAST_START_JAVA_OPTIONS, "-Xms16m", "-Dznode.container.checkIntervalMs=2000")
_HEAP_MIB: Final = 256

_SETTINGS: Final = {
    "tickTime": str(TICK_MS),
    "initLimit": "20",
    "syncLimit": str(SYNC_LIMIT),
    "maxSessionTimeout": "60000",
    "extendedTypesEnabled": "true",
    "forceSync": "no",  # these tests cut no power
    "preAllocSize": "64",
    "admin.enableServer": "false",
}


def server_program(command: str | None = None, heap_mib: int = _HEAP_MIB) -> ServerUnderTest | None:
    """Return Debian's server, or the one that `command` starts with a zoo.cfg appended. None if there is neither."""
    if command is None:
        installed = under_test.apache()
        if installed is None:
            return None
        command = shlex.join(installed.command)
    options = f"JAVA_TOOL_OPTIONS={' '.join(_JAVA_OPTIONS)} -Xmx{heap_mib}m"
    # The kernel kills the servers if their parent process dies.
    guarded = ["setpriv", "--pdeathsig", "KILL", "--", "env", options, "sh", "-c", f'exec {command} "$0"']
    return ServerUnderTest("Apache", guarded, _SETTINGS)


def ensemble(
    home: Path, command: str | None = None, settings: dict[str, str] | None = None, *, heap_mib: int = _HEAP_MIB
) -> EnsembleUnderTest:
    """Return a three-server ensemble with its data under `home`. Use it as a context manager."""
    found = server_program(command, heap_mib)
    if found is None:
        raise ServerUnderTestError("Apache ZooKeeper is not installed; Debian's package zookeeper has it")
    return EnsembleUnderTest(found, home, settings)


def main(arguments: Sequence[str]) -> int:
    """Run the ensemble until Ctrl-C or SIGTERM. Return 2 if it cannot start."""
    parser = argparse.ArgumentParser(description="Run three servers of Apache ZooKeeper on this machine until Ctrl-C.")
    add_version_command(parser)
    options = parser.parse_args(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with suppress(KeyboardInterrupt), scratch(None) as home, ensemble(home, options.version_command) as servers:
            servers.wait_until_serving()
            for name, addresses in (("clients", servers.addresses), ("servers", servers.quorum_addresses)):
                print(f"for {name}: {','.join(f'{host}:{port}' for host, port in addresses)}", flush=True)
            signal.pause()
    except ServerUnderTestError as error:
        print(f"apaches: {error}", file=sys.stderr)
        return 2
    return 0


def add_version_command(parser: argparse.ArgumentParser) -> None:
    """Add the `--version-command` flag, which selects another Apache version."""
    parser.add_argument(
        "--version-command",
        metavar="COMMAND",
        help="command that starts another Apache version when a zoo.cfg is appended (default: Debian's server)",
    )
