"""`inspect verify`: checks all files without taking the lock, so it works beside a server and on a read-only disk."""

from __future__ import annotations

import argparse

from zkstore.cli.common.screen import Screen
from zkstore.cli.common.terminal import counted
from zkstore.storage.backup.any_source import check
from zkstore.storage.inspection.source import Source


def add_arguments(parser: argparse.ArgumentParser, name: str) -> None:
    """`verify` has no options of its own."""


def run(name: str, source: Source, options: argparse.Namespace, screen: Screen) -> int:
    """Print what was checked and each finding. Return 1 if there are findings."""
    checked = check(source, screen.meter())
    source.damage.clear()  # The findings already include it.
    if screen.is_json:
        fields = checked._asdict()
        del fields["awaiting"]
        screen.value({**fields, "findings": [finding.message for finding in checked.findings]})
        return 1 if checked.findings else 0
    images = counted(checked.images, "tree", "checkpoints and snapshots")
    walked = (
        f"{counted(checked.segments, 'segment')} with {counted(checked.txns, 'txn')}, {images} with"
        f" {counted(checked.znodes, 'znode')}"
    )
    if checked.files:
        walked += f", {counted(checked.files, 'LMDB file')}"
    if not checked.findings:
        screen.line(f"{screen.colour('all is well', 'green')}: {walked}")
        return 0
    screen.line(f"{screen.colour('Damage found', 'red')}. Checked {walked}")
    for number, finding in enumerate(checked.findings, 1):
        screen.line(f"{number}. {finding.message}")
    return 1
