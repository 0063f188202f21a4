"""Checks a whole `RunHistory` against all rules in `verdict.RULES`, and counts the checks.

Every reply carries a zxid, so no sampling or search for a linearization is needed: each rule is one pass over the
history. `replay` checks the contents of replies, and this module checks ordering and timing.
"""

from bisect import bisect_right
from dataclasses import dataclass

from tools.harness.checkers.comparison import SYSTEM_FAILURE
from tools.harness.checkers.history import WRITES, Call, ClientSession, RecordedConnection, RunHistory, SessionClose
from tools.harness.checkers.local_sessions import check_local_refusal, check_local_sessions
from tools.harness.checkers.replay import Replay
from tools.harness.checkers.verdict import Verdict
from zkstore.protocol.opcodes import Opcode


@dataclass(frozen=True, slots=True)
class Tolerances:
    """The timing tolerances of a run, which follow from its settings.

    Attributes:
        tick_us: the servers' tick. A session may expire that much late.
        clock_error: how fast or slow a server's clock may run, as a fraction.
        settle_us: how long after the last fault an election may still restart the session timers.
        quiet_us: how long after the last fault the leader may still miss sessions that other servers heard from.
        behind_us: how stale a server may be and still serve reads.
        serve_us: how soon after the last fault writes must be served.
        reply_us: how long a reply may take at the end of a run.
    """

    tick_us: int
    clock_error: float = 0.0
    settle_us: int = 0
    quiet_us: int = 0
    behind_us: int = 60_000_000
    serve_us: int = 60_000_000
    reply_us: int = 5_000_000


def check(history: RunHistory, tolerances: Tolerances) -> Verdict:
    """Check a finished run, and return the verdict."""
    verdict = Verdict()
    for complaint in history.violations:
        verdict.violate(complaint.rule, complaint.zxid, complaint.text)
    for rule, count in history.counts.items():
        verdict.counts[rule] += count
    replay = Replay(history, verdict)
    replay.run()
    verdict.applied = replay.applied
    for session in history.sessions.values():
        _check_order(session, replay.applied, verdict)
        _check_own_writes(session, replay.applied, verdict)
        _check_monotonic_reads(session, verdict)
    _check_syncs(history, verdict)
    _check_expiry(history, tolerances, verdict)
    _check_timeliness(history, tolerances, verdict)
    _check_service(history, tolerances, verdict)
    _check_outstanding_requests(history, tolerances, verdict)
    # Count per epoch: if a leader is lost before it replies, the client's server repeats the request to the next one.
    for epoch, created in history.sessions_created.items():
        verdict.counts["sessions"] += 1
        if created > history.session_requests:
            text = f"{created} sessions for {history.session_requests} requests for one"
            verdict.violate("sessions", epoch << 32, text)
    return verdict


# --- one session's order --------------------------------------------------------------------------


def _check_order(session: ClientSession, applied: dict[tuple[int, int], tuple[int, int]], verdict: Verdict) -> None:
    """Check that a session's writes are applied in request order, with no gaps within a connection."""
    last: tuple[int, Call] | None = None
    for channel in session.connections:
        left_out: Call | None = None
        for call in channel.calls:
            if call.opcode not in WRITES:
                continue
            zxid, code = applied.get((session.session_id, call.xid), (0, 0))
            if not zxid:
                if call.code != SYSTEM_FAILURE:
                    left_out = left_out or call
                continue
            verdict.counts["request order"] += 1
            if left_out is not None:
                verdict.violate("request order", zxid, f"{call!r} was applied, {left_out!r} before it was not")
            if code:
                continue  # A failed write may be ordered late if the session has moved.
            if last is not None and zxid <= last[0]:
                verdict.violate("request order", zxid, f"{call!r} was applied before {last[1]!r}")
            last = zxid, call


