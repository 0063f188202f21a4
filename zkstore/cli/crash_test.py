"""`zkstore crash-test`: checks that a server on the operator's disk keeps its acknowledged writes through crashes.

The `Ledger` records which writes were acknowledged, and collects the test's findings.
"""

import argparse
import json
import math
import shutil
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import outcome
import trio

from zkstore.cli.common import credentials, server_options, terminal, tls_flags
from zkstore.cli.common.connecting import warn_if_nothing_listens
from zkstore.cli.common.parsing import Parser, duration
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.client import connect
from zkstore.errors import NoAuthError, NoNodeError, ZkStoreError
from zkstore.testing.crash_test import disk, ensemble, local, members, remote
from zkstore.testing.crash_test.ledger import CatchUp, Findings, Ledger, Victim

_NAME: Final = "zkstore crash-test"
_LOCAL_S: Final = 30.0
_EPILOG: Final = """\
With DIR, the command starts a server in a new folder there, kills it under load and at failpoints, and checks the
acknowledged writes after each recovery. The command removes the folder unless the test fails, and touches nothing else
in DIR.

With DIR and --ensemble 3, it starts three servers. It kills the leader, a follower and all three, each at least once
however short --duration is. It checks every member, and reports how long writes paused and how members caught up.

With --server or --profile, the command kills nothing. It writes at full speed below a new znode, and remembers on this
machine what was acknowledged. Cut the power of a server that you can spare, and start it again; end the test with
Ctrl-C. DIR is then optional, and receives the list of acknowledged writes if the test fails. ZKSTORE_SERVER alone never
selects this mode. The test's 2,000 znodes are open to all clients. They use up any quota or rate limit that covers
them, at the cost of the programs that share it.

Exit code 0: nothing is lost; 1: a write is lost, or the server has not recovered; 2: the test could not begin;
3: the disk has become full or unusable during the test.

examples:
  zkstore crash-test /mnt/ssd --duration 5m
  zkstore crash-test /mnt/ssd --ensemble 3
  zkstore crash-test --server spare:2181
"""
_KILL_CAVEAT: Final = (
    "A kill cannot prove that the disk keeps synced data in a power cut, because the page cache and the disk's cache\n"
    "survive it. To test that, run `zkstore crash-test --server` on another machine, against a spare server."
)
_MEMORY_CAVEAT: Final = (
    "This directory is in memory (tmpfs), where a sync does nothing and a restart of the machine loses everything.\n"
    "So this run says nothing about a disk."
)
_OUTAGE_CAVEAT: Final = (
    "An outage tests the disk only if it was a power cut, and in an ensemble only if it hit all servers."
)
_NO_OUTAGE_CAVEAT: Final = "This client saw no outage and no election, so this run proves nothing about recovery."
_ELECTION_CAVEAT: Final = (
    "The writes survived a change of leader, during which this client stayed connected.\n" + _OUTAGE_CAVEAT
)


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    if options.ensemble is not None:
        _check_ensemble_options(parser, options)
    if options.server is None and (options.directory is None or options.profile):
        parser.error("name a directory on the disk to test, or a running server with --server")
    if options.directory is not None and not options.directory.is_dir():
        parser.error(f"{options.directory} is not a directory; name one that exists on the disk to test")
    if options.duration is not None and options.duration <= 0:
        parser.error("--duration has to be longer than 0s")
    try:
        return trio.run(_test, options)
    except NoAuthError as error:
        _tell(f"{credentials.explain(error)}, or test below a znode of yours: --server HOST:PORT/ZNODE")
    except NoNodeError:
        _tell(f"the znode at the end of {options.server} does not exist; name one that does")
    except ZkStoreError as error:
        _tell(credentials.explain(error))
    except OSError as error:
        if terminal.is_unwritable(error):
            raise
        _tell(f"cannot test in {options.directory}: {error.strerror}")
    return 2


def _check_ensemble_options(parser: Parser, options: argparse.Namespace) -> None:
    if options.ensemble != members.COUNT:
        parser.error(f"--ensemble can only be {members.COUNT}; leave it out to test one server")
    if options.server is not None or options.profile is not None:
        parser.error("--ensemble starts servers of its own; leave it out to test those of --server or --profile")
    if options.auth.is_from_flag or tls_flags.are_given(options):
        parser.error("--ensemble starts servers of its own, which need no login and no TLS; leave out those options")
    if options.directory is None:
        parser.error(f"name a directory on the disk to test: {_NAME} . --ensemble {members.COUNT}")


