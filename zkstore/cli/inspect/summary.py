"""`inspect summary`: an overview of the tree, its history and its files."""

from __future__ import annotations

import argparse
from typing import Any, Final

from zkstore.cli.common.screen import Screen, duration_text, path_text, size_text, table, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import view_of
from zkstore.errors import StorageError
from zkstore.model import zxid as zxids
from zkstore.storage.inspection.source import Source
from zkstore.storage.inspection.source_info import ImageInfo, SourceInfo
from zkstore.storage.inspection.view import View
from zkstore.storage.log_metadata import ErasureRecord
from zkstore.storage.tree_image import TreeCounts

_PACE_SPAN_MS: Final = 60_000
_REPLAY_TXNS_MAX: Final = 20_000
"""The most txns that a summary replays after the checkpoint, unless --full is given. More would take too long."""


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--full", action="store_true", help="count exactly, even if that means reading everything")


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> int:
    """Print the summary as a table, or as one JSON object."""
    facts = source.info
    view = _view(source, options)
    counts = None
    if view is not None:
        counts = view.counts
        if counts is None and options.full:
            counts = view.count()
    if screen.is_json:
        screen.value(_value(facts, view, counts))
    else:
        for line in _lines(facts, view, counts, screen):
            screen.line(line)
    return 1 if facts.problems or view is None else 0


def _view(source: Source, options: argparse.Namespace) -> View | None:
    """Return the newest tree, or that of the newest checkpoint or snapshot if too many txns follow it."""
    facts = source.info
    if options.at is not None or options.full:
        return view_of(source, options)
    known = [image for image in (facts.checkpoint, *facts.snapshots) if image is not None]
    newest = max(known, key=lambda image: image.zxid, default=None)
    try:
        if newest is not None and _txns_after(facts, newest) > _REPLAY_TXNS_MAX:
            return source.view(newest.zxid)
        return source.view()
    except StorageError as error:
        facts.problems.append(str(error))
        return None


def _txns_after(facts: SourceInfo, image: ImageInfo) -> int:
    """Return a lower bound on the number of txns in the log after a checkpoint or snapshot."""
    if zxids.epoch_of(facts.end.zxid) == zxids.epoch_of(image.zxid):
        return facts.end.zxid - image.zxid
    return zxids.counter_of(facts.end.zxid)


def _lines(facts: SourceInfo, view: View | None, counts: TreeCounts | None, screen: Screen) -> list[str]:
    rows = [(facts.kind, str(facts.path))]
    if view is not None:
        rows += _tree_rows(facts, view, counts)
    rows += _history_rows(facts)
    rows += [("disk", _disk_text(facts)), ("formats", _formats_text(facts))]
    rows += [("store id", facts.store_id)] if facts.store_id else []
    rows += [("ensemble id", facts.ensemble_id)] if facts.ensemble_id else []
    lines = table(rows)
    lines = [
        screen.colour(line[: len(row[0])], "bold") + line[len(row[0]) :] for line, row in zip(lines, rows, strict=True)
    ]
    return lines + [screen.colour(f"! {trouble}", "red") for trouble in facts.problems]


def _tree_rows(facts: SourceInfo, view: View, counts: TreeCounts | None) -> list[tuple[str, str]]:
    znodes = counts.znodes if counts is not None else _znodes(facts, view)
    rows = [("znodes", "unknown; --full counts" if znodes is None else f"{znodes:,}")]
    if counts is not None:
        exact = f" ({counts.data_bytes:,} bytes)" if counts.data_bytes >= 1024 else ""
        rows.append(("paths and data", size_text(counts.data_bytes) + exact))
        rows.append(("ephemerals", f"{counts.ephemerals:,}"))
    else:
        rows.append(("paths and data", "not recorded in this checkpoint; --full counts it, and the ephemerals"))
    rows.append(("sessions", f"{len(view.sessions):,}"))
    as_of = "" if view.zxid == facts.end.zxid else f" (all of this as of {zxids.text(view.zxid)}; --full is exact)"
    rows.append(("digest", f"{view.digest:016x}{as_of}"))
    return rows


