"""The entry point of `zkstore takeover`: its arguments, and the actions plan, start, status and abort.

The old servers are Apache's, and the new ones are zkstore's. `hold_ms` limits how long the old servers may be
suspended. A `ProcessLocator` says how to find ZooKeeper's process on an old machine. It `is_managed` if it names a
service or a container, whose automatic restart this command can switch off.
"""

import argparse
import shlex
from collections.abc import Sequence
from typing import Final

import trio

from zkstore.cli.common import server_options, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.tls_flags import tls_context
from zkstore.client import connect_string
from zkstore.control.takeover import checks, old_machines, plan, preflight, remote_script
from zkstore.control.takeover.driver import TakeoverDriver, abort
from zkstore.control.takeover.new_servers import NewServers
from zkstore.control.takeover.old_machines import MachineAccess, OldServer
from zkstore.control.takeover.plan import NewServer
from zkstore.control.takeover.preflight import Ensembles, NotReadyError
from zkstore.control.takeover.remote_script import ProcessLocator
from zkstore.errors import ZkStoreError
from zkstore.server.health.judgement import KEEP_ONE_SIDE
from zkstore.server.takeover.coordinator import Step
from zkstore.server.takeover.participant_state import TakeoverStage

_FIRST_COMMIT_S_MAX: Final = 30.0
_COMMIT_S_MAX: Final = 8.0

_EPILOG: Final = """\
  plan     check the new servers and the old machines, and show what start will do. It changes nothing
  start    check again and take over. Writes pause for about half a second, and no acknowledged write is lost.
           Clients reconnect and keep their sessions, ephemeral znodes and watches; local sessions can end
  status   show the state of each new server, test that the new ensemble commits, and name old servers that run
  abort    cancel an unfinished takeover, as long as the old ensemble can continue

First start the new servers beside the old ones, and give clients the addresses of both: see `zkstore manual migrate`.
Log in as super (`zkstore manual security`), or run this on the machine of all new servers, as their user or as root.

THE CHECKS
Each is shown as passed, failed or not checked. `start` goes on only if all have passed, except those that you name with
--accept: clients, election-ports, a setting such as maxClientCnxns, or identity and settings if they were not checked.

HOW THE OLD SERVERS ARE REACHED
--run runs a program on an old machine, as a user who may stop ZooKeeper: 'ssh {host} sudo'. {host} and {id} stand
for the server's host and number, also in --pid-file, --service and --container. ZooKeeper is stopped (SIGSTOP) for
--hold-ms at most, and resumes automatically if this command dies. The automatic restart of a service or container is
switched off. With --pid-file you must make sure that nothing restarts the process.

If this machine cannot run commands on the others, give --listen HOST:PORT. The command then prints a script for you
to paste on each old machine, and continues when all of them have connected to that port.

IF SOMETHING FAILS
  it takes too long     the old ensemble continues; try again when the machines are less busy
  this command dies     the servers settle the outcome themselves, and `status` shows it
  a new server dies     the takeover is aborted; once the old voters have ended, the other new servers continue
  the old leader dies   the new servers take over if they have every acknowledged write; if not, the old voters elect
                        another leader, and a service or container that died is started again

A service that a takeover has ended starts only after you remove zkstore-takeover.conf from its folder in
/etc/systemd/system, and run `systemctl daemon-reload`.

An election in the old ensemble can take as long as initLimit, with or without a takeover. To shorten it, run the old
servers with -Dzookeeper.leader.maxTimeToWaitForEpoch=2000, and under a service manager that restarts them.

Exit code 0: all checks have passed or are accepted (plan), the new ensemble commits and no old server runs (start,
status), or the takeover is cancelled (abort); 1: anything else; 2: wrong usage. With zkstore.oldServersRetired, old
servers do not count.

examples:
  zkstore takeover plan new1:2181,new2:2181,new3:2181 --run 'ssh root@{host}' --service zookeeper
  zkstore takeover start new1:2181,new2:2181,new3:2181 --run 'ssh root@{host}' --service zookeeper
  zkstore takeover start 127.0.0.1:2184,127.0.0.1:2185,127.0.0.1:2186 --run 'sh -c' --pid-file '/run/zk{id}.pid'
"""


