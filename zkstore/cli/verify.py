"""`zkstore verify`: checks a backup or a stopped server's data directory for damage, and can repair it into a copy."""

import argparse
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from zkstore.cli.common import terminal
from zkstore.cli.common.apache_verdict import apache_repair_result, source_words, startup_fields, startup_text
from zkstore.cli.common.parsing import Parser, byte_count
from zkstore.cli.common.progress import NEW_DIRECTORY_STEPS, VERIFY_STEPS, progress_to_stderr
from zkstore.cli.common.screen import path_text
from zkstore.cli.common.verdict import Result, conclude
from zkstore.cli.inspect.verification import claim_of
from zkstore.errors import DirectoryUnusableError, StorageError
from zkstore.model.paths import text_of
from zkstore.offline import any_source
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.backup.restore import RepairResult, repair
from zkstore.offline.inspection.checking import CheckResult, verify_identified
from zkstore.offline.inspection.report import Report
from zkstore.offline.inspection.source_info import SourceInfo
from zkstore.offline.inspection.source_kind import Identity, SourceKind
from zkstore.storage.directory import locate
from zkstore.storage.segment_chain import MEMBER_ADVICE

_EPILOG = """\
SOURCE is a data directory that no server is using, a folder below its snapshots/, or a backup. It is never changed.
It may also be Apache ZooKeeper's data directory, snapshot or txn log, or a tar or zip archive of any of these.
For Apache's directory, the command names what in the files prevents Apache from starting, and how to repair it.
To compare the members of an ensemble, use `zkstore diff --members`.
Exit code 0: no damage was found; 1: damage was found, or SOURCE is in use or cannot be read.

--repair-to makes a new data directory with the newest tree that is provably correct: an intact checkpoint or snapshot,
plus the intact part of the log. If a damaged checkpoint or snapshot is newer than that tree, its readable znodes are
saved instead. The command lists what it leaves out. Never repair one member of an ensemble: while the others serve,
start it with a data directory that has only its myid. For a running server, use `zkstore scrub`. From Apache's files,
the command makes a dataDir for Apache.
Exit code 0: NEWDIR is proved to have every write; 1: it has only what could be saved, or it was not made.

examples:
  zkstore verify /var/lib/zkstore
  zkstore verify monday.zkb
  zkstore verify /var/lib/zkstore --repair-to /var/lib/zkstore-new
  zkstore verify /var/lib/zookeeper --log-directory /disk2/zookeeper
"""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    if options.skip_damage and options.repair_to is None:
        parser.error("--skip-damage is an option of --repair-to")
    named = any_source.identify(options.directory, options.log_directory)
    if (options.skip_damage or options.jute_maxbuffer) and named.is_own:
        parser.error("--skip-damage and --jute-maxbuffer are for Apache ZooKeeper's files, and these are zkstore's")
    return conclude("verify", partial(_verify if options.repair_to is None else _repair, named, options))


def _verify(named: Identity, options: argparse.Namespace, report: Report) -> Result:
    progress = progress_to_stderr("zkstore verify", VERIFY_STEPS)
    advice = ""
    apache = {}
    words = source_words(options.directory, options)
    if named.is_own:
        try:
            checked = verify_identified(named, progress)
        except StorageError as error:
            if isinstance(error.__cause__, OSError) and os.access(options.directory, os.R_OK | os.X_OK):
                error.add_note(f"`zkstore inspect {words} verify` checks it while its server runs")
            raise
    else:
        with any_source.open_named(named, progress) as (source, _):
            checked = any_source.check(source, progress, options.jute_maxbuffer)
            advice = startup_text(source, options)
            apache = startup_fields(source, options)

    report.include(checked.report)
    walked = _walked_text(checked)
    if checked.findings and named.is_own:
        command = f"zkstore verify {words} --repair-to NEWDIR"
        advice = _damage_advice(named, f"to save the intact data into a new directory: {command}")
    value = {name: getattr(checked, name) for name in ("segments", "txns", "images", "awaiting")} | apache
    value["last_write_ms"] = None if checked.last_write is None else checked.last_write.time_ms
    value["is_end_unproved"] = checked.is_end_unproved
    claim = claim_of(checked, walked)
    if apache:
        claim += "; Apache's settings and machine were not checked"
    return Result(advice, value if options.json else None, claim, done=f"checked {walked}", lists_findings=True)


def _damage_advice(named: Identity, repairing: str) -> str:
    """Return what to do about damage in zkstore's own files. `repairing` says how to repair them."""
    info = None
    with suppress(StorageError), any_source.open_named(named) as (source, _):
        info = source.info
    if _is_copy(named):  # No server runs on it, so none needs a cure.
        another = "use another copy of it, or an older backup or snapshot"
        return another if info is None else f"{another}; or, {repairing}"
    return _server_advice(info, repairing)


def _server_advice(info: SourceInfo | None, for_standalone: str) -> str:
    """Return advice on what to do next. `info` is None if the source cannot be opened.

    Return the text `for_standalone` only if following it cannot split a member from its ensemble. Otherwise, return the
    advice for a member.
    """
    first = ""
    if info is not None and info.kind == "data directory":
        # Epochs show that the log's metadata could be read. Only then does a missing ensemble id prove that the server
        # is standalone.
        if info.epochs is not None and not info.ensemble_id:
            return for_standalone
        if info.log_path is None:
            first = "If the server has a dataLogDir, name it with --log-directory before you change anything.\n"
    otherwise = "For a standalone server, or if no member has the data, see `zkstore manual durability`."
    return f"{first}{MEMBER_ADVICE}.\n{otherwise}"


