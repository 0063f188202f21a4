"""The txns that an ensemble of Apache's has committed, by its own logs, and those that the observer has kept."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

from zkstore.apache.txns import Header
from zkstore.model.zxid import epoch_of
from zkstore.storage.backup.apache import layout
from zkstore.storage.backup.apache.log_reader import LogReader
from zkstore.testing import environment

_MAJORITY: Final = 2
_ASIDE: Final = "former-"
_UNSIGNED: Final = (1 << 64) - 1


class Txn(NamedTuple):
    """When it happened, and for whom."""

    zxid: int
    time_ms: int
    session: int
    cxid: int


class CommittedHistory(NamedTuple):
    """What an ensemble has done, by its own logs.

    Attributes:
        txns: those that a majority of servers has logged, in their order; what one alone has was given up when its
            leader died.
        turns: the last txn of an epoch and the first one of a later epoch, where a server has logged the one behind
            the other. Servers of 3.8 and 3.9 may give up what a majority has logged, and so lead on from a txn before.
    """

    txns: list[Txn]
    turns: set[tuple[int, int]]


class ObservedHistory(NamedTuple):
    """What the observer's directory holds.

    Attributes:
        txns: in their order.
        logs: after which zxid each log begins, and at which it ends.
        troubles: what `inspect` has to complain of.
    """

    txns: list[Txn]
    logs: list[tuple[int, int]]
    troubles: list[str]

    def should_have(self, zxid: int) -> bool:
        """Whether that txn lies within a log, and not where a snapshot came instead."""
        return any(start < zxid <= end for start, end in self.logs)


def committed(data_dirs: Sequence[Path]) -> CommittedHistory:
    """The history of the servers that have these directories."""
    held: Counter[Txn] = Counter()
    turns: set[tuple[int, int]] = set()
    for directory in data_dirs:
        logs = [log for each in (directory, *directory.glob(f"{_ASIDE}*")) for log in layout.find(each).logs]
        txns = {_txn(entry.header) for log in logs for entry in LogReader(log).entries()}
        held.update(txns)
        turns.update(_turns(txns))
    return CommittedHistory(sorted(txn for txn, servers in held.items() if servers >= _MAJORITY), turns)


def set_aside(data_dir: Path) -> None:
    """Have a server that does not run begin with nothing; what it has logged still counts."""
    aside = data_dir / f"{_ASIDE}{len(list(data_dir.glob(f'{_ASIDE}*')))}"
    aside.mkdir()
    (data_dir / layout.VERSION_DIRECTORY).rename(aside / layout.VERSION_DIRECTORY)


def _turns(txns: Iterable[Txn]) -> Iterator[tuple[int, int]]:
    """Where another epoch begins."""
    for before, after in pairwise(sorted(txn.zxid for txn in txns)):
        if epoch_of(before) != epoch_of(after):
            yield before, after


def _txn(header: Header) -> Txn:
    return Txn(header.zxid, header.time_ms, header.session_id & _UNSIGNED, header.cxid)


def kept(data_dir: Path) -> ObservedHistory:
    """What `zkstore inspect` says of a directory that may be in use, and of those with what was before a snapshot."""
    txns: set[Txn] = set()
    logs, troubles = [], []
    for directory in (data_dir, *data_dir.glob("past-*")):
        [summary] = _inspected(directory, "summary")  # before the log: what is logged meanwhile lies behind its end
        logs.append((int(summary["log"]["start"], 16), int(summary["log"]["end"], 16)))
        troubles += summary["troubles"]
        txns |= {
            Txn(int(row["zxid"], 16), row["time_ms"], int(row["session"], 16) & _UNSIGNED, row["cxid"])
            for row in _inspected(directory, "log", "--limit", "0")
        }
    return ObservedHistory(sorted(txns), logs, troubles)


def both(ensemble: Sequence[Path], observer: Path) -> tuple[CommittedHistory, ObservedHistory]:
    """What these servers have committed, and what their observer has kept of it.

    The observer's is read first: though nobody writes, sessions still expire and containers still vanish, and what is
    read later must have all that was read before.
    """
    ours = kept(observer)
    return committed(ensemble), ours


def _inspected(data_dir: Path, *arguments: str) -> Iterator[dict[str, Any]]:
    command = [sys.executable, "-m", "zkstore", "inspect", str(data_dir), *arguments, "--json"]
    done = subprocess.run(command, env=environment.for_servers(), stdout=subprocess.PIPE, check=False)
    return map(json.loads, done.stdout.splitlines())


def differences(theirs: CommittedHistory, ours: ObservedHistory) -> Iterator[str]:
    """A sentence for each txn that is not the same in both, but for those that a snapshot stands for, or that the
    ensemble went on without."""
    known, held = {txn.zxid: txn for txn in theirs.txns}, {txn.zxid: txn for txn in ours.txns}
    given_up = theirs.turns.intersection(_turns(ours.txns))
    for zxid in sorted(known.keys() | held.keys()):
        if zxid not in known:
            yield f"the observer has a txn {zxid:#x} that the ensemble has not: {held[zxid]}"
        elif zxid not in held:
            if ours.should_have(zxid) and not any(before < zxid < after for before, after in given_up):
                yield f"the observer lacks the txn {zxid:#x}: {known[zxid]}"
        elif known[zxid] != held[zxid]:
            yield f"the txn {zxid:#x} is {held[zxid]} at the observer and {known[zxid]} in the ensemble"
