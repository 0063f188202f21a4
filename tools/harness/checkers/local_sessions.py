"""Checks the expiry of local sessions. No txn creates or closes them, so the checks rely on what clients saw.

A local session is upgraded to a global one by a txn before it owns its first ephemeral. `replay` checks that order, and
from then on the session is checked like any other.
"""

from tools.harness.checkers.history import ClientSession, RunHistory
from tools.harness.checkers.verdict import Verdict
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import EPHEMERAL_MODES, Opcode
from zkstore.protocol.records import CreateRequest


def check_local_refusal(history: RunHistory, session: ClientSession, clock_error: float, verdict: Verdict) -> None:
    """Check that a local session's own server refused it only after its timeout or a restart.

    Other servers always refuse it. A session that was being upgraded may also be lost on the way to the leader.
    """
    if session.refused_us < 0:
        return
    home = session.connections[0].server_id
    if session.refused_by != home or _closed_or_upgraded(session, history.upgrades):
        return
    # Count from the connect request, because a server may stop while its response is in flight.
    asked_us = session.connections[0].requested_us
    if any(asked_us <= forgotten_us <= session.refused_us for forgotten_us in history.stopped_us.get(home, ())):
        return
    verdict.counts["expiry not early"] += 1
    heard_us = max(session.heard_us)
    if session.refused_us < heard_us + int(session.timeout_us * (1 - clock_error)):
        verdict.violate(
            "expiry not early",
            0,
            f"session {session.session_id:#x} was refused by its own server at {session.refused_us} us;"
            f" it was last heard from at {heard_us} us, and it has {session.timeout_us} us",
        )


def _closed_or_upgraded(session: ClientSession, upgrades: bool) -> bool:
    """Return whether the client tried to close the session, or sent a request that upgrades it."""
    calls = [call for channel in session.connections for call in channel.calls]
    return any(call.opcode == Opcode.CLOSE_SESSION or (upgrades and _needs_owner(call.request)) for call in calls)


def _needs_owner(request: object) -> bool:
    operations = [operation.request for operation in request.ops] if isinstance(request, MultiRequest) else [request]
    return any(isinstance(one, CreateRequest) and one.flags in EPHEMERAL_MODES for one in operations)


def check_local_sessions(history: RunHistory, clock_error: float, late_us: int, verdict: Verdict) -> None:
    """Check that no local session remains at the end whose client has been silent for longer than its timeout.

    Expiry may be `late_us` late. The timers restart when their server starts to serve, and after it was paused.
    """
    for server_id, session_ids in history.left_local.items():
        since_us = max(history.calm_us, history.serving_us[server_id])
        for session_id in session_ids:
            session = history.sessions.get(session_id)
            if session is None or session.silent_us < 0:
                continue
            latest_us = max(session.silent_us, since_us) + int(session.timeout_us * (1 + clock_error)) + late_us
            if history.ended_us > latest_us:
                verdict.violate(
                    "expiry at last",
                    0,
                    f"server {server_id} still knows session {session_id:#x} at {history.ended_us} us; its client was"
                    f" last heard of at {session.silent_us} us",
                )
