"""Decides whether a request is executed now, or why it waits. Every request but an overtaking ping passes `admit`.

The *gate* holds the connections that wait. The *window* limits the writes in flight. A *turn* is one pass of the
server's loop: it serves new input, and then a fair queue of connections with more to do. A request is *light* up to
`LIGHT_NS` of work, and *long* from `SLICE_NS` on. The package's docstring explains each reason for a `Hold`.
"""

from typing import Final

from zkstore.errors import ClientLimitError
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import UNTHROTTLED, WRITES, Opcode
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow import costs
from zkstore.replica.flow.gate import Gate
from zkstore.replica.flow.host import FlowHost
from zkstore.replica.flow.turns import LIGHT_NS, SLICE_NS, Turns
from zkstore.replica.flow.window import WriteWindow
from zkstore.replica.waiting import Hold

_SMALL_BYTES: Final = 1 << 10  # A request up to this size needs no slice of its own, and little memory.
_PING: Final = int(Opcode.PING)


@compiled
def admit(replica: FlowHost, connection: ClientConnection, opcode: i64, body: Reader) -> bool:
    """Return True if the request must be executed now. Otherwise hold its connection."""
    turns: Turns = replica.turns
    gate: Gate = replica.gate
    window: WriteWindow = replica.window
    cost_ns: i64 = 0
    reason = Hold.QUORUM if gate.is_closed and opcode != _PING else gate.own_reason(connection)
    if reason is None:
        # New input must not take room in the window that queued connections are waiting for.
        is_window_closed: bool = window.is_full() or (turns.writer_count > 0 and not turns.is_serving_queue)
        # A read needs room too if it queues behind a write, because it is then served with that write's commit.
        lacks_room: bool = is_window_closed and (opcode in WRITES or (opcode != _PING and len(connection.waiting) > 0))
        # The cost is estimated only if it can matter: the window is closed, time is up, or the request is large.
        if lacks_room or turns.work_ns >= turns.end_ns or body.end - body.offset > _SMALL_BYTES:
            cost_ns = costs.request_ns(replica, connection, opcode, body)
            if lacks_room and not _overtakes(replica, connection, cost_ns, body.end - body.offset):
                reason = Hold.WINDOW
            elif not _fits_turn(replica, cost_ns):
                reason = Hold.TURN

    if (
        reason is None
        and replica.limiter.is_active
        and replica.limiter.delays(connection, opcode, body, replica.now_ms)
    ):
        reason = Hold.RATE
    if reason is None:
        return True
    gate.hold(connection, reason, cost_ns)
    return False


@compiled
def _overtakes(replica: FlowHost, connection: ClientConnection, cost_ns: i64, size: i64) -> bool:
    """Decide whether a client with little work in flight may enter a full window, ahead of the waiting connections.

    Many such clients add up to a heavy load. So together they may add half a window, and then the queue has its turn.
    """
    window: WriteWindow = replica.window
    if connection.flow.in_flight_ns + cost_ns > LIGHT_NS or window.overtaken_ns > window.work_ns_max // 2:
        return False
    if window.count + replica.turns.writer_count >= window.count_max:  # Keep a place for each queued writer.
        return False
    # Beyond the limit on bytes, only a small request of a client with nothing in flight may enter.
    if window.size_bytes > window.bytes_max and (size > _SMALL_BYTES or connection.flow.in_flight_ns > 0):
        return False
    window.overtaken_ns += cost_ns
    return True


@compiled
def _fits_turn(replica: FlowHost, cost_ns: i64) -> bool:
    """Return whether there is time for a request. A long one is always queued, so that light ones go first."""
    turns: Turns = replica.turns
    if turns.work_ns < turns.end_ns:
        return turns.is_serving_queue or cost_ns < SLICE_NS
    return turns.work_ns + cost_ns <= turns.light_end_ns  # Time is up, so only light work fits.


def is_throttled(replica: FlowHost, connection: ClientConnection, opcode: int, waited_ms: int) -> bool:
    """Decide whether Apache's request throttle refuses a request that was held. Raise ProtocolError if it is stale."""
    settings, stats = replica.settings, replica.stats
    stats.requests_queued += 1
    stats.throttle_wait_ms.add(waited_ms)
    if opcode in UNTHROTTLED:
        return False
    if settings.drop_stale_requests and settings.check_request_age and waited_ms > connection.timeout_ms:
        stats.requests_dropped += 1
        raise ClientLimitError(
            "a request has waited for longer than its session's timeout (request_stale_latency_check)"
        )
    is_late = 0 < settings.request_wait_ms_max < waited_ms
    if is_late:
        stats.requests_throttled += 1
    return is_late


use_compiled(__name__)
