"""Merges the servers' load reports (`load_report`) into one for the ensemble, for `zkstore top` and the web UI.

A report has `trouble` instead of figures if its server did not answer. A path's `pattern` stands for all paths that
differ from it only in ids. The client of the kind "others" sums up the sessions that have no row of their own.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, Final

Row = dict[str, Any]

USAGE: Final = ("work_ms", "requests", "bytes", "events", "watches")
"""The figures of a client or a path, which add up across servers."""

_BUSY_REQUESTS: Final = 1_000
_BUSY_WORK_MS: Final = 100  # per second, which is a tenth of a server's time
_SUMS: Final = (*USAGE, "writes", "slow_requests", "outstanding", "connections")
_OF_SERVER: Final = ("server_id", "mode", "duration_ms", "shows_paths", "slow_ms")


def merged(reports: Mapping[str, Row], minute_ms: int | None) -> Row:
    """Merge the servers' reports, keyed by their names.

    `minute_ms` is the minute that the reports cover, or None if they cover the last few seconds.
    """
    answered = {name: report for name, report in reports.items() if "trouble" not in report}

    def rows(field: str) -> list[Row]:
        return [{**row, "server": name} for name, report in answered.items() for row in report.get(field) or ()]

    minutes: dict[int, list[Row]] = {}
    for minute in rows("minutes"):
        minutes.setdefault(minute["time_ms"], []).append(minute)

    warnings: dict[str, list[str]] = {}
    for warning in rows("warnings"):
        warnings.setdefault(warning["message"], []).append(warning["server"])

    paths = grouped(rows("paths"), lambda row: row["pattern"])
    for path in paths:
        del path["server"]

    clients = sorted(rows("clients"), key=_work, reverse=True)
    total = _total([report["total"] for report in answered.values()])
    return {
        "time_ms": max((report["time_ms"] for report in answered.values()), default=None),
        "minute_ms": minute_ms,
        "servers": [_server(name, report) for name, report in reports.items()],
        "total": total,
        "clients": clients,
        "standout": _standout(clients, total),
        "paths": paths,
        "slow": sorted(rows("slow"), key=lambda row: row["time_ms"], reverse=True),
        "minutes": [
            {"time_ms": time_ms, **_total(minutes[time_ms]), "busiest": _busiest(minutes[time_ms])}
            for time_ms in sorted(minutes)
        ],
        "warnings": [{"message": message, "servers": names} for message, names in warnings.items()],
    }


def grouped(rows: Iterable[Row], key: Callable[[Row], Hashable]) -> list[Row]:
    """Add up the rows that have the same key, and return the sums, busiest first.

    A sum takes its other fields from the busiest of its rows.
    """
    groups: dict[Hashable, Row] = {}
    for row in sorted(rows, key=_work, reverse=True):
        group = groups.setdefault(key(row), {**row, **dict.fromkeys(USAGE, 0)})
        for name in USAGE:
            group[name] = round(group[name] + row[name], 4)
        # A group shows its busiest znode. Show the pattern instead if another znode has a fifth of the work so far.
        if "pattern" in row and row["path"] != group["path"] and 5 * row["work_ms"] >= group["work_ms"]:
            group["path"] = row["pattern"]
    return sorted(groups.values(), key=_work, reverse=True)


def _total(of_servers: Sequence[Row]) -> Row:
    sums = {name: round(sum(row[name] for row in of_servers), 4) for name in _SUMS}
    writing_ms = sum(row["writes"] * row["write_latency_ms"] for row in of_servers)
    return sums | {"write_latency_ms": round(writing_ms / (sums["writes"] or 1), 2)}


def _busiest(of_servers: Sequence[Row]) -> Row | None:
    clients = ({**row["busiest"], "server": row["server"]} for row in of_servers if row["busiest"])
    busiest = max(clients, key=_work, default=None)
    if busiest is None:
        return None
    return {**busiest, "is_busy": _is_busy(busiest)}


def _is_busy(client: Row) -> bool:
    """Return whether a client is busy in absolute terms. On an idle server, even a large share means little."""
    return client["kind"] != "others" and (client["requests"] >= _BUSY_REQUESTS or _work(client) >= _BUSY_WORK_MS)


def _standout(clients: Sequence[Row], total: Row) -> Row | None:
    """Return the busiest of the sorted clients if it stands out.

    It must be busy, cause a twentieth of all work, and cause three times as much as the fourth busiest client.
    """
    ranked = [client for client in clients if client["kind"] != "others"]
    if not ranked:
        return None

    least_ms = _work(total) / 20
    if len(ranked) >= 4:
        least_ms = max(least_ms, 3 * _work(ranked[3]))
    busiest = ranked[0]
    return busiest if _is_busy(busiest) and _work(busiest) >= least_ms else None


def _server(name: str, report: Row) -> Row:
    if "trouble" in report:
        return {"name": name, "trouble": report["trouble"]}
    return {"name": name, "trouble": None, **{field: report[field] for field in _OF_SERVER}, **report["total"]}


def _work(row: Row) -> float:
    work_ms: float = row["work_ms"]
    return work_ms
