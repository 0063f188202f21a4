"""The option --deleted of `restore` and `undo`, and the warnings that suggest it."""

import argparse
import sys
from collections.abc import Callable, Sequence
from typing import Final

from zkstore import time_parsing
from zkstore.history import deletions, floods
from zkstore.history.deleted_records import DeletedRecords
from zkstore.history.deletions import Deletion, Selection
from zkstore.model import zxid as zxids
from zkstore.model.paths import text_of
from zkstore.offline.inspection.source_info import ZxidRange

LISTING: Final = "`zkstore inspect SOURCE deleted --all`"

NAMED_MAX: Final = 100
"""How many of a deletion's subtrees are named, unless the output goes to a terminal."""
NAMED_ON_TERMINAL_MAX: Final = 10


def add_deleted(parser: argparse.ArgumentParser) -> None:
    """Add --deleted, whose value is a `ZxidRange`."""
    parser.add_argument(
        "--deleted",
        type=_zxid_range,
        metavar="FIRST..LAST",
        help="put back what the session of the txn FIRST deleted in the subtree, up to the txn LAST;"
        " `zkstore inspect SOURCE deleted` prints these zxids",
    )


def _zxid_range(text: str) -> ZxidRange:
    first, dots, last = text.partition("..")
    first_zxid = time_parsing.zxid_of(first)
    last_zxid = time_parsing.zxid_of(last if dots else first)
    if first_zxid is None or last_zxid is None or not 0 < first_zxid <= last_zxid:
        raise argparse.ArgumentTypeError(f"{text!r} is not a range of zxids, such as 0x2a..0x5f")
    return ZxidRange(first_zxid, last_zxid)


def range_text(selection: Selection) -> str:
    """Return the value of --deleted."""
    return f"{zxids.text(selection.first_zxid)}..{zxids.text(selection.last_zxid)}"


def selection_words(selection: Selection) -> list[str]:
    """Return the arguments of `restore` and `undo` that select a deletion."""
    return ["--deleted", range_text(selection), "--subtree", text_of(selection.path)]


def subtrees_of(deleted: DeletedRecords | None) -> list[str]:
    """Return a sentence that names the subtrees of a deletion, unless only ephemerals were deleted."""
    subtrees = {} if deleted is None else deletions.subtrees_of(deleted.znodes)
    if not subtrees:
        return []
    named = deletions.subtrees_text(subtrees, NAMED_ON_TERMINAL_MAX if sys.stderr.isatty() else NAMED_MAX)
    if len(subtrees) > 1:
        named = f"{len(subtrees):,} subtrees, of which --subtree can choose one: {named}"
    return [f"this deletion holds {named}"]


def warnings_of(missing: Sequence[Deletion], zxid: int, verb: str, command: Callable[[list[str]], str]) -> list[str]:
    """Return warnings that the tree at `zxid` already lacks znodes, because of the deletions in `missing`.

    Each warning suggests a command that recovers those znodes. `verb` names that action, such as "bring back".
    `command` turns the result of `selection_words` into the whole command line.
    """

    def advice(deletion: Deletion) -> str:
        what = "all of it" if deletion.last.zxid > zxid else "that too"
        return f"To {verb} {what}: {command(selection_words(deletion.selection))}"

    return floods.warnings_of(missing, zxid, advice, LISTING)
