"""Sends replies in request order, by working through each connection's queue.

After a write is applied and replied to, the reads queued behind it are served before the next txn is applied. So they
see that write, and none of the client's later ones.
"""

from __future__ import annotations

from typing import Final

from zkstore.errors import (
    AnswerTooLargeError,
    MarshallingError,
    NoNodeError,
    RequestError,
    ThrottledOpError,
    TruncatedRecordError,
    UnimplementedError,
)
from zkstore.native import compiled, i64, use_compiled
from zkstore.native.primitives import cut, reply_frame
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import decode_ops
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import events
from zkstore.replica.clients.history_request import PendingHistoryRead
from zkstore.replica.clients.reads import READS
from zkstore.replica.connection import ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Deferred, PendingSync

_GET_DATA: Final = int(Opcode.GET_DATA)
_MULTI_READ: Final = int(Opcode.MULTI_READ)
_GET_EPHEMERALS: Final = int(Opcode.GET_EPHEMERALS)
_LISTINGS: Final = frozenset({Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2})
_SETTING_WATCHES: Final = frozenset({Opcode.SET_WATCHES, Opcode.SET_WATCHES2})
_CLOSE_SESSION: Final = Opcode.CLOSE_SESSION
_ENDED: Final = ConnectionState.ENDED
_NO_NODE: Final[i64] = NoNodeError.code
# Above this many outstanding bytes, assume that a queued read returns a value that is being written. Below it, even
# many reads of such values take little memory.
_HEAVY_WRITES_BYTES: Final = 1 << 20

THROTTLED: Final = 1 << 32
"""A pseudo-opcode for a request that was throttled instead of executed. It does not fit the wire's 32 bits."""


@compiled
def serve_read(replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: int, body: Reader) -> None:
    """Serve a request that does not change the tree, and send the reply."""
    read = READS.get(opcode)
    if read is None:
        _reply_without_handler(replica, connection, xid, opcode)
        return
    try:
        reply = read(replica, connection, body)
    except (RequestError, TruncatedRecordError) as error:
        _reply_with_error(replica, connection, xid, opcode, error)
        return
    if reply is None:
        connection.reply(xid, replica.tree.zxid, _NO_NODE, b"")
    elif isinstance(reply, bytes):
        connection.reply(xid, replica.tree.zxid, 0, reply)
    else:
        connection.reply_in_parts(xid, replica.tree.zxid, 0, reply)


def _reply_without_handler(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int) -> None:
    if opcode == _CLOSE_SESSION:  # Only a local session is closed without a txn.
        connection.reply(xid, replica.tree.zxid, 0, b"")
        connection.end(None)
    elif opcode == THROTTLED:
        connection.reply(xid, replica.tree.zxid, ThrottledOpError.code, b"")
    else:
        connection.reply(xid, -1, UnimplementedError.code, b"")


def _reply_with_error(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, error: Exception
) -> None:
    if isinstance(error, AnswerTooLargeError):
        replica.notice(f"{connection.peer[0]}:{connection.peer[1]}, {Opcode(opcode).name}: {error}")
    code = error.code if isinstance(error, RequestError) else MarshallingError.code
    connection.reply(xid, replica.tree.zxid, code, b"")


@compiled
def reply_to_write(
    replica: ReplicaState, connection: ClientConnection, proposal: Proposal, zxid: i64, code: i64, body: bytes
) -> None:
    """Reply to a write that has been applied, and then to the reads that were queued behind it."""
    if connection.state is _ENDED:
        return
    first = connection.waiting.popleft()
    assert first is proposal, f"{connection!r} expected a reply to {first}, not to {proposal}"
    latency_ms = replica.now_ms - proposal.started_ms
    connection.last_zxid, connection.last_response_ms, connection.last_latency_ms = zxid, replica.now_ms, latency_ms
    connection.latency_total_ms += latency_ms
    connection.latency_max_ms = max(connection.latency_max_ms, latency_ms)
    replica.stats.note_update(latency_ms)
    connection.send_frame(reply_frame(proposal.xid, zxid, code, body))
    # Call this only if needed: it settles the tree, which would defeat `model.deferred_counts`.
    if connection.waiting and type(connection.waiting[0]) is not Proposal:
        serve_deferred(replica, connection)


