"""`inspect deleted`: lists deletions, each with the command that restores the deleted znodes.

A `Deletion` is a series of deletes by one session, from `first` to `last`. A session's origin is its client's address
and identities.
"""

from __future__ import annotations

import argparse
import shlex
from collections import Counter
from typing import Any, Final

from zkstore.cli.common.apache_verdict import source_words
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.put_back import selection_words
from zkstore.cli.common.screen import Screen, origin_text, origin_value, path_text, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import PATH_HELP, path_of
from zkstore.cli.inspect.program import print_next_page_hint
from zkstore.cli.inspect.txn_log import zxid_before
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.history import deletions
from zkstore.history.deletions import Deletion
from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.model.origins import Origin
from zkstore.model.paths import parent_of, text_of
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.time_parsing import require_zxid

_SHOWN_MAX: Final = 20
_EXAMPLES_MAX: Final = 3


def add_arguments(parser: Parser, name: str) -> None:
    parser.add_argument("znode", nargs="?", default="/", metavar="ZNODE", help=f"look at and below {PATH_HELP}")
    parser.add_argument("--from", dest="since", metavar="ZXID|TIME", help="leave out the deletions that ended earlier")
    parser.add_flag("--all", text="also list routine deletions, such as finished jobs and empty containers")


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> int:
    """Print the deletions, newest first.

    Routine deletions, such as those of finished jobs, are listed only with --all or if there are no other deletions.
    Otherwise only their number is printed.
    """
    zxid = source.resolve_or_newest(options.at)
    after_zxid = 0 if options.since is None else zxid_before(source, options.since)
    found = deletions.between(source, path_of(options.znode), after_zxid, zxid, zxid)
    lists_routine = options.all or all(each.is_routine for each in found)
    before_zxid = zxid + 1 if options.after is None else require_zxid(options.after)
    listed = [each for each in found if each.last.zxid < before_zxid and (lists_routine or not each.is_routine)]
    tree = source.view(zxid)
    if not listed:
        screen.note(_nothing_text(source))
        return 0

    page = deletions.page_of(listed, screen.limit(options.limit, _SHOWN_MAX))
    origins = source.origins({each.last.session_id for each in page}, page[0].last.zxid)
    server = server_of(source)
    for each in page:
        origin = origins.at(each.last.session_id, each.last.zxid)
        command = restore_command(source, options, server, selection_words(each.selection))
        recreated = each.count_in(tree)
        if screen.is_json:
            screen.value(_value(each, recreated, origin, command))
        else:
            screen.line(f"{_text(each, recreated, origin, screen)}\n    {command}")
    if not lists_routine and not screen.is_json:
        _print_routine([each for each in found if each.is_routine], screen)
    if len(page) < len(listed):
        print_next_page_hint(options, zxids.text(page[-1].last.zxid), screen)
    return 0


def _nothing_text(source: Source) -> str:
    if source.info.first_time_ms is None:
        return "there is no log here"
    first_zxid = min((reach.first_zxid for reach in source.info.reach), default=0)
    begin = f" after {zxids.text(first_zxid)}, where the history begins" if first_zxid else ""
    return f"the log has no such deletion{begin}{source.archive_hint}"


def _value(deletion: Deletion, recreated: int, origin: Origin | None, command: str) -> dict[str, Any]:
    return {
        "path": text_of(deletion.path),
        "znodes": len(deletion.paths),
        "zxid": zxids.text(deletion.last.zxid),
        "time_ms": deletion.last.time_ms,
        "as_of": zxids.text(deletion.first.zxid - 1),
        "command": command,
        "session": hex_text(deletion.last.session_id),
        "origin": origin_value(origin),
        "is_path_deleted": deletion.path in deletion.paths,
        "recreated": recreated,
        "is_routine": deletion.is_routine,
    }


def _text(deletion: Deletion, recreated: int, origin: Origin | None, screen: Screen) -> str:
    last = deletion.last
    size = counted(len(deletion.paths), "znode")
    if deletion.path not in deletion.paths:
        size += f" below it ({_examples([path_text(path) for path in deletion.tops])})"
    if recreated:
        size += f", {recreated:,} recreated since"
    if deletion.is_routine:
        size += ", routine"
    who = f"session {hex_text(last.session_id)} {origin_text(origin)}" if last.session_id else "the server itself"
    path = screen.colour(path_text(deletion.path), "red")
    return f"{zxids.text(last.zxid)}  {time_text(last.time_ms)}  {path}  {size}  {who}"


def _print_routine(routine: list[Deletion], screen: Screen) -> None:
    by_parent = Counter(parent_of(delete.path) for each in routine for delete in each.deletes)
    if by_parent:
        places = _examples([f"{count:,} below {path_text(parent)}" for parent, count in by_parent.most_common()])
        screen.line(f"--all also lists {counted(by_parent.total(), 'routine delete')}, such as finished jobs: {places}")


def _examples(texts: list[str]) -> str:
    return ", ".join(texts[:_EXAMPLES_MAX]) + (", ..." if len(texts) > _EXAMPLES_MAX else "")


def server_of(source: Source) -> str:
    """Return the address of the server that uses the source as its data directory, or else a placeholder."""
    if source.info.holder:  # A server has locked the directory.
        for each in local_servers.running():
            address = each.client_address(is_secure=not each.addresses.plain)
            if address and each.data_dir == source.info.path.resolve():
                return str(Address(*address))
    return "HOST:PORT"


def restore_command(source: Source, options: argparse.Namespace, server: str, selection: list[str]) -> str:
    """Return the command that restores the deleted znodes."""
    return f"zkstore restore {source_words(source.info.path, options)} {shlex.join([*selection, '--to', server])}"