def main(arguments: list[str]) -> int:
    """Run the command and return its exit code."""
    parser = _parser()
    options = parser.parse(arguments)
    actions = {"plan": _plan, "start": _start, "status": _status, "abort": _abort}
    if options.action not in actions:
        parser.error(f"{options.action!r} is none of {', '.join(actions)}")
    if options.server is None:
        parser.error("name the new servers by their client addresses: --server HOST:PORT,...")
    # `start` needs exactly one of --run and --listen.
    if options.action == "start" and (options.run is None) is (options.listen is None):
        parser.error("start has to reach the old machines: give --run 'ssh {host}', or --listen HOST:PORT")
    if options.run is not None and not _is_command(options.run):
        parser.error(f"--run {options.run!r} is empty or has an open quote; give a command such as 'ssh {{host}}'")
    for name in options.accept:
        if name not in checks.ACCEPTABLE:
            parser.error(f"--accept {name!r}: no check of that name can be accepted; see --help")
    try:
        servers = NewServers(connect_string.parse(options.server).addresses, options.auth, tls_context(options))
        return trio.run(actions[options.action], options, servers)
    except (ZkStoreError, OSError) as error:
        if isinstance(error, NotReadyError):
            failure = checks.Check("servers", checks.Outcome.FAILED, "they are not ready for a takeover")
            _show(checks.with_the_rest([failure], "this needs servers that are ready"), options)
        terminal.print_error(f"zkstore takeover: {error}")
        return 1
    except KeyboardInterrupt:
        terminal.print_error("zkstore takeover: interrupted; `zkstore takeover status` shows which ensemble serves")
        return 1


def _is_command(text: str) -> bool:
    try:
        return bool(shlex.split(text))
    except ValueError:
        return False


async def _plan(options: argparse.Namespace, servers: NewServers) -> int:
    ensembles = await preflight.find_ensembles(servers)
    access = MachineAccess(options.run, options.listen, _locator(options))
    # `plan` suspends no old server, so pass 0 as the time limit for a suspension.
    async with old_machines.open_all(ensembles.old, access, hold_ms=0, say=terminal.print_text) as machines:
        found = await preflight.run_checks(servers, ensembles, machines)
    terminal.print_text(_plan_text(ensembles, access.locator, options.hold_ms or plan.hold_ms(ensembles.new)))
    _show(found, options)
    terminal.print_text(_conclude(found, options))
    return 0


def _conclude(found: Sequence[checks.Check], options: argparse.Namespace) -> str:
    summary = checks.conclude(found, options.accept)
    if _locator(options).is_managed:
        return summary
    return f"{summary}. Only you can check that no script starts the old servers again, even at a reboot"


def _show(found: Sequence[checks.Check], options: argparse.Namespace) -> None:
    terminal.print_text("\n".join(each.line(options.accept) for each in found))


