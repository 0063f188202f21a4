"""The sessions of all servers as a table for the web UI: filtered, sorted, and one page at a time."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

from zkstore.common.slicing import sorted_in_steps
from zkstore.consensus.membership import host_and_port
from zkstore.model.identity_names import identity_text
from zkstore.model.integers import hex_text, parse_long
from zkstore.net.http.messages import Request
from zkstore.replica.replica import Replica
from zkstore.server.http_rights import HttpRights, PathFilter
from zkstore.server.load.load_merging import USAGE
from zkstore.server.reports import ensemble_reports
from zkstore.server.reports.ensemble_reports import Fields
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView
from zkstore.web import parameters, values

_ROWS_MAX: Final = 500
_PATHS_MAX: Final = 50
_REPORTED_MAX: Final = 15_000  # The busiest connections of one server. Their report has to fit into a reply to a query.


class _Session(NamedTuple):
    """A session and its connection, if it has one. `usage` has the figures that `USAGE` names."""

    session_id: int
    host: str = ""
    port: int = 0
    names: tuple[str, ...] = ()
    since_ms: int | None = None
    latency_ms: float | None = None
    is_delayed: bool = False
    usage: tuple[float, ...] = ()
    server: str = ""

    @property
    def address(self) -> str:
        return host_and_port(self.host, self.port) if self.host else ""

    def figure(self, at: int) -> float:
        """Return one figure of the usage. A session without a connection ranks below an idle one."""
        return self.usage[at] if self.usage else -1


async def table(view: ServerView, rights: HttpRights, request: Request) -> Fields:
    """Return a page of sessions, and the session that the parameter `session` selects. Raises ValueError.

    Only the paths that the caller may see are listed and counted. Those of watches are known for this server's sessions
    and for the selected one.
    """
    query, replica = request.query, view.member.replica
    owned, sees = view.ephemerals(), rights.path_filter()
    keys: dict[str, Callable[[_Session], Any]] = {
        "address": lambda each: ([part.zfill(4) for part in each.host.split(".")], each.port),
        "user": lambda each: each.names,
        "server": lambda each: int(each.server or -1),
        "since": lambda each: each.since_ms or 0,
        "ephemerals": lambda each: len(sees(owned.get(each.session_id, ()))),
        **{name: _by_figure(at) for at, name in enumerate(USAGE)},
    }
    key = keys[parameters.choice(query, "sort", keys, "work_ms")]
    is_descending = parameters.choice(query, "order", ("ascending", "descending"), "descending") == "descending"
    first, count = (
        parameters.number(request, "first", 0),
        min(parameters.number(request, "count", _ROWS_MAX), _ROWS_MAX),
    )
    words, selected_id = query.get("filter", "").lower().split(), _selected(query)
    by_server = await ensemble_reports.gather(
        view,
        ensemble_reports.SESSIONS_REPORT,
        rights,
        {} if selected_id is None else {"session": hex_text(selected_id)},
    )

    def row(each: _Session, timeouts: Mapping[int, int]) -> Fields:
        paths = sees(list(owned.get(each.session_id, ())))
        is_selected = each.session_id == selected_id and each.server
        return {
            "session": hex_text(each.session_id),
            "timeout_ms": timeouts.get(each.session_id),
            "address": each.address or None,
            "host": each.host or None,
            "server": each.server or None,
            "names": each.names,
            "since_ms": each.since_ms,
            "latency_ms": each.latency_ms,
            "is_delayed": each.is_delayed,
            "load": dict(zip(USAGE, each.usage, strict=False)) or None,
            "ephemerals": [values.text(path) for path in islice(paths, _PATHS_MAX)],
            "ephemerals_count": len(paths),
            **(by_server[each.server]["selected"] if is_selected else _watches(replica, each.session_id, sees)),
        }

    def page() -> Fields:
        timeouts = view.session_timeouts() if view.is_serving() else {}
        sessions = {session_id: _Session(session_id) for session_id in timeouts}
        for server, each in by_server.items():
            sessions |= {fields[0]: _Session(*fields)._replace(server=server) for fields in each.get("rows", ())}
        matching = sorted_in_steps([each for each in sessions.values() if _matches(each, words)], key=key)
        if is_descending:
            matching.reverse()
        begin = first if first < len(matching) else 0  # The page that the user is on has gone.
        return {
            "sessions": [row(each, timeouts) for each in matching[begin : begin + count]],
            "selected": row(sessions[selected_id], timeouts) if selected_id in sessions else None,
            "total": len(sessions),
            "matching": len(matching),
            "first": begin,
            "work_ms": sum(each.usage[0] for each in sessions.values() if each.usage),
            "troubles": [f"Server {name} {each['trouble']}" for name, each in by_server.items() if "trouble" in each],
        }

    return await report_thread.run(page)


def _by_figure(at: int) -> Callable[[_Session], float]:
    return lambda each: each.figure(at)


def _selected(query: Mapping[str, str]) -> int | None:
    try:
        return parse_long(query.get("session", ""))
    except ValueError:
        return None


def _matches(session: _Session, words: list[str]) -> bool:
    text = " ".join((hex_text(session.session_id), session.address, *session.names)).lower() if words else ""
    return all(word in text for word in words)


def _watches(replica: Replica, session_id: int | None, sees: PathFilter) -> Fields:
    connection = None if session_id is None else replica.by_session.get(session_id)
    paths = [] if connection is None else sees(replica.watches.held(connection))
    return {"watches": [values.text(path) for path in islice(paths, _PATHS_MAX)], "watches_count": len(paths)}


async def report(view: ServerView, rights: HttpRights, query: Mapping[str, str]) -> Fields:
    """Return the sessions that are connected to this server, and the watches of the selected one."""
    replica = view.member.replica

    def fields() -> Fields:
        rows = []
        for details in view.connections():
            if (stats := details.session) is not None and (connection := replica.by_session.get(stats.session_id)):
                rates = replica.load.rates_of(connection)
                rows.append(
                    _Session(
                        stats.session_id,
                        details.host,
                        details.port,
                        tuple(identity_text(each) for each in connection.identities[1:]),
                        stats.established_ms,
                        stats.latency_avg_ms,
                        replica.limiter.is_delaying(connection, replica.now_ms),
                        tuple(rates[name] for name in USAGE),
                    )
                )
        busiest = sorted_in_steps(rows, key=_by_figure(0))[-_REPORTED_MAX:]
        return {"rows": busiest, "selected": _watches(replica, _selected(query), rights.path_filter())}

    return await report_thread.run(fields)