async def _test(options: argparse.Namespace) -> int:
    ledger = Ledger()
    folder = None
    is_interrupted = False
    is_in_memory = options.server is None and disk.is_in_memory(options.directory)
    if is_in_memory:
        _tell(f"warning: {options.directory} is on tmpfs, in memory; name a directory on the disk to test")
    # A signal that the caller ignores, as nohup does, must not end the test.
    stop_signals = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) is not signal.SIG_IGN]

    with trio.open_signal_receiver(signal.SIGINT, *stop_signals) as signals:
        try:
            if options.directory is not None:
                folder = Path(tempfile.mkdtemp(prefix="zkstore-crash-test-", dir=options.directory.absolute()))
            if options.server is not None:
                await _test_remote(options, ledger, signals)
            elif folder is not None:
                run = ensemble.run if options.ensemble else local.run
                work = partial(run, ledger, folder, options.duration or _LOCAL_S, progress_to_stderr(_NAME))
                is_interrupted = await _until_signal(signals, work)
        finally:
            if folder is not None and not ledger.findings.problems:
                folder = await _remove(folder, is_unfit=bool(ledger.findings.disk_problem))

    terminal.clear_status()
    findings = ledger.findings
    if findings.disk_problem and not findings.acknowledged:
        _tell(f"cannot test in {options.directory}: {findings.disk_problem}")
        return 2
    report = _report(ledger, folder, is_local=options.server is None)
    if options.ensemble:
        report["ensemble"] = _ensemble_report(findings)
    if is_in_memory:
        report["caveat"] = _MEMORY_CAVEAT
    if findings.disk_problem:
        report["caveat"] = f"The test stopped early in {options.directory}, because {findings.disk_problem}."
    print(json.dumps(report, indent=2) if options.json else _as_text(report))
    if folder is not None and findings.problems:
        with suppress(OSError):  # A full disk may be why the test has failed.
            (folder / "ledger.json").write_text(json.dumps(ledger.durable, indent=2) + "\n")
    return _exit_code(findings, is_interrupted=is_interrupted)


def _exit_code(findings: Findings, *, is_interrupted: bool) -> int:
    if findings.problems:
        return 1
    if findings.disk_problem:
        return 3
    return 128 + signal.SIGINT if is_interrupted else 0


async def _remove(folder: Path, *, is_unfit: bool) -> Path | None:
    """Remove the folder and return None. If `is_unfit` is set and the removal fails or hangs, return the folder.

    `is_unfit` means that the disk has become full or unusable during the test.
    """
    if not is_unfit:
        shutil.rmtree(folder)
        return None
    try:
        await disk.unless_it_hangs(partial(shutil.rmtree, folder), "a removal")
    except OSError:
        return folder
    return None


async def _test_remote(options: argparse.Namespace, ledger: Ledger, signals: AsyncIterator[int]) -> None:
    warn_if_nothing_listens(options.server)
    client = partial(connect, options.server, auth=options.auth, dial=tls_flags.dialler(options), renew_session=False)
    await _until_signal(signals, partial(remote.run, ledger, client, options.duration or math.inf, _tell))
    if not ledger.has_path:
        # The test was stopped before it had created its znode, so there is nothing to check, remove or report.
        raise KeyboardInterrupt
    await _until_signal(signals, partial(remote.finish, ledger, client))


async def _until_signal(signals: AsyncIterator[int], work: Callable[[], Awaitable[None]]) -> bool:
    """Run `work`, and return whether a signal has cancelled it."""

    async def cancel_on_signal() -> None:
        await anext(signals)
        scope.cancel()

    async def run() -> None:
        with scope:
            await work()

    scope = trio.CancelScope()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_on_signal)
        result = await outcome.acapture(run)  # The nursery would wrap an error in a group.
        nursery.cancel_scope.cancel()
    result.unwrap()
    return scope.cancel_called


def _tell(text: str) -> None:
    print(f"{_NAME}: {text}", file=sys.stderr, flush=True)


