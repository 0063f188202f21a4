"""`zkstore sweep`: runs a program once for each of its requests and each fault."""

from __future__ import annotations

import argparse
import logging
import os
import shlex
import shutil
import signal
import subprocess
from functools import partial
from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser, duration, positive
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.errors import ConfigError
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Server
from zkstore.testing.sweep import report
from zkstore.testing.sweep.cases import Plan, parse_case, parse_faults
from zkstore.testing.sweep.runner import Trial, exit_text, sweep

_TLS_VARIABLES: Final = ("ZKSTORE_PROFILE", "ZKSTORE_CA", "ZKSTORE_CERT", "ZKSTORE_KEY")
"""These belong to the user's usual servers. The proxy speaks no TLS."""

_EPILOG: Final = """\
Each run gets a new, empty server. COMMAND has to connect to the address in ZK_ADDRESS, and to exit with 0 if all is
well. ZK_DIRECT leads to the same server without faults, for its checks. Every fault breaks the connection:

  request-lost     the server never gets the request
  reply-lost       the write is committed
  expired-before   the session expires, and the server never gets the request
  expired-after    the write is committed, and then the session expires
  server-crash     the request is done, and then the server crashes and recovers

Exit code 0: no run has failed; 1: one has failed or hung, or no fault has fired; 2: wrong usage.
`zkstore manual crash-testing` tells more.

examples:
  zkstore sweep -- node orders.js
  zkstore sweep --jobs 4 --duration 10m --junit-xml sweep.xml -- java -jar orders-test.jar
  zkstore sweep --only 'reply-lost at set /visits #1' -- ./visits
"""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    command = options.command[options.command[:1] == ["--"] :]
    if not command:
        parser.error("name the program to test, after --")
    if shutil.which(command[0]) is None:
        parser.error(f"{command[0]!r} is no program that can be run; for a line of shell, write sh -c 'LINE'")
    try:
        faults = Plan.faults if options.faults is None else parse_faults(options.faults)
        only = None if options.only is None else parse_case(options.only)
        plan = Plan(faults, options.depth, options.window, options.jobs, options.timeout, options.duration, only)
    except ConfigError as error:
        parser.error(str(error))
    if options.junit_xml:
        options.junit_xml.parent.mkdir(parents=True, exist_ok=True)
        options.junit_xml.write_bytes(b"")  # Fail now, and not after the sweep.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = sweep(partial(_run, command), plan, progress_to_stderr("zkstore sweep"))
    terminal.clear_status()
    void = report.why_void(results, "the address in ZK_ADDRESS")
    if options.junit_xml:
        options.junit_xml.write_bytes(report.junit_xml(results, shlex.join(command), "--only", void))
    if problem := report.failures(results, "--only") or void:
        print(problem, end="\n\n")
    print(report.summary(results))
    if results.is_interrupted:
        raise KeyboardInterrupt
    return 1 if problem else 0


def _run(command: list[str], trial: Trial) -> None:
    logging.disable()  # The output is the program's alone.
    trial.shows_stack = False
    with Server(trial.folder / "data") as server, Proxy(server) as proxy:
        trial.attach(proxy)
        # zkstore's own commands in a script must reach this server, and never the user's usual one.
        addresses = {"ZK_ADDRESS": proxy.address, "ZK_DIRECT": proxy.direct, "ZKSTORE_SERVER": proxy.address}
        inherited = {name: value for name, value in os.environ.items() if name not in _TLS_VARIABLES}
        if code := subprocess.call(command, env=inherited | addresses):
            trial.fail(f"{command[0]} {exit_text(code)}")


def _parser() -> Parser:
    parser = Parser(
        "sweep",
        "Run a program in any language once for each of its requests and each fault.",
        epilog=_EPILOG,
        usage="[options] -- COMMAND [ARGUMENTS]",
    )
    add = parser.add_argument
    add("command", nargs=argparse.REMAINDER, metavar="COMMAND", help="the program to test, and its arguments")
    add("--faults", metavar="FAULT,...", help="inject only these faults (default: all)")
    add("--only", metavar="CASE", help="run just this case, as a report names it")
    add("--depth", type=positive, default=Plan.depth, metavar="N", help="faults in one run; 2 for pairs (default: 1)")
    add(
        "--window",
        type=positive,
        default=Plan.window,
        metavar="N",
        help="a further fault hits one of the next N requests (default: %(default)s)",
    )
    add("-j", "--jobs", type=positive, default=Plan.jobs, metavar="N", help="runs at a time (default: 1)")
    add(
        "--timeout",
        type=partial(duration, unit="s"),
        metavar="DURATION",
        help="when a run counts as hung (default: 2m for the first run, then 15s plus five times its duration)",
    )
    add(
        "--duration",
        type=partial(duration, unit="s"),
        metavar="DURATION",
        help="stop after this time, like 10m, and count what is left",
    )
    add("--junit-xml", type=Path, metavar="FILE", help="write each case's result there")
    return parser
