"""The sessions of all servers as a table for the web UI: filtered, sorted, and one page at a time."""

from collections.abc import Callable, Collection, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

import trio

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
from zkstore.web import parameters, server_status, values

_ROWS_MAX: Final = 500
_PATHS_MAX: Final = 50
_REPORTED_MAX: Final = 15_000
"""A server reports only this many of its busiest connections, so that the report fits into the reply to a query."""

_ADDRESSES_ONLY: Final = {"columns": "address"}
_LOCATING_S: Final = 0.5

_WORK: Final = USAGE.index("work_ms")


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


class Location(NamedTuple):
    """Where a session's client is, and the id of its server, which is "" outside an ensemble."""

    address: str
    server: str = ""


class Locations(NamedTuple):
    """The sessions that are known to be connected. `silence` has the fields of `server_status.silence`."""

    by_session: Mapping[int, Location] = frozendict()
    silence: Mapping[str, Any] = frozendict()


async def locations(view: ServerView, rights: HttpRights, wanted: Collection[int] | None) -> Locations:
    """Return the locations of these sessions, or of all, and the silent members if they might know more.

    A member that is slow to answer counts as silent, because who holds a lock matters more than where it is.
    """
    own_id = view.member.peer.state.settings.server_id
    by_server = {"" if view.queries is None else str(own_id): await report(view, rights, _ADDRESSES_ONLY)}

    async def ask(server_id: int) -> None:
        name = ensemble_reports.SESSIONS_REPORT
        by_server[str(server_id)] = await ensemble_reports.ask(view, server_id, name, rights, _ADDRESSES_ONLY)

    def located() -> dict[int, Location]:
        return {
            session_id: Location(host_and_port(host, port), server)
            for server, each in by_server.items()
            for session_id, host, port, *_ in each.get("rows", ())
            if wanted is None or session_id in wanted
        }

    are_all_here = wanted is not None and all(each in view.member.replica.by_session for each in wanted)
    if view.queries is not None and not are_all_here:
        with trio.move_on_after(_LOCATING_S):
            async with trio.open_nursery() as nursery:
                for server_id in sorted(view.member.members.by_id.keys() - {own_id}):
                    by_server[str(server_id)] = {"trouble": f"has not answered within {_LOCATING_S:g} s"}
                    nursery.start_soon(ask, server_id)
    found = await report_thread.run(located)
    is_complete = wanted is not None and len(found) == len(wanted)
    silence = server_status.silence(by_server)
    return Locations(found, silence if silence["silent"] and not is_complete else {})


async def table(view: ServerView, rights: HttpRights, request: Request) -> Fields:
    """Return a page of sessions, and the session that the parameter `session` selects. Raises ValueError.

    Only the paths that the caller may see are listed and counted. Watched paths are known only for this server's
    sessions, and for the selected session.
    """
    query = request.query
    replica = view.member.replica
    owned = view.ephemerals()
    visible_paths = rights.path_filter()
    keys = _sort_keys(owned, visible_paths)
    key = keys[parameters.choice(query, "sort", keys, "work_ms")]
    is_descending = parameters.choice(query, "order", ("ascending", "descending"), "descending") == "descending"
    first = parameters.number(request, "first", default=0)
    count = min(parameters.number(request, "count", _ROWS_MAX), _ROWS_MAX)
    words = query.get("filter", "").lower().split()
    selected_id = _selected(query)

    selection = {} if selected_id is None else {"session": hex_text(selected_id)}
    by_server = await ensemble_reports.gather(view, ensemble_reports.SESSIONS_REPORT, rights, selection)

    def row(each: _Session, timeouts: Mapping[int, int]) -> Fields:
        paths = visible_paths(list(owned.get(each.session_id, ())))
        if each.session_id == selected_id and each.server:
            watches = by_server[each.server]["selected"]
        else:
            watches = _watches(replica, each.session_id, visible_paths)
        return {**_row(each, timeouts.get(each.session_id), paths), **watches}

    silence = server_status.silence(by_server)
    # Only its own server knows a local session. All sessions of a server in read-only mode are local.
    may_lack_sessions = bool(silence["silent"]) and (view.config().local_sessions or view.config().read_only_mode)

    def absence() -> str:
        """Say why the selected session is not listed."""
        if selected_id is None:
            return "invalid"
        # A local session stays on the server that has opened it, whose id ends in the session id's top byte.
        is_of_silent = any(int(name) & 0xFF == selected_id >> 56 & 0xFF for name in silence["silent"])
        return "unknown" if may_lack_sessions and is_of_silent else "ended"

    def page() -> Fields:
        timeouts = view.session_timeouts()
        sessions = _all_sessions(timeouts, by_server)
        if selected_id is not None and any(each.get("has_selected") for each in by_server.values()):
            sessions.setdefault(selected_id, _Session(selected_id))
        matching = sorted_in_steps([each for each in sessions.values() if _matches(each, words)], key=key)
        if is_descending:
            matching.reverse()
        begin = first if first < len(matching) else 0  # Go to the first page if the requested one no longer exists.
        return {
            "sessions": [row(each, timeouts) for each in matching[begin : begin + count]],
            "selected": row(sessions[selected_id], timeouts) if selected_id in sessions else None,
            "total": len(sessions),
            "matching": len(matching),
            "first": begin,
            "work_ms": sum(each.usage[_WORK] for each in sessions.values() if each.usage),
            "absence": absence() if query.get("session") and selected_id not in sessions else None,
            "may_lack_sessions": may_lack_sessions,
            **silence,
        }

    return await report_thread.run(page)


