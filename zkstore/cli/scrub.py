"""`zkstore scrub`: has running servers check, repair and perhaps compact their files now, and waits for the result."""

import argparse
import os
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final

from zkstore.cli.common import admin_options, terminal
from zkstore.cli.common.admin_options import Outcome
from zkstore.cli.common.parsing import Parser
from zkstore.control import members
from zkstore.control.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.storage.disk_space import mib_text

_EPILOG: Final = """\
Each server reads its files back from the disk, and rewrites what is damaged. It does so automatically once a day
(zkstore.scrubIntervalHours). It reads slowly, so that clients do not notice; a gigabyte takes some minutes. After
Ctrl-C, the servers continue to scrub. For a stopped server or a backup, use `zkstore verify`.

--compact also gives disk space back. After its scrub, a server purges the history that exceeds zkstore.historyBytesMax,
which you cannot undo. It then replaces its checkpoint and its log by verified copies without free pages, while it
serves clients. If nothing can be freed, it writes nothing, and says what would free space. If the copies would not fit,
it purges nothing, and says how much space is missing. The servers take turns; after Ctrl-C, only the current one
continues.

On a server's machine, you need no address and no login. From elsewhere, name the servers, whose HTTP ports must be open
(admin.serverAddress), and log in as super.

Exit code 0: all files are intact now; 1: damage remains, or a server was not scrubbed or compacted; 2: wrong usage.

examples:
  zkstore scrub
  zkstore scrub --compact
  zkstore scrub zk1:2181,zk2:2181,zk3:2181 --auth-file super.txt
"""
_TIMEOUT_MS: Final = 10_000
_POLL_INTERVAL_S: Final = 0.25
_RESULT_FIELDS: Final = ("before", "after", "advice")
_NOT_SMALLER: Final = (
    "the files are no smaller. To free space, delete znodes or lower zkstore.historyBytesMax, and compact again"
)


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    exit_code = admin_options.run_command("scrub", options, _compact if options.compact else _scrub)
    # A host may have the name of a directory, so this is only a hint after a failure.
    if exit_code and any(map(os.path.isdir, options.servers)):
        terminal.print_error("zkstore scrub: this takes no directory; name the server as HOST:PORT, or name nothing")
    return exit_code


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
            return {**_damage_since(begun, status), "failure": status["failure"]}
        last_number = status["begun"] + 1 if status["is_requested"] else status["begun"]
        if last_number < begun["number"]:
            status = "it has restarted meanwhile; try again"
        else:
            time.sleep(_POLL_INTERVAL_S)
            status = client.ask(port, "scrub_status")
    return {"found": [], "unrepaired": [], "failure": status}


def _damage_since(begun: dict[str, Any], status: dict[str, Any]) -> dict[str, Any]:
    found = [part for part, count in status["found"].items() if count > begun["found"][part]]
    return {"found": found, "unrepaired": status["unrepaired"]}


def _as_text(report: dict[str, Any]) -> str:
    if report["unrepaired"]:
        return f"damaged, and not repaired yet: {', '.join(report['unrepaired'])}. Keep it running, and see its log"
    if report["failure"]:
        return str(report["failure"])
    if report["found"]:
        parts = ", ".join(report["found"])
        return f"damage was found and repaired ({parts}); unless somebody deleted files, check the disk and memory"
    return "all files are intact"


