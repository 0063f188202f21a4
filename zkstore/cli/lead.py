"""`zkstore lead`: makes a server the leader of its ensemble."""

from __future__ import annotations

import argparse
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from zkstore.cli.common import admin_ports, members
from zkstore.cli.common.admin_ports import AdminClient, AdminError
from zkstore.cli.common.members import Ensemble, Outcome
from zkstore.cli.common.parsing import Parser
from zkstore.errors import ConfigError

_EPILOG: Final = f"""\
The leader stops writes until that server has them all, and steps down in its favour. Clients stay connected, unless
`zkstore status` says that an election closes their connections. If the server does not catch up within half a second,
the leader goes on and nothing changes.

{members.HELP}
Exit code 0: that server leads; 1: it does not; 2: wrong usage.

examples:
  zkstore lead 2
  zkstore lead zk2:2181
"""
_TIMEOUT_MS: Final = 10_000


def main(arguments: list[str]) -> int:
    return members.run_command("lead", _parser().parse(arguments), _move)


def _move(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Have the leader hand over, and wait for the next one. Raises AdminError and ConfigError."""
    ensemble, server_id = _find(client, options.leader, options.servers)
    began_s = time.monotonic()
    fields = ensemble.run("hand_over", {"server_id": server_id})
    took_ms = 0 if fields["former_leader_id"] == server_id else round((time.monotonic() - began_s) * 1000)
    leaders = {name: fields[name] for name in ("former_leader_id", "leader_id")}
    report = {"server_id": server_id, **leaders, "took_ms": took_ms}
    return Outcome(report, _as_text(report), fields["leader_id"] == server_id)


def _find(client: AdminClient, wanted: str, names: Sequence[str]) -> tuple[Ensemble, int]:
    """Return the ensemble, and the id of the server that is to lead it."""
    if wanted.isdecimal():
        return Ensemble(client, members.ports_of_one(client, names)), int(wanted)
    if "," in wanted or not wanted:
        raise ConfigError("name one server to lead, and then the others")
    port = client.find([wanted])[wanted]
    if not names and "://" not in wanted and not isinstance(port, str) and not port.token:
        with suppress(AdminError):  # If it is in this machine's ensemble, its own HTTP port need not be open.
            ensemble = Ensemble(client, members.ports_of_one(client, ()))
            if (member := ensemble.at_address(wanted)) is not None:
                return ensemble, member.server_id
    others = [each for name in names for each in name.split(",") if each != wanted]
    ensemble = Ensemble(client, members.ports_of_one(client, [*others, wanted]))
    return ensemble, ensemble.named(wanted, port).server_id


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
    parser = Parser("lead", "Make a server the leader of its ensemble, while clients stay connected.", epilog=_EPILOG)
    parser.add_argument("leader", metavar="SERVER", help="the next leader: its id, or its client address")
    parser.add_json()
    admin_ports.add_arguments(parser, _TIMEOUT_MS)
    return parser
