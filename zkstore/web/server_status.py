"""The status of the server, and its ensemble's health, size and load, as JSON for the web UI."""

import math
from collections.abc import Mapping
from typing import Any

import trio

from zkstore.consensus.membership import WILDCARDS, ServerLine, host_and_port
from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.replica.load.accounting import MINUTE_MS
from zkstore.replica.replica import Replica
from zkstore.server import events
from zkstore.server.health.facts import Facts
from zkstore.server.health.judgement import Health, judge, judge_reports, lacks_quorum, lags_of
from zkstore.server.http_rights import HttpRights
from zkstore.server.load import load_merging, load_report
from zkstore.server.metrics.reading import for_web_ui
from zkstore.server.reports import ensemble_reports, health_reports
from zkstore.server.reports.ensemble_reports import Fields
from zkstore.server.runtime import report_thread
from zkstore.server.stats import EnsembleStats
from zkstore.server.view import ServerView


def heartbeat(view: ServerView, replica: Replica) -> dict[str, Any]:
    """Return the status that each page gets every second. The write count and write time are cumulative.

    `doubt` says why this server's znodes and sessions may be out of date, or is "". See `static/freshness.js`.
    """
    if not view.is_serving():
        is_election = view.expects_leader() and not lacks_quorum(view.facts())
        return {"mode": "not serving", "doubt": "election" if is_election else "no quorum"}
    overview = view.overview()
    return {
        "mode": overview.mode,
        "doubt": "" if view.has_quorum() else "no quorum",
        "zxid": zxids.text(overview.zxid),
        "received": overview.received,
        "sent": overview.sent,
        "writes": replica.stats.update_count,
        "writes_ms": replica.stats.update_total_ms,
        "outstanding": overview.outstanding,
        "connections": overview.connections,
        "znodes": len(replica.tree.records),  # `node_count` counts the root twice, as ZooKeeper does.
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
        "snapshot": _snapshot(view),
        "digests": [[zxids.text(zxid), f"{digest:016x}"] for zxid, digest in list(view.digests())[-5:]],
        # Only a server that follows an Apache leader has an apply hook, which checks that leader's digests.
        "members": [] if ensemble is None else _members(ensemble, is_apaches=replica.apply_hook is not None),
        "leader": None if ensemble is None else str(ensemble.leader_id),
    }


def _snapshot(view: ServerView) -> dict[str, Any] | None:
    last = view.last_snapshot()
    return None if last is None else {"zxid": zxids.text(last.zxid), "time_ms": last.time_s * 1000}


def _members(ensemble: EnsembleStats, *, is_apaches: bool = False) -> list[dict[str, Any]]:
    """Return the members as JSON. For Apache's servers, only the quorum addresses are known."""
    learners = {learner.server_id: learner for learner in ensemble.learners}
    leads = ensemble.server_id == ensemble.leader_id
    found = []
    for member in ensemble.members.members:
        number = member.server_id
        learner = learners.get(number)
        is_leader = number == ensemble.leader_id
        is_this = number == ensemble.server_id
        peer_address = "" if is_apaches and is_this else _quorum_addresses(member)

        is_in_step: bool | None = None  # Only the leader knows whether the other members are up to date.
        if is_leader or is_this:
            is_in_step = True
        elif leads:
            is_in_step = learner is not None and learner.is_up_to_date

        found.append(
            {
                "id": str(number),
                "line": peer_address if is_apaches else member.spec,
                "peer_address": peer_address,
                "client_address": "" if is_apaches else _client_addresses(member),
                "is_this": is_this,
                "role": _role(member, is_leader=is_leader),
                "lag": None if learner is None else ensemble.lag_of(learner),
                "is_in_step": is_in_step,
                "silent_ms": None if learner is None else learner.silent_ms,
            }
        )
    return found


def _role(member: ServerLine, *, is_leader: bool) -> str:
    if is_leader:
        return "leader"
    return "follower" if member.is_voter else "observer"


def _quorum_addresses(member: ServerLine) -> str:
    return "|".join(host_and_port(address.host, address.peer_port) for address in member.addresses)


def _client_addresses(member: ServerLine) -> str:
    """Return a member's client addresses. A wildcard host is replaced with the host of the member's quorum address."""
    shown = []
    for address, note in ((member.client, ""), (member.secure_client, " (TLS)")):
        if address is not None:
            host = member.addresses[0].host if address.host in WILDCARDS else address.host
            shown.append(host_and_port(host, address.port) + note)
    return ", ".join(shown)


