"""`zkstore limits`: lists the rate limits and refusals in force, and what they have done on the servers."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from zkstore.cli.common import screen, terminal
from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.cli.limiting import common

_NOTES: Final = """\
COUNT is how many requests a limit has delayed, or how many connections it has refused. WAITING is how many connections
wait now. Both are sums over the servers that were asked, since each of them started.
"""
_HEADINGS: Final = ("TARGET", "RATE", "COUNT", "WAITING", "UNTIL", "BY")


def main(arguments: list[str]) -> int:
    parser = common.new_parser("limits", "List the rate limits and refusals.", _NOTES, "", "--server zk1,zk2,zk3")
    options = parser.parse(arguments)
    client, ports = common.find_servers(parser, options)
    with ThreadPoolExecutor(len(ports)) as threads:
        replies = dict(zip(ports, threads.map(partial(_ask, client), ports.values()), strict=True))
    limits: dict[tuple[str, str], dict[str, Any]] = {}
    for name, reply in replies.items():
        if isinstance(reply, str):
            terminal.print_error(f"{parser.prog}: {name}: {reply}")
            continue
        for limit in reply:
            total = limits.setdefault((limit["action"], limit["target"]), {**limit, "count": 0, "waiting": 0})
            total["count"] += limit["count"]
            total["waiting"] += limit["waiting"]
    if all(isinstance(reply, str) for reply in replies.values()):
        return 1
    if options.json:
        terminal.print_json({"limits": list(limits.values())})
    else:
        rows = screen.table([_HEADINGS, *map(_row, limits.values())], right=(1, 2, 3))
        terminal.print_text("\n".join(rows) if limits else "there are no limits or refusals")
    return 0


def _ask(client: AdminClient, port: AdminPort | str) -> list[common.Fields] | str:
    """Return a server's limits, or why it has told none."""
    try:
        return port if isinstance(port, str) else list(client.run(port, "limits")["limits"])
    except AdminError as error:
        return str(error)


def _row(limit: common.Fields) -> tuple[str, ...]:
    return (
        terminal.on_a_line(limit["target"]),
        "refused" if limit["rate"] is None else f"{limit['rate']}/s",
        f"{limit['count']:,}",
        f"{limit['waiting']:,}",
        "-" if limit["until_ms"] is None else common.second_text(limit["until_ms"]),
        terminal.on_a_line(limit["who"]),
    )
