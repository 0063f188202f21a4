"""`zkstore rebalance`: evens out the clients' connections over an ensemble's servers. See `server.rebalancing`."""

from __future__ import annotations

import argparse
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Final

from zkstore.cli.common import admin_ports, members
from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort
from zkstore.cli.common.members import Ensemble, Outcome
from zkstore.cli.common.parsing import Parser

_EPILOG: Final = f"""\
Servers with more than their share close the surplus, idle connections first. Those clients reconnect with their
sessions, and the servers that have enough send them on. A client stays if it has a local session, or knows no address
of a server that has room. The voters count. With two addresses or more, exactly those servers count, which may be
observers.

{members.HELP}
Exit code 0: the counts differ by one at most, or would with --dry-run; 1: they do not; 2: wrong usage.

examples:
  zkstore rebalance --dry-run
  zkstore rebalance zk1:2181,zk2:2181,zk3:2181 --auth-file super.auth
"""
_ROUND_MAX: Final = 500  # Connections that one server closes at once. More would be a burst of handshakes and watches.
_SPARE_ROUNDS: Final = 4  # For clients that did not go where there was room.
_RECONNECT_S: Final = 6.0  # Java's client pauses for up to a second before each server that it tries.
_TIMEOUT_MS: Final = 5_000  # The server itself waits two seconds for a silent member.
_POLL_S: Final = 0.05
_HEADINGS: Final = ("SERVER", "ID", "BEFORE", "CLOSED", "AFTER")


@dataclass(slots=True)
class Row:
    """One server's numbers of connected sessions. `movable` are those that it could close now."""

    address: str
    server_id: int
    before: int = 0
    closed: int = 0
    after: int = 0
    movable: int = 0


def main(arguments: list[str]) -> int:
    return members.run_command("rebalance", _parser().parse(arguments), _run)


def _run(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Raises AdminError and ConfigError."""
    ports = members.ports_of_one(client, options.servers)
    ensemble = Ensemble(client, ports)
    rows, findings = _survey(ensemble, ports if options.is_server_named else {})
    if len(rows) < 2:
        raise AdminError("; ".join(["this needs two servers or more", *findings]))
    if options.dry_run:
        _plan(rows)
    elif _surplus(rows):
        try:
            _rebalance(ensemble, rows)
        finally:
            _lift_shares(ensemble, rows)
    if not _is_even([row.after for row in rows]):
        findings.append("the counts stay uneven: clients have local sessions, know too few addresses, or come and go")
    fields = [{name: value for name, value in asdict(row).items() if name != "movable"} for row in rows]
    report = {"servers": fields, "dry_run": options.dry_run, "findings": findings}
    return Outcome(report, _as_text(rows, findings, is_dry_run=options.dry_run), not findings)


def _survey(ensemble: Ensemble, named: Mapping[str, AdminPort | str]) -> tuple[list[Row], list[str]]:
    """Return a row for each server that takes part, and a line for each other one."""
    chosen, findings = set(), []
    if len(named) < 2:
        chosen = {member for member in ensemble.members.values() if member.is_voter}
    else:
        for name, port in named.items():
            try:
                chosen.add(ensemble.named(name, port))
            except AdminError as error:
                findings.append(f"left out: {error}")
    rows = []
    for each in sorted(chosen, key=lambda member: member.server_id):
        if each.trouble:
            findings.append(f"left out: server {each.server_id} {each.trouble}")
        else:
            rows.append(Row(each.name, each.server_id, each.connections, 0, each.connections, each.movable))
    return rows, findings


def _recount(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    found = ensemble.survey()
    for row in rows:
        member = found.get(row.server_id)
        if member is None or member.trouble:
            raise AdminError(f"server {row.server_id} {'has left' if member is None else member.trouble}")
        row.after, row.movable = member.connections, member.movable


def shares(counts: Sequence[int], movable: Sequence[int]) -> list[int]:
    """Return the most even counts that can be reached, with the fewest moves."""
    result = [count - free for count, free in zip(counts, movable, strict=True)]
    for _ in range(sum(movable)):
        # Among the servers with the fewest, one that has the client already comes first.
        result[min(range(len(result)), key=lambda at: (result[at], result[at] >= counts[at]))] += 1
    return result


def _shares_of(rows: Sequence[Row]) -> list[int]:
    return shares([row.after for row in rows], [row.movable for row in rows])


def _is_even(counts: Sequence[int]) -> bool:
    return max(counts) - min(counts) <= 1


def _plan(rows: Sequence[Row]) -> None:
    for row, share in zip(rows, _shares_of(rows), strict=True):
        row.closed, row.after = max(0, row.before - share), share


def _rebalance(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    """Move clients in rounds, until they are spread evenly or a round brings that no nearer. Raises AdminError."""
    surplus = _surplus(rows)
    for _ in range(surplus // _ROUND_MAX + _SPARE_ROUNDS):
        if not surplus:
            return
        total, wanted = sum(row.after for row in rows), list(zip(rows, _shares_of(rows), strict=True))
        for row, share in wanted:  # All servers must know their shares before the first client moves.
            ensemble.run("rebalance", {"server_id": row.server_id, "share": share})
        for row, share in wanted:
            if row.after > share:
                fields = ensemble.run(
                    "rebalance", {"server_id": row.server_id, "share": share, "close_max": _ROUND_MAX}
                )
                row.after, row.movable = fields["connections"], fields["movable"]
                row.closed += fields["closed"]
        until_s = time.monotonic() + _RECONNECT_S
        while sum(row.after for row in rows) < total and time.monotonic() < until_s:
            time.sleep(_POLL_S)
            _recount(ensemble, rows)
        if sum(max(0, row.after - share) for row, share in wanted) >= surplus:
            return
        surplus = _surplus(rows)


def _lift_shares(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    """Let each server take all clients again. Or else those of a server that fails now would find no room."""
    share = sum(row.before for row in rows)
    for row in rows:
        with suppress(AdminError):  # A share also ends by itself.
            ensemble.run("rebalance", {"server_id": row.server_id, "share": share})


def _surplus(rows: Sequence[Row]) -> int:
    return sum(max(0, row.after - share) for row, share in zip(rows, _shares_of(rows), strict=True))


def _as_text(rows: Sequence[Row], findings: Sequence[str], *, is_dry_run: bool) -> str:
    width = max(len(_HEADINGS[0]), *(len(row.address) for row in rows))
    cells = [_HEADINGS, *((row.address, row.server_id, row.before, row.closed, row.after) for row in rows)]
    lines = [f"{name:<{width}}" + "".join(f"{number:>8}" for number in numbers) for name, *numbers in cells]
    closed = sum(row.closed for row in rows)
    verb = "would reconnect; nothing was changed" if is_dry_run else "had to reconnect"
    summary = f"{closed} of {sum(row.before for row in rows)} clients {verb}"
    return "\n".join([*lines, "", summary if closed or findings else "the clients are spread evenly", *findings])


def _parser() -> Parser:
    parser = Parser(
        "rebalance", "Even out the clients over an ensemble's servers, moving as few as possible.", epilog=_EPILOG
    )
    parser.add_argument("--dry-run", action="store_true", help="only show how many clients would move")
    parser.add_json()
    admin_ports.add_arguments(parser, _TIMEOUT_MS)
    return parser
