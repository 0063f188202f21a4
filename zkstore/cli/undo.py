"""`zkstore undo`: reverts a txn or a subtree's changes. It shows the writes, or applies them to a live server."""

from __future__ import annotations

import argparse
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from zkstore.cli.common import credentials, server_options, terminal, tls_flags
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.planned_writes import add_advance_max, note_ephemerals, step_text, step_value
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.screen import path_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import path_of
from zkstore.client import connect_string
from zkstore.client.restoring import executor
from zkstore.client.restoring.planner import Plan
from zkstore.control import live_plans, local_servers, remote_history
from zkstore.errors import ClientError, ConfigError, ProtocolError, RequestError, StorageError
from zkstore.history import undo
from zkstore.model import zxid as zxids
from zkstore.offline.inspection import time_parsing
from zkstore.offline.inspection.report import Kind
from zkstore.offline.inspection.source import open_source

_EPILOG: Final = """\
`zkstore undo PATH` reverts the last txn that changed this znode or one below it; with --since, all changes there.
The history comes from your server on this machine. With --to or a profile, it comes from that server, where you must be
super. Or name a SOURCE: a data directory (its server may be running), or a backup made with --history.

Without --apply, the command only shows the writes. With --apply, it first compares every znode with the server, and
writes nothing if somebody has changed one since. The writes are sent as one transaction if they fit in one request,
and otherwise as several. If the command is interrupted, it says how to finish.

Sequential names continue where they were. If an ACL in the subtree refuses the writes and you may change it, the ACL
gets a temporary entry for you. Ephemeral znodes belong to their sessions and stay as they are.

Exit code 0: shown, or done; 1: it failed, or somebody changed a znode meanwhile; 2: wrong usage.

examples:
  zkstore undo /app/config
  zkstore undo /app --since "1h ago" --apply
  zkstore undo /var/lib/zkstore --txn 0x100000042
  zkstore undo /var/lib/zkstore --subtree /app --since "1h ago"
  zkstore undo /var/lib/zkstore --subtree /app --since "1h ago" --to 127.0.0.1:2181 --apply
  zkstore undo --profile ensemble/client-super --subtree /app --since "1h ago" --apply
"""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    is_last = options.txn is None and options.since is None
    if (options.txn is None) == (options.subtree is None) or None not in (options.txn, options.since):
        parser.error("say what to undo: a znode's PATH, --txn ZXID, or --subtree PATH with --since ZXID|TIME")
    if options.source is None and options.log_directory is not None:
        parser.error("--log-directory is for a data directory as SOURCE")
    if options.source is None or (options.apply and options.server is None):
        _use_local_server(parser, options)
    try:
        reverted = None if options.source is None else _plan_from_files(options)
        warnings: list[str] = []
        if reverted is None or options.server is not None:
            reverted, warnings = trio.run(_run_on_server, options, reverted)
        _print(options, zxids.text(reverted.back_to_zxid), reverted.plan, warnings)
        return 0
    except (StorageError, ConfigError, RequestError, ClientError, ProtocolError) as error:
        credentials.print_failure("undo", error)
        return 1
    except KeyboardInterrupt:
        again = f"it with --txn {options.txn} instead of the path" if is_last else "the same command again"
        rest = f"; some of the writes may be made already. Run {again} to finish" if options.txn or not is_last else ""
        terminal.print_error(f"zkstore undo: stopped{rest if options.apply else ''}")
        return 1


def _take_znode(options: argparse.Namespace) -> None:
    """Take the argument for a znode if no option says what to undo, unless it is a data directory."""
    path = options.source
    if path and path.is_absolute() and options.txn is options.subtree is None and not os.path.lexists(path / "format"):
        options.source, options.subtree = None, str(path)


def _use_local_server(parser: Parser, options: argparse.Namespace) -> None:
    """Find the server if none is named. If it is this user's and there is no login, log in as its owner."""
    if options.server is None:
        source = options.source and options.source.resolve()
        groups = local_servers.by_ensemble(each for each in local_servers.running() if source in (None, each.data_dir))
        found = [each.client_address(is_secure=not each.addresses.plain) for each, *_ in groups]
        names = [str(connect_string.Address(*address)) for address in found if address]
        if len(names) != 1:
            why = f"several servers run here ({', '.join(names)})" if names else "no server of yours was found here"
            parser.error(f"{why}{f' for {source}' if source else ''}; name one with --to HOST:PORT, or with a profile")
        options.server = names[0]
    if not (len(options.auth) or options.profile or tls_flags.may_request_tls(options)):
        with suppress(ConfigError):  # The client reports an invalid address.
            first, *others = connect_string.parse(options.server).addresses
            if not others:  # A token is for one server only.
                server_options.log_in_as_owner(options, *first)