def _znodes(facts: SourceInfo, view: View) -> int | None:
    """Return the number of znodes without a scan: LMDB's count for the base tree, plus the change since."""
    if facts.checkpoint is None and not facts.snapshots:
        return None
    for image in (facts.checkpoint, *facts.snapshots):
        if image is not None and image.zxid == view.base.mark.zxid:
            return image.znodes + view.overlay.change.znodes
    return None


def _history_rows(facts: SourceInfo) -> list[tuple[str, str]]:
    rows = []
    last = "" if facts.last_time_ms is None else f"  {time_text(facts.last_time_ms)}"
    rows.append(("newest zxid", f"{zxids.text(facts.end.zxid)}{last}"))
    if not facts.is_committed:
        known = zxids.text(facts.committed_zxid)
        rows.append(("committed", f"at least up to {known}; the ensemble may still discard later txns"))
    first = "" if facts.first_time_ms is None else f"  {time_text(facts.first_time_ms)}"
    for reach in facts.reach:
        at = zxids.text(reach.first_zxid)
        if reach.first_zxid != reach.last_zxid:
            rows.append(("can be seen from", f"{at}{first if reach.first_zxid <= facts.start.zxid else ''}"))
        elif len(facts.reach) > 1:
            rows.append(("can be seen at", at))
    span_ms = _span_ms(facts)
    if facts.kind == "data directory" and facts.log_path is not None:
        rows.append(("history", _history_text(facts)))
    elif span_ms is not None:
        rows.append(("history", duration_text(span_ms)))
    if facts.has_segments:
        waiting = f", {facts.awaiting} segments more in the journal" if facts.awaiting else ""
        rows.append(("log", f"txns after {zxids.text(facts.start.zxid)}: {size_text(facts.log_used_bytes)}{waiting}"))
    if facts.epochs is not None:
        rows.append(("epochs", f"accepted {facts.epochs.accepted}, current {facts.epochs.current}"))
    if facts.checkpoint is not None:
        rows.append(("checkpoint", _image_text(facts.checkpoint)))
    rows += [("snapshot", _image_text(snapshot)) for snapshot in facts.snapshots]
    rows += [("before a gap", str(past)) for past in facts.pasts]
    rows += [("forgotten", forgotten_text(note)) for note in facts.forgotten]
    if facts.kind == "data directory":
        rows.append(("last stop", _stop_text(facts)))
    return rows


def forgotten_text(note: ErasureRecord) -> str:
    """Describe a use of `zkstore forget`: what was erased, by whom and when."""
    what = path_text(note.path.encode()) + (" and all below it" if note.with_subtree else "")
    return f"{counted(note.versions, 'earlier version')} of {what}, by {note.who}, {time_text(note.time_ms)}"


def _history_text(facts: SourceInfo) -> str:
    """Describe the history's size and time span, and how long a span its budget would hold."""
    text = size_text(facts.history_bytes)
    span_ms = _span_ms(facts)
    if span_ms is not None:
        text = f"{duration_text(span_ms)} in {text}"
    if facts.history_bytes_max is None:
        return text
    text += f", {facts.history_bytes / max(facts.history_bytes_max, 1):.1%} of its budget of"
    text += f" {size_text(facts.history_bytes_max)}"
    pace_ms = _span_at_this_pace_ms(facts)
    return text if pace_ms is None else f"{text}; at this pace that holds {duration_text(pace_ms)}"


def _span_ms(facts: SourceInfo) -> int | None:
    if facts.first_time_ms is None or facts.last_time_ms is None:
        return None
    return facts.last_time_ms - facts.first_time_ms


def _span_at_this_pace_ms(facts: SourceInfo) -> int | None:
    """Estimate how far back history will reach when it fills its budget, or return None if it is too short to tell."""
    span_ms = _span_ms(facts)
    if facts.history_bytes_max is None or span_ms is None or span_ms < _PACE_SPAN_MS:
        return None
    return span_ms * facts.history_bytes_max // facts.history_bytes if facts.history_bytes else None


