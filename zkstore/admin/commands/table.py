"""The table of admin commands that report or reset stats. Their fields match Apache ZooKeeper 3.8 and 3.9."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from zkstore.admin import java_format, server_info
from zkstore.admin.commands import ensemble
from zkstore.common.slicing import batches
from zkstore.net.http.json_text import Batches, Entries
from zkstore.server.http_rights import PathFilter
from zkstore.server.metrics.reading import for_mntr
from zkstore.server.stats import ConnectionStats, SessionStats
from zkstore.server.view import ServerView
from zkstore.version import ZOOKEEPER_VERSION

type Fields = Mapping[str, object]

_DIGEST_VERSION: Final = 0
"""Version 0 marks zkstore's own digest algorithm. Apache's versions start at 1."""

_NO_SESSION: Final = SessionStats(
    session_id=0,
    last_operation="NA",
    established_ms=0,
    timeout_ms=0,
    last_cxid=-1,
    last_zxid=-1,
    last_response_ms=0,
    last_latency_ms=0,
    latency_min_ms=0,
    latency_avg_ms=0,
    latency_max_ms=0,
)
# The form of a Java long, such as -306.
_LONG: Final = re.compile(r"[+-]?[0-9]{1,19}", re.ASCII)


class CommandCall(NamedTuple):
    """One call of a command: its query parameters, and a filter for the paths that the caller may see."""

    query: Mapping[str, str]
    visible: PathFilter = lambda _: ()  # By default, the caller sees no path.


class AdminCommand(NamedTuple):
    """One admin command.

    Attributes:
        names: the primary name, which appears in the response, followed by its aliases.
        run: returns the fields of the response.
        is_public: any caller may run it; otherwise `http_rights` decides.
        needs_server: it is available only while the server serves clients.
        is_mutating: it changes the server's state.
        is_slow: it scans all sessions before it returns, so it runs in a thread.
    """

    names: tuple[str, ...]
    run: Callable[[ServerView, CommandCall], Fields]
    is_public: bool = False
    needs_server: bool = True
    is_mutating: bool = False
    is_slow: bool = False


# --- the commands ---------------------------------------------------------------------------------


def _configuration(view: ServerView, _: CommandCall) -> Fields:
    values = server_info.settings(view)
    del values["secureClientPort"]
    # This turns clientPort into client_port.
    return {re.sub("([A-Z])", r"_\1", key).lower(): value for key, value in values.items()}


def _connections(view: ServerView, _: CommandCall) -> Fields:
    return _by_port(view, _connection_with_session)


def _by_port(view: ServerView, to_fields: Callable[[ConnectionStats], Fields]) -> Fields:
    """Return the plain and the secure connections as two lazy lists. Encoding the first list fills the second."""
    secure: list[ConnectionStats] = []

    def plain() -> Iterator[Fields | None]:
        for stats in view.connections():
            if stats.is_secure:
                secure.append(stats)
                yield None  # This produces no output, but lets the encoder pause.
            else:
                yield to_fields(stats)

    return {"connections": plain(), "secure_connections": map(to_fields, secure)}


def _connection(stats: ConnectionStats) -> Fields:
    return {
        "remote_socket_address": java_format.socket_address(stats.host, stats.port).removeprefix("/"),
        "interest_ops": stats.interest,
        "outstanding_requests": stats.queued,
        "packets_received": stats.received,
        "packets_sent": stats.sent,
    }


def _connection_with_session(stats: ConnectionStats) -> Fields:
    session = stats.session or _NO_SESSION
    return {
        **_connection(stats),
        "session_id": session.session_id,
        "last_operation": session.last_operation,
        "established": session.established_ms,
        "session_timeout": session.timeout_ms,
        "last_cxid": session.last_cxid,
        "last_zxid": session.last_zxid,
        "last_response_time": session.last_response_ms,
        "last_latency": session.last_latency_ms,
        "min_latency": session.latency_min_ms,
        "avg_latency": int(session.latency_avg_ms),
        "max_latency": session.latency_max_ms,
    }


def _dirs(view: ServerView, _: CommandCall) -> Fields:
    sizes = view.directory_sizes()
    return {"datadir_size": sizes.data_bytes, "logdir_size": sizes.log_bytes}


def _dump(view: ServerView, call: CommandCall) -> Fields:
    buckets = [*view.expiry_buckets(), *(view.local_expiry_buckets() or ())]
    ephemerals = ((session_id, list(paths)) for session_id, paths in list(view.ephemerals().items()))
    return {
        "expiry_time_to_session_ids": Entries((str(each.expires_ms), list(each.session_ids)) for each in buckets),
        "session_id_to_ephemeral_paths": _paths_by_session(ephemerals, call.visible),
    }


def _paths_by_session(sessions: Iterable[tuple[int, Iterable[bytes]]], sees: PathFilter) -> Entries:
    def texts(paths: Iterable[bytes]) -> Batches:
        return Batches([path.decode("utf-8", "replace") for path in sees(batch)] for batch in batches(paths))

    return Entries((str(session_id), texts(paths)) for session_id, paths in sessions)


def _environment(_: ServerView, __: CommandCall) -> Fields:
    return server_info.environment()


def _hash(view: ServerView, _: CommandCall) -> Fields:
    return {
        "digests": [
            {"zxid": zxid, "digest": digest, "digest_version": _DIGEST_VERSION} for zxid, digest in view.digests()
        ]
    }


def _initial_configuration(view: ServerView, _: CommandCall) -> Fields:
    return {
        "initial_configuration": "".join(
            f"{key}={value}\n" for key, value in server_info.changed_settings(view.config()).items()
        )
    }


def _system_properties(view: ServerView, _: CommandCall) -> Fields:
    settings = {f"zookeeper.{key}": value for key, value in server_info.changed_settings(view.config()).items()}
    return dict(sorted({**server_info.environment(), **settings}.items()))


def _is_read_only(view: ServerView, _: CommandCall) -> Fields:
    return {"read_only": view.is_read_only()}


def _last_snapshot(view: ServerView, _: CommandCall) -> Fields:
    last = view.last_snapshot()
    if last is None:
        return {"zxid": "f" * 16, "timestamp": -1}  # Java prints the zxid -1 like this.
    return {"zxid": f"{last.zxid:x}", "timestamp": last.time_s}


def _monitor(view: ServerView, _: CommandCall) -> Fields:
    return for_mntr(view)


def _server_stats(view: ServerView, _: CommandCall) -> Fields:
    stats = view.overview()
    sizes = view.directory_sizes()
    metrics = for_mntr(view)
    responses = {f"{each}_buffer_size": metrics.get(f"{each}_client_response_size", -1) for each in _EXTREMES}
    return {
        "version": ZOOKEEPER_VERSION,
        "read_only": view.is_read_only(),
        "server_stats": {
            "packets_sent": stats.sent,
            "packets_received": stats.received,
            "fsync_threshold_exceed_count": 0,
            "client_response_stats": responses,
            "data_dir_size": sizes.data_bytes,
            "log_dir_size": sizes.log_bytes,
            "provider_null": False,
            "server_state": stats.mode,
            "last_processed_zxid": stats.zxid,
            "outstanding_requests": stats.outstanding,
            "avg_latency": float(stats.latency_avg_ms),
            "max_latency": stats.latency_max_ms,
            "min_latency": stats.latency_min_ms,
            "num_alive_client_connections": stats.connections,
            "auth_failed_count": metrics.get("auth_failed_count", 0),
            "non_mtlsremote_conn_count": metrics.get("non_mtls_remote_conn_count", 0),
            "non_mtlslocal_conn_count": metrics.get("non_mtls_local_conn_count", 0),
            "uptime": metrics.get("uptime", 0),
        },
        "client_response": responses,
        **ensemble.proposal_stats(view),
        "node_count": stats.node_count,
    }


_EXTREMES: Final = ("last", "min", "max")


def _stats(view: ServerView, call: CommandCall) -> Fields:
    return {**_server_stats(view, call), **_by_port(view, _connection)}


def _trace_mask(view: ServerView, _: CommandCall) -> Fields:
    return {"tracemask": view.trace_mask}


def _set_trace_mask(view: ServerView, call: CommandCall) -> Fields:
    given = call.query.get("traceMask")
    if given is None or not _LONG.fullmatch(given) or not -(1 << 63) <= int(given) < 1 << 63:
        what = "" if given is None else f", got {given}"
        return {"error": f"setTraceMask requires long traceMask argument{what}"}
    view.trace_mask = int(given)
    return {"tracemask": view.trace_mask}


def _watches(view: ServerView, call: CommandCall) -> Fields:
    return {"session_id_to_watched_paths": _paths_by_session(view.watched_paths(), call.visible)}


def _watches_by_path(view: ServerView, call: CommandCall) -> Fields:
    """List the watchers of each path. A hidden path gets empty `Batches`, so the encoder omits its entry."""
    return {
        "path_to_session_ids": Entries(
            (path.decode("utf-8", "replace"), list(watchers) if call.visible([path]) else Batches(()))
            for path, watchers in view.data_watches()
        )
    }


def _watch_summary(view: ServerView, _: CommandCall) -> Fields:
    totals = view.watch_totals()
    return {"num_connections": totals.connections, "num_paths": totals.paths, "num_total_watches": totals.watches}


def _ruok(_: ServerView, __: CommandCall) -> Fields:
    return {}


def _reset_connections(view: ServerView, _: CommandCall) -> Fields:
    view.reset_connection_statistics()
    return {}


def _reset_server(view: ServerView, _: CommandCall) -> Fields:
    view.reset_server_statistics()
    return {}


COMMANDS: Final = (
    AdminCommand(("configuration", "conf", "config"), _configuration),
    AdminCommand(("connection_stat_reset", "crst"), _reset_connections, is_mutating=True),
    AdminCommand(("connections", "cons"), _connections),
    AdminCommand(("dirs",), _dirs, is_public=True),
    AdminCommand(("dump",), _dump, is_slow=True),
    AdminCommand(("environment", "env", "envi"), _environment, needs_server=False),
    AdminCommand(("get_trace_mask", "gtmk"), _trace_mask, is_public=True, needs_server=False),
    AdminCommand(("hash",), _hash, is_public=True),
    AdminCommand(("initial_configuration", "icfg"), _initial_configuration),
    AdminCommand(("is_read_only", "isro"), _is_read_only, is_public=True),
    AdminCommand(("last_snapshot", "lsnp"), _last_snapshot, is_public=True),
    AdminCommand(("leader", "lead"), ensemble.leader),
    AdminCommand(("monitor", "mntr"), _monitor, is_public=True),
    AdminCommand(("observer_connection_stat_reset", "orst"), _ruok, is_mutating=True),  # there is nothing to reset
    AdminCommand(("observers", "obsr"), ensemble.observers),
    AdminCommand(("ruok",), _ruok, is_public=True),
    AdminCommand(("server_stats", "srvr"), _server_stats, is_public=True),
    AdminCommand(("set_trace_mask", "stmk"), _set_trace_mask, needs_server=False, is_mutating=True),
    AdminCommand(("stat_reset", "srst"), _reset_server, is_mutating=True),
    AdminCommand(("stats", "stat"), _stats),
    AdminCommand(("system_properties", "sysp"), _system_properties, needs_server=False),
    AdminCommand(("voting_view",), ensemble.voting_view),
    AdminCommand(("watch_summary", "wchs"), _watch_summary, is_public=True),
    AdminCommand(("watches", "wchc"), _watches),
    AdminCommand(("watches_by_path", "wchp"), _watches_by_path),
    AdminCommand(("zabstate",), ensemble.zabstate, needs_server=False),
)
