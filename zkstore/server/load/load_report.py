"""A server's load and slow log as JSON, for the admin command `top` and the web UI. `manual/load.md` has the fields.

A path pattern stands for many znodes, some of them long deleted, so no single ACL can decide who may see it. Instead, a
caller sees paths only if it may read every znode that this server has held since it started. The same rule applies
separately to /zookeeper, so that the servers' own protected znodes do not hide all other paths.

Clients are counted exactly, and paths by sampling (`replica.load`). A period's `senders` are the samples: which client
has sent which operation to which path.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import reduce
from typing import Any, Final

from zkstore.consensus.membership import host_and_port
from zkstore.model.integers import hex_text
from zkstore.model.paths import is_reserved
from zkstore.net.http.messages import HttpError
from zkstore.replica.load.accounting import MINUTE_MS, per_second
from zkstore.replica.load.slow_log import CAUSES, SlowRequest
from zkstore.replica.load.tables import NO_USAGE, OTHER_SESSIONS, SHORT_SESSIONS, Client, Period, Target, Usage, plus
from zkstore.server.http_rights import HttpRights
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView

Fields = dict[str, Any]

REPORT: Final = "load"

# Two made-up session ids mark the rows that are sums. One sums up short-lived connections, and the other sums up the
# sessions that have no row of their own.
_KINDS: Final = {SHORT_SESSIONS: "short", OTHER_SESSIONS: "others"}
_DOMINANT_SHARE: Final = 0.8  # A znode with this share of its pattern's load is named instead of the pattern.
_TIME_DIGITS_MAX: Final = 18


async def report(view: ServerView, rights: HttpRights, query: Mapping[str, str]) -> Fields:
    """Return the load of the last seconds, or of the minute in `query`, and the warnings. Raises HttpError."""
    minute = query.get("minute")
    check_minute(minute)
    minute_ms = None if minute is None else int(minute) - int(minute) % MINUTE_MS
    config = view.config()
    replica = view.member.replica
    about_server = {
        "server_id": replica.settings.server_id,
        "mode": view.overview().mode if view.is_serving() else "not serving",
        "client_port": config.client_port or config.secure_client_port,
        "time_ms": replica.time_ms,
        "minute_ms": minute_ms,
        "slow_ms": config.slow_request_ms,
        "warnings": warnings(view, rights),
    }
    if "events" in query:
        about_server["recent_events"] = list(view.events.recent)
    return about_server | await report_thread.run(_Report(view, rights).fields, minute_ms)


def check_minute(minute: str | None) -> None:
    """Raise HttpError unless the parameter is missing, or names a time."""
    if minute is not None and not (minute.isascii() and minute.isdecimal() and len(minute) <= _TIME_DIGITS_MAX):
        raise HttpError(400, "minute must be a time in milliseconds since 1970, such as a time_ms of `minutes`")


def warnings(view: ServerView, rights: HttpRights) -> list[Fields]:
    """Return the server's warnings, as far as the caller may see them."""
    current = view.warnings.current(rights.identities if rights.may_use_znodes else None)
    return [{name: value for name, value in each._asdict().items() if name != "subject"} for each in current]


