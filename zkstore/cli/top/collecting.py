"""Asks all servers for their load at once, and merges their reports into one of the ensemble."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final

from zkstore.cli.common.admin_ports import AdminClient, AdminError, AdminPort, is_local
from zkstore.client.connect_string import Address

Row = dict[str, Any]

USAGE: Final = ("work_ms", "requests", "bytes", "events", "watches")
"""The figures of a client or a path, which add up across servers."""

_MINUTE_SUMS: Final = (*USAGE, "writes", "slow_requests")
_OF_SERVER: Final = ("server_id", "mode", "duration_ms", "shows_paths", "slow_ms")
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


def merged(reports: Mapping[str, Row], minute_ms: int | None) -> Row:
    """Merge the servers' reports, which are keyed by their names."""
    answered = {name: report for name, report in reports.items() if "trouble" not in report}

    def rows(field: str) -> list[Row]:
        return [{**row, "server": name} for name, report in answered.items() for row in report.get(field) or ()]

    of_servers = rows("minutes")
    minutes = grouped(of_servers, lambda row: row["time_ms"], _MINUTE_SUMS)
    for minute in minutes:
        busiest = [row["busiest"] for row in of_servers if row["time_ms"] == minute["time_ms"] and row["busiest"]]
        minute["busiest"] = max(busiest, key=_work, default=None)
    warnings: dict[str, list[str]] = {}
    for warning in rows("warnings"):
        warnings.setdefault(warning["message"], []).append(warning["server"])
    paths = grouped(rows("paths"), lambda row: row["pattern"], USAGE)
    for path in paths:
        del path["server"]
    return {
        "time_ms": max((report["time_ms"] for report in answered.values()), default=None),
        "minute_ms": minute_ms,
        "servers": [_server(name, report) for name, report in reports.items()],
        "total": {name: sum(report["total"][name] for report in answered.values()) for name in USAGE},
        "clients": sorted(rows("clients"), key=_work, reverse=True),
        "paths": paths,
        "slow": sorted(rows("slow"), key=lambda row: row["time_ms"], reverse=True),
        "minutes": [
            {name: minute[name] for name in ("time_ms", *_MINUTE_SUMS, "busiest")}
            for minute in sorted(minutes, key=lambda row: row["time_ms"])
        ],
        "warnings": [{"message": message, "servers": names} for message, names in warnings.items()],
    }


def grouped(rows: Iterable[Row], key: Callable[[Row], Hashable], sums: Sequence[str] = USAGE) -> list[Row]:
    """Add up the rows that have the same key, busiest first. Their other fields are those of the busiest one."""
    groups: dict[Hashable, Row] = {}
    for row in sorted(rows, key=_work, reverse=True):
        group = groups.setdefault(key(row), {**row, **dict.fromkeys(sums, 0)})
        for name in sums:
            group[name] = round(group[name] + row[name], 4)
        # One znode stands for its pattern only if no server has seen much load on others.
        if "pattern" in row and row["path"] != group["path"] and 5 * row["work_ms"] >= group["work_ms"]:
            group["path"] = row["pattern"]
    return sorted(groups.values(), key=_work, reverse=True)


def _server(name: str, report: Row) -> Row:
    if "trouble" in report:
        return {"name": name, "trouble": report["trouble"]}
    return {"name": name, "trouble": None, **{field: report[field] for field in _OF_SERVER}, **report["total"]}


def _work(row: Row) -> float:
    work_ms: float = row["work_ms"]
    return work_ms
