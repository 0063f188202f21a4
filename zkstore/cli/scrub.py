"""`zkstore scrub`: has running servers check and repair their files now, and waits for the result."""

from __future__ import annotations

import argparse
import time
from typing import Any, Final

from zkstore.cli.common import admin_options
from zkstore.cli.common.admin_options import Outcome
from zkstore.cli.common.parsing import Parser
from zkstore.control import members
from zkstore.control.admin_ports import AdminClient, AdminPort

_EPILOG: Final = """\
Each server reads its files back from the disk, and rewrites what is damaged. It does so automatically once a day
(zkstore.scrubIntervalHours). It reads slowly, so that clients do not notice; a gigabyte takes some minutes. After
Ctrl-C, the servers continue to scrub. For a stopped server or a backup, use `zkstore verify`.

On a server's machine, you need no address and no login. From elsewhere, name the servers, whose HTTP ports must be open
(admin.serverAddress), and log in as super.

Exit code 0: all files are intact now; 1: damage remains, or a server could not be scrubbed; 2: wrong usage.

examples:
  zkstore scrub
  zkstore scrub zk1:2181,zk2:2181,zk3:2181 --auth-file super.txt
"""
_TIMEOUT_MS: Final = 10_000
_POLL_INTERVAL_S: Final = 0.25


def main(arguments: list[str]) -> int:
    return admin_options.run_command("scrub", _parser().parse(arguments), _scrub)


def _scrub(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Start a scrub on all servers, and then wait for the result of each."""
    ports = members.ports_of_one(client, options.servers)
    begun = {name: client.ask(port, "scrub", {}) for name, port in ports.items()}
    reports = [{"server": name, **_await_end(client, port, begun[name])} for name, port in ports.items()]
    text = "\n".join(f"{report['server']}: {_as_text(report)}" for report in reports)
    return Outcome({"servers": reports}, text, not any(each["failure"] or each["unrepaired"] for each in reports))


def _await_end(client: AdminClient, port: AdminPort | str, begun: dict[str, Any] | str) -> dict[str, Any]:
    """Poll a server until its scrub has ended. `begun` is its reply to the request to scrub, or an error message.

    A server numbers its scrubs, and `begun["number"]` is the number of the requested scrub. The numbering starts again
    when the server restarts. In a reply, "begun" and "ended" are the numbers of the last scrubs that have begun and
    ended, and "found" counts all damage so far, for each part of the data.
    """
    status = begun
    while isinstance(begun, dict) and isinstance(status, dict):
        if status["ended"] >= begun["number"]:
            found = [part for part, count in status["found"].items() if count > begun["found"][part]]
            return {"found": found, "unrepaired": status["unrepaired"], "failure": status["failure"]}
        last_number = status["begun"] + 1 if status["is_requested"] else status["begun"]
        if last_number < begun["number"]:
            status = "it has restarted meanwhile; try again"
        else:
            time.sleep(_POLL_INTERVAL_S)
            status = client.ask(port, "scrub_status")
    return {"found": [], "unrepaired": [], "failure": status}


def _as_text(report: dict[str, Any]) -> str:
    if report["unrepaired"]:
        return f"damaged, and not repaired yet: {', '.join(report['unrepaired'])}. Keep it running, and see its log"
    if report["failure"]:
        return str(report["failure"])
    if report["found"]:
        parts = ", ".join(report["found"])
        return f"damage was found and repaired ({parts}); unless somebody deleted files, check the disk and memory"
    return "all files are intact"


def _parser() -> Parser:
    parser = Parser("scrub", "Have running servers check their files now, and repair them.", epilog=_EPILOG)
    parser.add_json()
    admin_options.add_arguments(parser, _TIMEOUT_MS)
    return parser
