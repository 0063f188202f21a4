"""`zkstore restore`: restores an earlier tree into a new data directory, or one subtree into a live server."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

import trio

from zkstore.cli.common import server_options, terminal
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.copying import add_allow_stale, open_for_copy
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.planned_writes import add_advance_max, note_ephemerals, step_text, step_value
from zkstore.cli.common.progress import NEW_DIRECTORY_STEPS, progress_to_stderr
from zkstore.cli.common.start_advice import start_advice, tree_fields, tree_text
from zkstore.cli.common.verdict import Result, conclude
from zkstore.client.restoring import executor, subtrees
from zkstore.client.restoring.planner import Plan, StepVerb
from zkstore.control import live_plans
from zkstore.errors import StorageError, ZkStoreError
from zkstore.history import deletions
from zkstore.model import paths
from zkstore.offline.backup import restore
from zkstore.offline.inspection.last_write import LastWrite, last_write
from zkstore.offline.inspection.report import Report
from zkstore.offline.inspection.source import Source

_EPILOG: Final = """\
SOURCE is a backup, a data directory (also that of a running server) or one folder below its snapshots/. --at chooses
the zxid or time, as far as SOURCE reaches back. Without --at, a running server is read up to its last committed txn.
A running member must sync with its leader first. If it cannot, or its log lags, the command fails and says how far
behind it is. --allow-stale uses the member's data anyway.

A new directory gets everything: znodes with their Stats and ACLs, sessions, and ephemerals until their sessions expire.
It does not get the members in /zookeeper/config: the configuration of the new servers names them. Clients resume their
sessions or learn that they have expired, and their watches fire.

To restore an ensemble, stop all members, restore each from the same backup, and start each with its myid and zoo.cfg.
Never restore a single member: start it on a directory that has only its myid. See `zkstore manual recovery`.

A live server (--to), which may be Apache's, gets one subtree: data, ACLs, containers, TTLs and the counters of
sequential names. Ephemerals are left out, and Stats are reset. If the path is in use, you need --overwrite, which also
deletes znodes created since. An ACL that would refuse the writes gets a temporary entry for you. A large
subtree is written in several transactions; if the command is interrupted, run it again to finish. For a subtree, SOURCE
may be anything that `zkstore inspect` opens, such as the data directory of an Apache server.

Exit code 0: it is done (or shown); 1: it could not be done; 2: wrong usage.

examples:
  zkstore restore monday.zkb /var/lib/zkstore-new
  zkstore restore --at "yesterday 14:00" /var/lib/zkstore /var/lib/zkstore-before
  zkstore restore monday.zkb --subtree /app --to 127.0.0.1:2181 --dry-run
  zkstore restore monday.zkb --subtree /app --as /app-of-monday --to 127.0.0.1:2181