def _check_own_writes(
    session: ClientSession, applied: dict[tuple[int, int], tuple[int, int]], verdict: Verdict
) -> None:
    """Check that no request overtakes a write from before a reconnect, whether or not that write got a reply."""
    written_zxid = 0
    for channel in session.connections:
        for item in () if channel.is_read_only else channel.received:  # A server in that mode cannot sync.
            if isinstance(item, Call) and item.opcode not in (Opcode.PING, Opcode.AUTH) and item.zxid != -1:
                verdict.counts["own writes"] += written_zxid > 0
                if item.zxid < written_zxid:
                    verdict.violate("own writes", item.zxid, f"{item!r} overtook its own write at {written_zxid:#x}")
        for call in channel.calls:
            zxid, code = applied.get((session.session_id, call.xid), (0, 0))
            if not code:
                written_zxid = max(written_zxid, zxid)


def _check_monotonic_reads(session: ClientSession, verdict: Verdict) -> None:
    """Check that a session's zxids never decrease. Across connections, only replies count, not events or pings."""
    answered_zxid = 0
    previous: RecordedConnection | None = None
    for channel in session.connections:
        seen_zxid, rule = answered_zxid, "monotonic reads"
        if previous is not None and previous.server_id != channel.server_id and channel.received:
            rule = "monotonic over servers"
        for item in channel.received:
            if item.zxid == -1:
                continue
            verdict.counts[rule] += 1
            if item.zxid < seen_zxid:
                verdict.violate(rule, item.zxid, f"{item!r} on {channel!r}: {seen_zxid:#x} had been seen")
            seen_zxid = max(seen_zxid, item.zxid)
            rule = "monotonic reads"
            if isinstance(item, Call) and item.opcode != Opcode.PING:
                answered_zxid = max(answered_zxid, item.zxid)
        previous = channel


def _check_syncs(history: RunHistory, verdict: Verdict) -> None:
    for channel in history.connections:
        for item in channel.received:
            if isinstance(item, Call) and item.opcode == Opcode.SYNC and item.code == 0:
                verdict.counts["sync"] += 1
                if item.zxid < item.floor:
                    verdict.violate("sync", item.zxid, f"{item!r}: {item.floor:#x} had been seen before it was sent")


# --- session expiry -------------------------------------------------------------------------------


def _check_expiry(history: RunHistory, tolerances: Tolerances, verdict: Verdict) -> None:
    over: dict[int, SessionClose] = {}
    for closing in history.closings:
        if closing.session_id in over:
            continue
        over[closing.session_id] = closing
        if closing.cxid == 0:
            _check_not_early(history, history.sessions[closing.session_id], closing, tolerances, verdict)
    for session in history.sessions.values():
        if session.is_local or _was_refused_before_upgrade(session):
            check_local_refusal(history, session, tolerances.clock_error, verdict)
        elif session.refused_us >= 0:
            _check_refusal(session, over.get(session.session_id), tolerances, verdict)
        if not session.is_local:
            _check_eventual_expiry(history, session, over.get(session.session_id), tolerances, verdict)
    check_local_sessions(history, tolerances.clock_error, 2 * tolerances.tick_us + history.report_us, verdict)


def _was_refused_before_upgrade(session: ClientSession) -> bool:
    """The leader judges a reconnect when it arrives. An upgrade that arrives later can overtake the refusal."""
    asked_us = session.attempts[-1][0] if session.attempts else session.refused_us
    return session.began_local and asked_us < session.created_us


def _check_not_early(
    history: RunHistory, session: ClientSession, closing: SessionClose, tolerances: Tolerances, verdict: Verdict
) -> None:
    """Check that the leader heard nothing from an expired session for its whole timeout.

    The leader has certainly seen the session's writes. While there are no faults, it has also seen the activity that
    other servers report to it.
    """
    verdict.counts["expiry not early"] += 1
    timeout_us = int(min(session.timeouts_us) * (1 - tolerances.clock_error))
    heard_us = closing.leader_us
    if closing.heard_us - tolerances.quiet_us > history.calm_us:
        heard_us = max(heard_us, closing.heard_us)
    if closing.applied_us < heard_us + timeout_us:
        verdict.violate(
            "expiry not early",
            closing.zxid,
            f"session {session.session_id:#x} ended at {closing.applied_us} us; it was heard of at {heard_us} us"
            f" and has {session.timeout_us} us",
        )


