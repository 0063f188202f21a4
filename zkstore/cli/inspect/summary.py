"""`inspect summary`: an overview of the tree, its history and its files.

A `View` is the tree at one zxid, made of an image (`base`) and the changes of the later txns (`overlay`).
"""

import argparse
from typing import Any, Final

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import Screen, path_text, size_text, table, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import read_progress, view_of
from zkstore.cli.inspect.context import Context
from zkstore.common.durations import duration_text
from zkstore.errors import StorageError
from zkstore.model import zxid as zxids
from zkstore.model.sessions import without_tombstones
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.source_info import ImageInfo, SourceInfo
from zkstore.offline.inspection.tree_outline import Outline, outline
from zkstore.offline.inspection.unpacked_names import shown
from zkstore.offline.inspection.view import View
from zkstore.storage.log_metadata import ErasureRecord
from zkstore.storage.tree_image import TreeCounts

_PACE_SPAN_MS: Final = 60_000
"""The history's growth rate is estimated only if the history spans at least this much time."""

_REPLAY_TXNS_MAX: Final = 20_000
"""The most txns that a summary replays after the checkpoint, unless --full is given. More would take too long."""

_OUTLINE_ZNODES_MAX: Final = 300_000  # A tree of this size is read in a few seconds, or in 20 s if all names differ.
_OUTLINE_BYTES_MAX: Final = 256 << 20


def add_arguments(parser: Parser, name: str) -> None:
    parser.add_flag("--full", text="count exactly, even if that means reading everything")


def run(context: Context) -> int:
    """Print the summary as a table, or as one JSON object."""
    source, options, screen = context.source, context.options, context.screen
    info = source.info
    view = _view(source, options)
    counts = None
    if view is not None:
        counts = view.counts
        if counts is None and options.full:
            counts = view.count()
    found = None if view is None else _outline(source, view, options, screen)
    if screen.is_json:
        screen.value(_value(info, view, counts, found))
    else:
        for line in _lines(info, view, counts, found, screen):
            screen.line(line)
    return 0


def _outline(source: Source, view: View, options: argparse.Namespace, screen: Screen) -> Outline | None:
    """Return the tree's largest parts and its warnings, or None if reading the tree fails or would take long.

    Apache's tree is always read, because it is in memory already.
    """
    size_bytes = source.info.total_bytes if view.counts is None else view.counts.data_bytes
    is_large = (view.znodes_expected or 0) > _OUTLINE_ZNODES_MAX or size_bytes > _OUTLINE_BYTES_MAX
    if is_large and not options.full and not isinstance(source, ApacheSource):
        return None
    try:
        return outline(view, read_progress(view, screen))
    except StorageError as error:  # The rest of the summary is still of use.
        source.report.warn(f"the znodes could not be read: {error}")
        return None


def _outline_rows(found: Outline | None) -> list[tuple[str, str]]:
    if found is None:
        return [("largest", "not checked; --full shows what fills the tree, and what is too large for clients")]
    cells = [
        (size_text(each.size_bytes), counted(each.znodes, "znode"), path_text(each.path)) for each in found.largest
    ]
    return [("largest", line) for line in table(cells)]


def _view(source: Source, options: argparse.Namespace) -> View | None:
    """Return the newest tree. If that means replaying too many txns, use the newest checkpoint or snapshot instead."""
    info = source.info
    if options.at is not None or options.full:
        return view_of(source, options)
    if not info.has_whole_tree:
        return None
    newest = max(info.images, key=lambda image: image.zxid, default=None)
    try:
        if newest is not None and _txns_after(info, newest) > _REPLAY_TXNS_MAX:
            return source.view(newest.zxid)
        return source.view()
    except StorageError as error:
        info.report.add(Kind.DAMAGED, error)
        return None


def _txns_after(info: SourceInfo, image: ImageInfo) -> int:
    """Return a lower bound on the number of txns in the log after a checkpoint or snapshot."""
    if zxids.epoch_of(info.end.zxid) == zxids.epoch_of(image.zxid):
        return info.end.zxid - image.zxid
    return zxids.counter_of(info.end.zxid)


def _lines(
    info: SourceInfo, view: View | None, counts: TreeCounts | None, found: Outline | None, screen: Screen
) -> list[str]:
    rows = [(info.kind, str(info.path))]
    if view is not None:
        rows += _tree_rows(info, view, counts) + _outline_rows(found)
    elif not info.has_whole_tree:
        rows.append(("znodes", "unknown: there is no snapshot; `inspect PATH log` lists the txns"))
    rows += _newest_rows(info) + _history_rows(info) + _file_rows(info)
    rows += [("disk", _disk_text(info)), ("formats", _formats_text(info))]
    if info.store_id:
        rows.append(("store id", info.store_id))
    if info.ensemble_id:
        rows.append(("ensemble id", info.ensemble_id))
    if found:
        rows += [("warning", screen.colour(text, "yellow")) for text in found.warnings]

    return [
        screen.colour(label, "bold") + line[len(label) :] for line, (label, _) in zip(table(rows), rows, strict=True)
    ]


