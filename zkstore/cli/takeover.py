"""The entry point of `zkstore takeover`: its arguments, and the actions plan, start, status and abort."""

from __future__ import annotations

import argparse
import shlex
from typing import Final

import trio

from zkstore.cli.common import server_options, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.tls_flags import tls_context
from zkstore.client import connect_string
from zkstore.control.takeover import old_machines, plan, remote_script
from zkstore.control.takeover.driver import MachineAccess, NewServers, TakeoverDriver, abort, refuse, run_preflight
from zkstore.control.takeover.plan import NewServer
from zkstore.control.takeover.remote_script import ProcessLocator
from zkstore.errors import ZkStoreError
from zkstore.server.takeover.coordinator import Step
from zkstore.server.takeover.participant_state import TakeoverStage

_EPILOG: Final = """\
  plan     check the new servers and, with --run, the old machines; show what start will do. It changes nothing
  start    check again and take over. Writes pause for about half a second, and no acknowledged write is lost.
           Clients reconnect and keep their sessions, ephemeral znodes and watches
  status   show the state of each new server, and warn of old servers that run after a takeover
  abort    cancel an unfinished takeover, as long as the old ensemble can continue

First start the new servers beside the old ones, and give clients the addresses of both: see `zkstore manual migrate`.
Log in as super (`zkstore manual security`), or run this on the machine of all new servers, as their user or as root.

HOW THE OLD SERVERS ARE REACHED
--run is the command that runs a shell line on an old machine, as a user who may stop ZooKeeper. {host} and {id} stand
for the server's host and number, also in --pid-file, --service and --container. ZooKeeper is stopped (SIGSTOP) for
--hold-ms at most, and resumes automatically if this command dies. The automatic restart of a service or container is
switched off. With --pid-file you must make sure that nothing restarts the process.

If this machine cannot run commands on the others, give --listen HOST:PORT. `start` then prints a line for you to run on
each old machine, and continues when all of them have connected to that port.

IF SOMETHING FAILS
  it takes too long     the old ensemble continues; try again when the machines are less busy
  this command dies     the servers settle the outcome themselves, and `status` shows it
  a new server dies     the takeover is aborted; once the old voters have ended, the other new servers continue
  the old leader dies   the new servers take over if they have every acknowledged write; if not, the old voters elect
                        another leader, and a service or container that died is started again

An election in the old ensemble can take as long as initLimit, with or without a takeover. To shorten it, run the old
servers with -Dzookeeper.leader.maxTimeToWaitForEpoch=2000, and under a service manager that restarts them.

Exit code 0: all is well, or done; 1: a check or the takeover failed; 2: wrong usage.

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
    if options.action == "start" and (options.run is None) is (options.listen is None):
        parser.error("start has to reach the old machines: give --run 'ssh {host}', or --listen HOST:PORT")
    if options.run is not None and not _is_command(options.run):
        parser.error(f"--run {options.run!r} is empty or has an open quote; give a command such as 'ssh {{host}}'")
    try:
        servers = NewServers(connect_string.parse(options.server).addresses, options.auth, tls_context(options))
        return trio.run(actions[options.action], options, servers)
    except (ZkStoreError, OSError) as error:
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
    preflight = await run_preflight(servers, options.auth, options.hold_ms)
    place = _place(options)
    if options.run is not None:
        refuse(await old_machines.check_all(preflight.old, preflight.leader, options.run, place))
    first = preflight.servers[0].report
    lines = [
        f"{each.address}  in sync with the leader of epoch {each.report['epoch']}, {each.report['digests_compared']}"
        " digests compared, all the same"
        for each in preflight.servers
    ]
    if options.run is None:
        lines.append("The old machines were NOT checked: give --run, or `start` will be the first to check them")
    else:
        lines += [f"{each}  runs, and can be stopped" for each in preflight.old]
    lines += [
        "",
        f"{first['znodes']} znodes and {first['sessions']} sessions will move. `start` will, in this order:",
        "",
    ]
    held = [each for each in preflight.old if each.is_voter and each != preflight.leader]
    lines.append(
        f"1. keep the old servers from being started again{'' if place.is_managed else ' (YOU MUST DO THIS YOURSELF)'}"
    )
    lines.append(
        f"2. stop {', '.join(map(str, held))} for {preflight.hold_ms} ms at most, and wait until all new servers"
    )
    lines.append("   have every acknowledged write. If anything fails up to here, the old ensemble goes on")
    lines.append("3. end the stopped servers; from then on the new servers are the ensemble")
    lines.append(f"4. end {preflight.leader}, the old leader, and any old observers")
    lines += ["", "Afterwards, on each old machine:", ""]
    places = [(each.host, place.at(each.host, each.server_id)) for each in preflight.old]
    lines += [
        *(f"{host}  disable it:  {remote_script.disable_instructions(there)}" for host, there in places),
        "",
        "To return to ZooKeeper after step 3, first stop the new servers and give the old ones the data from",
        "`zkstore export --format apache` (`zkstore manual migrate`). Only then start them, or they serve an old tree:",
        "",
        *(f"{host}  way back:    {remote_script.restart_instructions(there)}" for host, there in places),
        "",
        f"Before you start, give all clients these addresses: {','.join(map(str, servers.addresses))}",
    ]
    terminal.print_text("\n".join(lines))
    return 0


async def _start(options: argparse.Namespace, servers: NewServers) -> int:
    preflight = await run_preflight(servers, options.auth, options.hold_ms)
    driver = TakeoverDriver(servers, preflight, terminal.print_text)
    place = _place(options)
    try:
        await driver.run(MachineAccess(options.run, options.listen), place)
    except old_machines.MachineError as error:
        raise ZkStoreError(f"the takeover has not begun, and the old ensemble goes on: {error}") from None
    if driver.takeover.step is Step.CALLED_OFF:
        raise ZkStoreError(f"the takeover was called off, and the old ensemble goes on: {driver.takeover.reason}")
    if driver.takeover.step is Step.ENDING:
        raise ZkStoreError(
            "zkstore has taken over, but not all old servers could be ended: `takeover status` names them"
        )
    if driver.takeover.step is not Step.DONE:
        raise ZkStoreError("an old machine stopped answering; `takeover status` shows which ensemble serves")
    terminal.print_text(f"the old servers were suspended for {driver.pause_ms} ms until the last one had ended")
    for each in preflight.old:
        there = place.at(each.host, each.server_id)
        terminal.print_text(f"disable the old server on {each.host}: {remote_script.disable_instructions(there)}")
    return 0


async def _status(_: argparse.Namespace, servers: NewServers) -> int:
    new_servers = await plan.fetch_reports(servers.addresses, servers.tls)
    for each in new_servers:
        terminal.print_text(f"{each.address}  {each.trouble or _status_text(each)}")
    seen = sorted({address for each in new_servers for address in each.report.get("old_servers", ())})
    for address in seen:
        terminal.print_error(f"AN OLD SERVER RUNS at {address}: end it, and keep it from being started")
    return 0 if plan.are_healthy(new_servers) and not seen else 1


def _status_text(server: NewServer) -> str:
    report = server.report
    if server.stage is TakeoverStage.SUCCEEDED:
        return f"has taken over; the new ensemble is {report['name']}"
    if server.stage is TakeoverStage.FOLLOWING:
        leader = f"follows {report['leader']}" if report["epoch"] else "has no leader in the old ensemble"
        return f"{leader}{report['reason'] and '; the last takeover: ' + report['reason']}"
    text = f"is {report['stage']} for the takeover {report['name']}"
    if server.stage is TakeoverStage.ARMED:
        text += ", and waits to learn its outcome. If no server serves for long, start the old servers again"
    return text


async def _abort(_: argparse.Namespace, servers: NewServers) -> int:
    await abort(servers)
    terminal.print_text("the new servers follow the old ensemble again. Start any old server that was ended")
    return 0


def _place(options: argparse.Namespace) -> ProcessLocator:
    return ProcessLocator(options.pid_file, options.service, options.container)


def _parser() -> Parser:
    parser = Parser(
        "takeover",
        "Replace a running Apache ZooKeeper ensemble with three or more zkstore servers, without downtime.",
        epilog=_EPILOG,
    )
    parser.add_argument("action", metavar="plan|start|status|abort", help="see below")
    parser.add_argument("--run", metavar="PREFIX", help="how to run a line on an old machine: 'ssh {host}'")
    parser.add_argument(
        "--listen", metavar="HOST:PORT", help="print lines to run by hand on the old machines, and wait for them"
    )
    process = parser.add_mutually_exclusive_group()
    process.add_argument("--pid-file", metavar="FILE", help="the file on each old machine that holds ZooKeeper's pid")
    process.add_argument("--service", metavar="UNIT", help="ZooKeeper's systemd service on each old machine")
    process.add_argument("--container", metavar="NAME", help="ZooKeeper's container, as the command docker knows it")
    parser.add_timeout(
        "--hold-ms",
        "--hold",
        default_ms=None,
        text="how long old servers may be suspended (default: two fifths of their syncLimit, and 5s at most)",
    )
    server_options.add_arguments(parser, is_positional=True)
    return parser