def _compact(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Compact one server after the other. Stop if one of them may still be at work, or may have crashed."""
    ports = members.ports_of_one(client, options.servers)
    reports = []
    obstacle = ""
    for name, port in ports.items():
        report: dict[str, Any] = {"server": name, "found": [], "unrepaired": [], **dict.fromkeys(_RESULT_FIELDS)}
        obstacle = obstacle or _other_compaction(client, ports)
        if reason := obstacle or _why_unable(client, port):
            report["failure"] = f"not compacted: {reason}"
        else:
            try:
                report |= _compact_one(client, name, port)
            except AdminError as error:
                report["failure"] = f"no result: {error}"
                obstacle = f"{name} gave no result; check that server first"
        reports.append(report)
        if not options.json:
            terminal.print_text("\n".join([f"{name}: {_as_text(report)}", *_usage_lines(report)]))
            sys.stdout.flush()

    done = sum(not (each["failure"] or each["unrepaired"]) for each in reports)
    text = f"compacted {done} of {terminal.counted(len(reports), 'server')}"
    return Outcome({"servers": reports}, text, done == len(reports))


def _other_compaction(client: AdminClient, ports: dict[str, AdminPort | str]) -> str:
    """Return a sentence about a server that is being compacted, or ""."""
    for name, port in ports.items():
        status = client.ask(port, "scrub_status")
        if isinstance(status, dict) and status.get("compaction") and not status["compaction"]["has_ended"]:
            return f"another compaction is running on {name}; try again when it has ended"
    return ""


def _why_unable(client: AdminClient, port: AdminPort | str) -> str:
    """Return why a server cannot be asked for a compaction, or ""."""
    status = client.ask(port, "scrub_status")
    return status if isinstance(status, str) else ""


def _compact_one(client: AdminClient, name: str, port: AdminPort | str) -> dict[str, Any]:
    """Have a server scrub and compact, and return its report. Raises AdminError if the result is unknown."""
    status = begun = client.run(port, "compact", {})
    result = begun["compaction"]
    try:
        while not result["has_ended"]:
            if terminal.can_redraw(sys.stderr):
                terminal.show_status(f"{name}: {'compacting' if result['before'] else 'scrubbing'}", sys.stderr)
            time.sleep(_POLL_INTERVAL_S)
            status = client.run(port, "scrub_status")
            result = status.get("compaction")
            if result is None or result["id"] != begun["compaction"]["id"]:
                raise AdminError("it has restarted meanwhile, or has begun another compaction")
    except KeyboardInterrupt:
        terminal.print_error(f"zkstore scrub: {name} finishes its compaction, and logs the result; no other one begins")
        raise
    finally:
        terminal.clear_status()
    failure = f"not compacted: {result['failure']}" if result["failure"] else None
    report = {**_damage_since(begun, status), "failure": failure, **{key: result.get(key) for key in _RESULT_FIELDS}}
    if not failure and report["after"] and report["after"]["total_bytes"] >= report["before"]["total_bytes"]:
        report["advice"] = report["advice"] or _NOT_SMALLER
    return report


def _usage_lines(report: dict[str, Any]) -> Iterator[str]:
    """Yield a table of the sizes and the reach of history, before and after a compaction, and any advice."""
    usages = report["before"], report["after"]
    if None in usages:
        return
    rows = [("", "before", "after")]
    for part in ("log", "checkpoint", "snapshots", "total"):
        before, after = (mib_text(usage[f"{part}_bytes"]) for usage in usages)
        rows.append((part, before, after))
    rows.append(("history from zxid", report["before"]["oldest_zxid"], report["after"]["oldest_zxid"]))
    before, after = (_time_text(usage["oldest_time_ms"]) for usage in usages)
    rows.append(("history since", before, after))
    for label, before, after in rows:
        yield f"  {label:<17} {before:>26} {after:>26}"
    yield f"  history may take {mib_text(report['after']['history_bytes_max'])} (zkstore.historyBytesMax)"
    if report["advice"]:
        yield f"  {report['advice']}"


def _time_text(time_ms: int | None) -> str:
    if time_ms is None:
        return "now"
    return datetime.fromtimestamp(time_ms / 1000, UTC).astimezone().isoformat(timespec="seconds")


def _parser() -> Parser:
    parser = Parser("scrub", "Have running servers check their files now, and repair them.", epilog=_EPILOG)
    parser.add_argument(
        "--compact", action="store_true", help="then purge history to its budget, and give unused disk space back"
    )
    parser.add_json()
    admin_options.add_arguments(parser, _TIMEOUT_MS)
    return parser
