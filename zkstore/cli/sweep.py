"""`zkstore sweep`: tests a program by running it repeatedly, to inject each kind of fault at each of its requests."""

import argparse
import logging
import shlex
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common import credentials, terminal
from zkstore.cli.common.parsing import Parser, duration, positive
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.errors import ConfigError, ConnectionLossError, ZkStoreError
from zkstore.server.config import settings
from zkstore.testing.chroot import Chroot
from zkstore.testing.requests import PROGRAM_FAULTS, Fault
from zkstore.testing.servers import Ensemble, Server
from zkstore.testing.sweep import report
from zkstore.testing.sweep.cases import DEFAULT_FAULTS, Plan, parse_case, parse_faults
from zkstore.testing.sweep.command import Servers, run
from zkstore.testing.sweep.runner import sweep

_NAME: Final = "zkstore sweep"
_WORDING: Final = report.Wording(
    "--only", "the address in ZK_ADDRESS", "--allow-unreached", "move its last assertions to --check"
)

_EPILOG: Final = """\
Each run gets a new, empty server. COMMAND has to connect to the address in ZK_ADDRESS, and to exit with 0 if all is
well. ZK_DIRECT leads to the same server without faults, for its checks. With --check, COMMAND is a service that need
not exit, and a run passes once the check succeeds after the fault. The faults are:

  request-lost        the connection breaks, and the server never gets the request
  reply-lost          the write is committed, and the connection breaks
  expired-before      the session expires, and the server never gets the request
  expired-after       the write is committed, and the session expires before the reply
  disconnected-idle   the reply arrives, and the connection breaks
  expired-idle        the reply arrives, but the session has expired
  outage              no server can be reached for longer than the session; its znodes survive that
  silence             one client is cut off for longer than its session, which expires
  client-killed       the program is killed, and started again (a default only with --check)
  client-paused       the client's process stops for longer than its session (a default only with --check)
  server-crash        the request is done, and the server crashes and recovers (off by default)

Exit code 0: no run has failed; 1: one has failed or hung, a write was never reached, or no fault has fired; 2: wrong
usage, or the servers cannot be used. See `zkstore manual crash-testing`.

examples:
  zkstore sweep -- node orders.js
  zkstore sweep --check 'zkstore shell stat /brokers/1' -- ./broker
  zkstore sweep --jobs 4 --duration 10m --junit-xml sweep.xml -- java -jar orders-test.jar
  zkstore sweep --servers 3 --set sasl_passwords=alice=secret -- ./orders
  zkstore sweep --only 'reply-lost at set /visits #1' -- ./visits
"""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    command = options.command
    if command[:1] == ["--"]:
        command = command[1:]
    if not command:
        parser.error("name the program to test, after --")
    if shutil.which(command[0]) is None:
        parser.error(f"{command[0]!r} is not a program that can be run; for a line of shell, write sh -c 'LINE'")
    try:
        plan = _plan_of(options)
    except ConfigError as error:
        parser.error(str(error))
    if options.junit_xml:
        options.junit_xml.parent.mkdir(parents=True, exist_ok=True)
        options.junit_xml.write_bytes(b"")  # If the file cannot be written, fail now and not after the sweep.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with _servers_of(options) as servers:
            return _sweep(command, servers, plan, options)
    except ZkStoreError as error:
        credentials.print_failure("sweep", error)
        return 2


def _sweep(command: list[str], servers: Servers, plan: Plan, options: argparse.Namespace) -> int:
    results = sweep(partial(run, command, options.check, servers), plan, progress_to_stderr(_NAME))
    terminal.clear_status()
    # The field `wait` holds the advice to use --check. Leave that advice out if --check is already given.
    wording = _WORDING._replace(wait="") if options.check else _WORDING
    void = report.why_void(results, plan, wording)  # why the sweep proves too little even if no run failed
    if options.junit_xml:
        options.junit_xml.write_bytes(report.junit_xml(results, shlex.join(command), wording, void))
    if problem := report.failures(results, wording) or void:
        print(problem, end="\n\n")
    print(report.summary(results), flush=True)
    if results.is_interrupted:
        raise KeyboardInterrupt
    return 1 if problem else 0


