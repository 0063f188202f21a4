"""`zkstore diff`: compares two trees, from data directories, backups or snapshots at any zxid, or from live servers."""

import argparse
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple

import trio

from zkstore.cli.common import server_options
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.progress import progress_to_stderr
from zkstore.cli.common.screen import Screen, bar, path_text, size_text
from zkstore.cli.common.verdict import Result, conclude
from zkstore.cli.diff import members
from zkstore.cli.diff.znodes import SIGNS, change_of, print_difference, without_push_notes
from zkstore.cli.inspect.arguments import path_of
from zkstore.cli.inspect.csv_screen import CSV_HELP, CsvScreen
from zkstore.client import connect_string
from zkstore.common.progress import CountReport
from zkstore.errors import ConfigError, DirectoryUnusableError, StorageError
from zkstore.model import zxid as zxids
from zkstore.model.paths import ROOT, is_reserved
from zkstore.offline import any_source
from zkstore.offline.inspection import diff
from zkstore.offline.inspection.folding import FoldedTotals
from zkstore.offline.inspection.placeholders import ForgottenZnodes
from zkstore.offline.inspection.report import Report
from zkstore.offline.inspection.uncommitted import warn_of_uncommitted
from zkstore.restoring import logins, subtrees
from zkstore.storage.lmdb_file.page_file import Rows

_EPILOG: Final = """\
A and B are data directories (their servers may be running), folders below snapshots/, backups, or servers as HOST:PORT.
Apache ZooKeeper's data directories and snapshots work too, and so do tar and zip archives.
Add @ZXID or @TIME to a directory or a backup to choose an earlier state. Or name only A, with --from and --to.

The output marks each path: + is only in B, - is only in A, and ~ differs. The command compares data, ACLs and kinds.
It compares Stats and /zookeeper only if an option asks for them, and ephemerals also if both trees have the same zxid.
Of a pushed folder's listing, it compares the names; the rest counts with the Stats.

With --members, or with more than two directories, the command compares the members of an ensemble, which may have
stopped at different zxids. It says which is newest, whether they agree at their last common zxid, and where they first
differ. That covers ephemerals, sessions and Stats.

Exit code 0: equal; 1: different; 2: wrong usage, or something could not be read. Forgotten data cannot be compared,
so trees that have any are never called equal.

examples:
  zkstore diff data --from "2h ago"
  zkstore diff snapshot.1a00 snapshot.2f00 --growth
  zkstore diff data@0x100000007 backup.zkb --path /app --data
  zkstore diff backup.zkb 127.0.0.1:2181
  zkstore diff --members zk1 zk2 zk3
"""

_SERVER: Final = re.compile(r"(\[[0-9a-fA-F:.]+\]|[^/@\s:]+):\d+(,.+)?")  # such as zk1:2181,zk2:2181 or [::1]:2181
_SLICE_ZNODES: Final = 1000
_BAR_WIDTH: Final = 20


class _Place(NamedTuple):
    """A path or a server's address, and the zxid or time that the user has chosen there, if any."""

    name: str
    moment: str | None


class _Side(NamedTuple):
    """One of the two trees to compare.

    Attributes:
        slices: its znodes as (path, record), sorted by path, in batches.
        has_kinds: containers and TTL znodes can be distinguished from other znodes.
        has_digests: the password digests in its ACLs are not redacted.
        has_path: the requested znode exists in it.
    """

    name: str
    slices: Iterable[Rows]
    has_kinds: bool = True
    has_digests: bool = True
    has_path: bool = True
    znodes: int | None = None
    zxid: int | None = None
    is_directory: bool = False


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    if options.members or options.more:
        return _compare_members(parser, options)
    first, second = _places(parser, options)
    screen = CsvScreen() if options.csv else Screen(is_json=options.json)

    def compare(report: Report) -> Result:
        with ExitStack() as stack:
            stack.callback(screen.finish)
            path = path_of(options.path)
            log_directories = iter(options.log_directory)
            first_log = next(log_directories, None)
            second_log = next(log_directories, None)
            # With only one directory to read, a single --log-directory belongs to it.
            if first.name == second.name or _is_server(options.a):
                second_log = second_log or first_log
            try:
                before = _open(first, first_log, path, options, stack, report)
            except DirectoryUnusableError as error:
                raise _with_push_advice(error, first, second, options.path) from None
            after = _open(second, second_log, path, options, stack, report)
            if not (before.has_path or after.has_path):
                raise StorageError(f"there is no {path_text(path)} in {before.name}, and none in {after.name}")
            if options.growth:
                return _print_growth(before, after, path, options, screen)
            return _print(before, after, path, options, screen, report)

    return conclude("diff", compare, failure_code=2)


