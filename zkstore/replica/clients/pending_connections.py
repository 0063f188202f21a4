"""Holds connecting clients while the server briefly has no leader.

After a leader is lost, an election takes a few tenths of a second. A client that is turned away during that time tries
the next server, which may be the lost leader. A hung process or machine still accepts connections, and ties the client
up for a third of its session timeout. So a server that expects a new leader soon keeps the client waiting instead.
After one tick it gives up: there may be no quorum, and the client should try another server.

Clients are also held while a server switches to another ensemble, because a session created before the switch would
have to be established again. `replica.held_for_switch` has those clients, and is None unless a switch is under way.
"""

from collections.abc import Set

from zkstore.native import compiled, use_compiled
from zkstore.protocol.records import ConnectRequest
from zkstore.replica.clients import sessions
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState


@compiled
def should_hold(replica: ReplicaState) -> bool:
    """Return whether connecting clients should wait, because a new leader is expected soon.

    A closed `gate` means that the connected clients are already waiting for that leader.
    """
    is_between = replica.held_for_switch is not None or not replica.role.is_serving
    return replica.gate.is_closed or (is_between and replica.now_ms < replica.hold_until_ms)


def expect_leader(replica: ReplicaState, is_likely: bool) -> None:
    """Set how long clients may wait after the current role ends.

    `is_likely` says whether this server is likely to have a new leader soon. It is False if the server itself cannot
    follow a leader, for example because its disk hangs.
    """
    if not is_likely:
        replica.hold_until_ms = replica.now_ms
    elif replica.role.is_serving:
        replica.hold_until_ms = replica.now_ms + replica.settings.tick_ms


def release_held(replica: ReplicaState) -> None:
    """Process the clients held for a switch. The other pending clients have already been sent to this leader."""
    held = replica.held_for_switch or {}
    replica.held_for_switch = None
    for connection, request in held.items():
        if connection in replica.pending_connections:
            connect(replica, connection, request)


@compiled
def connect(replica: ReplicaState, connection: ClientConnection, request: ConnectRequest) -> None:
    """Process a ConnectRequest now, or hold it until there is a leader."""
    left_ms = connection.left_ms  # when the client closed its side of the socket (`on_eof`), or None
    # Such a client gets only a new session, and only within one tick.
    if left_ms is not None and (request.session_id or replica.now_ms - left_ms >= replica.settings.tick_ms):
        connection.end(None)  # The client has given up, and its session may be in use elsewhere by now.
        return
    is_proved = request.session_id != 0 and sessions.proved_session_id(replica, request) != 0
    if is_proved and _has_seen_undone_txns(replica, request):
        # The client may have taken or released a lock in those txns, so its session is left to time out. If it were
        # told of an expiry now, its next session could take the remaining ephemerals for its own.
        connection.end("the client has seen txns that a restore has undone, so its session must expire")
        return

    if should_hold(replica):
        connection.state = ConnectionState.CONNECTING
        if replica.held_for_switch is not None:
            replica.held_for_switch[connection] = request
    else:
        sessions.connect(replica, connection, request)

    # Only a client that is kept waiting is renewed here. One that is turned away cannot work, and would otherwise keep
    # its locks for as long as it retries.
    if connection.state == ConnectionState.CONNECTING:
        replica.pending_connections[connection] = request
        if is_proved:
            replica.keep_alive.tell_voters(request.session_id)
            # A leader without a quorum may never tell the voters, so its own record of deadlines is updated directly.
            replica.tracker.touch(request.session_id, replica.now_ms)


def _has_seen_undone_txns(replica: ReplicaState, request: ConnectRequest) -> bool:
    """Return whether the client's last zxid is among those that this server has skipped after a restore."""
    after_zxid, before_zxid = replica.settings.given_up_zxids
    return after_zxid < request.last_zxid_seen < before_zxid <= max(replica.tree.zxid, replica.epoch_zxid)


def on_eof(replica: ReplicaState, connection: ClientConnection) -> None:
    """Record that a client has closed its side of the socket before it got all its replies.

    If the client is waiting to resume a session, end the connection.
    """
    connection.left_ms = connection.left_ms or replica.now_ms
    if connection in replica.pending_connections and replica.pending_connections[connection].session_id:
        connection.end(None)


def retry_all(replica: ReplicaState, proposed: Set[ClientConnection]) -> None:
    """Retry the pending ConnectRequests, now that there is a leader, unless their session is `proposed` already."""
    replica.held_for_switch = None
    requests, replica.pending_connections = replica.pending_connections, {}
    for connection, request in requests.items():
        if connection in proposed:
            replica.pending_connections[connection] = request
        else:
            connect(replica, connection, request)


def release_overdue(replica: ReplicaState) -> None:
    """Stop holding clients once the deadline has passed: serve them under the old leader, or close them."""
    if replica.held_for_switch and replica.role.is_serving and not should_hold(replica):
        release_held(replica)
        replica.held_for_switch = {}  # `release_held` has set None, but the switch is still under way.
    if replica.pending_connections and not replica.role.is_serving and not should_hold(replica):
        for connection in list(replica.pending_connections):
            replica.role.open_session(connection, 0)  # An idle role closes the connection, and gives its reason.


use_compiled(__name__)