class _Report:
    """The load as one caller may see it. It is created in the event loop, and any thread may then call `fields`."""

    def __init__(self, view: ServerView, rights: HttpRights) -> None:
        self._replica = view.member.replica
        load = self._replica.load
        self._recent = load.recent
        self._minutes = load.minutes
        self._latest_slow = list(load.slow.latest)
        # Once a znode has too many children, they share one pattern. `refold` applies this to older patterns too.
        self._refold = load.patterns.refold
        self._shows_paths = rights.could_read_every_znode
        self._shows_reserved = rights.could_read_reserved_znodes
        self._shows_identities = rights.is_trusted

    def fields(self, minute_ms: int | None) -> Fields:
        periods = self._recent
        slow = self._latest_slow
        if minute_ms is not None:
            chosen = [minute for minute in self._minutes if minute.period.time_ms == minute_ms]
            periods = tuple(each.period for each in chosen)
            slow = [one for each in chosen for one in each.slowest]

        whole = Period(time_ms=0)
        for period in periods:
            for _ in whole.merge(period):  # The merge runs in steps, but a thread need not pause between them.
                pass

        rows = _ranked(whole.clients.rows)
        return {
            "duration_ms": whole.duration_ms,
            "shows_paths": self._shows_paths,
            "total": _total(whole),
            "clients": [
                row | {"is_delayed": minute_ms is None and self._is_delayed(client)}
                for row, (client, _) in zip(self._clients(whole, rows), rows, strict=True)
            ],
            "paths": self._paths(whole),
            "slow": [self._slow(entry) for entry in sorted(slow, key=lambda entry: entry.time_ms)[::-1]],
            "minutes": [self._minute(minute.period) for minute in self._minutes],
        }

    def _is_delayed(self, client: Client) -> bool:
        connection = self._replica.by_session.get(client.session_id)
        return connection is not None and self._replica.limiter.is_delaying(connection, self._replica.now_ms)

    def _minute(self, period: Period) -> Fields:
        ranked = _ranked(period.clients.rows)
        named = [(client, usage) for client, usage in ranked if client.session_id != OTHER_SESSIONS]
        return {
            "time_ms": period.time_ms,
            "duration_ms": period.duration_ms,
            **_total(period),
            "busiest": next(iter(self._clients(period, named[:1])), None),
        }

    def _clients(self, period: Period, rows: list[tuple[Client, Usage]]) -> list[Fields]:
        listed = period.clients.rows.copy()
        targets: defaultdict[Client, list[tuple[Target, Usage]]] = defaultdict(list)
        for (client, target), usage in period.senders.rows.copy().items():
            # A sample names its session, even if that session later gets no row of its own. It then belongs to the row
            # for the client's short sessions, or else to the row for its address.
            candidates = (client, Client(client.host, client.identity, SHORT_SESSIONS))
            owner = next((each for each in candidates if each in listed), client.at_address())
            targets[owner].append((target, usage))

        for client, usage in rows:
            # If the samples show far more work than the short sessions did, they come from long sessions without a row.
            if client.session_id == SHORT_SESSIONS:
                sampled = sum(_score(each) for _, each in targets[client])
                if sampled > 3 * _score(usage):
                    del targets[client]

        return [
            {**self._client(client), **self._favourite(targets[client]), **per_second(usage, period.duration_ms)}
            for client, usage in rows
        ]

    def _client(self, client: Client) -> Fields:
        kind = _KINDS.get(client.session_id, "session")
        return {
            "kind": kind,
            "session": hex_text(client.session_id) if kind == "session" else None,
            "host": client.host or None,
            "address": _address(client),
            "identity": client.identity if self._shows_identities else "",
        }

    def _favourite(self, rows: Iterable[tuple[Target, Usage]]) -> Fields:
        """Return the operation and the path on which most of these rows' load falls."""
        groups = self._by_pattern(rows)
        if not groups:
            return {"operation": None, "path": None}
        pattern = max(groups, key=lambda each: sum(_score(usage) for _, usage in groups[each]))

        operations: defaultdict[str, float] = defaultdict(float)
        paths: defaultdict[bytes, float] = defaultdict(float)
        for target, usage in groups[pattern]:
            operations[target.operation] += _score(usage)
            paths[target.path] += _score(usage)

        path = _largest(paths)
        is_dominant = bool(path) and paths[path] >= _DOMINANT_SHARE * sum(paths.values())
        return {"operation": _largest(operations) or None, "path": self._path(path if is_dominant else pattern)}

    def _by_pattern(self, rows: Iterable[tuple[Target, Usage]]) -> dict[bytes, list[tuple[Target, Usage]]]:
        groups: dict[bytes, list[tuple[Target, Usage]]] = {}
        for target, usage in rows:
            groups.setdefault(self._refold(target.pattern), []).append((target, usage))
        return groups

    def _paths(self, period: Period) -> list[Fields]:
        senders: defaultdict[bytes, defaultdict[Client, float]] = defaultdict(lambda: defaultdict(float))
        for (client, target), usage in period.senders.rows.items():
            if client.host:
                senders[self._refold(target.pattern)][client] += _score(usage)

        shown = ((target, usage) for target, usage in period.paths.rows.items() if self._shows(target.pattern))
        groups = self._by_pattern(shown)
        totals = {pattern: _sum(usage for _, usage in rows) for pattern, rows in groups.items()}
        return [
            {
                "pattern": self._path(pattern),
                **self._favourite(groups[pattern]),
                "client": _address(_largest(senders[pattern])) if pattern in senders else None,
                **per_second(usage, period.duration_ms),
            }
            for pattern, usage in _ranked(totals)
        ]

    def _slow(self, entry: SlowRequest) -> Fields:
        return {
            "time_ms": entry.time_ms,
            **self._client(entry.client),
            "operation": entry.operation,
            "path": self._path(entry.path),
            "bytes": entry.size,
            "duration_ms": entry.duration_ms,
            "cause": entry.cause,
            **{f"{cause}_ms": wait_ms for cause, wait_ms in zip(CAUSES, entry.waits_ms, strict=True)},
        }

    def _path(self, path: bytes) -> str | None:
        return path.decode("utf-8", "replace") if path and self._shows(path) else None

    def _shows(self, path: bytes) -> bool:
        return self._shows_paths and (self._shows_reserved or not is_reserved(path))


def _total(period: Period) -> Fields:
    seconds = period.duration_ms / 1000 or 1
    return {
        **per_second(_sum(period.clients.rows.copy().values()), period.duration_ms),
        "writes": round(period.writes / seconds, 2),
        "write_latency_ms": round(period.write_latency_ms / max(1, period.writes), 2),
        "outstanding": period.outstanding,
        "connections": period.connections,
        "znodes": period.znodes,
        "cpu": round(period.cpu_s / seconds, 3),
        "slow_requests": period.slow_requests,
    }


def _address(client: Client) -> str | None:
    if client.port:
        return host_and_port(client.host, client.port)
    return client.host or None


def _sum(usages: Iterable[Usage]) -> Usage:
    return reduce(plus, usages, NO_USAGE)


def _score(usage: Usage) -> float:
    """Return the number by which rows are ranked: their work. Events and watches only break ties."""
    work_ms, _, _, events, watches = usage
    return work_ms + (events + watches) * 1e-9


def _largest[K](scores: Mapping[K, float]) -> K:
    return max(scores, key=scores.__getitem__)


def _ranked[K](rows: dict[K, Usage]) -> list[tuple[K, Usage]]:
    return sorted(rows.copy().items(), key=lambda row: -_score(row[1]))
