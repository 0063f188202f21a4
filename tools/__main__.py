"""`python -m tools COMMAND` runs every tool. To add one, add a row to `GROUPS`."""

import os
import sys
from collections.abc import Sequence
from difflib import get_close_matches
from importlib import import_module
from inspect import signature
from typing import Final, NamedTuple


class Command(NamedTuple):
    """A module below `tools` that has a `main`, and its line in the help."""

    module: str
    summary: str


GROUPS: Final = {
    "Measure speed": {
        "benchmark": Command("bench.benchmark", "measure a server, or an ensemble with --servers 3"),
        "bench-request-path": Command("bench.request_path", "measure what a request costs in the replica alone"),
        "bench-http": Command("bench.http_benchmark", "compare the HTTP API with Consul and etcd"),
        "bench-client": Command("bench.client_benchmark", "compare the client with kazoo"),
        "bench-mirror": Command("bench.mirror_benchmark", "compare the client's mirror with TreeCache, or time follow"),
    },
    "Work with your own servers": {
        "load": Command("bench.load_command", "put a load, a workload or your script on a server"),
        "measure-watches": Command("bench.fanout", "measure how soon a watch event reaches many clients"),
        "copy-keeper": Command("keeper.copy_tree", "copy ClickHouse Keeper's tree for zkstore import"),
    },
    "Simulate": {
        "simulate": Command("sim.simulate", "check the guarantees under simulated faults"),
        "explore-consensus": Command("sim.explore", "check consensus in every order of events"),
        "find-known-bugs": Command("sim.known_bugs.cli", "check that the simulator and tests find bugs"),
    },
    "Test real servers and files": {
        "test-ensemble": Command("crash.ensemble_cli", "check writes, upgrades or recipes under faults"),
        "test-power-cuts": Command("crash.powercut.cli", "check that a store recovers from power cuts"),
        "test-failpoints": Command("crash.failpoints.cli", "check that a server recovers at each failpoint"),
        "test-corruption": Command("crash.corruption.cli", "check that a corrupt data directory is detected"),
        "test-scrub": Command("crash.corruption.scrub_sweep", "check that a scrub cures every flipped bit"),
        "test-endurance": Command("crash.endurance", "check that latency, memory and disk use stay flat"),
        "fuzz-requests": Command("fuzz.cli", "check that no bytes from a client break the server"),
    },
    "Test with Apache ZooKeeper": {
        "compare-replies": Command("apache.differential.cli", "check that zkstore replies as Apache does *"),
        "test-observer": Command("apache.observer.cli", "check that an observer misses no transaction *"),
        "test-takeover": Command("apache.takeover.cli", "check that a takeover loses nothing *"),
        "start-apache": Command("harness.servers.apache_ensemble", "start an ensemble to try things on *"),
    },
    "Prepare a release": {
        "list-public-names": Command("release.surface", "list the public commands, names and fields"),
        "build-release": Command("release.distributions", "build and check the sdist and the Linux wheels"),
        "record-release": Command("release.samples", "record a release for the compatibility tests"),
        "record-overflow": Command("release.overflow_samples", "regenerate the sequence overflow samples"),
        "update-manual": Command("release.manual_tables", "refresh the manual's generated tables"),
        "take-screenshot": Command("release.screenshot", "retake the README's screenshot (needs Chromium)"),
    },
}
COMMANDS: Final = {name: command for group in GROUPS.values() for name, command in group.items()}


def _help() -> str:
    lines = ["usage: python -m tools COMMAND [ARGUMENTS]"]
    for title, group in GROUPS.items():
        lines += ["", f"{title}:", *(f"  {name:21}{command.summary}" for name, command in group.items())]
    return "\n".join([*lines, "", "* needs Apache ZooKeeper (apt install zookeeper)", "Every command has --help."])


def main(arguments: Sequence[str]) -> int:
    """Run a command, and return its exit code."""
    name, *rest = arguments or ["--help"]
    if name in ("-h", "--help", "help"):
        print(_help())
        return 0
    if name not in COMMANDS:
        hint = "".join(f" Did you mean {close}?" for close in get_close_matches(name, COMMANDS, 1))
        print(f"There is no command {name!r}.{hint} `python -m tools` lists them all.", file=sys.stderr)
        return 2
    if name == "find-known-bugs":
        os.environ["ZKSTORE_COMPILED"] = "false"  # Compiled code cannot be patched.
    sys.argv = [f"python -m tools {name}", *rest]  # argparse takes the program's name from here.
    run = import_module(f"tools.{COMMANDS[name].module}").main
    return (run(rest) if signature(run).parameters else run()) or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