def _with_push_advice(error: StorageError, first: _Place, second: _Place, path: str) -> StorageError:
    """Name the command that compares a folder of files with znodes, if the user seems to want that."""
    is_znode = second.name.startswith("/") and not Path(second.name).exists()
    if not Path(first.name).is_dir() or not (is_znode or _is_server(second.name)):
        return error
    target = quote(second.name) if is_znode else f"{quote(path)} --server {quote(second.name)}"
    command = f"zkstore push {quote(first.name)} {target}"
    way = f"To compare a folder of files with znodes, run `{command}`, which writes nothing"
    return type(error)(error.message, where=error.where, advice=". ".join(filter(None, [error.advice, way])))


def _places(parser: Parser, options: argparse.Namespace) -> tuple[_Place, _Place]:
    """Return where the two trees are. Exit with a usage error if the options contradict each other."""
    is_span = options.since is not None or options.until is not None
    if options.is_server_named and (is_span or options.b is not None):
        parser.error("--server takes the place of B, so name only A beside it")
    if options.b is None and not is_span and options.server is not None:
        try:
            options.b = str(connect_string.parse(options.server))
        except ConfigError as error:
            parser.error(str(error))

    # The user must give either B or a span (--from, and optionally --to), but not both.
    if is_span == (options.b is not None) or (is_span and options.since is None):
        parser.error("name two trees, A and B, or one directory with --from ZXID|TIME (and --to ZXID|TIME)")
    if is_span and _is_server(options.a):
        parser.error("--from and --to need a directory or a backup; a live server is compared only as it is now")
    if options.growth and (options.data or options.stat):
        parser.error("--growth compares only sizes, so leave out --data and --stat")
    if len(options.log_directory) > (1 if is_span else 2):
        parser.error("give --log-directory once for A, and once more if B has one too")

    if is_span:
        return _Place(options.a, options.since), _Place(options.a, options.until)
    return _split(options.a), _split(options.b)


def _compare_members(parser: Parser, options: argparse.Namespace) -> int:
    places = [options.a]
    if options.b:
        places.append(options.b)
    places += options.more
    if len(places) < 2 or any(map(_is_server, places)):
        parser.error("name the data directories of two or more members; `zkstore status` compares running servers")
    if options.since or options.until or options.growth or options.csv or options.is_server_named:
        parser.error("members are compared without --from, --to, --growth, --csv and --server")
    if len(options.log_directory) not in (0, len(places)):
        parser.error("give --log-directory once for each member, in their order")
    return conclude("diff", partial(members.compare, places, options), failure_code=2)


def _is_online(options: argparse.Namespace) -> bool:
    return options.since is None and (options.b is None or _is_server(options.a) or _is_server(options.b))


def _is_server(place: str) -> bool:
    return _SERVER.fullmatch(place) is not None and not Path(place).exists()