def _plan_text(ensembles: Ensembles, locator: ProcessLocator, hold_ms: int) -> str:
    report = ensembles.new[0].report
    held = [each for each in ensembles.old if each.is_voter and each != ensembles.leader]
    places = [(each.host, locator.at(each.host, each.server_id)) for each in ensembles.old]
    reminder = "" if locator.is_managed else " (YOU MUST DO THIS YOURSELF)"
    lines = [
        f"{report['znodes']} znodes and {report['sessions']} sessions will move. `start` will, in this order:",
        "",
        f"1. keep the old servers from being started again{reminder}",
        f"2. stop {', '.join(map(str, held))} for {hold_ms} ms at most, and wait until all new servers",
        "   have every acknowledged write. If anything fails up to here, the old ensemble goes on",
        "3. end the stopped servers; from then on the new servers are the ensemble",
        f"4. end {ensembles.leader}, the old leader, and any old observers",
        "5. test that the new ensemble commits",
        "",
        "Afterwards, on each old machine:",
        "",
        *(f"{host}  disable it:  {remote_script.disable_instructions(there)}" for host, there in places),
        "",
        "To return to ZooKeeper after step 3, give the old servers the data from `zkstore export --format apache`, and",
        "stop, disable and reset the new ones (`zkstore manual migrate`). Only then start the old ones:",
        "",
        *(f"{host}  way back:    {remote_script.restart_instructions(there)}" for host, there in places),
        "",
        "With localSessionsEnabled, sessions that are still local end in the takeover; they own no ephemeral znodes.",
        "On the way back, all sessions that began after the takeover end too.",
        f"Before you start, give all clients these addresses: {','.join(str(each.address) for each in ensembles.new)}",
        "",
    ]
    return "\n".join(lines)


async def _start(options: argparse.Namespace, servers: NewServers) -> int:
    ensembles = await preflight.find_ensembles(servers)
    hold_ms = options.hold_ms or plan.hold_ms(ensembles.new)
    access = MachineAccess(options.run, options.listen, _locator(options))
    try:
        async with old_machines.open_all(ensembles.old, access, hold_ms, terminal.print_text) as machines:
            found = await preflight.run_checks(servers, ensembles, machines)
            _show(found, options)
            summary = _conclude(found, options)
            if (await preflight.find_ensembles(servers)).old != ensembles.old:
                raise ZkStoreError("nothing was changed. The old ensemble's members have just changed; try again")
            driver = TakeoverDriver(servers, ensembles, hold_ms, terminal.print_text)
            await driver.run(machines)
    except old_machines.MachineError as error:
        raise ZkStoreError(f"the takeover has not begun, and the old ensemble goes on: {error}") from None
    if driver.takeover.step is Step.CALLED_OFF:
        raise ZkStoreError(_called_off_text(driver.takeover.reason, driver.ended, access.locator))
    if driver.takeover.step is Step.ENDING:
        raise ZkStoreError(
            "zkstore has taken over, but not all old servers could be ended: `takeover status` names them"
        )
    if driver.takeover.step is not Step.DONE:
        raise ZkStoreError("an old machine stopped answering; `takeover status` shows which ensemble serves")
    terminal.print_text(f"the old servers were suspended for {driver.pause_ms} ms until the last one had ended")
    for each in ensembles.old:
        there = access.locator.at(each.host, each.server_id)
        terminal.print_text(f"disable the old server on {each.host}: {remote_script.disable_instructions(there)}")
    await _require_commits(servers, _FIRST_COMMIT_S_MAX)
    terminal.print_text(f"the new ensemble commits, and {summary}")
    return 0


def _called_off_text(reason: str, ended: Sequence[OldServer], locator: ProcessLocator) -> str:
    lines = [f"the takeover was called off, and the old ensemble goes on: {reason}"]
    for each in ended:
        instructions = remote_script.restart_instructions(locator.at(each.host, each.server_id))
        lines.append(f"{each} was already ended, so the old ensemble lacks it. On its machine: {instructions}")
    return "\n".join(lines)


async def _require_commits(servers: NewServers, timeout_s: float) -> None:
    committing = await servers.committing(timeout_s)
    if not committing:
        raise ZkStoreError(
            f"zkstore has taken over, but THE NEW ENSEMBLE HAS COMMITTED NOTHING in {timeout_s:g} s. `zkstore status`"
            " names the cause. Do not start the old servers on their old data, which may lack writes"
        )
    if missing := [str(address) for address in servers.addresses if address not in committing]:
        raise ZkStoreError(f"the new ensemble commits, but without {', '.join(missing)}; see `zkstore status`")