def _tree_rows(info: SourceInfo, view: View, counts: TreeCounts | None) -> list[tuple[str, str]]:
    znodes = counts.znodes if counts is not None else _znodes(info, view)
    rows = [("znodes", "unknown; --full counts" if znodes is None else f"{znodes:,}")]
    if counts is not None:
        exact = f" ({counts.data_bytes:,} bytes)" if counts.data_bytes >= 1024 else ""
        rows.append(("paths and data", size_text(counts.data_bytes) + exact))
        rows.append(("ephemerals", f"{counts.ephemerals:,}"))
    else:
        rows.append(("paths and data", "not recorded in this checkpoint; --full counts it, and the ephemerals"))
    rows.append(("sessions", f"{len(without_tombstones(view.sessions)):,}"))
    as_of = "" if view.zxid == info.end.zxid else f" (all of this as of {zxids.text(view.zxid)}; --full is exact)"
    rows.append(("digest", f"{view.digest:016x}{as_of}"))
    return rows


def _znodes(info: SourceInfo, view: View) -> int | None:
    """Count znodes without a scan: take LMDB's count for the checkpoint or snapshot, and adjust it for later txns."""
    for image in reversed(info.images):
        if image.zxid == view.base.mark.zxid:
            return image.znodes + view.overlay.change.znodes
    return None


def _newest_rows(info: SourceInfo) -> list[tuple[str, str]]:
    rows = []
    last = "" if info.last_time_ms is None else f"  {time_text(info.last_time_ms)}"
    rows.append(("newest zxid", f"{zxids.text(info.end.zxid)}{last}"))
    if info.made_ms is not None:
        rows.append(("last write", last.strip() or "not recorded; `zkstore verify` finds the newest value's time"))
        rows.append(("backed up", time_text(info.made_ms)))
    if not info.is_committed:
        known = zxids.text(info.committed_zxid)
        rows.append(("committed", f"at least up to {known}; the ensemble may still discard later txns"))
    return rows


def _history_rows(info: SourceInfo) -> list[tuple[str, str]]:
    rows = []
    first = "" if info.first_time_ms is None else f"  {time_text(info.first_time_ms)}"
    for reach in info.reach:  # the ranges of zxids at which the tree can be seen
        at = zxids.text(reach.first_zxid)
        if reach.first_zxid != reach.last_zxid:
            until = "" if reach.last_zxid == info.end.zxid else f" to {zxids.text(reach.last_zxid)}"
            rows.append(("can be seen from", f"{at}{first if reach.first_zxid <= info.start.zxid else ''}{until}"))
        elif len(info.reach) > 1:
            rows.append(("can be seen at", at))
    span_ms = _span_ms(info)
    if info.kind == "data directory" and info.log_path is not None:
        rows.append(("history", _history_text(info)))
    elif span_ms is not None:
        rows.append(("history", duration_text(span_ms)))
    return rows


def _file_rows(info: SourceInfo) -> list[tuple[str, str]]:
    rows = []
    journal_bytes = sum(len(segment.data) for segment in info.journal)
    if info.has_segments:
        rows.append(
            ("log", f"txns after {zxids.text(info.start.zxid)}: {size_text(info.log_used_bytes + journal_bytes)}")
        )
    if info.journal:
        newest = f"{counted(info.awaiting, 'segment')} of that log, {size_text(journal_bytes)}"
        rows.append(("journal", f"{newest}: new segments are synced to this file, and move into LMDB later"))
    if info.epochs is not None:
        rows.append(("epochs", f"accepted {info.epochs.accepted}, current {info.epochs.current}"))
    if info.checkpoint is not None:
        rows.append(("checkpoint", _image_text(info.checkpoint)))
    rows += [("snapshot", _image_text(snapshot)) for snapshot in info.snapshots]
    rows += [("snapshot", f"{zxids.text(zxid)}  {name}, {size_text(size)}") for zxid, name, size in info.snapshot_files]
    rows += [("before a gap", str(past)) for past in info.pasts]
    rows += [("forgotten", forgotten_text(note)) for note in info.forgotten]
    if info.kind == "data directory":
        rows.append(("last stop", _stop_text(info)))
    return rows


def forgotten_text(note: ErasureRecord) -> str:
    """Describe a use of `zkstore forget`: what was erased, by whom and when."""
    what = path_text(note.path.encode()) + (" and all below it" if note.with_subtree else "")
    return f"{counted(note.versions, 'earlier version')} of {what}, by {note.who}, {time_text(note.time_ms)}"


def _history_text(info: SourceInfo) -> str:
    """Describe the history's size and time span, and how much time it would cover at its size limit."""
    text = size_text(info.history_bytes)
    span_ms = _span_ms(info)
    if span_ms is not None:
        text = f"{duration_text(span_ms)} in {text}"
    if info.history_bytes_max is None:
        return text
    text += f", {info.history_bytes / max(info.history_bytes_max, 1):.1%} of its budget of"
    text += f" {size_text(info.history_bytes_max)}"
    pace_ms = _span_at_this_pace_ms(info)
    return text if pace_ms is None else f"{text}; at this pace that holds {duration_text(pace_ms)}"


