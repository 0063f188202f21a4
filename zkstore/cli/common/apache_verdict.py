"""What `verify` prints about Apache's files: the obstacles to a start, the cures, and what a repair has saved."""

import argparse
import shlex
from pathlib import Path
from typing import Any, Final

from zkstore.cli.common.screen import path_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result
from zkstore.common.progress import Progress
from zkstore.model.paths import text_of
from zkstore.offline.apache.repair import ApacheRepair, repair
from zkstore.offline.apache.snapshot_reader import JUTE_MAXBUFFER
from zkstore.offline.apache.source import ApacheSource
from zkstore.offline.apache.startup import NOT_CHECKED, Problem, Startup
from zkstore.offline.inspection.source import Source
from zkstore.offline.inspection.unpacked_names import shown

RESYNC: Final = "stop it, move version-2 out of its dataDir and dataLogDir, keep myid, and start it"
_MEMBER_ADVICE: Final = (
    "This is a member of an ensemble. If a quorum of the others serves, resync it instead, which loses nothing:"
    f" {RESYNC}."
)


def source_words(path: Path, options: argparse.Namespace) -> str:
    """Return the arguments that name a source, for a command that the user can paste."""
    words = [str(path)]
    if options.log_directory:
        words += ["--log-directory", str(options.log_directory)]
    return shlex.join(words)


def startup_text(source: Source, options: argparse.Namespace) -> str:
    """Say whether Apache starts on its directory, with a cure for each finding. Return "" for other sources."""
    if not isinstance(source, ApacheSource) or source.homes is None:  # Only a data directory has `homes`.
        return ""
    if (startup := source.startup) is None:
        return "Apache's start was not checked, because not every file can be read."

    # `verify` prints the findings as a numbered list. Each cure refers to its findings by those numbers.
    numbers = {finding.message: number for number, finding in enumerate(source.report.findings, 1)}
    cures: dict[str, list[int]] = {}
    for problem in sorted(startup.problems, key=lambda each: numbers[shown(each.text)]):
        cures.setdefault(_cure(problem, source, options), []).append(numbers[shown(problem.text)])
    lines = [_verdict(startup)]
    lines += [f"  cure for {', '.join(map(str, sorted(set(some))))}: {cure}." for cure, some in cures.items()]
    lines.append(f"Not checked: {', '.join(NOT_CHECKED)}.")
    if startup.problems and source.info.is_member:
        lines.append(_MEMBER_ADVICE)
    return "\n".join(lines)


def _cure(problem: Problem, source: Source, options: argparse.Namespace) -> str:
    """Return a problem's cure, with the real arguments in place of SOURCE.

    The arguments include the dataLogDir, because a repair without it would leave out the newest writes.
    """
    size = getattr(options, "jute_maxbuffer", None)
    limit = f" --jute-maxbuffer {size}" if size else ""
    return shown(problem.cure_for(source_words(source.info.path, options) + limit))


def startup_fields(source: Source, options: argparse.Namespace) -> dict[str, Any]:
    """Return the JSON field `apache`. The result is empty unless the source is one of Apache's directories."""
    if not isinstance(source, ApacheSource) or (startup := source.startup) is None:
        return {}
    problems = [
        {
            "where": shown(str(problem.file)),
            "kind": problem.kind,
            "releases": problem.releases or "all",
            "message": shown(problem.message),
            "cause": shown(problem.cause),
            "cure": _cure(problem, source, options),
        }
        for problem in startup.problems
    ]
    value = {
        "starts": not startup.refusals,
        "snapshot": None if startup.snapshot is None else startup.snapshot.name,
        "zxid": None if startup.refusals else f"{startup.zxid:#x}",
        "is_member": source.info.is_member,
        "problems": problems,
        "not_checked": NOT_CHECKED,
    }
    return {"apache": value}


def _verdict(startup: Startup) -> str:
    releases = dict.fromkeys(problem.releases for problem in startup.refusals)
    if "" in releases:  # A problem that names no releases stops all of them.
        return "Apache ZooKeeper does not start on these files."
    base = "an empty tree" if startup.snapshot is None else startup.snapshot.name
    reached = f"would load {base}, and reach zxid {startup.zxid:#x}"
    if releases:
        names = "; ".join(releases)
        return (
            f"Apache ZooKeeper {names} does not start on these files. No obstacle is known for others, which {reached}."
        )
    return f"No obstacle to Apache ZooKeeper's start is known. It {reached}."


def apache_repair_result(source: ApacheSource, options: argparse.Namespace, progress: Progress) -> Result:
    """Repair the source into `options.repair_to`."""
    out = options.repair_to
    words = source_words(options.directory, options)
    maxbuffer_bytes = options.jute_maxbuffer or JUTE_MAXBUFFER
    done = repair(source, out, progress, skips_damage=options.skip_damage, maxbuffer_bytes=maxbuffer_bytes)

    counts = f"{counted(done.written.znodes, 'znode')}, {counted(done.written.sessions, 'session')}"
    lines = [f"saved into {out}: {counts}, as of zxid {done.zxid:#x}, from {done.base}"]
    if not done.is_proved:
        lines.append("this tree is not proved, so the server may never have had it; compare it with a backup")
    if done.end_zxid > done.zxid:
        lines.append(f"left out: everything after {done.zxid:#x} up to {done.end_zxid:#x}")
    if done.unapplied_txns:
        lines.append(f"intact, but not applied: {counted(done.unapplied_txns, 'txn')}")
        if done.paths:
            lines.append("they would have changed:")
        lines += [f"  {path_text(path)}" for path in done.paths]
        if done.paths_more:
            lines.append(f"  and {done.paths_more:,} more")
        lines.append(f"to see them: zkstore inspect {words} log --from {done.zxid + 1:#x}")
        lines.append("to apply them anyway, which gives a tree that the server never had, add --skip-damage")
    if done.end_zxid > done.zxid:
        lines.append("restart the clients: Apache refuses one that has seen a later zxid")
    lines += [f"note: {note}" for note in done.notes]
    use = f"make {out} the dataDir, owned by the server's user, and give it an empty dataLogDir or none"
    if source.info.is_member:
        lines.append(_MEMBER_ADVICE)
        lines.append(
            f"If no quorum has intact data, stop all members. On each, {use}; each needs a copy, with its own myid."
        )
    else:
        lines.append(f"to use it, {use}")

    made = f"{out} was made" if source.report.failures else f"{out} has every write that the files show"
    value = _repair_value(done, source) if options.json else None
    return Result("\n".join(lines), value, "nothing was left out", done=made, lists_findings=True)


def _repair_value(done: ApacheRepair, source: ApacheSource) -> dict[str, Any]:
    is_short = done.end_zxid > done.zxid
    return {
        "zxid": f"{done.zxid:#x}",
        "apache_digest": f"{done.written.digest:x}",
        "znodes": done.written.znodes,
        "sessions": done.written.sessions,
        "is_verified": done.is_proved,
        "is_member": source.info.is_member,
        "notes": [{"path": "/", "text": note} for note in done.notes],
        "left_out": {
            "first_zxid": f"{done.zxid + 1:#x}" if is_short else None,
            "last_zxid": f"{done.end_zxid:#x}" if is_short else None,
            "txns": done.unapplied_txns,
            "paths": list(map(text_of, done.paths)),
            "paths_more": done.paths_more,
        },
    }
