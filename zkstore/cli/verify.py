"""`zkstore verify`: checks a backup or a stopped server's data directory for damage, and can repair it into a copy."""

from __future__ import annotations

import argparse
import json
import os
import sys
from contextlib import suppress
from pathlib import Path
from shlex import quote

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import NEW_DIRECTORY_STEPS, progress_to_stderr
from zkstore.cli.common.screen import path_text
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.model.paths import text_of
from zkstore.storage.backup import any_source
from zkstore.storage.backup.restore import RepairResult, repair
from zkstore.storage.inspection.checking import CheckResult, verify
from zkstore.storage.inspection.source import open_source
from zkstore.storage.segment_chain import MEMBER_ADVICE

_EPILOG = """\
SOURCE is a data directory that no server is using, a folder below its snapshots/, or a backup. It is never changed.
It may also be Apache ZooKeeper's data directory, snapshot or txn log, or a tar or zip archive of any of these.
Exit code 0: all is well; 1: damage was found, or SOURCE is in use or cannot be read.

--repair-to makes a new data directory with the newest tree that is provably correct: an intact checkpoint or snapshot,
plus the intact part of the log. If a damaged one is newer than that, every readable znode of it is saved instead. The
command lists what it leaves out. Never repair one member of an ensemble: while the others serve, start it with a data
directory that has only its myid. For a running server, use `zkstore scrub`.
Exit code 0: NEWDIR was made, with all or part of the data; 1: nothing could be saved.

examples:
  zkstore verify /var/lib/zkstore
  zkstore verify monday.zkb
  zkstore verify /var/lib/zkstore --repair-to /var/lib/zkstore-new
"""

_PATHS_SHOWN = 20


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    try:
        if options.repair_to is not None:
            return _repair(options)
        progress = progress_to_stderr("zkstore verify")
        if is_own := any_source.is_own(options.directory, options.log_directory):
            checked = verify(options.directory, log_directory=options.log_directory, progress=progress)
        else:
            with any_source.open_any(options.directory, options.log_directory, progress) as (source, _):
                checked = any_source.check(source, progress)
                terminal.print_warnings("verify", source.info.warnings)
    except StorageError as error:
        terminal.print_error(f"zkstore verify: {error}")
        is_locked = isinstance(error.__cause__, OSError) and any_source.is_own(options.directory, options.log_directory)
        if is_locked and os.access(options.directory, os.R_OK | os.X_OK):
            terminal.print_error(
                f"`zkstore inspect {quote(str(options.directory))} verify` checks it while its server runs"
            )
        return 1
    terminal.print_text(_as_json(checked) if options.json else _as_text(checked), is_json=options.json)
    if checked.findings and is_own and not options.json:
        log = f" --log-directory {quote(str(options.log_directory))}" if options.log_directory else ""
        command = f"zkstore verify {quote(str(options.directory))}{log} --repair-to NEWDIR"
        terminal.print_text(_advice(options, f"to save the intact data into a new directory: {command}"))
    return 1 if checked.findings else 0


def _advice(options: argparse.Namespace, for_standalone: str) -> str:
    """Return what to do next. What helps a standalone server would split a member from its ensemble."""
    with suppress(StorageError), open_source(options.directory, log_directory=options.log_directory) as source:
        info = source.info
        if info.kind == "data directory" and info.epochs is not None and not info.ensemble_id:
            return for_standalone
        if not options.directory.is_dir() and options.repair_to is None:  # Saving from a backup starts no server.
            return for_standalone
    return f"{MEMBER_ADVICE}.\nFor a standalone server, or if no member has the data, see `zkstore manual durability`."


def _repair(options: argparse.Namespace) -> int:
    with open_source(options.directory, log_directory=options.log_directory) as source:
        if source.info.holder:
            raise DirectoryUnusableError(
                f"in use by {source.info.holder}",
                where=options.directory,
                advice="Stop the server first, or take a copy of what it has with `zkstore backup`",
            )
        done = repair(source, options.repair_to, progress_to_stderr("zkstore verify", NEW_DIRECTORY_STEPS))
        has_epochs = source.info.epochs is not None
    terminal.print_text(_repaired_json(done) if options.json else _repaired_text(done, options), is_json=options.json)
    if not has_epochs:
        print(
            "note: this server's epochs, its promises to an ensemble, could not be read: do not start it beside"
            " other servers that have data",
            file=sys.stderr,
        )
    return 0


