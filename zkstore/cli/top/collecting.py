"""Asks all servers for their load at once, and merges their reports into one of the ensemble."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort, is_local
from zkstore.client.connect_string import Address
from zkstore.server.load_merging import Row, merged

_THREADS: Final = 16


class Collector:
    """Collects from the named servers, or else from this machine's and from the other members of their ensembles.

    Raises ConfigError.
    """

    def __init__(self, client: AdminClient, names: Sequence[str]) -> None:
        self._client, self._names = client, names
        self.ports = client.find(names)
        self._server_ids: dict[str, int] = {}
        self._has_trouble = False

    def collect(self, minute_ms: int | None) -> Row:
        """Return the ensemble's load in a minute, or in the last seconds. A server that fails only has `trouble`."""
        if self._has_trouble:  # A server that has started again has a new token.
            self.ports = dict.fromkeys(self.ports, "not running") | self._client.find(self._names)
        reports = self._ask_all(self.ports, minute_ms)
        self._server_ids |= {name: each["server_id"] for name, each in reports.items() if "server_id" in each}
        self._has_trouble = any("trouble" in each for each in reports.values())
        if not self._names:
            reports |= self._ask_all(self._other_members(reports.values()), minute_ms)
        return merged(reports, minute_ms)

    def _other_members(self, reports: Iterable[Row]) -> dict[str, AdminPort | str]:
        others: dict[str, AdminPort | str] = {}
        for member in (member for report in reports for member in report.get("members", ())):
            host, server_id = member["host"], member["server_id"]
            if server_id in self._server_ids.values():
                continue
            if is_local(Address(host, 0)):
                others[f"server {server_id}"] = "not running"
            else:
                others[host] = self._client.at_host(host)
        return others

    def _ask_all(self, ports: Mapping[str, AdminPort | str], minute_ms: int | None) -> dict[str, Row]:
        with ThreadPoolExecutor(_THREADS) as threads:
            return dict(zip(ports, threads.map(lambda port: self._ask(port, minute_ms), ports.values()), strict=True))

    def _ask(self, port: AdminPort | str, minute_ms: int | None) -> Row:
        if isinstance(port, str):
            return {"trouble": port}
        try:
            report = self._client.run(port, "top" if minute_ms is None else f"top?minute={minute_ms}")
        except AdminError as error:
            return {"trouble": str(error)}
        if "clients" not in report:
            return {"trouble": f"port {port.address.port} belongs to another program"}
        with suppress(AdminError):
            report["warnings"] = self._client.run(port, "warnings").get("warnings")
        return report
