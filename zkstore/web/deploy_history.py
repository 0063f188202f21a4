"""What history adds to a pushed folder's table of hosts, as JSON: a push that has stopped, and who has left."""

from collections.abc import Iterator
from typing import Any, Final

from zkstore.history import stopped_pushes
from zkstore.history.departures import Departure
from zkstore.history.stopped_pushes import Offer
from zkstore.model import zxid as zxids
from zkstore.model.escaping import MESSAGE_CHARACTERS_MAX, shorten
from zkstore.model.record import stat_of
from zkstore.model.text_paths import is_within
from zkstore.web.hosts import HostsState
from zkstore.web.reading import UserView

_HOSTS_MAX: Final = 1000


def of_folder(reader: UserView, path: bytes, state: HostsState | None) -> dict[str, Any]:
    """Return the last trial if it has stopped and no push has followed, and the hosts that are missing."""
    if state is None:
        return {"stopped": None, "left": [], "left_count": 0}
    # An offer rewrites the listings of the folders that it changes, so their Stats lead to it without a scan.
    offer = stopped_pushes.offer_at(reader.trees, state.listed_zxid)
    if offer and stopped_pushes.has_later_push(reader.trees, offer, path):
        offer = None
    left = list(_missing(reader, path.decode(), state))
    return {
        "stopped": stopped_push(reader, path, offer),
        "left": [
            {"host": _short(each.report.name), "path": _short(each.report.path), "time_ms": each.time_ms}
            for each in left[:_HOSTS_MAX]
        ],
        "left_count": len(left),
    }


def stopped_push(reader: UserView, below: bytes, offer: Offer | None) -> dict[str, Any] | None:
    """Describe the push of this offer if it has stopped, would have changed the subtree, and the reader may see it."""
    if offer is None or not offer.changes_below(below):
        return None
    found = stopped_pushes.stop_of(reader.trees, offer)
    if found is None or not found.is_visible(reader.access, reader.trees.current_record):
        return None
    return {
        "path": offer.record.path,
        "label": _short(offer.record.pushed.label or ""),
        "time_ms": found.time_ms,
        "hosts": [{"host": _short(host), "reason": _short(reason)} for host, reason in found.objections[:_HOSTS_MAX]],
        "host_count": len(found.objections),
        "has_failed": found.has_failed,
        "is_aborted": found.is_aborted,
    }


def _missing(reader: UserView, top: str, state: HostsState) -> Iterator[Departure]:
    """Yield the last departure of each host that has not come back, newest first.

    If there are enough hosts, a push that was written without one shows that it is no longer expected.
    """
    trees, table = reader.trees, state.table
    group = table.group.encode()
    record = trees.current_record(group)
    if record is None or table.unreadable_count:  # A host may be back with a report that this user cannot read.
        return
    reader.access.check_readable(group, record)
    after_zxid = 0 if state.fleet.is_short else state.pushed_zxid
    seen = {(row.report.name, row.report.path) for row in table.rows if row.report}
    for each in trees.departures.find(
        trees.source(), lambda zxid: trees.partial_at(zxids.text(zxid)), trees.first_zxid, group, stat_of(record)
    ):
        report = each.report
        is_related = is_within(report.path, top) or is_within(top, report.path)
        if each.zxid <= after_zxid or not is_related or (report.name, report.path) in seen:
            continue
        if reader.access.may_see_deploys_znode(each.path, each.acls, trees.current_record):
            seen.add((report.name, report.path))
            yield each


def _short(text: str) -> str:
    return shorten(text, MESSAGE_CHARACTERS_MAX)