def _repaired_text(done: RepairResult, options: argparse.Namespace) -> str:
    landed, left = done.landed, done.left_out
    lines = [f"{number}. {message}" for number, message in enumerate(left.damage, 1)]
    if lines:
        lines.insert(0, "Damage found:")
    counts = f"{terminal.counted(landed.znodes, 'znode')}, {terminal.counted(landed.sessions, 'session')}"
    lines.append(f"saved into {options.repair_to}: {counts}, as of zxid {landed.zxid:#x}")
    lines += [f"  {path_text(note.path)}: {note.text}" for note in done.notes]
    if not done.is_verified:
        lines.append(
            "the saved tree fails its digest, so other znodes may be wrong too; compare it with a backup (zkstore diff)"
        )
    if not left.is_all:
        lines.append(
            f"left out: everything after {landed.zxid:#x}; how much is not known, because the log cannot be read"
            + (f"; there was something up to {left.last_zxid:#x}" if left.first_zxid else "")
        )
    elif not left.first_zxid:
        lines.append("nothing was left out" if done.is_verified else "the log was read to its end")
    else:
        log = f"{terminal.counted(left.segments, 'segment')} with {terminal.counted(left.txns, 'txn')}"
        readable = f"readable, but not applied: {log}"
        lines.append(f"left out: everything after {landed.zxid:#x} up to {left.last_zxid:#x}; {readable}")
        if left.paths:
            shown = " ".join(path_text(path) for path in left.paths[:_PATHS_SHOWN])
            more = len(left.paths) + left.paths_more - _PATHS_SHOWN
            lines.append(f"they would have changed: {shown}{f' and {more:,} more' if more > 0 else ''}")
            lines.append(
                f"see them with: zkstore inspect {quote(str(options.directory))} log --from {landed.zxid + 1:#x}"
            )
    lines.append(
        _advice(options, f"to use it, make {options.repair_to} the server's data directory, without a dataLogDir")
    )
    return "\n".join(lines)


def _repaired_json(done: RepairResult) -> str:
    landed, left = done.landed, done.left_out
    value = {
        "zxid": f"{landed.zxid:#x}",
        "digest": f"{landed.digest:016x}",
        "znodes": landed.znodes,
        "sessions": landed.sessions,
        "is_verified": done.is_verified,
        "notes": [{"path": text_of(note.path), "text": note.text} for note in done.notes],
        "left_out": {
            **left._asdict(),
            "first_zxid": f"{left.first_zxid:#x}" if left.first_zxid else None,
            "last_zxid": f"{left.last_zxid:#x}" if left.first_zxid else None,
            "paths": list(map(text_of, left.paths)),
        },
    }
    return json.dumps(value, indent=2)


def _as_text(checked: CheckResult) -> str:
    ahead = f" ({checked.awaiting} of them in the journal)" if checked.awaiting else ""
    log = f"{terminal.counted(checked.segments, 'segment')}{ahead} with {terminal.counted(checked.txns, 'txn')}"
    walked = f"{log}, {terminal.counted(checked.images, 'tree', 'checkpoints and snapshots')}"
    if not checked.findings:
        return f"all is well: {walked}"
    lines = [f"{number}. {finding.message}" for number, finding in enumerate(checked.findings, 1)]
    return "\n".join([f"Damage found. Checked {walked}", *lines])


def _as_json(checked: CheckResult) -> str:
    value = {
        "segments": checked.segments,
        "txns": checked.txns,
        "images": checked.images,
        "findings": [finding._asdict() for finding in checked.findings],
        "awaiting": checked.awaiting,
    }
    return json.dumps(value, indent=2)


def _parser() -> Parser:
    parser = Parser(
        "verify",
        "Check a data directory or a backup: checksums, the chain of the log, and the digests of the tree.",
        epilog=_EPILOG,
    )
    parser.add_argument(
        "directory", type=Path, metavar="SOURCE", help="a data directory, a snapshot folder or a backup"
    )
    parser.add_log_directory()
    parser.add_argument(
        "--repair-to", type=Path, metavar="NEWDIR", help="save the intact data into a new, empty directory"
    )
    parser.add_json()
    return parser
