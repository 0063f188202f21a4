"""Three servers of Apache ZooKeeper on the loopback, small and quick to start, for what has to stand beside them.

    python tools/apaches.py

runs them until Ctrl-C and prints where they are. In a program:

    with ensemble(home) as apaches:
        leader = apaches.wait_until_serving()
        apaches.kill(leader, signal.SIGKILL)  # SIGSTOP and SIGCONT pause it
        apaches.wait_for_end(leader)
        apaches.start(leader)

They end with the block, and with this process, however that ends.
"""

from __future__ import annotations

import argparse
import shlex
import signal
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tools.harness.servers import under_test
from tools.harness.servers.ensemble_under_test import ContestingEnsemble
from tools.harness.servers.under_test import BRIEF_JAVA, Contestant, ContestantError, scratch

TICK_MS: Final = 500
SYNC_LIMIT: Final = 4
"""Ticks. Together 2 s: the JVMs of a busy machine stand still for as long as one."""

_JAVA_OPTIONS: Final = (*BRIEF_JAVA, "-Xms16m", "-Dznode.container.checkIntervalMs=2000")
_HEAP_MIB: Final = 256

_SETTINGS: Final = {
    "tickTime": str(TICK_MS),
    "initLimit": "20",
    "syncLimit": str(SYNC_LIMIT),
    "maxSessionTimeout": "60000",
    "extendedTypesEnabled": "true",
    "forceSync": "no",  # no power cut ends a test
    "preAllocSize": "64",
    "admin.enableServer": "false",
}


def contestant(command: str | None = None, heap_mib: int = _HEAP_MIB) -> Contestant | None:
    """Debian's server, or what `command` starts when a zoo.cfg is appended; None where neither is installed."""
    if command is None:
        installed = under_test.apache()
        if installed is None:
            return None
        command = shlex.join(installed.command)
    options = f"JAVA_TOOL_OPTIONS={' '.join(_JAVA_OPTIONS)} -Xmx{heap_mib}m"
    # If the process that starts the servers is killed, the kernel ends them.
    guarded = ["setpriv", "--pdeathsig", "KILL", "--", "env", options, "sh", "-c", f'exec {command} "$0"']
    return Contestant("Apache", guarded, _SETTINGS)


def ensemble(
    home: Path, command: str | None = None, settings: dict[str, str] | None = None, *, heap_mib: int = _HEAP_MIB
) -> ContestingEnsemble:
    """Three of them with their data below `home`, to be used as a context manager."""
    found = contestant(command, heap_mib)
    if found is None:
        raise ContestantError("Apache ZooKeeper is not installed; Debian's package zookeeper has it")
    return ContestingEnsemble(found, home, settings)


def main(arguments: Sequence[str]) -> int:
    """Run three until Ctrl-C or SIGTERM; 2 if that cannot be."""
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
    except ContestantError as error:
        print(f"apaches: {error}", file=sys.stderr)
        return 2
    return 0


def add_version_command(parser: argparse.ArgumentParser) -> None:
    """Let a program's user name another version."""
    parser.add_argument(
        "--version-command",
        metavar="COMMAND",
        help="starts a server of another version when a zoo.cfg is appended (default: the one that Debian installed)",
    )
