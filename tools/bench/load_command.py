"""The load generator's command line: puts one load on running servers, and prints one line of results.

python -m tools load 127.0.0.1:2181 get 100 16 5
python -m tools load 127.0.0.1:2281 lock 99 1 5 --tls
"""

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from tools.bench.workloads import script as scripts
from tools.bench.workloads import sockets
from tools.harness.load import LoadError, LoadResult, parse_addresses, positive
from tools.harness.load_requests import LISTED_CHILDREN, MODES, Nodes


def mode_or_script(given: str) -> str:
    """Check the name of a load. Raise ArgumentTypeError, listing the valid names, if it is unknown."""
    names = (*MODES, *scripts.NAMES)
    if given not in names and not Path(given).is_file():
        raise argparse.ArgumentTypeError(f"{given}: give a script's file, or choose from {', '.join(names)}")
    return given


def parser() -> argparse.ArgumentParser:
    """Build the argument parser."""
    arguments = argparse.ArgumentParser(
        description="Load a ZooKeeper server and print requests per second and latencies.",
        epilog="example: python -m tools load 127.0.0.1:2181 get 100 16 5",
    )
    arguments.add_argument("addresses", type=parse_addresses, metavar="HOST:PORT[,HOST:PORT...]")
    arguments.add_argument(
        "mode",
        type=mode_or_script,
        help=f"a plain load ({', '.join(MODES)}), a workload ({', '.join(scripts.NAMES)}) or a script's file",
    )
    arguments.add_argument("conns", type=positive, help="connections, each with a session of its own")
    arguments.add_argument(
        "depth", type=positive, help="requests that each connection keeps in flight; a script has a worker for each"
    )
    arguments.add_argument("seconds", type=float, help="how long to measure; the warm-up takes a tenth more")
    arguments.add_argument("--json", action="store_true", help="print the result as one JSON object")
    plain = arguments.add_argument_group("plain loads")
    plain.add_argument("--size", type=int, default=100, help="bytes of data in a znode (default 100)")
    plain.add_argument("--nodes", type=positive, default=1000, help="znodes to read and write (default 1000)")
    plain.add_argument("--parents", type=int, default=0, help="spread them over so many parents below /bench1m")
    plain.add_argument(
        "--listed", type=positive, default=LISTED_CHILDREN, help="children that `children` lists (default 10)"
    )
    scripted = arguments.add_argument_group("workloads and scripts")
    scripted.add_argument("--tls", action="store_true", help="use TLS, without verifying the server's certificate")
    return arguments


def run(options: argparse.Namespace) -> LoadResult:
    """Run the load that the options describe."""
    common = options.addresses, options.mode, options.conns, options.depth, options.seconds
    if options.mode in MODES:
        return sockets.run_plain(
            *common, size=options.size, nodes=Nodes(options.nodes, options.parents, options.listed)
        )
    return sockets.run(*common, is_tls=options.tls)


def main(arguments: Sequence[str]) -> int:
    """Run one load and print the result. Return 1 if the script is malformed or the server failed."""
    options = parser().parse_args(arguments)
    if options.tls and options.mode in MODES:
        parser().error(f"--tls needs a workload or a script, but {options.mode} is a plain load")
    try:
        result = run(options)
    except scripts.ScriptError as error:
        print(f"load: {error}", file=sys.stderr)
        return 1
    except (LoadError, OSError) as error:
        print(f"load: {','.join(f'{host}:{port}' for host, port in options.addresses)}: {error}", file=sys.stderr)
        return 1
    print(json.dumps(asdict(result)) if options.json else result.line())
    return 0
