"""`inspect sessions`: lists the sessions and their ephemeral znodes."""

import argparse

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import origin_text, origin_value, path_text, time_text
from zkstore.cli.inspect.arguments import read_progress, view_of
from zkstore.cli.inspect.context import Context
from zkstore.cli.inspect.history import life_value
from zkstore.common.abridging import first_few
from zkstore.common.durations import duration_text
from zkstore.errors import StorageError
from zkstore.model.integers import hex_text, parse_long
from zkstore.model.sessions import without_tombstones
from zkstore.model.txns import paths_of
from zkstore.offline.inspection.origins import OriginNotes
from zkstore.offline.inspection.source import NO_LOG
from zkstore.offline.inspection.tree_usage import ephemerals_by_session
from zkstore.offline.inspection.txn_listing import list_txns
from zkstore.offline.inspection.znode_versions import SessionTracker
from zkstore.time_parsing import require_zxid

_PATHS_SHOWN_MAX = 3


def add_arguments(parser: Parser, name: str) -> None:
    parser.add_flag("--paths", text="list all ephemeral znodes of each session, not just a few")
    parser.add_flag("--ended", text="list the sessions that closed or expired instead")


def run(context: Context) -> int:
    """Print one line per session."""
    source, options, screen = context.source, context.options, context.screen
    if options.ended:
        return _ended(context)
    view = view_of(source, options)
    owned = ephemerals_by_session(view, read_progress(view, screen))
    # A tombstone is a record that marks another session as closing. It belongs to no client.
    wanted = sorted(without_tombstones(view.sessions).keys() | owned.keys())
    if options.after is not None:
        wanted = [session_id for session_id in wanted if session_id > _parse_session_id(options.after)]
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
        text = _paths_text(paths, options)
        # If the source is a log without a snapshot, the session may just have begun before that log.
        if session is None and source.info.has_whole_tree:
            text += "  (ephemeral without a session)"
        if timeout_ms is not None:
            timeout = f"{timeout_ms / 1000:g} s"
        else:
            timeout = "GONE" if source.info.has_whole_tree else "unknown"
        lines.append((hex_text(session_id), timeout, str(len(paths)), origin_text(origin), text))
    if not screen.is_json:
        if len(lines) > 1:
            screen.table(lines, right=(1, 2))
        else:
            screen.line("there are no sessions")
    if limit is not None and len(wanted) > limit:
        context.print_next_page_hint(hex_text(wanted[limit - 1]))
    return 0


def _ended(context: Context) -> int:
    """Print the sessions in the order in which they ended."""
    source, options, screen = context.source, context.options, context.screen
    up_to_zxid = source.resolve_or_newest(options.at)
    last_zxid = 0 if options.after is None else require_zxid(options.after)
    origins = OriginNotes()
    tracker = SessionTracker()
    limit = screen.limit(options.limit)
    count = 0
    for zxid, txn in list_txns(
        source, after_zxid=0, up_to_zxid=up_to_zxid, origins=origins, progress=screen.progress("txns")
    ):
        life = tracker.follow(zxid, txn)  # None unless this txn ends a session
        if life is None or zxid <= last_zxid:
            continue
        if count == limit:
            context.print_next_page_hint(hex_text(last_zxid))
            break
        count += 1
        last_zxid = zxid
        origin = origins.at(life.session_id, zxid)
        paths = list(map(path_text, paths_of(txn)))
        if screen.is_json:
            screen.value({**life_value(life), "ephemerals": paths, "origin": origin_value(origin)})
            continue
        lived = "" if life.opened_ms is None else f" after {duration_text(txn.time_ms - life.opened_ms)}"
        words = [hex_text(zxid), time_text(txn.time_ms), hex_text(life.session_id), f"{life.ending}{lived}"]
        screen.line("  ".join([*words, origin_text(origin), _paths_text(paths, options)]).rstrip())
    if not count and not screen.is_json:
        screen.note("no session has ended" if source.info.first_time_ms is not None else NO_LOG)
    return 0


def _paths_text(paths: list[str], options: argparse.Namespace) -> str:
    if options.paths:
        return " ".join(paths)
    return first_few(paths, _PATHS_SHOWN_MAX, separator=" ")


def _parse_session_id(text: str) -> int:
    try:
        return parse_long(text)
    except ValueError as error:
        raise StorageError(f"{text!r} is not a session id; write it as 0x100000000000001") from error
