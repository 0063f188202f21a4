"""`zkstore lead`: makes a server the leader of its ensemble."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from zkstore.cli.common import admin_ports, members, terminal
from zkstore.cli.common.admin_ports import AdminClient, AdminError
from zkstore.cli.common.members import Member
from zkstore.cli.common.parsing import Parser
from zkstore.errors import ConfigError

_EPILOG: Final = f"""\
The leader stops writes until that server has them all, and steps down in its favour. All clients reconnect, and keep
their sessions; a request that was under way may fail with ConnectionLoss. If the server does not catch up within half a
second, the leader goes on and nothing changes.

{members.HELP}
Exit code 0: that server leads; 1: it does not; 2: wrong usage.

examples:
  zkstore lead 2
  zkstore lead zk2:2181 --auth-file super.auth
"""
_TIMEOUT_MS: Final = 10_000
_POLL_S: Final = 0.02


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    try:
        client = AdminClient(options)
        outcome = _move(client, options.server, options.servers, options.timeout_ms / 1000)
    except (AdminError, ConfigError) as error:
        terminal.print_error(f"zkstore lead: {error}")
        return 2 if isinstance(error, ConfigError) else 1
    terminal.print_text(json.dumps(outcome, indent=2) if options.json else _as_text(outcome), is_json=options.json)
    return 0 if outcome["leader_id"] == outcome["server_id"] else 1


def _move(client: AdminClient, wanted: str, names: Sequence[str], timeout_s: float) -> dict[str, Any]:
    """Ask the leader to hand over, and wait for the next one. Raises AdminError and ConfigError."""
    if wanted.isdecimal():
        server_id, found = int(wanted), members.find(client, names, with_voters=True)
    else:
        if "," in wanted:
            raise ConfigError("name one server to lead, and then the others")
        others = [each for name in names for each in name.split(",") if each != wanted]
        found = members.find(client, [wanted, *others], with_voters=True)
        if found[0].server_id is None or found[0].trouble:
            raise AdminError(f"{found[0]}: {found[0].trouble}")
        server_id = found[0].server_id
    former_id = _leader_id(client, found)
    if former_id is None:
        raise AdminError("the ensemble has no leader; `zkstore status` says more")
    outcome = {"server_id": server_id, "former_leader_id": former_id, "leader_id": former_id, "took_ms": 0}
    if former_id == server_id:
        return outcome
    leader = next((member for member in found if member.server_id == former_id), None)
    if leader is None or leader.port is None:
        why = "is not among these servers" if leader is None else f"cannot be asked: {leader.name}: {leader.trouble}"
        raise AdminError(f"the leader, server {former_id}, {why}. Run this on the leader's machine")
    began_s = time.monotonic()
    client.run(leader.port, "hand_over", {"server_id": server_id})
    while (leader_id := _leader_id(client, found, former_id)) is None and time.monotonic() < began_s + timeout_s:
        time.sleep(_POLL_S)
    return {**outcome, "leader_id": leader_id, "took_ms": round((time.monotonic() - began_s) * 1000)}


def _leader_id(client: AdminClient, found: Sequence[Member], former_id: int | None = None) -> int | None:
    """Return the first leader that a server names. One that still names the former leader has not heard the news."""
    for member in found:
        with suppress(AdminError):
            leader_id: int | None = None if member.port is None else client.run(member.port, "leader")["leader_id"]
            if leader_id is not None and (leader_id != former_id or member.server_id == former_id):
                return leader_id
    return None


def _as_text(outcome: dict[str, Any]) -> str:
    server_id, former_id, leader_id = outcome["server_id"], outcome["former_leader_id"], outcome["leader_id"]
    if leader_id is None:
        return f"server {former_id} has stepped down, and no server leads yet; see `zkstore status`"
    if leader_id != server_id:
        return f"server {former_id} has stepped down, but server {leader_id} won the election; try again"
    if former_id == server_id:
        return f"server {server_id} leads already"
    return f"server {server_id} leads now; server {former_id} handed over in {outcome['took_ms']} ms"


def _parser() -> Parser:
    parser = Parser("lead", "Make a server the leader of its ensemble, without losing a session.", epilog=_EPILOG)
    parser.add_argument("server", metavar="SERVER", help="the next leader: its id, or its client address")
    parser.add_argument(
        "servers", nargs="*", metavar="HOST:PORT,...", help="servers of the ensemble (default: those of this machine)"
    )
    parser.add_json()
    admin_ports.add_arguments(parser, _TIMEOUT_MS)
    return parser