def _report(ledger: Ledger, folder: Path | None, *, is_local: bool) -> dict[str, Any]:
    findings = ledger.findings
    return {
        "crashes": dict(findings.crashes),
        "acknowledged": findings.acknowledged,
        "unchecked": findings.unchecked,
        "lost": findings.lost,
        "recovery_ms": findings.recoveries.in_ms(),
        "write_ms": findings.writes.in_ms(),
        "sync_ms": findings.syncs.in_ms(),
        "problems": findings.problems,
        "disk_problem": findings.disk_problem or None,
        "kept_folder": None if folder is None else str(folder),
        "kept_znode": ledger.path if ledger.has_path else None,
        "caveat": _KILL_CAVEAT if is_local else _remote_caveat(findings),
    }


def _ensemble_report(findings: Findings) -> dict[str, Any]:
    return {
        "servers": members.COUNT,
        "kills": {victim: findings.kills[victim] for victim in Victim},
        "pause_ms": {victim: findings.pauses[victim].in_ms() for victim in Victim},
        "catch_ups": {way: findings.catch_ups[way].count for way in CatchUp},
        "catch_up_ms": {way: findings.catch_ups[way].in_ms() for way in CatchUp},
    }


def _remote_caveat(findings: Findings) -> str:
    if findings.crashes:
        return _OUTAGE_CAVEAT
    return _ELECTION_CAVEAT if len(findings.epochs) > 1 else _NO_OUTAGE_CAVEAT


def _as_text(report: dict[str, Any]) -> str:
    crashes = dict(report["crashes"])
    kills, outages = crashes.pop(local.KILL, 0), crashes.pop("outage", 0)
    unchecked = f", {report['unchecked']:,} not checked" if report["unchecked"] else ""
    rows = {
        "crashes": f"{kills:,} by kill -9, {sum(crashes.values()):,} at failpoints" if kills else "",
        "outages": outages,
        "writes": f"{report['acknowledged']:,} acknowledged, {report['lost']:,} lost{unchecked}",
        **{f"{what} time": _times_text(report[f"{what}_ms"]) for what in ("recovery", "write", "sync")},
        **(_ensemble_rows(report["ensemble"]) if "ensemble" in report else {}),
        "kept folder": report["kept_folder"],
        "kept znode": report["kept_znode"],
    }
    verdict = [f"FAILED: {problem}" for problem in report["problems"]] or [report["caveat"]]
    if report["kept_znode"] and not report["problems"]:
        verdict.append(f"{report['kept_znode']} could not be deleted, so delete it yourself.")
    return "\n".join([*(f"{name:<15}{value}" for name, value in rows.items() if value), "", *verdict])


def _ensemble_rows(report: dict[str, Any]) -> dict[str, str]:
    rows = {}
    for victim, count in report["kills"].items():
        rows[f"{victim} down"] = terminal.counted(count, "time")
        if pause_ms := report["pause_ms"][victim]:
            rows[f"{victim} down"] += f"; writes paused for {_times_text(pause_ms)}"
    for way, count in report["catch_ups"].items():
        rows[f"by {way}"] = terminal.counted(count, "catch-up")
        if count:
            rows[f"by {way}"] += f"; {_times_text(report['catch_up_ms'][way])}"
    return rows


def _times_text(times_ms: dict[str, float]) -> str:
    return ", ".join(f"{name} {ms:,g} ms" for name, ms in times_ms.items())


def _parser() -> Parser:
    parser = Parser(
        "crash-test", "Check that a server on your disk loses no acknowledged write in a crash.", epilog=_EPILOG
    )
    parser.add_argument("directory", nargs="?", type=Path, metavar="DIR", help="a directory on the disk to test")
    parser.add_argument(
        "--duration",
        type=partial(duration, unit="s"),
        help=f"how long to test, like 5m (default: {_LOCAL_S:g}s; with --server, until Ctrl-C)",
    )
    parser.add_argument(
        "--ensemble", type=int, metavar=str(members.COUNT), help="test an ensemble of three servers in DIR, not one"
    )
    parser.add_json()
    server_options.add_arguments(parser, has_chroot=True, is_online=lambda options: options.profile)
    return parser
