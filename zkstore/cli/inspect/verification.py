"""`inspect verify`: checks all files without taking the lock, so it works beside a server and on a read-only disk."""

from __future__ import annotations

import argparse
from typing import Final

from zkstore.cli.common.apache_verdict import startup_fields, startup_text
from zkstore.cli.common.screen import Screen
from zkstore.cli.common.terminal import counted
from zkstore.cli.common.verdict import Result
from zkstore.offline.any_source import check
from zkstore.offline.inspection.source import Source

ONLY_FILES: Final = "`zkstore inspect PATH` warns of znodes that are too large for clients"


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    """`verify` has no options of its own."""


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> Result:
    """Check everything, and say how much that was."""
    checked = check(source, screen.meter())
    if screen.is_json:
        fields = checked._asdict()
        del fields["awaiting"], fields["report"], fields["last_write"]
        fields["last_write_ms"] = checked.last_write and checked.last_write.time_ms
        screen.value(
            {**fields, "findings": [finding.message for finding in checked.findings], **startup_fields(source)}
        )
        return Result()
    images = counted(checked.images, "tree", "checkpoints and snapshots")
    walked = (
        f"{counted(checked.segments, 'segment')} with {counted(checked.txns, 'txn')}, {images} with"
        f" {counted(checked.znodes, 'znode')}"
    )
    if checked.files:
        walked += f", {counted(checked.files, 'LMDB file')}"
    claim = f"all is well: {walked}" + (f"; {checked.last_write}" if checked.last_write else "")
    claim += f"; {ONLY_FILES}"
    return Result(startup_text(source), claim=claim, done=f"checked {walked}", lists_findings=True)