"""

_PROGRESS_INTERVAL: Final = 1_000


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    if (options.directory is None) == (options.server is None):
        parser.error("name a new directory, or a live server with --to HOST:PORT and --subtree PATH")
    if (options.server is None) != (options.subtree is None):
        parser.error("--subtree PATH and --to HOST:PORT must be given together")
    if options.server is None and (options.dry_run or options.overwrite or options.target is not None):
        parser.error("--dry-run, --overwrite and --as are for a live server (--to); a new directory gets everything")
    return conclude("restore", partial(_restore, options), stopped="stopped")


def _restore(options: argparse.Namespace, report: Report) -> Result:
    into = _into_directory if options.server is None else _into_server
    with open_for_copy("restore", options, report, takes_any=options.server is not None) as (source, zxid):
        return into(options, source, zxid, progress_to_stderr("zkstore restore", NEW_DIRECTORY_STEPS))


def _into_directory(
    options: argparse.Namespace, source: Source, zxid: int | None, progress: Callable[[str], None]
) -> Result:
    landed = restore.restore(source, options.directory, zxid, progress)
    written = last_write(source, landed.zxid)
    value = {"directory": str(options.directory), **tree_fields(landed), "last_write_ms": written and written.time_ms}
    advice = start_advice("restored", "--data-dir", str(options.directory))
    text = f"restored into {options.directory}: {tree_text(value)}{f'; {written}' if written else ''}\n{advice}"
    return Result(text, value if options.json else None, done="the directory was made")


def _into_server(
    options: argparse.Namespace, source: Source, zxid: int | None, progress: Callable[[str], None]
) -> Result:
    below: str = options.subtree
    for path in filter(None, (below, options.target)):
        if flaw := paths.invalid_reason(path.encode("utf-8", "surrogateescape")):
            raise StorageError(f"{path!r} is not a znode path: {flaw}")
    view = source.whole_view(zxid)
    znodes = _counted(view.znodes(below.encode()), progress)
    wanted, ephemerals = subtrees.relocated(znodes, below.encode(), (options.target or below).encode())
    view.check()
    if not wanted and ephemerals:
        raise StorageError(f"{below} is ephemeral at {view.zxid:#x}, so only its own session could create it")
    if not wanted:
        advice = "Try another --at; `zkstore inspect SOURCE deleted` lists what was deleted, and when"
        raise StorageError(f"there is no {below} at {view.zxid:#x}", where=options.source, advice=advice)
    if deletion := deletions.under_way(source, below.encode(), view.zxid):
        source.report.warn(f"{deletion.warning_for(view.zxid)}. For all of it, use --at {deletion.whole_zxid:#x}")
    finish = f"Run it again with --at {view.zxid:#x} to finish"  # "1h ago" and "now" move on.
    try:
        (_, steps, _), warnings = trio.run(_restore_subtree, options, wanted, progress)
    except KeyboardInterrupt:
        raise StorageError("stopped" if options.dry_run else f"stopped; the writes so far stay. {finish}") from None
    except ZkStoreError as error:
        error.__notes__ = [note.replace(executor.RUN_AGAIN, finish) for note in getattr(error, "__notes__", ())]
        raise
    source.report.warn(*warnings)
    time_ms = source.time_ms_at(view.zxid)  # For one subtree, it is not worth reading all znodes.
    if options.json:
        steps_value = [step_value(step) for step in steps]
        return Result(value={"zxid": f"{view.zxid:#x}", "steps": steps_value, "last_write_ms": time_ms})
    if time_ms is not None:
        terminal.print_error(f"zkstore restore: in this tree, {LastWrite(time_ms)}")
    if options.dry_run:
        for step in steps:
            terminal.print_text(step_text(step))
    done = "writes that would be done" if options.dry_run else "writes done"
    counts = ", ".join(
        f"{count:,} {verb.value}" for verb in StepVerb if (count := sum(step.verb is verb for step in steps))
    )
    action = "would restore" if options.dry_run else "restored"
    target = f" to {options.target}" if options.target else ""
    terminal.print_text(f"{action} {below} as of zxid {view.zxid:#x}{target}; {done}: {counts or 'none'}")
    note_ephemerals(ephemerals)
    return Result("")


def _counted(znodes: Iterator[tuple[bytes, bytes]], progress: Callable[[str], None]) -> Iterator[tuple[bytes, bytes]]:
    for count, znode in enumerate(znodes, 1):
        if count % _PROGRESS_INTERVAL == 0:
            progress(f"{terminal.counted(count, 'znode')} read from the source")
        yield znode


async def _restore_subtree(
    options: argparse.Namespace, wanted: dict[bytes, bytes], progress: Callable[[str], None]
) -> tuple[Plan, list[str]]:
    target = options.target or options.subtree
    async with client_of(options.server, options) as client:
        plan = await live_plans.for_restore(client, target, wanted, progress, overwrites=options.overwrite)
        if options.dry_run:
            return plan, []
        return plan, await executor.execute(client, plan, progress, advance_max=options.advance_max)


def _parser() -> Parser:
    parser = Parser(
        "restore",
        "Restore a backup or an earlier state: into a new data directory, or one subtree into a live server.",
        epilog=_EPILOG,
    )
    parser.add_argument("source", type=Path, metavar="SOURCE", help="a backup, a data directory or a snapshot folder")
    parser.add_argument("directory", type=Path, nargs="?", metavar="DIR", help="the new data directory; must be empty")
    parser.add_argument("--at", metavar="ZXID|TIME", help="restore the tree as of this zxid or time (default: now)")
    parser.add_argument("--subtree", metavar="PATH", help="the subtree to restore into the live server")
    parser.add_argument(
        "--as", dest="target", metavar="PATH", help="the path that the subtree gets (default: its old path)"
    )
    parser.add_flag("--overwrite", text="change and delete what is there already")
    parser.add_flag("--dry-run", text="show what would be written, and write nothing")
    add_advance_max(parser)
    server_options.add_arguments(parser, aliases=["--to"], is_online=lambda options: options.directory is None)
    add_allow_stale(parser)
    parser.add_log_directory()
    parser.add_json()
    return parser