def watched_by(replica: Replica, path: bytes) -> dict[str, Any] | None:
    """Return how many sessions on this server watch a znode, and one of them. Return None if there are none."""
    watchers = replica.watches.watchers(path)
    return {"count": len(watchers), "first": hex_text(watchers[0].session_id)} if watchers else None


def silence(by_server: Mapping[str, Fields]) -> Fields:
    """Return the fields that tell the page which members have sent no report, and why. See `static/unknown.js`."""
    troubles = {name: each["trouble"] for name, each in by_server.items() if "trouble" in each}
    return {"silent": list(troubles), "troubles": [f"Server {name} {trouble}" for name, trouble in troubles.items()]}


def _begin_ms(report: Fields) -> float:
    """Return the first minute that a member's load report covers. That of a silent member covers none."""
    if "trouble" in report:
        return math.inf
    first_ms: int = min((minute["time_ms"] for minute in report["minutes"]), default=report["time_ms"])
    return first_ms - first_ms % MINUTE_MS


def _load(by_server: Mapping[str, Fields], minute_ms: int | None) -> Fields:
    """Merge the load reports. The whole and each minute name the members that they lack, as `silent`.

    A member that answers also lacks the minutes before its last start.
    """
    begins_ms = {name: _begin_ms(each) for name, each in by_server.items()}

    def lacking(time_ms: int) -> list[str]:
        return [name for name, begin_ms in begins_ms.items() if time_ms < begin_ms]

    load = load_merging.merged(by_server, minute_ms)
    for minute in load["minutes"]:
        minute["silent"] = lacking(minute["time_ms"])
    return load | {"silent": silence(by_server)["silent"] if minute_ms is None else lacking(minute_ms)}


async def overview(view: ServerView, rights: HttpRights, minute: str) -> Fields:
    """Return the data of the overview page.

    If `minute` has a time in ms, the load figures cover the minute around that time. Otherwise, they cover the last
    seconds. They are included only if the caller may see sessions, or could get the figures from the admin command
    `top` anyway.
    """
    replica = view.member.replica
    found = heartbeat(view, replica)
    if not (rights.is_trusted or rights.may_run_commands):
        health = _for_page(judge([view.facts().public()]))
        return found | {"health": health, "warnings": load_report.warnings(view, rights), "load": None}

    reports: list[Fields] = []

    async def ask_health() -> None:
        reports.extend(await health_reports.gather(view, rights))

    load_report.check_minute(minute or None)  # Check it here, because a nursery would raise an exception group.
    async with trio.open_nursery() as nursery:  # Ask in parallel, so that a silent server delays the page only once.
        nursery.start_soon(ask_health)
        # The key "events", whatever its value, asks each server for its recent events too.
        by_server = await ensemble_reports.gather(
            view, load_report.REPORT, rights, {"minute": minute} if minute else {"events": ""}
        )

    own = next(iter(by_server.values()))  # This server's report comes first.
    recent = [each | {"server_id": str(each["server_id"])} for each in events.merged(by_server.values())]
    warnings: dict[str, Fields] = {}
    for name, each in by_server.items():
        each.pop("recent_events", None)
        for warning in each.pop("warnings", ()):
            warnings.setdefault(warning["message"], warning | {"server": None if each is own else name})
    return found | {
        "health": _for_page(judge_reports(reports)),
        "warnings": list(warnings.values()),
        "load": await report_thread.run(_load, by_server, own["minute_ms"]),
        **silence(by_server),
        "events": recent,
        "states": _states(reports),
        "data_bytes": replica.tree.data_bytes,
        "disk_bytes": sum(view.directory_sizes()),
        "snapshot": _snapshot(view),
        "backup_ms": view.warnings.backups.newest_ms(),
    }


def _states(reports: list[Fields]) -> Fields:
    """Return each member's mode, epoch and lag, by id. A member that has not answered has None."""
    facts = [Facts.decode(each["facts"]) for each in reports if "facts" in each]
    lags = lags_of(reports)
    states: Fields = {str(each["server_id"]): None for each in reports}
    for one in facts:
        states[str(one.server_id)] = {"mode": one.mode, "epoch": one.epoch, "lag": lags.get(one.server_id)}
    return states


def _for_page(health: Health) -> Fields:
    """Return the health report with server ids as text, because JavaScript's numbers cannot represent every id."""
    fields = health.fields()
    for fault in fields["faults"]:
        fault["server_id"] = None if fault["server_id"] is None else str(fault["server_id"])
    return fields
