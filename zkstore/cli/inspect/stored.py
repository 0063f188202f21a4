"""`inspect segments` and `inspect snapshots`: list the parts in which the log and the tree are stored."""

from collections import deque
from collections.abc import Iterator
from typing import Any, Final

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import size_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.context import Context
from zkstore.errors import StorageError
from zkstore.model import zxid as zxids
from zkstore.model.escaping import escape_line
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.inspection.image_times import image_time_ms
from zkstore.offline.inspection.source import Source
from zkstore.time_parsing import require_zxid, time_text

# The widths are fixed, so that millions of segments can be printed while they are read.
_SEGMENT_LINE: Final = "{first_zxid:<14}  {zxid:<14}  {txns:>7}  {bytes:>10}  {crc:<8}  {kept_in}"
_SNAPSHOT_LINE: Final = "{zxid:<14}  {znodes:>10}  {bytes:>12}  {kind:<10}  {name:<16}  {time}"
_NEWEST_MAX: Final = 20
_WHEN_WRITTEN: Final = """\
By default, a server takes a snapshot of a changed tree every 5 minutes, or less often above 4 MiB
(--snapshot-interval), and after many writes (--checkpoint-txns). To take one now, run `zkstore backup DIR FILE`."""


def add_arguments(parser: Parser, name: str) -> None:
    """These commands have no options of their own."""


def run(context: Context) -> int:
    """Print a line for each segment or snapshot, oldest first, and their totals.

    On a terminal, only the newest ones are listed by default.
    """
    source, options, screen = context.source, context.options, context.screen
    rows_of, line = (_segments, _SEGMENT_LINE) if context.command == "segments" else (_snapshots, _SNAPSHOT_LINE)
    after_zxid = -1 if options.after is None else require_zxid(options.after)
    limit = screen.limit(options.limit)
    count = 0
    txns = 0
    size_bytes = 0
    cursor = ""
    # If there is a limit although the user gave no --limit, the output goes to a terminal.
    wants_newest = limit is not None and options.limit is None and options.after is None
    newest: deque[str] = deque(maxlen=_NEWEST_MAX)

    for row in rows_of(source, after_zxid, source.resolve_or_newest(options.at)):
        is_page_full = not wants_newest and limit is not None and count >= limit
        # The cursor is a zxid, so a page must not end between two rows with the same one.
        if is_page_full and row["zxid"] != cursor:
            context.print_next_page_hint(cursor)
            return 0
        if screen.is_json:
            screen.value(row)
        else:
            row["time"] = None if row.get("time_ms") is None else time_text(row["time_ms"], "seconds")
            if not count:
                screen.line(line.format_map({key: key.replace("_", " ").upper() for key in row}))
            text = escape_line(line.format_map({key: "-" if each is None else each for key, each in row.items()}))
            if wants_newest:
                newest.append(text)
            else:
                screen.line(text)
        count += 1
        cursor = row["zxid"]
        txns += row.get("txns", 0)
        size_bytes += row["bytes"]
    if newest:
        if count > len(newest):
            screen.line(f"({count - len(newest):,} older ones; --limit 0 shows all)")
        screen.line("\n".join(newest))
    if not count:
        screen.note(f"there are no {context.command} here")
    elif txns and not screen.is_json:
        screen.line(f"{counted(count, 'segment')} with {counted(txns, 'txn')}, {size_text(size_bytes)}")
    if context.command == "snapshots" and not (isinstance(source, ApacheSource) or (screen.is_json and count)):
        screen.note(_WHEN_WRITTEN)
    return 0


def _segments(source: Source, after_zxid: int, up_to_zxid: int) -> Iterator[dict[str, Any]]:
    if isinstance(source, ApacheSource):
        raise StorageError("Apache ZooKeeper's logs have no segments", advice="The command `log` lists their txns")
    in_journal = {each.first_zxid for each in source.info.journal}
    for segment in source.segments(after_zxid, up_to_zxid):
        yield {
            "first_zxid": zxids.text(segment.first_zxid),
            "zxid": zxids.text(segment.last_zxid),
            "txns": segment.last_zxid - segment.first_zxid + 1,
            "bytes": len(segment.data),
            "crc": f"{segment.crc:08x}",
            "kept_in": "journal" if segment.first_zxid in in_journal else "log",
        }


def _snapshots(source: Source, after_zxid: int, up_to_zxid: int) -> Iterator[dict[str, Any]]:
    info = source.info
    found: list[tuple[int, int | None, int, str, str]] = [
        *((each.zxid, each.znodes, each.size_bytes, each.kind, each.path.name) for each in info.images),
        *((zxid, None, size_bytes, "snapshot", name) for zxid, name, size_bytes in info.snapshot_files),
    ]
    for zxid, znodes, size_bytes, kind, name in sorted(found, key=lambda each: each[0]):
        if after_zxid < zxid <= up_to_zxid:
            row = {"zxid": zxids.text(zxid), "znodes": znodes, "bytes": size_bytes, "kind": kind, "name": name}
            yield row | {"time_ms": image_time_ms(source, zxid)}