def _image_text(image: ImageInfo) -> str:
    return f"{zxids.text(image.zxid)}  {image.znodes:,} znodes, {size_text(image.size_bytes)}"


def _stop_text(facts: SourceInfo) -> str:
    if facts.holder:
        return f"none: it is running, in use by {facts.holder}"
    if facts.clean is None:
        return "unclean: the server crashed or was killed, or the directory was copied from a running one"
    return f"clean, {time_text(facts.clean.time_ms)}, at {zxids.text(facts.clean.zxid)}"


def _disk_text(facts: SourceInfo) -> str:
    snapshots = sum(snapshot.size_bytes for snapshot in facts.snapshots)
    parts = [f"log {size_text(facts.log_file_bytes)}"] if facts.log_file_bytes else []
    if facts.checkpoint is not None:
        parts.append(f"checkpoint {size_text(facts.checkpoint.size_bytes)}")
    parts += [f"snapshots {size_text(snapshots)}"] if facts.snapshots else []
    return f"{size_text(facts.total_bytes)} ({', '.join(parts)})" if parts else size_text(facts.total_bytes)


def _formats_text(facts: SourceInfo) -> str:
    return ", ".join(f"{what} {version}" for what, version in sorted(facts.formats.items()))


def _value(facts: SourceInfo, view: View | None, counts: TreeCounts | None) -> dict[str, Any]:
    value: dict[str, Any] = {
        "path": str(facts.path),
        "kind": facts.kind,
        "zxid": zxids.text(facts.end.zxid),
        "formats": facts.formats,
        "store_id": facts.store_id or None,
        "ensemble_id": facts.ensemble_id or None,
        "epochs": None if facts.epochs is None else facts.epochs._asdict(),
        "reach": [[zxids.text(zxid) for zxid in reach] for reach in facts.reach],
        "log": {
            "start": zxids.text(facts.start.zxid),
            "end": zxids.text(facts.end.zxid),
            "awaiting": facts.awaiting,
            "used_bytes": facts.log_used_bytes,
            "file_bytes": facts.log_file_bytes,
            "committed": zxids.text(facts.end.zxid if facts.is_committed else facts.committed_zxid),
            "first_time_ms": facts.first_time_ms,
            "last_time_ms": facts.last_time_ms,
        },
        "history": _history_value(facts),
        "checkpoint": None if facts.checkpoint is None else _image_value(facts.checkpoint),
        "snapshots": list(map(_image_value, facts.snapshots)),
        "clean": None if facts.clean is None else facts.clean._asdict(),
        "in_use_by": facts.holder or None,
        "forgotten": [note._asdict() for note in facts.forgotten],
        "pasts": list(map(str, facts.pasts)),
        "total_bytes": facts.total_bytes,
        "troubles": facts.problems,
    }
    if view is not None:
        value["tree"] = {
            "zxid": zxids.text(view.zxid),
            "digest": f"{view.digest:016x}",
            "znodes": _znodes(facts, view) if counts is None else counts.znodes,
            "data_bytes": None if counts is None else counts.data_bytes,
            "ephemerals": None if counts is None else counts.ephemerals,
            "sessions": len(view.sessions),
        }
    return value


def _history_value(facts: SourceInfo) -> dict[str, Any]:
    span_ms, pace_ms = _span_ms(facts), _span_at_this_pace_ms(facts)
    return {
        "used_bytes": facts.history_bytes,
        "budget_bytes": facts.history_bytes_max,
        "oldest_zxid": zxids.text(facts.reach[-1].first_zxid) if facts.reach else None,
        "oldest_time_ms": facts.first_time_ms,
        "seconds": None if span_ms is None else span_ms // 1000,
        "seconds_at_this_pace": None if pace_ms is None else pace_ms // 1000,
    }


def _image_value(image: ImageInfo) -> dict[str, Any]:
    return {
        **image._asdict(),
        "path": str(image.path),
        "zxid": zxids.text(image.zxid),
        "digest": f"{image.digest:016x}",
        "crc": f"{image.crc:08x}",
    }
