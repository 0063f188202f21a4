"""`inspect writes`: shows who wrote most in a range of the log, with a chart."""

import argparse
from typing import Final

from zkstore.cli.common.screen import bar, size_text, time_text
from zkstore.cli.inspect import txn_log
from zkstore.cli.inspect.arguments import path_of
from zkstore.cli.inspect.context import Context
from zkstore.model.escaping import escape_line
from zkstore.model.integers import hex_text
from zkstore.offline.inspection.source import NO_LOG
from zkstore.offline.inspection.write_counts import GROUPS, PERIODS_MS, Key, count_writes

_BAR_WIDTH: Final = 20
_TOP: Final = 20
_PERIODS_FILLED_MAX: Final = 300


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    txn_log.add_arguments(parser, name)
    parser.add_argument(
        "--by",
        choices=GROUPS,
        default="client",
        metavar="WHAT",
        help="what to count by. client (default): its host, or its session if the log has no address; session;"
        " path: with look-alike names folded; znode: the exact path; kind; second, minute or hour",
    )


def run(context: Context) -> int:
    """Print a line for each group of writes, largest first. Groups that are periods of time are sorted by time."""
    source, options, screen = context.source, context.options, context.screen
    by = options.by
    txns, origins = txn_log.selected(source, options, screen)
    totals = count_writes(txns, by, origins, None if options.path is None else path_of(options.path))
    if not totals:
        screen.note("no writes" if source.info.first_time_ms is not None else NO_LOG)
        return 0

    counts = {key: count for key, (count, _) in totals.items()}
    limit = screen.limit(options.limit)
    if by in PERIODS_MS:
        keys: list[Key] = sorted(totals, key=int)
        periods = range(int(keys[0]), int(keys[-1]) + 1, PERIODS_MS[by])
        if len(periods) <= _PERIODS_FILLED_MAX:  # Also show the periods without writes.
            keys = list(periods)
    else:
        keys = sorted(totals, key=lambda key: (-counts[key], str(key)))
        if options.limit is None and not screen.is_json:
            limit = _TOP

    whole = sum(counts.values())
    most = max(counts.values())
    rows = [("WRITES", "DATA", "PART", "", by.upper())]
    for key in keys[:limit]:
        count, size_bytes = totals.get(key, (0, 0))
        text = _key_text(key, by)
        if screen.is_json:
            screen.value({by: text, "writes": count, "bytes": size_bytes})
            continue
        blocks = screen.colour(bar(count / most, _BAR_WIDTH), "green")
        text = "the server itself" if key == 0 and by not in PERIODS_MS else escape_line(text)
        rows.append((f"{count:,}", size_text(size_bytes), f"{count / whole:.1%}", blocks, text))
    if not screen.is_json:
        screen.table(rows, right=(0, 1, 2))
        if limit is not None and len(keys) > limit:
            screen.line(screen.colour(f"and {len(keys) - limit:,} more; --limit 0 shows all", "dim"))
    return 0


def _key_text(key: Key, by: str) -> str:
    """Format a group's key. A number is a period's start in ms, or else a session id, with 0 for the server itself."""
    if isinstance(key, str):
        return key
    return time_text(key).replace(".000", "") if by in PERIODS_MS else hex_text(key)