def _check_refusal(
    session: ClientSession, closing: SessionClose | None, tolerances: Tolerances, verdict: Verdict
) -> None:
    """Check that a reconnect was refused only after the session had closed or its timeout had passed."""
    if session.has_sent_close:
        return  # The client closed the session, and may have missed the reply.
    verdict.counts["expiry not early"] += 1
    timeout_us = int(min(session.timeouts_us) * (1 - tolerances.clock_error))
    closed = closing is not None and closing.applied_us <= session.refused_us
    if not closed and session.refused_us < session.leader_us + timeout_us:
        verdict.violate(
            "expiry not early",
            0,
            f"session {session.session_id:#x} was refused at {session.refused_us} us; the leader heard of it at"
            f" {session.leader_us} us and it has {session.timeout_us} us",
        )


def _check_eventual_expiry(
    history: RunHistory, session: ClientSession, closing: SessionClose | None, tolerances: Tolerances, verdict: Verdict
) -> None:
    """Check that an abandoned session expires in time, counting from the last fault at the earliest."""
    if session.silent_us < 0:
        return
    end_us = history.ended_us if closing is None else closing.applied_us
    since_us = max(session.silent_us, session.created_us, history.calm_us + tolerances.settle_us)
    latest_us = since_us + int(max(session.timeouts_us) * (1 + tolerances.clock_error)) + 2 * tolerances.tick_us
    verdict.counts["expiry at last"] += history.ended_us > latest_us + history.report_us
    if end_us > latest_us + history.report_us:
        verdict.violate(
            "expiry at last",
            0,
            f"session {session.session_id:#x} is still there at {end_us} us;"
            f" its client was last heard of at {session.silent_us} us",
        )


# --- staleness and liveness -----------------------------------------------------------------------


def _check_timeliness(history: RunHistory, tolerances: Tolerances, verdict: Verdict) -> None:
    """Check that no read is staler than `Tolerances.behind_us`, unless its client was told of read-only mode."""
    ends = history.segment_ends
    first_zxids = [history.txns[start][0] for start in [0, *ends][:-1]] if ends else []
    for channel in history.connections:
        for item in channel.received:
            if not isinstance(item, Call) or item.opcode in WRITES or channel.is_read_only:
                continue
            # Early in a run, not even the empty tree is too stale.
            if ends and item.called_us > history.segment_ends_us[0] + tolerances.behind_us:
                verdict.counts["timeliness"] += 1
            following = bisect_right(first_zxids, item.zxid)
            if following == len(first_zxids):
                continue
            behind_us = item.called_us - history.segment_ends_us[following]
            verdict.behind_us = max(verdict.behind_us, behind_us)
            if behind_us > tolerances.behind_us:
                verdict.violate("timeliness", item.zxid, f"{item!r}: it is {behind_us} us stale")


def _check_service(history: RunHistory, tolerances: Tolerances, verdict: Verdict) -> None:
    """Check that some write gets a reply soon after the last fault."""
    asked_until_us = history.ended_us if history.rested_us < 0 else history.rested_us
    since_us = history.healed_us
    answered = [
        item.returned_us
        for channel in history.connections
        for item in channel.received
        if isinstance(item, Call) and item.opcode in WRITES and item.called_us >= since_us
    ]
    verdict.counts["service at last"] += bool(answered) or asked_until_us > since_us + tolerances.serve_us
    if answered:
        verdict.served_us = min(answered) - since_us
    late = verdict.served_us > tolerances.serve_us
    if late or (not answered and asked_until_us > since_us + tolerances.serve_us):
        verdict.violate(
            "service at last", 0, f"the last fault was at {since_us} us, the first reply {verdict.served_us} us later"
        )


def _check_outstanding_requests(history: RunHistory, tolerances: Tolerances, verdict: Verdict) -> None:
    """Check that no connection that is open at the end still waits for an old request's reply."""
    for channel in history.connections:
        if channel.closed_us >= 0:
            continue
        verdict.counts["answers at last"] += 1
        for call in channel.calls:
            if call.returned_us < 0 and call.called_us < history.ended_us - tolerances.reply_us:
                verdict.violate("answers at last", 0, f"{call!r} at {history.ended_us} us")
                break