def _plan_of(options: argparse.Namespace) -> Plan:
    if options.check is not None and not options.check.strip():
        raise ConfigError("--check is empty; give it a line of shell that exits with 0 if the service works")
    usual = (*DEFAULT_FAULTS, *PROGRAM_FAULTS) if options.check else DEFAULT_FAULTS
    faults = usual if options.faults is None else parse_faults(options.faults)
    only = None if options.only is None else parse_case(options.only)
    if options.server is not None:
        if options.settings or options.servers:
            raise ConfigError("--set and --servers are for the sweep's own servers, so they exclude --server")
        if Fault.SERVER_CRASH in (faults if only is None else dict(only)):
            raise ConfigError("the sweep crashes no server of yours; leave out server-crash or --server")
    elif options.auth.is_from_flag:
        raise ConfigError("--auth and --auth-file are for the chroots on a --server; the program logs in by itself")
    return Plan(
        faults,
        options.depth,
        options.window,
        options.jobs,
        options.timeout,
        options.duration,
        only,
        options.session_timeout,
        options.allow_unreached,
    )


@contextmanager
def _servers_of(options: argparse.Namespace) -> Iterator[Servers]:
    """Yield a function that provides the servers for one run. Raises ZkStoreError if they cannot be used."""
    if options.server is None:
        chosen: dict[str, Any] = dict(options.settings)
        count = options.servers or 1
        servers: Servers = partial(Server, **chosen) if count == 1 else partial(Ensemble, count, **chosen)
        if chosen:
            _try_start(servers)
        yield servers
        return
    chroot = Chroot(options.server, auth=options.auth)
    is_used = False
    try:
        with chroot:
            is_used = True
            yield lambda _: nullcontext(chroot.child())
    except ZkStoreError as error:
        if not is_used:
            if not isinstance(error, ConnectionLossError):
                error.add_note("The sweep needs a znode in which it may create chroots: --server HOST:PORT/ZNODE")
            raise
        terminal.print_error(f"{_NAME}: cannot delete {chroot.address}, so delete it yourself: {error}")
        raise SystemExit(2) from None


def _try_start(servers: Servers) -> None:
    """Start the servers once, so that a wrong setting is not blamed on the program. Raises ZkStoreError."""
    logging.disable()
    try:
        with tempfile.TemporaryDirectory(prefix="zkstore-sweep-") as folder, servers(Path(folder, "data")):
            pass
    finally:
        logging.disable(logging.NOTSET)


def _setting(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError("write NAME=VALUE, like tick_ms=500")
    if (setting := settings.find(name) or settings.find_ignoring_case(name)) is None:
        raise argparse.ArgumentTypeError(f"a server has no setting {name!r}; `zkstore serve --help-all` lists them")
    if setting.field in ("data_dir", "client_port", "client_host"):
        raise argparse.ArgumentTypeError(f"each run has its own {name}")
    return setting.field, value


def _parser() -> Parser:
    parser = Parser(
        "sweep",
        "Run a program in any language once for each of its requests and each fault.",
        epilog=_EPILOG,
        usage="[options] -- COMMAND [ARGUMENTS]",
    )
    add = parser.add_argument
    add("command", nargs=argparse.REMAINDER, metavar="COMMAND", help="the program to test, and its arguments")
    add("--check", metavar="LINE", help="COMMAND is a service; repeat this line of shell until it exits with 0")
    add("--faults", metavar="FAULT,...", help="inject only these faults; see below")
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
    add(
        "--session-timeout",
        type=partial(duration, unit="s"),
        metavar="DURATION",
        help="the longest session timeout in a run whose fault lasts (default: 2s, or up to 5s if a client asks so)",
    )
    add("--allow-unreached", action="store_true", help="pass even if a write was never hit by a fault")
    add("--junit-xml", type=Path, metavar="FILE", help="write each case's result to this file")
    group = parser.add_argument_group("servers")
    add = group.add_argument
    add(
        "--set",
        dest="settings",
        type=_setting,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting of each run's servers; repeat it for more",
    )
    add("--servers", type=positive, metavar="N", help="give each run an ensemble of N servers")
    add("--server", metavar="HOST:PORT,...", help="use your running servers, with a new chroot for each run")
    credentials.add_argument(group)
    return parser