async def _status(_: argparse.Namespace, servers: NewServers) -> int:
    new_servers = await servers.fresh_reports()
    for each in new_servers:
        terminal.print_text(f"{each.address}  {each.trouble or _status_text(each)}")
    running = {address for each in new_servers for address in each.report.get("old_servers", ())}
    for address in sorted(running):
        terminal.print_error(f"AN OLD SERVER RUNS at {address}")
    if running:
        terminal.print_error(f"  -> {KEEP_ONE_SIDE}.")
    # The epoch is 0 while a server has no leader in the old ensemble.
    if all(each.stage is TakeoverStage.FOLLOWING and each.report["epoch"] for each in new_servers):
        raise ZkStoreError("zkstore has not taken over: the old ensemble serves, and all new servers follow it")
    if not any(each.stage is TakeoverStage.SUCCEEDED for each in new_servers):
        raise ZkStoreError("no server says that it has taken over, and not all follow the old ensemble")
    await _require_commits(servers, _COMMIT_S_MAX)
    if running:
        raise ZkStoreError("the new ensemble commits, but old servers run too")
    if any(each.trouble for each in new_servers):
        raise ZkStoreError("the new ensemble commits, but not all servers have said whether old ones run; try again")
    if all(each.ignores_old_servers for each in new_servers):
        terminal.print_text("the new ensemble commits; it does not look for old servers (zkstore.oldServersRetired)")
    else:
        terminal.print_text("the new ensemble commits, and finds no old server")
    return 0


def _status_text(server: NewServer) -> str:
    report = server.report
    if server.stage is TakeoverStage.SUCCEEDED:
        return f"has taken over; the new ensemble is {report['name']}"
    if server.stage is TakeoverStage.FOLLOWING:
        leader = f"follows {report['leader']}" if report["epoch"] else "has no leader in the old ensemble"
        if report["reason"]:
            return f"{leader}; the last takeover: {report['reason']}"
        return leader
    text = f"is {report['stage']} for the takeover {report['name']}"
    # An armed server has every acknowledged write, and takes over once it learns that the old voters have ended.
    if server.stage is TakeoverStage.ARMED:
        text += (
            ", and waits to learn its outcome. If no server serves for long, start the old servers again (see --help)"
        )
    return text


async def _abort(_: argparse.Namespace, servers: NewServers) -> int:
    await abort(servers)
    terminal.print_text(
        "the new servers follow the old ensemble again. Start any old server that was ended (see --help)"
    )
    return 0


def _locator(options: argparse.Namespace) -> ProcessLocator:
    return ProcessLocator(options.pid_file, options.service, options.container)


def _parser() -> Parser:
    parser = Parser(
        "takeover",
        "Replace a running Apache ZooKeeper ensemble with three or more zkstore servers, without downtime.",
        epilog=_EPILOG,
    )
    parser.add_argument("action", metavar="plan|start|status|abort", help="see below")
    parser.add_argument("--run", metavar="PREFIX", help="how to run a program on an old machine: 'ssh {host}'")
    parser.add_argument(
        "--listen", metavar="HOST:PORT", help="print scripts to paste on the old machines, and wait for them"
    )
    process = parser.add_mutually_exclusive_group()
    process.add_argument("--pid-file", metavar="FILE", help="the file on each old machine that holds ZooKeeper's pid")
    process.add_argument("--service", metavar="UNIT", help="ZooKeeper's systemd service on each old machine")
    process.add_argument("--container", metavar="NAME", help="ZooKeeper's container, as the command docker knows it")
    parser.add_argument(
        "--accept",
        metavar="NAME,...",
        action="extend",
        type=lambda names: names.split(","),
        default=[],
        help="go on despite these checks; may be repeated",
    )
    parser.add_timeout(
        "--hold-ms",
        "--hold",
        default_ms=None,
        text="how long old servers may be suspended (default: two fifths of their syncLimit, and 5s at most)",
    )
    server_options.add_arguments(parser, is_positional=True)
    return parser
