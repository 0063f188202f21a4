"""Evens out the clients' connections over an ensemble's servers, by giving each server its share.

A share is the number of clients that a server should have. For some seconds, a server that has reached its share turns
further clients away, so that they try another server. See `server.rebalancing`.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from zkstore.control.admin_ports import AdminError, AdminPort
from zkstore.control.members import Ensemble
from zkstore.server.rebalancing import UNLIMITED_SHARE

_ROUND_MAX: Final = 500  # Connections that one server closes at once. More would be a burst of handshakes and watches.
_SPARE_ROUNDS: Final = 4  # Extra rounds, for clients that did not reconnect to a server with room for them.
_RECONNECT_S: Final = 6.0  # Java's client pauses for up to a second before each server that it tries.
_POLL_S: Final = 0.05


@dataclass(slots=True)
class Row:
    """One server's numbers of sessions.

    Attributes:
        before, after: how many were connected at the start, and how many are connected now.
        closed: how many connections the server has closed.
        movable: how many it could close now.
        resumed: how many clients have resumed their sessions here.
    """

    address: str
    server_id: int
    before: int = 0
    closed: int = 0
    after: int = 0
    movable: int = 0
    resumed: int = 0


def rebalance(
    ensemble: Ensemble, named: dict[str, AdminPort | str], announce: Callable[[int], None], *, dry_run: bool
) -> tuple[list[Row], list[str]]:
    """Even out the named servers, or else the voters. Return their counts, and the problems. Raises AdminError.

    `announce` gets the number of clients that have to move, before any of them moves.
    """
    rows, findings = _survey(ensemble, named)
    if len(rows) < 2:
        raise AdminError("; ".join(["this needs two servers or more", *findings]))
    if dry_run:
        for row, share in _shares_of(rows):
            row.closed = max(0, row.before - share)
            row.after = share
    elif _surplus(rows):
        announce(_surplus(rows))
        try:
            _move_clients(ensemble, rows)
        finally:
            _lift_shares(ensemble, rows)
    if max(row.after for row in rows) - min(row.after for row in rows) > 1:
        findings.append("the counts stay uneven: clients have local sessions, know too few addresses, or return late")
    return rows, findings


def _survey(ensemble: Ensemble, named: Mapping[str, AdminPort | str]) -> tuple[list[Row], list[str]]:
    """Return a row for each server that takes part, and a message for each server that is left out."""
    chosen = set()
    findings = []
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
            row = Row(each.name, each.server_id, before=each.connections, after=each.connections, movable=each.movable)
            rows.append(row)
    return rows, findings


def _recount(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    found = ensemble.survey()
    for row in rows:
        member = found.get(row.server_id)
        if member is None or member.trouble:
            raise AdminError(f"server {row.server_id} {'has left' if member is None else member.trouble}")
        row.after = member.connections
        row.movable = member.movable


def shares(counts: Sequence[int], movable: Sequence[int]) -> list[int]:
    """Return the most even counts that can be reached, with the fewest moves."""
    # Start with the clients that cannot move, and then hand out the movable ones.
    result = [count - free for count, free in zip(counts, movable, strict=True)]
    for _ in range(sum(movable)):
        # Give the next client to a server with the fewest. In a tie, prefer a server that can keep one of its own.
        emptiest = min(range(len(result)), key=lambda at: (result[at], result[at] >= counts[at]))
        result[emptiest] += 1
    return result


def _shares_of(rows: Sequence[Row]) -> list[tuple[Row, int]]:
    return list(zip(rows, shares([row.after for row in rows], [row.movable for row in rows]), strict=True))


def _move_clients(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    """Move clients in rounds, until they are spread evenly or a round makes no progress. Raises AdminError."""
    surplus = _surplus(rows)
    for _ in range(surplus // _ROUND_MAX + _SPARE_ROUNDS):
        if not surplus:
            return
        total = sum(row.after for row in rows)
        wanted = _shares_of(rows)
        for row, share in wanted:  # All servers must know their shares before the first client moves.
            _order(ensemble, row, share, counts_resumed=any(each.closed for each in rows))
        for row, share in wanted:
            if row.after > share:
                fields = _order(ensemble, row, share, _ROUND_MAX)
                row.after = fields["connections"]
                row.movable = fields["movable"]
                row.closed += fields["closed"]

        until_s = time.monotonic() + _RECONNECT_S
        while sum(row.after for row in rows) < total and time.monotonic() < until_s:
            time.sleep(_POLL_S)
            _recount(ensemble, rows)
        if sum(row.after for row in rows) < total:
            return  # The missing clients may still return, and another round would close connections for nothing.
        if sum(max(0, row.after - share) for row, share in wanted) >= surplus:
            return  # This round has made no progress.
        surplus = _surplus(rows)


def _order(
    ensemble: Ensemble, row: Row, share: int, close_max: int = 0, *, counts_resumed: bool = True
) -> dict[str, Any]:
    """Give a server its share, and let it close up to `close_max` connections above that. Return its reply.

    The reply counts the sessions that were resumed there under its previous share. `counts_resumed` adds them to `row`.
    """
    fields = ensemble.run("rebalance", {"server_id": row.server_id, "share": share, "close_max": close_max})
    if counts_resumed:
        row.resumed += fields["resumed"]
    return fields


def _lift_shares(ensemble: Ensemble, rows: Sequence[Row]) -> None:
    """Let each server accept any number of clients again, so that the clients of a failing server find room."""
    for row in rows:
        with suppress(AdminError):  # If this fails, the share expires by itself.
            _order(ensemble, row, UNLIMITED_SHARE)


def _surplus(rows: Sequence[Row]) -> int:
    return sum(max(0, row.after - share) for row, share in _shares_of(rows))
