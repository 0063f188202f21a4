"""`inspect sessions`: lists the sessions and their ephemeral znodes."""

from __future__ import annotations

import argparse
from struct import Struct

from zkstore.cli.common.screen import Screen, origin_text, origin_value, path_text, table
from zkstore.cli.inspect.arguments import read_progress, view_of
from zkstore.cli.inspect.program import print_next_page_hint
from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.model.integers import hex_text, parse_long
from zkstore.model.sessions import without_tombstones
from zkstore.storage.inspection.source import Source

_OWNER = Struct(">44xq")
_SHOWN = 3


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument(
        "--paths", action="store_true", help="list all ephemeral znodes of each session, not just a few"
    )


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> int:
    """Print one line per session."""
    view = view_of(source, options)
    owned: dict[int, list[bytes]] = {}
    progress = read_progress(view, screen)
    for rows in view.slices():
        for path, record in rows:
            (owner,) = _OWNER.unpack_from(record, records_.image_end(record) - 68)
            if owner:
                owned.setdefault(owner, []).append(path)
        progress(len(rows))
    wanted = sorted(without_tombstones(view.sessions).keys() | owned.keys())
    if options.after is not None:
        wanted = [session_id for session_id in wanted if session_id > _signed(options.after)]
    limit = screen.limit(options.limit)
    origins = source.origins(wanted[:limit], view.zxid)
    lines = [("SESSION", "TIMEOUT", "EPHEMERALS", "CLIENT", "PATHS")]
    for session_id in wanted[:limit]:
        session = view.sessions.get(session_id)
        paths = [path_text(path) for path in owned.get(session_id, ())]
        timeout_ms = None if session is None else session.timeout_ms
        origin = origins.at(session_id, view.zxid)
        if screen.is_json:
            value = {"session": hex_text(session_id), "timeout_ms": timeout_ms, "ephemerals": paths}
            screen.value({**value, "origin": origin_value(origin)})
            continue
        shown = paths if options.paths else paths[:_SHOWN]
        text = " ".join(shown) + (f" and {len(paths) - len(shown)} more" if len(paths) > len(shown) else "")
        timeout = "GONE" if timeout_ms is None else f"{timeout_ms / 1000:g} s"
        lines.append((hex_text(session_id), timeout, str(len(paths)), origin_text(origin), text))
    if not screen.is_json:
        for line in table(lines, (1, 2)) if len(lines) > 1 else ["there are no sessions"]:
            screen.line(line)
    if limit is not None and len(wanted) > limit:
        print_next_page_hint(options, hex_text(wanted[limit - 1]), screen)
    return 0


def _signed(text: str) -> int:
    try:
        return parse_long(text)
    except ValueError as error:
        raise StorageError(f"{text!r} is not a session id; write it as 0x100000000000001") from error
