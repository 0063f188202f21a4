"""The endpoints that exist only when the web UI shows files: a summary, the sessions, and the heaviest writers.

`info.has_whole_tree` is False for txn logs without a snapshot. `without_tombstones` drops the session records that only
mark another session as closing.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from heapq import nlargest
from typing import Any, Final

from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.model.paths import text_of
from zkstore.model.sessions import without_tombstones
from zkstore.model.txns import paths_of
from zkstore.net.http.messages import Request
from zkstore.net.http.routes import Route
from zkstore.offline.inspection.image_times import image_time_ms
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.tree_outline import outline
from zkstore.offline.inspection.tree_usage import ephemerals_by_session
from zkstore.offline.inspection.write_counts import count_writes
from zkstore.offline.inspection.znode_versions import SessionTracker
from zkstore.web import parameters
from zkstore.web.app import WebApp, json_handler

_WRITERS_MAX: Final = 10
_SESSIONS_MAX: Final = 200
_PATHS_MAX: Final = 5


def routes(app: WebApp) -> list[Route]:
    """Return a route for each endpoint. Each takes `at`, the point in time."""

    async def handle(work: Callable[[Source, int], Any], request: Request) -> Any:
        reader = app.reader(request)
        trees = reader.trees
        at = parameters.moment_of(request)
        return await app.read(
            reader, lambda: work(trees.source(), trees.resolve(at) if at else trees.end_zxid), is_past=True
        )

    works = {"summary": _summary, "outline": _outline, "writers": _writers, "file-sessions": _sessions}
    return [Route("GET", f"/api/{name}", json_handler(partial(handle, work))) for name, work in works.items()]


def _summary(source: Source, zxid: int) -> dict[str, Any]:
    info = source.info
    images = [(image.kind, image.zxid, image.size_bytes) for image in info.images]
    images += [(name, at, size_bytes) for at, name, size_bytes in info.snapshot_files]
    tree = None
    if info.has_whole_tree:
        view = source.view(zxid)
        tree = (view.counts or view.count())._asdict() | {"sessions": len(without_tombstones(view.sessions))}
    return {
        "kind": info.kind,
        "zxid": zxids.text(zxid),
        "time_ms": source.time_ms_at(zxid),
        "tree": tree,
        "first_time_ms": info.first_time_ms,
        "last_time_ms": info.last_time_ms,
        "reach": [list(map(zxids.text, reach)) for reach in info.reach],
        "epochs": None if info.epochs is None else info.epochs._asdict(),
        "total_bytes": info.total_bytes,
        "snapshots": [
            {"name": name, "zxid": zxids.text(at), "bytes": size_bytes, "time_ms": image_time_ms(source, at)}
            for name, at, size_bytes in images
        ],
    }


def _outline(source: Source, zxid: int) -> dict[str, Any]:
    if not source.info.has_whole_tree:
        return {"largest": [], "warnings": []}
    found = outline(source.view(zxid))
    return {"largest": found.largest_fields(), "warnings": found.warnings}


def _writers(source: Source, zxid: int) -> dict[str, Any]:
    found = {}
    for by in ("client", "path"):
        origins = OriginNotes()
        totals = count_writes(source.txns(0, zxid, origins=origins), by, origins)
        rows = [
            {"name": key if isinstance(key, str) else hex_text(key), "writes": writes, "bytes": size_bytes}
            for key, (writes, size_bytes) in nlargest(_WRITERS_MAX, totals.items(), key=lambda item: item[1])
        ]
        found[by] = {"rows": rows, "writes": sum(writes for writes, _ in totals.values())}
    return found


def _sessions(source: Source, zxid: int) -> dict[str, Any]:
    """Return the open sessions with the most ephemerals, and the sessions that ended last."""
    origins = OriginNotes()
    tracker = SessionTracker()
    ended_count = 0
    ended: deque[dict[str, Any]] = deque(maxlen=_SESSIONS_MAX)

    def row(session_id: int, at: int, paths: list[bytes]) -> dict[str, Any]:
        origin = origins.at(session_id, at)
        return {
            "session": hex_text(session_id),
            "address": None if origin is None else origin.address,
            "ephemerals": list(map(text_of, paths[:_PATHS_MAX])),
            "ephemerals_count": len(paths),
        }

    for at, txn in source.txns(0, zxid, origins=origins):
        if life := tracker.follow(at, txn):
            ending = {"ending": life.ending, "zxid": zxids.text(at), "time_ms": txn.time_ms}
            ended.appendleft(row(life.session_id, at, list(paths_of(txn))) | ending)
            ended_count += 1

    view = source.view(zxid)
    owned = ephemerals_by_session(view, lambda _: None)
    timeouts_ms = {number: session.timeout_ms for number, session in without_tombstones(view.sessions).items()}
    numbers = sorted(timeouts_ms.keys() | owned.keys(), key=lambda number: (-len(owned.get(number, ())), number))
    rows = [
        row(number, zxid, owned.get(number, [])) | {"timeout_ms": timeouts_ms.get(number)}
        for number in numbers[:_SESSIONS_MAX]
    ]
    return {"open": rows, "open_count": len(numbers), "ended": list(ended), "ended_count": ended_count}