def _plan_from_files(options: argparse.Namespace) -> undo.Undo:
    with open_source(options.source, log_directory=options.log_directory) as source:
        if options.txn is options.since is None:
            options.txn = zxids.text(undo.last_change(source, path_of(options.subtree)))
        if options.txn is not None:
            reverted = undo.of_txn(source, time_parsing.require_zxid(options.txn))
        else:
            reverted = undo.since(source, path_of(options.subtree), source.resolve_since(options.since))
        source.check_views()
        source.report.accepted.add(Kind.REDUNDANT)
        source.report.require()
    return reverted


async def _run_on_server(options: argparse.Namespace, reverted: undo.Undo | None) -> tuple[undo.Undo, list[str]]:
    """Make or update the plan on the live server, and execute it if --apply is given. Return it with any warnings."""
    if reverted is None and (chroot := connect_string.parse(options.server).chroot):
        raise ConfigError(f"history has the server's own paths; name the servers without {chroot}")
    async with client_of(options.server, options) as client:
        if options.txn is options.since is None:
            options.txn = zxids.text(await remote_history.last_change(client, path_of(options.subtree)))
        if reverted is None and options.txn is not None:
            reverted = await remote_history.of_txn(client, time_parsing.require_zxid(options.txn))
        elif reverted is None:
            reverted = await remote_history.since(client, path_of(options.subtree), options.since)
        reverted = reverted._replace(plan=await live_plans.for_undo(client, reverted.plan))
        if not options.apply:
            return reverted, []
        progress = progress_to_stderr("zkstore undo")
        return reverted, await executor.execute(client, reverted.plan, progress, advance_max=options.advance_max)


def _print(options: argparse.Namespace, back_to: str, plan: Plan, warnings: list[str]) -> None:
    for warning in warnings:
        terminal.print_error(f"zkstore undo: warning: {warning}")
    steps = plan.steps
    if options.json:
        value = {"back_to": back_to, "steps": list(map(step_value, steps)), "ephemerals_left_out": plan.ephemerals}
        terminal.print_json({**value, "is_applied": options.apply, "warnings": warnings}, indent=2, is_ascii=True)
        return
    if options.txn and options.subtree:
        terminal.print_text(f"the last change at or below {path_text(path_of(options.subtree))} is --txn {options.txn}")
    for step in steps:
        terminal.print_text(step_text(step))
    flags = "--apply" if options.server else "--to HOST:PORT --apply"
    done = "done" if options.apply else f"nothing was done; {flags} does it" if steps else "nothing to do"
    print(f"back to {back_to}: {counted(len(steps), 'write')}: {done}")
    note_ephemerals(plan.ephemerals)
    if options.txn and options.subtree and not steps:
        print('to undo an earlier change, name the znode itself, or add a time, such as --since "10m ago"')


def _parser() -> Parser:
    parser = Parser(
        "undo", "Revert a znode's last change, a txn, or all changes to a subtree since a zxid or time.", epilog=_EPILOG
    )
    parser.add_argument(
        "source",
        type=Path,
        nargs="?",
        metavar="PATH|SOURCE",
        help="a znode; or a data directory, or a backup with its history",
    )
    parser.after_parsing.append(_take_znode)
    parser.add_argument("--txn", metavar="ZXID", help="revert the txn with this zxid")
    parser.add_argument(
        "--subtree", metavar="PATH", help="revert the changes at and below PATH: the last one, or all with --since"
    )
    parser.add_argument("--since", metavar="ZXID|TIME", help="the zxid or time to revert the subtree to")
    parser.add_flag("--apply", text="make the writes; the default is a preview")
    add_advance_max(parser)
    server_options.add_arguments(
        parser, aliases=["--to"], is_online=lambda options: options.apply or options.profile or not options.source
    )
    parser.add_log_directory()
    parser.add_json()
    return parser
