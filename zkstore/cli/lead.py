"""`zkstore lead`: makes a server the leader of its ensemble."""

import argparse
import time
from typing import Any, Final

from zkstore.cli.common import admin_options
from zkstore.cli.common.admin_options import Outcome
from zkstore.cli.common.parsing import Parser
from zkstore.control import members
from zkstore.control.admin_ports import AdminClient

_EPILOG: Final = f"""\
The leader pauses writes until the chosen server has caught up, and then steps down in its favour. Clients stay
connected, unless `zkstore status` says that an election closes their connections. If the server does not catch up
within half a second, the leader resumes writes and nothing changes.

{admin_options.HELP}
Exit code 0: that server leads; 1: it does not; 2: wrong usage.

examples:
  zkstore lead 2
  zkstore lead zk2:2181
"""
_TIMEOUT_MS: Final = 10_000


def main(arguments: list[str]) -> int:
    return admin_options.run_command("lead", _parser().parse(arguments), _move)


def _move(client: AdminClient, options: argparse.Namespace) -> Outcome:
    """Have the leader hand over, and wait for the next leader. Raises AdminError and ConfigError."""
    ensemble, server_id = members.find_next_leader(client, options.leader, options.servers)
    began_s = time.monotonic()
    fields = ensemble.run("hand_over", {"server_id": server_id})
    took_ms = 0 if fields["former_leader_id"] == server_id else round((time.monotonic() - began_s) * 1000)
    leaders = {name: fields[name] for name in ("former_leader_id", "leader_id")}
    report = {"server_id": server_id, **leaders, "took_ms": took_ms}
    return Outcome(report, _as_text(report), fields["leader_id"] == server_id)


def _as_text(outcome: dict[str, Any]) -> str:
    server_id = outcome["server_id"]
    former_id = outcome["former_leader_id"]
    leader_id = outcome["leader_id"]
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
    admin_options.add_arguments(parser, _TIMEOUT_MS)
    return parser
