"""The status of the server, its ensemble and its sessions, as JSON for the web UI."""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from zkstore.common.slicing import sorted_in_steps
from zkstore.consensus.membership import Member, host_and_port
from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.replica.replica import Replica
from zkstore.server.http_rights import PathFilter
from zkstore.server.metrics.reading import for_web_ui
from zkstore.server.stats import EnsembleStats
from zkstore.server.view import ServerView
from zkstore.web import values

_SESSIONS_MAX: Final = 500
_PATHS_MAX: Final = 50


def heartbeat(view: ServerView, replica: Replica) -> dict[str, Any]:
    """Return the stats that the web UI graphs every second. The write count and write time are cumulative."""
    if not view.is_serving():
        return {"mode": "read-only" if view.is_read_only() else "not serving"}
    overview = view.overview()
    return {
        "mode": overview.mode,
        "zxid": zxids.text(overview.zxid),
        "received": overview.received,
        "sent": overview.sent,
        "writes": replica.stats.update_count,
        "writes_ms": replica.stats.update_total_ms,
        "outstanding": overview.outstanding,
        "connections": overview.connections,
        "znodes": overview.node_count,
    }


def server(view: ServerView, replica: Replica) -> dict[str, Any]:
    """Return this server's full status, and what it knows about the other members."""
    found = heartbeat(view, replica)
    if not view.is_serving():
        return {**found, "members": [], "figures": {}}
    ensemble = view.ensemble()
    sizes = view.directory_sizes()
    return {
        **found,
        "figures": for_web_ui(view),
        "data_bytes": sizes.data_bytes,
        "log_bytes": sizes.log_bytes,
        "digests": [[zxids.text(zxid), f"{digest:016x}"] for zxid, digest in list(view.digests())[-5:]],
        "members": [] if ensemble is None else _members(ensemble, is_apaches=replica.apply_hook is not None),
        "leader": None if ensemble is None else str(ensemble.leader_id),
    }


def _members(ensemble: EnsembleStats, *, is_apaches: bool = False) -> list[dict[str, Any]]:
    """Return the members as JSON. For Apache's servers, only the quorum addresses are known."""
    learners = {learner.server_id: learner for learner in ensemble.learners}
    leads = ensemble.server_id == ensemble.leader_id
    found = []
    for member in ensemble.members.members:
        number = member.server_id
        learner = learners.get(number)
        is_leader, is_this = number == ensemble.leader_id, number == ensemble.server_id
        found.append(
            {
                "id": str(number),
                "line": ("" if is_this else _quorum_addresses(member)) if is_apaches else member.spec,
                "is_this": is_this,
                "role": "leader" if is_leader else "observer" if not member.is_voter else "follower",
                "lag": None if learner is None else ensemble.lag_of(learner),
                "is_in_step": is_leader or is_this or (learner is not None and learner.is_in_step if leads else None),
                "silent_ms": None if learner is None else learner.silent_ms,
            }
        )
    return found


def _quorum_addresses(member: Member) -> str:
    return "|".join(host_and_port(address.host, address.peer_port) for address in member.addresses)


def watched_by(replica: Replica, path: bytes) -> dict[str, Any] | None:
    """Return how many sessions on this server watch a znode, and one of them. Return None if there are none."""
    watchers = replica.watches.watchers(path)
    return {"count": len(watchers), "first": hex_text(watchers[0].session_id)} if watchers else None


def addresses(replica: Replica) -> dict[int, str]:
    """Return the client address of each session on this server. Any thread may call this."""
    return {each.session_id: "{}:{}".format(*each.peer) for each in list(replica.by_session.values())}


def sessions(view: ServerView, replica: Replica, sees: PathFilter) -> dict[str, Any]:
    """Return the live sessions, with their addresses, identities, ephemeral znodes and watches.

    Only the paths that pass the filter `sees` are listed and counted. Any thread may call this.
    """
    if not view.is_serving():
        return {"sessions": [], "total": 0}
    here = {each.session.session_id: each for each in view.connections() if each.session is not None}
    owned = view.ephemerals()
    timeouts = dict(view.session_timeouts())
    connections = {each.session_id: each for each in list(replica.connections)}
    numbers = sorted_in_steps({*timeouts, *here}, key=lambda number: (number not in here, -len(owned.get(number, ()))))
    found = []
    for number in numbers[:_SESSIONS_MAX]:
        details, connection = here.get(number), connections.get(number)
        stats = None if details is None else details.session
        paths = sees(list(owned.get(number, ())))
        watched = [] if connection is None else sees(replica.watches.held(connection))
        proved = () if connection is None else connection.identities[1:]
        found.append(
            {
                "session": hex_text(number),
                "timeout_ms": timeouts.get(number),
                "address": None if details is None else f"{details.host}:{details.port}",
                "names": [values.identity_text(each) for each in proved],
                "since_ms": None if stats is None else stats.established_ms,
                "latency_ms": None if stats is None else stats.latency_avg_ms,
                "ephemerals": [values.text(path) for path in islice(paths, _PATHS_MAX)],
                "ephemerals_count": len(paths),
                "watches": [values.text(path) for path in islice(watched, _PATHS_MAX)],
                "watches_count": len(watched),
            }
        )
    return {"sessions": found, "total": len(numbers)}
