"""Reads the servers' transaction logs from disk, and checks them against what the clients received.

A log is read only while its server is down. An ensemble's logs are read at the end. A standalone server's log is read
after every stop, because it may purge its history. The time when a segment was applied therefore has to be estimated
from its txns' timestamps, which come from the leader's wall clock, and from when a client first saw it.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tools.harness.checkers.check import Tolerances, check
from tools.harness.checkers.history import WRITES, Call, ClientSession, RecordedConnection, RunHistory, SessionClose
from tools.harness.checkers.verdict import Verdict
from tools.harness.servers.clock import ClockOffset
from zkstore.errors import StorageError
from zkstore.model.zxid import epoch_of
from zkstore.offline.inspection.checking import verify
from zkstore.protocol import segment as segments
from zkstore.protocol.segment import Segment
from zkstore.storage.directory import locate
from zkstore.storage.log import Log
from zkstore.storage.store import Store


class SessionMove(NamedTuple):
    """A session that started as local was resumed on another server at `at_us`."""

    session_id: int
    server_id: int
    at_us: int


class DeferredHistory(RunHistory):
    """A history that learns only after the run which local sessions were upgraded."""

    def __init__(self, *, report_us: int, local_sessions: bool = False, upgrades: bool = False) -> None:
        super().__init__(report_us=report_us, local_sessions=local_sessions, upgrades=upgrades)
        self._moves: list[SessionMove] = []

    def connected(
        self, session_id: int, timeout_us: int, password: bytes, server_id: int, asked_us: int, now_us: int
    ) -> RecordedConnection:
        """Record a handshake as `RunHistory` does, but defer the check of a moved session to `check_moves`."""
        session = self.sessions.get(session_id)
        has_moved = session is not None and session.is_local and session.connections[0].server_id != server_id
        if session is not None and has_moved:
            self._moves.append(SessionMove(session_id, server_id, now_us))
            session.is_local = False
        channel = super().connected(session_id, timeout_us, password, server_id, asked_us, now_us)
        if session is not None and has_moved:
            session.is_local = True
        return channel

    def check_moves(self, margin_us: int) -> None:
        """Check that each moved session had been upgraded by then, within a margin. All logs must be read first."""
        for move in self._moves:
            session = self.sessions[move.session_id]
            if session.created_us < 0 or session.created_us > move.at_us + margin_us:
                text = f"server {move.server_id} resumed the local session {move.session_id:#x} at {move.at_us} us"
                self.violate("sessions", 0, text)


_SHOWN_MARGIN_US: Final = 50_000
_NEVER_US: Final = 1 << 62
_UNSTEPPED: Final = (ClockOffset(0, 0),)


class CollectedLogs:
    """The servers' transaction logs, as far as they have been read from disk.

    Attributes:
        logs: each server's segments, oldest first.
        findings: the problems found in the logs.
        damaged: the servers whose files were corrupted on purpose. Corruption that was never read may remain.
        archived: the keys in `logs` of the archived logs.
        has_gap: whether a server purged history before it was read, which makes the replies impossible to check.
        dropped_zxid: the highest zxid up to which any log had been purged when it was read.
    """

    def __init__(self) -> None:
        self.logs: dict[int, list[Segment]] = {}
        self.findings: list[str] = []
        self.dropped_zxid = 0
        self.has_gap = False
        self.archived: list[int] = []
        self.damaged: set[int] = set()

    def read_log(self, server_id: int, directory: Path) -> None:
        """Read the new part of a stopped server's log, and check that it continues the part read before."""
        if not (locate(directory).log / "data.mdb").exists():
            return  # The server was stopped before it created its log.
        known = self.logs.setdefault(server_id, [])
        try:
            log = Log(locate(directory).log, read_only=True)
        except StorageError as error:
            if server_id not in self.damaged:
                self.findings.append(f"server {server_id}: {error}")
            return
        try:
            self.dropped_zxid = max(self.dropped_zxid, log.start.zxid)
            if not known:
                known += log.read(log.start.zxid)
                return
            last = known[-1]
            if log.end.zxid < last.last_zxid:
                self.findings.append(
                    f"server {server_id}: its log ends at {log.end.zxid:#x}; it had {last.last_zxid:#x} before"
                )
                return
            if log.start.zxid > last.last_zxid:
                self.has_gap = True
                return
            found = list(log.read(last.last_zxid))
            if found and (found[0].prev_zxid, found[0].prev_crc) != (last.last_zxid, last.crc):
                text = f"another history than it had before follows {found[0].prev_zxid:#x}"
                self.findings.append(f"server {server_id}: {text}")
                return
            known += found
        except StorageError as error:
            if server_id not in self.damaged:
                self.findings.append(f"server {server_id}: {error}")
        finally:
            log.close()

    def archive(self, server_id: int) -> None:
        """Archive a server's log under a negative key, because its files are about to be corrupted."""
        self.damaged.add(server_id)
        log = self.logs.pop(server_id, [])
        self.logs[-1 - len(self.archived)] = log
        self.archived.append(-1 - len(self.archived))

    def trim(self, server_id: int) -> None:
        """Drop the tail of this log that no other log has.

        That tail may never have been committed. A server that was removed or lost its data is not told to truncate it.
        """
        agreed = {(one.first_zxid, one.crc) for other, log in self.logs.items() if other != server_id for one in log}
        log = self.logs.get(server_id, [])
        while log and (log[-1].first_zxid, log[-1].crc) not in agreed:
            log.pop()


