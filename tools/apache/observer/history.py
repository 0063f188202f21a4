"""Compares the txns that an Apache ensemble committed, according to its logs, with the observer's history."""

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.apache.txns import Header, header_of
from zkstore.model.zxid import epoch_of
from zkstore.offline.apache import layout
from zkstore.offline.apache.log_index import LogIndex
from zkstore.testing import environment

_MAJORITY: Final = 2
_ASIDE: Final = "former-"
_UNSIGNED: Final = (1 << 64) - 1


class Txn(NamedTuple):
    """The header fields that identify a txn."""

    zxid: int
    time_ms: int
    session: int
    cxid: int


class CommittedHistory(NamedTuple):
    """An ensemble's history, read from its logs.

    Attributes:
        txns: the txns that a majority has logged, in order. A txn that only one server has was discarded when its
            leader died.
        epoch_changes: pairs of zxids from different epochs that are adjacent in some server's log. Apache 3.8 and 3.9
            can discard txns that a majority has logged, and continue from an earlier one.
    """

    txns: list[Txn]
    epoch_changes: set[tuple[int, int]]


class ObservedHistory(NamedTuple):
    """The history in the observer's data directory.

    Attributes:
        txns: all txns, in order.
        logs: for each log, the zxid after which it starts and the zxid at which it ends.
        troubles: the problems that `inspect` reports.
    """

    txns: list[Txn]
    logs: list[tuple[int, int]]
    troubles: list[str]

    def should_have(self, zxid: int) -> bool:
        """Return whether a log covers this zxid, as opposed to a gap that a snapshot bridged."""
        return any(start < zxid <= end for start, end in self.logs)


def committed(data_dirs: Sequence[Path]) -> CommittedHistory:
    """Read the history of the servers with these data directories."""
    held: Counter[Txn] = Counter()
    epoch_changes: set[tuple[int, int]] = set()
    for directory in data_dirs:
        txns: set[Txn] = set()
        for each in (directory, *directory.glob(f"{_ASIDE}*")):
            index = LogIndex(layout.find(each).logs, lambda _: None)
            index.report.require()
            txns.update(_txn(header_of(body)) for _, body in index.bodies(0, index.last_zxid()))
        held.update(txns)
        epoch_changes.update(_epoch_changes(txns))
    return CommittedHistory(sorted(txn for txn, servers in held.items() if servers >= _MAJORITY), epoch_changes)


def set_aside(data_dir: Path) -> None:
    """Move a stopped server's data aside, so that it starts empty. `committed` still reads the old logs."""
    aside = data_dir / f"{_ASIDE}{len(list(data_dir.glob(f'{_ASIDE}*')))}"
    aside.mkdir()
    (data_dir / layout.VERSION_DIRECTORY).rename(aside / layout.VERSION_DIRECTORY)


def _epoch_changes(txns: Iterable[Txn]) -> Iterator[tuple[int, int]]:
    """Yield the zxids on both sides of each epoch change."""
    for before, after in pairwise(sorted(txn.zxid for txn in txns)):
        if epoch_of(before) != epoch_of(after):
            yield before, after


def _txn(header: Header) -> Txn:
    return Txn(header.zxid, header.time_ms, header.session_id & _UNSIGNED, header.cxid)


def kept(data_dir: Path) -> ObservedHistory:
    """Read the observer's history with `zkstore inspect`, including the parts from before a snapshot."""
    txns: set[Txn] = set()
    logs, troubles = [], []
    for directory in (data_dir, *data_dir.glob("past-*")):
        # Read the summary first, so that txns logged meanwhile are past the end that it reports.
        [summary] = _inspected(directory, "summary")
        logs.append((int(summary["log"]["start"], 16), int(summary["log"]["end"], 16)))
        troubles += summary["troubles"]
        txns |= {
            Txn(int(row["zxid"], 16), row["time_ms"], int(row["session"], 16) & _UNSIGNED, row["cxid"])
            for row in _inspected(directory, "log", "--limit", "0")
        }
    return ObservedHistory(sorted(txns), logs, troubles)


def both(ensemble: Sequence[Path], observer: Path) -> tuple[CommittedHistory, ObservedHistory]:
    """Read the ensemble's history and the observer's.

    The observer's is read first. Sessions expire and containers are deleted even without writers, and the ensemble's
    history must contain everything in the observer's.
    """
    ours = kept(observer)
    return committed(ensemble), ours


def _inspected(data_dir: Path, *arguments: str) -> Iterator[dict[str, Any]]:
    command = [sys.executable, "-m", "zkstore", "inspect", str(data_dir), *arguments, "--json"]
    done = subprocess.run(command, env=environment.for_servers(), stdout=subprocess.PIPE, check=False)
    return map(json.loads, done.stdout.splitlines())


def differences(theirs: CommittedHistory, ours: ObservedHistory) -> Iterator[str]:
    """Describe each txn that differs, except those that a snapshot replaced or that the ensemble discarded."""
    known, held = {txn.zxid: txn for txn in theirs.txns}, {txn.zxid: txn for txn in ours.txns}
    given_up = theirs.epoch_changes.intersection(_epoch_changes(ours.txns))
    for zxid in sorted(known.keys() | held.keys()):
        if zxid not in known:
            yield f"the observer has a txn {zxid:#x} that the ensemble lacks: {held[zxid]}"
        elif zxid not in held:
            if ours.should_have(zxid) and not any(before < zxid < after for before, after in given_up):
                yield f"the observer lacks the txn {zxid:#x}: {known[zxid]}"
        elif known[zxid] != held[zxid]:
            yield f"the txn {zxid:#x} is {held[zxid]} at the observer and {known[zxid]} in the ensemble"