def reply_to_sync(replica: ReplicaState, connection: ClientConnection, sync: PendingSync) -> None:
    """Reply to a sync that has nothing left to wait for."""
    if connection.state is _ENDED or sync.is_complete:
        return
    sync.is_complete = True
    first = connection.waiting.popleft()
    assert first is sync, f"{connection!r} expected a reply to {first}, not to {sync}"
    connection.deferred_bytes -= len(sync.body)
    serve_read(replica, connection, sync.xid, Opcode.SYNC, Reader(sync.body))
    serve_deferred(replica, connection)


@compiled
def reply_to_syncs(replica: ReplicaState, connection: ClientConnection) -> None:
    """Reply to all syncs at the head of the queue. They must have nothing left to wait for."""
    while connection.waiting and isinstance(connection.waiting[0], PendingSync):
        reply_to_sync(replica, connection, connection.waiting[0])


@compiled
def defer(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: bytes) -> None:
    """Queue a read behind this connection's outstanding writes, and estimate the size of its reply."""
    size: i64 = 0
    if opcode == _GET_DATA:
        size = len(replica.tree.records.get(cut(body, 4, -1), b""))
        if replica.outstanding_bytes > _HEAVY_WRITES_BYTES:
            size = max(size, _average_write_bytes(replica))
    elif opcode in _LISTINGS:
        size = _listing_bytes(replica, cut(body, 4, -1))
    elif opcode == _MULTI_READ:
        size = _multi_read_bytes(replica, body)
    elif opcode == _GET_EPHEMERALS and (owned := replica.tree.ephemerals.get(connection.session_id)):
        size = len(owned) * (len(next(iter(owned))) + 4)
    size += len(body)
    connection.deferred_bytes += size
    connection.waiting.append(Deferred(xid, opcode, body, connection.identities, size))


@compiled
def _listing_bytes(replica: ReplicaState, path: bytes) -> i64:
    children = replica.tree.children.get(path)
    return len(children) * (len(next(iter(children))) - len(path) + 3) if children else 0


@compiled
def _multi_read_bytes(replica: ReplicaState, body: bytes) -> i64:
    try:
        ops = decode_ops(Reader(body), is_read=True)
    except (RequestError, TruncatedRecordError):
        return 0  # The reply will be an error, which is short.
    size: i64 = 0
    written = _average_write_bytes(replica)
    for op in ops:
        path = op.request.path or b""
        if op.opcode == _GET_DATA:
            size += max(len(replica.tree.records.get(path, b"")), written)
        else:
            size += _listing_bytes(replica, path)
    return size


@compiled
def _average_write_bytes(replica: ReplicaState) -> i64:
    """Return the average size of the outstanding writes. A read queued behind them may return that much."""
    return replica.outstanding_bytes // max(1, replica.role.outstanding_count)


@compiled
def serve_deferred(replica: ReplicaState, connection: ClientConnection) -> None:
    """Serve the reads at the head of the queue, now that the writes before them are complete."""
    waiting = connection.waiting
    replica.tree.flush_counts()
    while waiting and type(deferred := waiting[0]) is Deferred:
        waiting.popleft()
        connection.deferred_bytes -= deferred.reply_bytes
        now, connection.identities = connection.identities, deferred.identities
        serve_read(replica, connection, deferred.xid, deferred.opcode, Reader(deferred.body))
        connection.identities = now
        if now is not deferred.identities and deferred.opcode in _SETTING_WATCHES:
            events.release_withheld(replica, connection)  # A later login has overtaken this request.
        if waiting and connection.out_bytes > connection.unsent_bytes_max:
            connection.check_unsent_limit()
    if waiting and type(waiting[0]) is PendingHistoryRead:
        waiting[0].begin()


use_compiled(__name__)