def _all_sessions(session_ids: Collection[int], by_server: Mapping[str, Fields]) -> dict[int, _Session]:
    """Return the sessions that the servers report as connected, and those of `session_ids` without a connection."""
    sessions = {session_id: _Session(session_id) for session_id in session_ids}
    for server, each in by_server.items():
        for fields in each.get("rows", ()):
            session = _Session(*fields)._replace(server=server)
            sessions[session.session_id] = session
    return sessions


def _row(session: _Session, timeout_ms: int | None, ephemerals: Collection[bytes]) -> Fields:
    return {
        "session": hex_text(session.session_id),
        "timeout_ms": timeout_ms,
        "address": session.address or None,
        "host": session.host or None,
        "server": session.server or None,
        "names": session.names,
        "since_ms": session.since_ms,
        "latency_ms": session.latency_ms,
        "is_delayed": session.is_delayed,
        "load": dict(zip(USAGE, session.usage, strict=False)) or None,
        "ephemerals": [values.text(path) for path in islice(ephemerals, _PATHS_MAX)],
        "ephemerals_count": len(ephemerals),
    }


def _sort_keys(
    owned: Mapping[int, Collection[bytes]], visible_paths: PathFilter
) -> dict[str, Callable[[_Session], Any]]:
    """Return the sort key for each column. `owned` has the ephemerals of each session."""
    return {
        # Padding with zeros sorts 10.0.0.9 before 10.0.0.10.
        "address": lambda each: ([part.zfill(4) for part in each.host.split(".")], each.port),
        "user": lambda each: each.names,
        "server": lambda each: int(each.server or -1),
        "since": lambda each: each.since_ms or 0,
        "ephemerals": lambda each: len(visible_paths(owned.get(each.session_id, ()))),
        **{name: _by_figure(at) for at, name in enumerate(USAGE)},
    }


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


def _watches(replica: Replica, session_id: int | None, visible_paths: PathFilter) -> Fields:
    connection = None if session_id is None else replica.by_session.get(session_id)
    paths = [] if connection is None else visible_paths(replica.watches.held(connection))
    return {"watches": [values.text(path) for path in islice(paths, _PATHS_MAX)], "watches_count": len(paths)}


async def report(view: ServerView, rights: HttpRights, query: Mapping[str, str]) -> Fields:
    """Return the sessions that are connected to this server, and the watches of the selected one.

    With `_ADDRESSES_ONLY`, each row ends after the port, which makes the report far cheaper.
    """
    replica = view.member.replica

    def addresses() -> Fields:
        return {"rows": [(each.session_id, *each.peer) for each in list(replica.by_session.values())]}

    def fields() -> Fields:
        rows = []
        for details in view.connections():
            stats = details.session
            if stats is None:
                continue
            connection = replica.by_session.get(stats.session_id)
            if connection is None:
                continue
            rates = replica.load.rates_of(connection)
            session = _Session(
                stats.session_id,
                details.host,
                details.port,
                # Skip the first identity, which is the client's address.
                names=tuple(identity_text(each) for each in connection.identities[1:]),
                since_ms=stats.established_ms,
                latency_ms=stats.latency_avg_ms,
                is_delayed=replica.limiter.is_delaying(connection, replica.now_ms),
                usage=tuple(rates[name] for name in USAGE),
            )
            rows.append(session)

        busiest = sorted_in_steps(rows, key=_by_figure(_WORK))[-_REPORTED_MAX:]
        selected_id = _selected(query)
        return {
            "rows": busiest,
            "selected": _watches(replica, selected_id, rights.path_filter()),
            # A local session has no row while its client reconnects, or if it is not among the busiest.
            "has_selected": selected_id is not None and selected_id in replica.local_sessions,
        }

    return await report_thread.run(addresses if query == _ADDRESSES_ONLY else fields)
