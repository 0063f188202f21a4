"""`inspect verify`: checks all files without taking the lock, so it works beside a server and on a read-only disk."""

import argparse
from typing import Final

from zkstore.cli.common.apache_verdict import startup_fields, startup_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result
from zkstore.cli.inspect.context import Context
from zkstore.offline.any_source import check
from zkstore.offline.inspection.checking import CheckResult

_UNPROVED_END: Final = "no damage was found, but the log's end is unproved, because log-end does not record it"
_LARGE_ZNODES_HINT: Final = "`zkstore inspect PATH` warns of znodes that are too large for clients"


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    """`verify` has no options of its own."""


def run(context: Context) -> Result:
    """Check everything, and say how much data was checked."""
    source, options, screen = context.source, context.options, context.screen
    checked = check(source, screen.meter())
    if screen.is_json:
        fields = checked._asdict()
        del fields["awaiting"], fields["report"], fields["last_write"]
        fields["last_write_ms"] = None if checked.last_write is None else checked.last_write.time_ms
        fields["findings"] = [finding.message for finding in checked.findings]
        screen.value(fields | startup_fields(source, options))
        return Result()
    images = counted(checked.images, "tree", "checkpoints and snapshots")
    walked = (
        f"{counted(checked.segments, 'segment')} with {counted(checked.txns, 'txn')}, {images} with"
        f" {counted(checked.znodes, 'znode')}"
    )
    if checked.files:
        walked += f", {counted(checked.files, 'LMDB file')}"
    advice = startup_text(source, options)
    return Result(advice, claim=claim_of(checked, walked), done=f"checked {walked}", lists_findings=True)


def claim_of(checked: CheckResult, walked: str) -> str:
    """Return the last line of a check that has found no damage. `walked` says how much was checked.

    The file `log-end` records where the log must end. Without that record, an outdated log would go unnoticed.
    """
    verdict = _UNPROVED_END if checked.is_end_unproved else "all is well"
    last_write = f"; {checked.last_write}" if checked.last_write else ""
    return f"{verdict}: {walked}{last_write}; {_LARGE_ZNODES_HINT}"