def _span_ms(info: SourceInfo) -> int | None:
    if info.first_time_ms is None or info.last_time_ms is None:
        return None
    return info.last_time_ms - info.first_time_ms


def _span_at_this_pace_ms(info: SourceInfo) -> int | None:
    """Estimate how far back history will reach at its size limit. Return None if history is too short to tell."""
    span_ms = _span_ms(info)
    if info.history_bytes_max is None or span_ms is None or span_ms < _PACE_SPAN_MS:
        return None
    return span_ms * info.history_bytes_max // info.history_bytes if info.history_bytes else None


def _image_text(image: ImageInfo) -> str:
    return f"{zxids.text(image.zxid)}  {image.znodes:,} znodes, {size_text(image.size_bytes)}"


def _stop_text(info: SourceInfo) -> str:
    if info.holder:
        return f"none: it is running, in use by {info.holder}"
    if info.clean is None:
        return "unclean: the server crashed or was killed, or the directory was copied from a running one"
    return f"clean, {time_text(info.clean.time_ms)}, at {zxids.text(info.clean.zxid)}"


def _disk_text(info: SourceInfo) -> str:
    snapshots = sum(snapshot.size_bytes for snapshot in info.snapshots)
    parts = [f"log {size_text(info.log_file_bytes)}"] if info.log_file_bytes else []
    if info.checkpoint is not None:
        parts.append(f"checkpoint {size_text(info.checkpoint.size_bytes)}")
    if info.snapshots:
        parts.append(f"snapshots {size_text(snapshots)}")
    return f"{size_text(info.total_bytes)} ({', '.join(parts)})" if parts else size_text(info.total_bytes)


def _formats_text(info: SourceInfo) -> str:
    return ", ".join(f"{what} {version}" for what, version in sorted(info.formats.items()))


def _value(info: SourceInfo, view: View | None, counts: TreeCounts | None, found: Outline | None) -> dict[str, Any]:
    value: dict[str, Any] = {
        "path": str(info.path),
        "kind": info.kind,
        "zxid": zxids.text(info.end.zxid),
        "formats": info.formats,
        "store_id": info.store_id or None,
        "ensemble_id": info.ensemble_id or None,
        "epochs": None if info.epochs is None else info.epochs._asdict(),
        "reach": [[zxids.text(zxid) for zxid in reach] for reach in info.reach],
        "log": {
            "start": zxids.text(info.start.zxid),
            "end": zxids.text(info.end.zxid),
            "awaiting": info.awaiting,
            "used_bytes": info.log_used_bytes,
            "file_bytes": info.log_file_bytes,
            "committed": zxids.text(info.end.zxid if info.is_committed else info.committed_zxid),
            "first_time_ms": info.first_time_ms,
            "last_time_ms": info.last_time_ms,
        },
        "history": _history_value(info),
        "checkpoint": None if info.checkpoint is None else _image_value(info.checkpoint),
        "snapshots": list(map(_image_value, info.snapshots)),
        "clean": None if info.clean is None else info.clean._asdict(),
        "in_use_by": info.holder or None,
        "forgotten": [note._asdict() for note in info.forgotten],
        "pasts": list(map(str, info.pasts)),
        "total_bytes": info.total_bytes,
        "troubles": [finding.message for finding in info.report.findings],
        "warnings": [*info.report.warnings, *(found.warnings if found else ())],
        "snapshot_files": [
            {"zxid": zxids.text(zxid), "name": name, "size_bytes": size} for zxid, name, size in info.snapshot_files
        ],
    }
    if view is not None:
        value["tree"] = {
            "zxid": zxids.text(view.zxid),
            "digest": f"{view.digest:016x}",
            "znodes": _znodes(info, view) if counts is None else counts.znodes,
            "data_bytes": None if counts is None else counts.data_bytes,
            "ephemerals": None if counts is None else counts.ephemerals,
            "sessions": len(without_tombstones(view.sessions)),
            "largest": None if found is None else found.largest_fields(),
        }
    return value


def _history_value(info: SourceInfo) -> dict[str, Any]:
    span_ms = _span_ms(info)
    pace_ms = _span_at_this_pace_ms(info)
    return {
        "used_bytes": info.history_bytes,
        "budget_bytes": info.history_bytes_max,
        "oldest_zxid": zxids.text(info.reach[-1].first_zxid) if info.reach else None,
        "oldest_time_ms": info.first_time_ms,
        "seconds": None if span_ms is None else span_ms // 1000,
        "seconds_at_this_pace": None if pace_ms is None else pace_ms // 1000,
    }


def _image_value(image: ImageInfo) -> dict[str, Any]:
    return {
        **image._asdict(),
        "path": shown(str(image.path)),
        "zxid": zxids.text(image.zxid),
        "digest": f"{image.digest:016x}",
        "crc": f"{image.crc:08x}",
    }
