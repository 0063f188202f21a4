"""The ensemble's health, size and load, as JSON for the web UI's first view."""

from __future__ import annotations

import trio

from zkstore.server import events
from zkstore.server.health.facts import Facts
from zkstore.server.health.judgement import Health, judge, judge_reports
from zkstore.server.http_rights import HttpRights
from zkstore.server.load import load_merging, load_report
from zkstore.server.reports import ensemble_reports, health_reports
from zkstore.server.reports.ensemble_reports import Fields
from zkstore.server.reports.lags import lags_of
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView
from zkstore.web import server_status


async def overview(view: ServerView, rights: HttpRights, minute: str) -> Fields:
    """Return the overview, with the load of the minute that includes a time in ms, or else of the last seconds.

    The load is for callers who see sessions, and for those whom the admin command `top` would tell it anyway.
    """
    replica = view.member.replica
    found = server_status.heartbeat(view, replica)
    if not (rights.is_trusted or rights.may_run_commands):
        health = _for_page(judge([view.facts().public()]))
        return found | {"health": health, "warnings": load_report.warnings(view, rights), "load": None}
    of_health: list[Fields] = []

    async def ask_health() -> None:
        of_health.extend(await health_reports.gather(view, rights))

    load_report.check_minute(minute or None)  # In the nursery, the error would become a group.
    async with trio.open_nursery() as nursery:  # A silent server then delays the page only once.
        nursery.start_soon(ask_health)
        by_server = await ensemble_reports.gather(
            view, load_report.REPORT, rights, {"minute": minute} if minute else {"events": ""}
        )
    own = next(iter(by_server.values()))
    recent = [each | {"server_id": str(each["server_id"])} for each in events.merged(by_server.values())]
    warnings: dict[str, Fields] = {}
    for name, each in by_server.items():
        each.pop("recent_events", None)
        for warning in each.pop("warnings", ()):
            warnings.setdefault(warning["message"], warning | {"server": None if each is own else name})
    return found | {
        "health": _for_page(judge_reports(of_health)),
        "warnings": list(warnings.values()),
        "load": await report_thread.run(load_merging.merged, by_server, own["minute_ms"]),
        "events": recent,
        "states": _states(of_health),
        "data_bytes": replica.tree.data_bytes,
        "disk_bytes": sum(view.directory_sizes()),
        "backup_ms": view.warnings.backups.newest_ms(),
    }


def _states(reports: list[Fields]) -> Fields:
    """Return each member's mode, epoch and lag, by id. A member that has not answered has None."""
    facts = [Facts.decode(each["facts"]) for each in reports if "facts" in each]
    lags = lags_of(reports)
    return dict.fromkeys(str(each["server_id"]) for each in reports) | {
        str(each.server_id): {"mode": each.mode, "epoch": each.epoch, "lag": lags.get(each.server_id)} for each in facts
    }


def _for_page(health: Health) -> Fields:
    """Return the judgement with ids as text, because JavaScript's numbers are too short for some."""
    fields = health.fields()
    for fault in fields["faults"]:
        fault["server_id"] = None if fault["server_id"] is None else str(fault["server_id"])
    return fields