def _is_copy(identity: Identity) -> bool:
    """Return whether zkstore's own source is a backup or a snapshot, and not what a server starts from."""
    root = identity.root.absolute()
    return identity.kind is not SourceKind.DIRECTORY and root != locate(root.parent).tree


def _repair(named: Identity, options: argparse.Namespace, report: Report) -> Result:
    progress = progress_to_stderr("zkstore verify")
    with any_source.open_named(named, progress) as (source, _):
        if isinstance(source, ApacheSource):
            report.include(source.report)
            return apache_repair_result(source, options, progress)
        if source.info.holder:
            raise DirectoryUnusableError(
                f"in use by {source.info.holder}",
                where=options.directory,
                advice="Keep it running, and let `zkstore scrub` repair its files from memory. A stop may lose data",
            )
        report.include(source.report)
        done = repair(source, options.repair_to, progress_to_stderr("zkstore verify", NEW_DIRECTORY_STEPS))
    if source.info.epochs is None:
        report.warn(
            "this server's epochs, its promises to an ensemble, could not be read: do not start it beside"
            " other servers that have data"
        )
    value = _repaired_value(done) if options.json else None
    made = f"{options.repair_to} was made" if report.failures else f"{options.repair_to} has every write"
    text = _repaired_text(done, source.info, options)
    return Result(text, value, "nothing was left out", done=made, lists_findings=True)


def _repaired_text(done: RepairResult, info: SourceInfo, options: argparse.Namespace) -> str:
    """Describe the new directory (`done.landed`), and the txns that the repair has left out."""
    saved = done.landed
    left = done.left_out
    counts = f"{terminal.counted(saved.znodes, 'znode')}, {terminal.counted(saved.sessions, 'session')}"
    lines = [f"saved into {options.repair_to}: {counts}, as of zxid {saved.zxid:#x}"]
    lines += [f"  {path_text(note.path)}: {note.text}" for note in done.notes]
    if not done.is_verified:
        lines.append("to find wrong znodes, compare it with a backup (zkstore diff)")
    if not left.is_all:  # More may be lost than `left` lists.
        known_zxid = max(saved.zxid, left.last_zxid)
        lines.append(f"left out: whatever came after {known_zxid:#x}; the end of the log cannot be read")
    if left.first_zxid:
        log = f"{terminal.counted(left.segments, 'segment')} with {terminal.counted(left.txns, 'txn')}"
        readable = f"readable, but not applied: {log}"
        lines.append(f"left out: everything after {saved.zxid:#x} up to {left.last_zxid:#x}; {readable}")
        if left.paths:
            lines += ["they would have changed:", *(f"  {path_text(path)}" for path in left.paths)]
        if left.paths_more:
            command = f"zkstore inspect {source_words(options.directory, options)} log --from {saved.zxid + 1:#x}"
            lines.append(f"  and {left.paths_more:,} more; see them with: {command}")
    lines.append(f"the history and any limits on clients are not copied; keep {options.directory} to look at them")
    lines.append(
        _server_advice(info, f"to use it, make {options.repair_to} the server's data directory, without a dataLogDir")
    )
    return "\n".join(lines)


def _repaired_value(done: RepairResult) -> dict[str, Any]:
    saved = done.landed
    left = done.left_out
    return {
        "zxid": f"{saved.zxid:#x}",
        "digest": f"{saved.digest:016x}",
        "znodes": saved.znodes,
        "sessions": saved.sessions,
        "is_verified": done.is_verified,
        "notes": [{"path": text_of(note.path), "text": note.text} for note in done.notes],
        "left_out": {
            **left._asdict(),
            "first_zxid": f"{left.first_zxid:#x}" if left.first_zxid else None,
            "last_zxid": f"{left.last_zxid:#x}" if left.first_zxid else None,
            "paths": list(map(text_of, left.paths)),
        },
    }


def _walked_text(checked: CheckResult) -> str:
    ahead = f" ({checked.awaiting} of them in the journal)" if checked.awaiting else ""
    log = f"{terminal.counted(checked.segments, 'segment')}{ahead} with {terminal.counted(checked.txns, 'txn')}"
    return f"{log}, {terminal.counted(checked.images, 'tree', 'checkpoints and snapshots')}"


def _parser() -> Parser:
    parser = Parser(
        "verify",
        "Check a data directory or a backup: checksums, the chain of the log, and the digests of the tree.",
        epilog=_EPILOG,
    )
    parser.add_argument("directory", type=Path, metavar="SOURCE", help="a data directory, snapshot, backup or archive")
    parser.add_log_directory()
    parser.add_argument(
        "--repair-to", type=Path, metavar="NEWDIR", help="save the intact data into a new, empty directory"
    )
    parser.add_flag(
        "--skip-damage", text="with --repair-to, for Apache's files: also apply the intact txns after damaged ones"
    )
    parser.add_argument(
        "--jute-maxbuffer",
        type=byte_count,
        metavar="SIZE",
        help="the jute.maxbuffer of Apache's server, such as 4194304 or 4M (default: Apache's own, 1048575)",
    )
    parser.add_json()
    return parser
