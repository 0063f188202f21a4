"""`inspect du` and `inspect top`: show the sizes of subtrees, and rank znodes."""

import argparse
from typing import Final

from zkstore.cli.common.parsing import Parser, non_negative
from zkstore.cli.common.screen import Screen, bar, path_text, size_text
from zkstore.cli.inspect.arguments import PATH_HELP, path_of, read_progress, record_of, view_of
from zkstore.cli.inspect.context import Context
from zkstore.offline.inspection import tree_usage
from zkstore.offline.inspection.folding import FoldedTotals
from zkstore.offline.inspection.tree_usage import Rank

_BAR_WIDTH: Final = 20
_TOP: Final = 20
_TOP_MAX: Final = 1 << 20


def add_arguments(parser: Parser, name: str) -> None:
    parser.add_argument("znode", nargs="?", default="/", metavar="ZNODE", help=PATH_HELP)
    if name == "du":
        parser.add_argument(
            "--depth",
            type=non_negative,
            metavar="N",
            help="how many levels to show (default: 1; all with --fold)",
        )
        parser.add_flag("--fold", text="add up look-alike paths, such as /jobs/job-*; each znode counts once")
        parser.add_flag("--by-path", text="sort by path, not by size")
    else:
        parser.add_argument(
            "--by",
            type=_rank,
            default=Rank.SIZE,
            metavar="WHAT",
            help="what to rank by. size (default): bytes of paths and data in the subtree; children: their"
            " number; data: bytes of the znode's own data; changes: to its data, ACL and children since it"
            " was created",
        )


def _rank(word: str) -> Rank:
    try:
        return Rank(word)
    except ValueError as error:
        known = ", ".join(rank.value for rank in Rank)
        raise argparse.ArgumentTypeError(f"{word!r} is none of {known}") from error


def run(context: Context) -> int:
    """Print a line for each subtree or znode."""
    options, screen = context.options, context.screen
    below = path_of(options.znode)
    view = view_of(context.source, options)
    record_of(view, below)  # Raises if the znode does not exist.
    progress = read_progress(view, screen, below)
    if context.command == "top":
        count = _TOP if options.limit is None else options.limit
        if count == 0 or count > _TOP_MAX:  # --limit 0 asks for all.
            count = _TOP_MAX
        _print_top(tree_usage.top(view, below, options.by, count, progress), options.by, screen)
        return 0

    if options.fold:
        folded = FoldedTotals(below)
        for znodes in view.slices(below):
            folded.add_znodes([znodes], depth=options.depth)
            progress(len(znodes))
        usages = folded.totals()
        whole_bytes = sum(usage.size_bytes for usage in usages)
    else:
        usages = tree_usage.usage(view, below, 1 if options.depth is None else options.depth, progress)
        whole_bytes = next(usage.size_bytes for usage in usages if usage.path == below)
    if not options.by_path:
        usages.sort(key=lambda usage: (-usage.size_bytes, usage.path))

    limit = screen.limit(options.limit)
    rows = []
    for usage in usages[:limit]:
        if screen.is_json:
            screen.value({"path": path_text(usage.path), "znodes": usage.znodes, "bytes": usage.size_bytes})
            continue
        part = usage.size_bytes / whole_bytes if whole_bytes else 0.0
        bytes_text = size_text(usage.size_bytes)
        part_text = f"{part:.1%}"
        blocks = screen.colour(bar(part, _BAR_WIDTH), "green")
        rows.append((bytes_text, f"{usage.znodes:,}", part_text, blocks, path_text(usage.path)))
    if rows:
        heading = ("BYTES", "ZNODES", "PART", " " * _BAR_WIDTH, "PATH")
        screen.table([heading, *rows], right=(0, 1, 2))
    if limit is not None and len(usages) > limit and not screen.is_json:
        screen.line(screen.colour(f"and {len(usages) - limit:,} more; --limit 0 shows all", "dim"))
    return 0


def _print_top(ranked: list[tuple[bytes, int]], rank: Rank, screen: Screen) -> None:
    most = max((number for _, number in ranked), default=0)
    rows = []
    for path, number in ranked:
        if screen.is_json:
            screen.value({"path": path_text(path), str(rank): number})
            continue
        text = size_text(number) if rank in (Rank.SIZE, Rank.DATA) else f"{number:,}"
        rows.append((text, screen.colour(bar(number / most if most else 0, _BAR_WIDTH), "green"), path_text(path)))
    if rows:
        screen.table([(rank.upper(), " " * _BAR_WIDTH, "PATH"), *rows], right=(0,))
