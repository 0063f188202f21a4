"""Has running servers check and repair their files now."""

from __future__ import annotations

import time
from typing import Any, Final

from zkstore.control.admin_ports import AdminClient, AdminPort

_POLL_INTERVAL_S: Final = 0.25


def scrub_all(client: AdminClient, ports: dict[str, AdminPort | str]) -> list[dict[str, Any]]:
    """Start a scrub on all servers, and then wait for the result of each."""
    begun = {name: client.ask(port, "scrub", {}) for name, port in ports.items()}
    return [{"server": name, **_await_end(client, port, begun[name])} for name, port in ports.items()]


def _await_end(client: AdminClient, port: AdminPort | str, begun: dict[str, Any] | str) -> dict[str, Any]:
    status = begun
    while isinstance(begun, dict) and isinstance(status, dict):
        if status["ended"] >= begun["number"]:
            found = [part for part, count in status["found"].items() if count > begun["found"][part]]
            return {"found": found, "unrepaired": status["unrepaired"], "failure": status["failure"]}
        if status["begun"] + status["is_requested"] < begun["number"]:
            status = "it has restarted meanwhile; try again"
        else:
            time.sleep(_POLL_INTERVAL_S)
            status = client.ask(port, "scrub_status")
    return {"found": [], "unrepaired": [], "failure": status}
