"""The ensemble's health, size and load, as JSON for the web UI's first view."""

from __future__ import annotations

from zkstore.server import load_merging, load_report
from zkstore.server.ensemble_reports import EnsembleReports, Fields
from zkstore.server.http_rights import HttpRights
from zkstore.server.runtime import report_thread
from zkstore.server.view import ServerView
from zkstore.web import server_status


async def overview(view: ServerView, reports: EnsembleReports, rights: HttpRights, minute: str) -> Fields:
    """Return the overview, with the load of the minute that includes a time in ms, or else of the last seconds.

    The load is for callers who see sessions, and for those whom the admin command `top` would tell it anyway.
    """
    replica = view.member.replica
    found = server_status.heartbeat(view, replica)
    if not (rights.is_trusted or rights.may_run_commands):
        return found | {"warnings": load_report.warnings(view, rights), "load": None}
    by_server = await reports.gather(load_report.REPORT, rights, {"minute": minute} if minute else {})
    own = next(iter(by_server.values()))
    warnings: dict[str, Fields] = {}
    for name, each in by_server.items():
        for warning in each.pop("warnings", ()):
            warnings.setdefault(warning["message"], warning | {"server": None if each is own else name})
    return found | {
        "warnings": list(warnings.values()),
        "load": await report_thread.run(load_merging.merged, by_server, own["minute_ms"]),
        "data_bytes": replica.tree.data_bytes,
        "disk_bytes": sum(view.directory_sizes()),
        "backup_ms": view.warnings.backups.newest_ms(),
    }
