"""Finds the hosts that have left a deploy's group, and when.

A group's pzxid is the last txn in which a host came or went. So only the log before that txn is read, and a quiet time
of any length is skipped.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

from zkstore.common.caches import drop_oldest
from zkstore.deploy.formats.reports import Report
from zkstore.errors import StorageError
from zkstore.history import deploys
from zkstore.history.tree_at import TreeAt
from zkstore.model.acl import Acl
from zkstore.model.paths import parent_of
from zkstore.model.record import acl_of, data_of, stat_of
from zkstore.model.stat import Stat
from zkstore.model.txns import CloseSessionTxn, CreateTxn, DeleteTxn, SetAclTxn, SetDataTxn, parts_of, paths_of
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.txn_listing import acl_set_by

_SCAN_TXNS: Final = 10_000
_SCANS_MAX: Final = 20
_DEPARTURES_MAX: Final = 1000
_GROUPS_MAX: Final = 32


class Departure(NamedTuple):
    """The deletion of the report at `path`. `acls` are those that it has had."""

    zxid: int
    time_ms: int
    path: bytes
    report: Report
    acls: list[tuple[Acl, ...]]


class RecentDepartures:
    """Keeps what it has found in each group, so that the next query reads only the newer txns."""

    def __init__(self) -> None:
        self._by_group: dict[tuple[bytes, int], tuple[int, list[Departure]]] = {}

    def clear(self) -> None:
        self._by_group.clear()

    def find(
        self, source: Source, tree_at: Callable[[int], TreeAt], first_zxid: int, group: bytes, stat: Stat
    ) -> list[Departure]:
        """Return the departures from the group with this Stat, newest first. `first_zxid` is the oldest tree's."""
        known_zxid, known = self._by_group.pop((group, stat.czxid), (stat.czxid, []))
        floor_zxid = max(known_zxid, first_zxid, source.info.start.zxid)
        found: list[Departure] = []
        last_zxid = stat.pzxid
        with suppress(StorageError):  # The files may be purged meanwhile.
            for _ in range(_SCANS_MAX):
                if last_zxid <= floor_zxid:
                    break
                before = tree_at(_start_of_scan(source, floor_zxid, last_zxid))
                found += reversed(_departures_after(source, before, last_zxid, group))
                record = before.get(group)
                last_zxid = stat_of(record).pzxid if record else floor_zxid
        found = [*found, *known][:_DEPARTURES_MAX]
        self._by_group[group, stat.czxid] = max(known_zxid, stat.pzxid), found
        drop_oldest(self._by_group, _GROUPS_MAX)
        return found


def _start_of_scan(source: Source, floor_zxid: int, last_zxid: int) -> int:
    """Count the txns of segments, because a difference of zxids means nothing across epochs."""
    start_zxid, count = last_zxid, 0
    for segment in source.segments_back(last_zxid):
        start_zxid = segment.prev_zxid
        count += segment.last_zxid - segment.first_zxid + 1
        if count >= _SCAN_TXNS or start_zxid <= floor_zxid:
            break
    return max(start_zxid, floor_zxid)


def _departures_after(source: Source, before: TreeAt, last_zxid: int, group: bytes) -> list[Departure]:
    deletes: list[tuple[int, int, bytes]] = []
    values: dict[bytes, bytes | None] = {}
    acls: dict[bytes, list[tuple[Acl, ...]]] = {}
    for zxid, txn in source.txns(before.zxid, last_zxid, containing=group):
        writes = [(part, path) for part in parts_of(txn) for path in paths_of(part) if parent_of(path) == group]
        for part, path in writes:
            if isinstance(part, DeleteTxn | CloseSessionTxn):
                deletes.append((zxid, txn.time_ms, path))
            if isinstance(part, CreateTxn | SetDataTxn):
                values[path] = part.data
            if isinstance(part, CreateTxn | SetAclTxn):
                acls.setdefault(path, []).append(acl_set_by(part))

    for path, record in before.get_many(sorted({path for *_, path in deletes})).items():
        if record is not None:
            values.setdefault(path, data_of(record))
            acls.setdefault(path, []).append(acl_of(record))
    return [
        Departure(zxid, time_ms, path, report, acls[path])
        for zxid, time_ms, path in deletes
        if path in acls and (report := deploys.report_in(path, values.get(path)))
    ]
