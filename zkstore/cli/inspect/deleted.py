"""`inspect deleted`: lists deleted subtrees, each with the command that restores it."""

from __future__ import annotations

import argparse
import shlex
from typing import Final

from zkstore.cli.common.apache_verdict import source_words
from zkstore.cli.common.screen import Screen, origin_text, origin_value, path_text, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import PATH_HELP, path_of
from zkstore.cli.inspect.program import print_next_page_hint
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.history import deletions
from zkstore.model import zxid as zxids
from zkstore.model.integers import hex_text
from zkstore.model.paths import text_of
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.time_parsing import require_zxid

_SHOWN_MAX: Final = 20


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("znode", nargs="?", default="/", metavar="ZNODE", help=f"look at and below {PATH_HELP}")


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> int:
    """Print the subtrees that are gone, newest first. In that order, each one's parent is there when it is restored."""
    zxid, limit = source.resolve_or_newest(options.at), screen.limit(options.limit, _SHOWN_MAX)
    before_zxid = zxid + 1 if options.after is None else require_zxid(options.after)
    shown: list[deletions.Deletion] = []
    has_more = False
    for each in deletions.newest_first(source, path_of(options.znode), zxid, source.view(zxid).get):
        if has_more := limit is not None and len(shown) >= limit and each.zxid != shown[-1].zxid:
            break
        shown += [each] * (each.zxid < before_zxid)
    if not shown:
        screen.note("the log has no such deletion" if source.info.first_time_ms is not None else "there is no log here")
        return 0
    origins, server = source.origins({each.session_id for each in shown}, shown[0].zxid), server_of(source)
    for each in shown:
        origin, command = origins.at(each.session_id, each.zxid), restore_command(source, options, each, server)
        if screen.is_json:
            value = {"path": text_of(each.path), "znodes": len(each.znodes), "zxid": zxids.text(each.zxid)}
            value |= {"time_ms": each.time_ms, "as_of": zxids.text(each.whole_zxid), "command": command}
            screen.value({**value, "session": hex_text(each.session_id), "origin": origin_value(origin)})
            continue
        who = f"session {hex_text(each.session_id)} {origin_text(origin)}" if each.session_id else "the server itself"
        what = f"{screen.colour(path_text(each.path), 'red')}  {counted(len(each.znodes), 'znode')}"
        screen.line(f"{zxids.text(each.zxid)}  {time_text(each.time_ms)}  {what}  {who}\n    {command}")
    if has_more:
        print_next_page_hint(options, zxids.text(shown[-1].zxid), screen)
    return 0


def server_of(source: Source) -> str:
    """Return the address of the server that runs on the source, or else a placeholder."""
    for each in local_servers.running() if source.info.holder else ():
        address = each.client_address(is_secure=not each.addresses.plain)
        if address and each.data_dir == source.info.path.resolve():
            return str(Address(*address))
    return "HOST:PORT"


def restore_command(source: Source, options: argparse.Namespace, deletion: deletions.Deletion, server: str) -> str:
    """Return the command that restores a whole subtree. It overwrites nothing, so it refuses if the path is in use."""
    what = ["--at", zxids.text(deletion.whole_zxid), "--subtree", text_of(deletion.path), "--to", server]
    return f"zkstore restore {source_words(source.info.path, options)} {shlex.join(what)}"
