"""`zkstore limits`: lists the rate limits and refusals in force, and how often the servers have applied them."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from zkstore.cli.common import screen, terminal
from zkstore.cli.limiting import common

_NOTES: Final = """\
COUNT is how many requests a limit has delayed, or how many connections it has refused. WAITING is how many connections
wait now. Both are sums over all servers of the ensemble, since each of them started.
"""
_HEADINGS: Final = ("TARGET", "RATE", "COUNT", "WAITING", "UNTIL", "BY")


def main(arguments: list[str]) -> int:
    parser = common.new_parser("limits", "List the rate limits and refusals.", _NOTES, "", "--server zk1,zk2,zk3")
    options = parser.parse(arguments)
    client, ports = common.find_servers(parser, options)
    with ThreadPoolExecutor(len(ports)) as threads:
        asked = threads.map(partial(client.ask, command="limits?servers=all"), ports.values())
        replies = dict(zip(ports, asked, strict=True))

    # A reply that is a string says why the server could not be asked.
    answers = {name: reply for name, reply in replies.items() if not isinstance(reply, str)}
    counted = _by_server(answers)
    # A member relays a report for each server, even for those that did not answer us. Only relayed reports have a
    # "name". If there are no relayed reports, add our own error for each server that did not answer.
    if not any("name" in each for each in counted.values()):
        counted |= {name: {"error": reply} for name, reply in replies.items() if isinstance(reply, str)}

    limits = {_key(each): {**each, "count": 0, "waiting": 0} for reply in answers.values() for each in reply["limits"]}
    for name, report in counted.items():
        if "limits" not in report:
            why = report.get("error") or f"it {report.get('trouble')}, so its counts are missing"
            terminal.print_error(f"{parser.prog}: {name}: {why}")
        for limit in report.get("limits", ()):
            if total := limits.get(_key(limit)):
                total["count"] += limit["count"]
                total["waiting"] += limit["waiting"]

    if not answers:
        return 1
    if options.json:
        terminal.print_json({"limits": list(limits.values())})
    else:
        rows = screen.table([_HEADINGS, *map(_row, limits.values())], right=(1, 2, 3))
        terminal.print_text("\n".join(rows) if limits else "there are no limits or refusals")
    return 0


def _by_server(answers: Mapping[str, common.Fields]) -> dict[str, common.Fields]:
    """Return each server's counts once.

    A member relays the counts of the other members. A standalone server reports only its own.
    """
    alone = {}
    relayed = []
    for name, reply in answers.items():
        if any("name" in each for each in reply.get("servers", ())):
            relayed += reply["servers"]
        else:
            alone[name] = reply

    relayed.sort(key=lambda each: "limits" in each)  # Of several reports on a server, one with counts wins.
    return alone | {f"server {each['server_id']}": each for each in relayed}


def _key(limit: common.Fields) -> tuple[str, str]:
    return limit["action"], limit["target"]


def _row(limit: common.Fields) -> tuple[str, ...]:
    return (
        terminal.on_a_line(limit["target"]),
        "refused" if limit["rate"] is None else f"{limit['rate']}/s",
        f"{limit['count']:,}",
        f"{limit['waiting']:,}",
        "-" if limit["until_ms"] is None else common.second_text(limit["until_ms"]),
        terminal.on_a_line(limit["who"]),
    )