class Clocks(NamedTuple):
    """What is needed to convert txn timestamps to the run's time.

    Attributes:
        began_ms: the start of the run, in milliseconds since the Unix epoch.
        leaders: the leader's id for each epoch. A standalone server is number 1 in every epoch.
        steps: the steps of each server's wall clock.
    """

    began_ms: float
    leaders: Mapping[int, int]
    steps: Mapping[int, Sequence[ClockOffset]]


class _Times:
    """Estimates when segments were applied."""

    def __init__(self, history: RunHistory, clocks: Clocks) -> None:
        self._clocks = clocks
        shown: list[tuple[int, int]] = []
        for channel in history.connections:
            for item in channel.received:
                shown.append((item.zxid, item.returned_us if isinstance(item, Call) else item.received_us))
        shown.sort()
        self._zxids = [zxid for zxid, _ in shown]
        self._times_us = [time_us for _, time_us in shown]
        for index in range(len(shown) - 2, -1, -1):
            self._times_us[index] = min(self._times_us[index], self._times_us[index + 1])
        self._ended_us = history.ended_us

    def of(self, segment: Segment) -> int:
        """Return the segment's timestamp in true time or, if that is implausible, when a client first saw it."""
        index = bisect_left(self._zxids, segment.first_zxid)
        # What no client saw may come after the end of the recording, as the expiry of their sessions does.
        shown_us = self._times_us[index] if index < len(self._zxids) else _NEVER_US
        clocks = self._clocks
        said_us = int((max(txn.time_ms for txn in segments.txns(segment)) - clocks.began_ms) * 1000)
        steps = clocks.steps.get(clocks.leaders.get(epoch_of(segment.first_zxid), 1), _UNSTEPPED)
        ends_us = [step.time_us for step in steps[1:]] + [_NEVER_US]
        possible = [
            said_us - step.offset_us
            for step, end_us in zip(steps, ends_us, strict=True)
            if step.time_us - _SHOWN_MARGIN_US <= said_us - step.offset_us <= end_us + _SHOWN_MARGIN_US
        ]
        plausible = [time_us for time_us in possible if time_us <= shown_us + _SHOWN_MARGIN_US]
        return max(plausible, default=min(shown_us, self._ended_us))


def check_logs(
    history: RunHistory, shelf: CollectedLogs, directories: Mapping[int, Path], clocks: Clocks, tolerances: Tolerances
) -> tuple[Verdict, list[str]]:
    """Return the checkers' verdict, and the problems in the data directories. All servers must be stopped.

    `directories` are those of the members, and `shelf` has the logs of all servers.
    """
    findings = list(shelf.findings)
    for server_id, directory in directories.items():
        if server_id in shelf.damaged:
            continue
        try:
            found = verify(directory)
            findings += [f"server {server_id}, on disk: {finding.message}" for finding in found.findings]
        except StorageError as error:
            findings.append(f"server {server_id}: {error}")
    for number in shelf.archived:
        shelf.trim(number)
    logs, times = shelf.logs, _Times(history, clocks)
    # Start with a server that has the whole history. Others may have received a snapshot instead of its beginning.
    for server_id in sorted(logs, key=lambda each: logs[each][0].prev_zxid if logs[each] else 1 << 63):
        _record_log(history, server_id, logs[server_id], times)
    if isinstance(history, DeferredHistory):
        history.check_moves(_SHOWN_MARGIN_US)
    history.closings[:] = [_as_known_then(closing, history) for closing in history.closings]
    for server_id, directory in directories.items():
        try:
            history.final(server_id, *_final(directory))
        except StorageError as error:
            findings.append(f"server {server_id} does not start again: {error}")
    return check(history, tolerances), findings


def _record_log(history: RunHistory, server_id: int, log: list[Segment], times: _Times) -> None:
    for segment in log:
        history.applied(server_id, segment, times.of(segment))
        if segment.digest_zxid:
            history.digest(server_id, segment.digest_zxid, segment.digest)


def _final(directory: Path) -> tuple[int, int]:
    """Recover the directory, and return the zxid and digest of its tree."""
    store = Store.open(directory)
    try:
        tree = store.recover().tree
        return tree.zxid, tree.digest
    finally:
        store.close()


def _as_known_then(closing: SessionClose, history: RunHistory) -> SessionClose:
    """Recompute a closed session's last activity from the replies that its client had received before it closed.

    A reply with a later zxid came later, whatever the clocks say.
    """
    session: ClientSession = history.sessions[closing.session_id]
    until_us = closing.applied_us - _SHOWN_MARGIN_US
    leader_us, heard_us = -1, -1
    for channel in session.connections:
        for call in channel.calls:
            if 0 <= call.returned_us <= until_us and call.zxid < closing.zxid:
                if call.opcode in WRITES:
                    leader_us = max(leader_us, call.called_us)
                if call.called_us <= until_us - history.report_us:
                    heard_us = max(heard_us, call.called_us)
    return closing._replace(leader_us=leader_us, heard_us=heard_us)