def _open(
    place: _Place,
    log_directory: Path | None,
    path: bytes,
    options: argparse.Namespace,
    stack: ExitStack,
    report: Report,
) -> _Side:
    """Open one side of the comparison. Raises StorageError, or any of the client's errors."""
    name, moment = place
    if _is_server(name):
        if moment is not None:
            raise StorageError(
                "a live server is compared as it is now",
                where=name,
                advice=f"For an earlier state, compare a backup: `zkstore backup --at {quote(moment)} {name} FILE`",
            )
        rows, has_digests = trio.run(_read_live, name, path, options)
        # The report is empty: the sync rules out stale data, and an unreadable znode would have raised an error.
        report.include(Report(name))
        slices = (rows[first : first + _SLICE_ZNODES] for first in range(0, len(rows), _SLICE_ZNODES))
        return _Side(name, slices, has_kinds=False, has_digests=has_digests, has_path=bool(rows), znodes=len(rows))

    source, _ = stack.enter_context(any_source.open_any(Path(name), log_directory, progress_to_stderr("zkstore diff")))
    report.include(source.report)
    # Only --from may name a time before the first txn, which `resolve_since` turns into zxid 0.
    resolve = source.resolve if moment != options.since else source.resolve_since
    view = source.view(None if moment is None else resolve(moment))
    warn_of_uncommitted(source.info, view.zxid, f"{name}@")
    if path != ROOT:
        view.check()
    znodes = view.znodes_expected if path == ROOT else None
    return _Side(
        f"{name}@{zxids.text(view.zxid)}",
        view.slices(path),
        has_path=view.get(path) is not None,
        znodes=znodes,
        zxid=view.zxid,
        is_directory=moment is None and source.info.kind.endswith("data directory"),
    )


def _split(place: str) -> _Place:
    """Split NAME@ZXID or NAME@TIME. An existing path that contains an @ is not split."""
    name, at, moment = place.rpartition("@")
    if not at or Path(place).exists():
        return _Place(place, None)
    return _Place(name, moment)


async def _read_live(servers: str, path: bytes, options: argparse.Namespace) -> tuple[list[tuple[bytes, bytes]], bool]:
    """Return a live subtree as sorted (path, record) pairs, and whether the digests in its ACLs are visible."""
    async with client_of(servers, options) as client:
        await client.sync()
        znodes = subtrees.read(client, path.decode(), with_zookeepers=options.all or is_reserved(path))
        rows = sorted([(each.encode(), record) async for each, record in znodes])
        return rows, (await logins.rights_of(client)).is_super


def _print(
    before: _Side, after: _Side, path: bytes, options: argparse.Namespace, screen: Screen, report: Report
) -> Result:
    """Print all differences."""
    counts = dict.fromkeys(SIGNS, 0)
    progress = progress_to_stderr("zkstore diff")
    is_path_reserved = is_reserved(path)
    is_same_zxid = before.zxid is not None and before.zxid == after.zxid
    has_ephemerals = options.ephemerals or options.stat or is_same_zxid
    has_kinds = before.has_kinds and after.has_kinds
    has_digests = before.has_digests and after.has_digests
    skipped: list[bytes] = []  # the ephemerals that differ, but are left out of the comparison
    forgotten = ForgottenZnodes(has_ephemerals=has_ephemerals)
    found = diff.differences(
        _noted(_counted(before, progress), forgotten),
        _noted(after.slices, forgotten),
        has_stats=options.stat,
        has_ephemerals=has_ephemerals,
        has_kinds=has_kinds,
        has_digests=has_digests,
        on_skipped=skipped.append,
    )
    for each in found if options.stat else filter(None, map(without_push_notes, found)):
        if not is_path_reserved and not options.all and is_reserved(each.path):
            continue
        counts[change_of(each)] += 1
        print_difference(each, screen, has_details=options.data)

    summary = ", ".join(f"{count:,} {word}" for word, count in counts.items() if count)
    # `zkstore forget` replaces data with placeholders. Two equal placeholders may stand for different data, so trees
    # that contain any are never called equal.
    forgotten.add_to(report, is_failure=not summary)
    names = f"{before.name} and {after.name}"
    if path != ROOT:
        names += f" below {path_text(path)}"

    verb = "differs" if len(skipped) == 1 else "differ"
    differing = f"{len(skipped):,} of them {verb}; " if skipped else ""
    compared = {
        f"ephemerals ({differing}--ephemerals)": has_ephemerals,
        "Stats (--stat)": options.stat,
        "/zookeeper (--all)": options.all or path != ROOT,
        "sessions (--members)" if before.is_directory and after.is_directory else "sessions": False,
        "kinds (container, TTL)": has_kinds,
        "the digests in ACLs": has_digests,
    }
    omitted = f"; not compared: {', '.join(what for what, is_compared in compared.items() if not is_compared)}"

    if not summary:
        return Result(claim=f"{names}: equal{omitted}", done=f"{names}: no difference was seen")
    done = f"{names}: {summary}"
    if screen.is_json:
        return Result(code=1, done=done)
    return Result(claim=done + omitted if skipped else done, code=1, done=done)


