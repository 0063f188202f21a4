"""Logs each recovery, election and catch-up in one line, and keeps the last ones for `status` and the web UI."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkstore.common.clock import monotonic_ms, wall_ms
from zkstore.common.sizes import size_text
from zkstore.model.sessions import without_tombstones
lazy from zkstore.consensus.progress import Received
lazy from zkstore.storage.recovery import Recovered
lazy from zkstore.storage.store import Store

_KEPT: Final = 12


class Events:
    """One server's events.

    Each method takes its caller's logger, because users' logging configurations refer to those loggers by name.
    """

    def __init__(self) -> None:
        self.recent: deque[dict[str, Any]] = deque(maxlen=_KEPT)
        self._served_epoch: int | None = None  # the last epoch in which this server has served; None if it never has
        self._lost: tuple[int, str] | None = None  # when this server has stopped serving, and why

    def on_recovered(self, logger: logging.Logger, store: Store, recovered: Recovered, took_ms: float) -> None:
        """Note what the start has found on disk."""
        tree = recovered.tree
        report = recovered.report
        if report.source == "nothing":
            logger.info("a new data directory: the tree is empty")
            return

        stop = "a clean stop" if store.was_stopped_cleanly else "a crash"
        base = "an empty tree" if report.source == "log" else f"the {report.source} at {report.image_zxid:#x}"
        sessions = _counted(len(without_tombstones(tree.sessions)), "session")
        text = (
            f"recovered {len(tree.records)} znodes and {sessions} up to zxid {tree.zxid:#x} after"
            f" {stop}: from {base} and {_counted(report.txns, 'txn')} of the"
            f" log, in {took_ms:.0f} ms"
        )
        if store.log.end.zxid > tree.zxid:
            text += f". The log goes on to {store.log.end.zxid:#x}, but only a leader can commit that"
        self.add(logger, "recovery", store.log.epochs.current, text)

    def on_looking(self, reason: str, silent_ms: int = 0) -> None:
        """Note why this server has no leader. Keep only the first reason; later ones describe failed retries.

        `silent_ms` is how long the leader was silent before this server gave up on it. That time is part of the outage.
        """
        if self._served_epoch is not None and self._lost is None:
            self._lost = monotonic_ms() - silent_ms, reason

    def on_caught_up(self, logger: logging.Logger, epoch: int, leader: str, received: Received | None) -> None:
        """Record a catch-up with the leader, unless this server lacked nothing."""
        if received is None or not (received.segments or received.snapshot_bytes):
            return
        txns = _counted(received.txns, "txn")
        segments = _counted(received.segments, "segment")
        how = f"the log: {txns} in {segments}, {size_text(received.log_bytes)}"
        if received.snapshot_bytes:
            how = f"a snapshot of {size_text(received.snapshot_bytes)} and {how}"
        took_ms = received.ended_ms - received.began_ms
        text = f"caught up with {leader} from zxid {received.from_zxid:#x} by {how}, in {took_ms} ms"
        self.add(logger, "catch-up", epoch, text)

    def on_serving(self, logger: logging.Logger, epoch: int, role: str, *, leads: bool = False) -> None:
        """Record that this server now serves in `role`.

        The event is an election if this server leads, or has last served in another epoch. Otherwise it is a join.
        """
        text = f"{role}; clients are served"
        is_election = leads or self._served_epoch not in (None, epoch)
        if self._lost is not None:
            lost_ms, reason = self._lost
            text += f" again after {monotonic_ms() - lost_ms} ms. Cause: {reason}"
        self.add(logger, "election" if is_election else "join", epoch, text)
        self._served_epoch = epoch
        self._lost = None

    def add(self, logger: logging.Logger, kind: str, epoch: int, text: str, level: int = logging.INFO) -> None:
        """Log an event, and keep it."""
        logger.log(level, "%s", text, extra={"event": kind})
        self.recent.append({"time_ms": wall_ms(), "kind": kind, "epoch": epoch, "text": text})


def _counted(count: int, noun: str) -> str:
    """Format a count without thousands separators, because scripts parse these log lines."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def merged(reports: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the events in the members' reports, oldest first."""
    found = [event | {"server_id": each["server_id"]} for each in reports for event in each.get("recent_events", ())]
    return sorted(found, key=lambda event: event["time_ms"])