def _print_growth(before: _Side, after: _Side, path: bytes, options: argparse.Namespace, screen: Screen) -> Result:
    """Print by how much each pattern of paths, such as /jobs/job-*, grew or shrank."""
    folded = FoldedTotals(path)
    progress = progress_to_stderr("zkstore diff")
    has_reserved = options.all or is_reserved(path)
    for sign, side in ((-1, before), (1, after)):
        slices = (
            [(each, record) for each, record in rows if has_reserved or not is_reserved(each)]
            for rows in _counted(side, progress)
        )
        folded.add_znodes(slices, sign=sign)

    grown = [each for each in folded.totals() if each.znodes or each.size_bytes]
    most = max([1, *(abs(each.size_bytes) for each in grown)])
    lines = [("BYTES", "ZNODES", "", "PATH")]
    for pattern, znodes, size_bytes in sorted(grown, key=lambda each: -each.size_bytes):
        if screen.is_json:
            screen.value({"path": path_text(pattern), "znodes": znodes, "bytes": size_bytes})
            continue
        plus_or_minus, colour = SIGNS["removed" if size_bytes < 0 else "added"]
        blocks = screen.colour(bar(abs(size_bytes) / most, _BAR_WIDTH), colour)
        lines.append((plus_or_minus + size_text(abs(size_bytes)), f"{znodes:+,}", blocks, path_text(pattern)))
    if not screen.is_json:
        if not grown:
            return Result("", claim="nothing grew or shrank", done="no growth was seen")
        screen.table(lines, (0, 1))
    return Result(code=int(bool(grown)))


def _noted(slices: Iterable[Rows], forgotten: ForgottenZnodes) -> Iterator[Rows]:
    """Yield the slices unchanged, and note in `forgotten` the znodes whose data was erased."""
    for rows in slices:
        for path, record in rows:
            forgotten.note(path, record)
        yield rows


def _counted(side: _Side, progress: Callable[[str], None]) -> Iterator[Rows]:
    count = 0
    for rows in side.slices:
        count += len(rows)
        progress(CountReport(count, side.znodes, "znodes compared"))
        yield rows


def _parser() -> Parser:
    parser = Parser("diff", "Compare two trees, or the members of an ensemble.", epilog=_EPILOG)
    parser.add_argument(
        "a", metavar="A", help="the first tree: DIR, BACKUP or SNAPSHOT, optionally with @ZXID or @TIME; or HOST:PORT"
    )
    parser.add_argument("b", metavar="B", nargs="?", help="the second tree (default: that of --server)")
    parser.add_argument("more", metavar="C...", nargs="*", default=[], help="more members' data directories")
    parser.add_flag("--members", text="compare data directories at their last common zxid, and say which is newest")
    parser.add_argument(
        "--from",
        dest="since",
        metavar="ZXID|TIME",
        help="without B: compare A as of this zxid or time with A as of --to",
    )
    parser.add_argument(
        "--to", dest="until", metavar="ZXID|TIME", help="the end of the range that --from begins (default: the newest)"
    )
    parser.add_argument(
        "--path", "--subtree", default="/", metavar="ZNODE", help="compare only this znode and its subtree"
    )
    parser.add_argument(
        "--log-directory",
        type=Path,
        metavar="DIR",
        action="append",
        default=[],
        help="the directory of A's txn log, if it is separate (dataLogDir); give it again for B's",
    )
    parser.add_flag("--data", text="show what changed in data and ACLs")
    parser.add_flag("--growth", text="show what grew, ephemerals included, with look-alike names folded")
    parser.add_flag("--ephemerals", text="compare ephemeral znodes, too")
    parser.add_flag("--stat", text="compare Stats, too (zxids, times, versions), and ephemerals")
    parser.add_flag("--all", text="compare /zookeeper, too")
    server_options.add_arguments(parser, is_online=_is_online)
    output = parser.add_mutually_exclusive_group()
    output.add_argument("--csv", action="store_true", help=CSV_HELP)
    output.add_argument("--json", action="store_true", help="print JSON, one object on each line")
    return parser
