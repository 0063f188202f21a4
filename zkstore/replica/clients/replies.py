"""Sends replies in request order, by working through each connection's queue.

After a write is applied and replied to, the reads queued behind it are served before the next txn is applied. So they
see that write, and none of the client's later ones.
"""

from __future__ import annotations

from typing import Final

from zkstore.errors import (
    AnswerTooLargeError,
    MarshallingError,
    RequestError,
    ThrottledOpError,
    TruncatedRecordError,
    UnimplementedError,
)
from zkstore.model.integers import pack_int32
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import events
from zkstore.replica.clients.history_request import PendingHistoryRead
from zkstore.replica.clients.reads import READS
from zkstore.replica.connection import REPLY, REPLY_BYTES, ClientConnection
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Deferred, PendingSync

_GET_DATA: Final = int(Opcode.GET_DATA)
_MULTI_READ: Final = Opcode.MULTI_READ
_GET_EPHEMERALS: Final = Opcode.GET_EPHEMERALS
_LISTINGS: Final = frozenset({Opcode.GET_CHILDREN, Opcode.GET_CHILDREN2})
_SETTING_WATCHES: Final = frozenset({Opcode.SET_WATCHES, Opcode.SET_WATCHES2})
_CLOSE_SESSION: Final = Opcode.CLOSE_SESSION
_ENDED: Final = ConnectionState.ENDED
_COPIED_BYTES_MAX: Final = 1 << 13  # The fast path copies records up to this size into the reply.

THROTTLED: Final = 1 << 32
"""A pseudo-opcode for a request that was throttled instead of executed. It does not fit the wire's 32 bits."""


def serve_read(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: Reader) -> None:
    """Serve a request that does not change the tree, and send the reply."""
    zxid = replica.tree.zxid
    read = READS.get(opcode)
    if read is None and opcode == _CLOSE_SESSION:  # Only a local session is closed without a txn.
        connection.reply(xid, zxid, 0, b"")
        connection.end(None)
        return
    if opcode == THROTTLED:
        connection.reply(xid, zxid, ThrottledOpError.code, b"")
        return
    if read is None:
        connection.reply(xid, -1, UnimplementedError.code, b"")
        return
    try:
        reply = read(replica, connection, body)
    except AnswerTooLargeError as error:
        replica.notice(f"{connection.peer[0]}:{connection.peer[1]}, {Opcode(opcode).name}: {error}")
        connection.reply(xid, zxid, error.code, b"")
    except RequestError as error:
        connection.reply(xid, zxid, error.code, b"")
    except TruncatedRecordError:
        connection.reply(xid, zxid, MarshallingError.code, b"")
    else:
        if isinstance(reply, bytes):
            connection.reply(xid, zxid, 0, reply)
        else:
            connection.reply_in_parts(xid, zxid, 0, reply)


def reply_to_write(
    replica: ReplicaState, connection: ClientConnection, proposal: Proposal, zxid: int, code: int, body: bytes
) -> None:
    """Reply to a write that has been applied, and then to the reads that were queued behind it."""
    if connection.state is _ENDED:
        return
    first = connection.waiting.popleft()
    assert first is proposal, f"{connection!r} expected a reply to {first}, not to {proposal}"
    now_ms = replica.now_ms
    _record_write_stats(replica, connection, zxid, now_ms, now_ms - proposal.started_ms)
    connection.send_frame(REPLY.pack(REPLY_BYTES + len(body), proposal.xid, zxid, code) + body)
    # Call this only if needed: it settles the tree, which would defeat `model.deferred_counts`.
    if connection.waiting and type(connection.waiting[0]) is not Proposal:
        serve_deferred(replica, connection)


def _record_write_stats(
    replica: ReplicaState, connection: ClientConnection, zxid: int, now_ms: int, latency_ms: int
) -> None:
    """Update the statistics of the four-letter words for one completed write."""
    connection.last_zxid = zxid
    connection.last_response_ms = now_ms
    connection.last_latency_ms = latency_ms
    connection.latency_total_ms += latency_ms
    if latency_ms > connection.latency_max_ms:
        connection.latency_max_ms = latency_ms
    replica.stats.note_updates(1, latency_ms)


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


def reply_to_syncs(replica: ReplicaState, connection: ClientConnection) -> None:
    """Reply to all syncs at the head of the queue. They must have nothing left to wait for."""
    while connection.waiting and isinstance(connection.waiting[0], PendingSync):
        reply_to_sync(replica, connection, connection.waiting[0])


def defer(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: bytes) -> None:
    """Queue a read behind this connection's outstanding writes. `requests.serve` inlines this for getData."""
    reply_bytes = 0
    if opcode in _LISTINGS:
        reply_bytes = _listing_bytes(replica, body[4:-1])
    elif opcode == _MULTI_READ:
        reply_bytes = _multi_read_bytes(replica, body)
    elif opcode == _GET_EPHEMERALS and (owned := replica.tree.ephemerals.get(connection.session_id)):
        reply_bytes = len(owned) * (len(next(iter(owned))) + 4)
    reply_bytes += len(body)
    connection.deferred_bytes += reply_bytes
    connection.waiting.append(Deferred(xid, opcode, body, connection.identities, reply_bytes))


def _listing_bytes(replica: ReplicaState, path: bytes) -> int:
    children = replica.tree.children.get(path)
    return len(children) * (len(next(iter(children))) - len(path) + 3) if children else 0


def _multi_read_bytes(replica: ReplicaState, body: bytes) -> int:
    try:
        ops = MultiRequest.decode(Reader(body), Opcode.MULTI_READ).ops
    except (RequestError, TruncatedRecordError):
        return 0  # The reply will be an error, which is short.
    size, written = 0, average_write_bytes(replica)
    for opcode, request in ops:
        path = request.path or b""
        if opcode == _GET_DATA:
            size += max(len(replica.tree.records.get(path, b"")), written)
        else:
            size += _listing_bytes(replica, path)
    return size


def average_write_bytes(replica: ReplicaState) -> int:
    """Return the average size of the outstanding writes. A read queued behind them may return that much."""
    return replica.outstanding_bytes // max(1, replica.role.outstanding_count)


def serve_deferred(replica: ReplicaState, connection: ClientConnection) -> None:
    """Serve the reads at the head of the queue, now that the writes before them are complete."""
    waiting, tree = connection.waiting, replica.tree
    tree.flush_counts()
    while waiting and type(deferred := waiting[0]) is Deferred:
        waiting.popleft()
        xid, opcode, body, identities, reply_bytes = deferred
        connection.deferred_bytes -= reply_bytes
        path = body[4:-1]
        record = tree.records.get(path) if opcode == _GET_DATA and body[:4] == pack_int32(len(path)) else None
        if record is not None and len(record) <= _COPIED_BYTES_MAX and path not in tree.special and not body[-1]:
            size = REPLY_BYTES + len(record)
            if not connection.out:
                replica.ready[connection] = None
            connection.out.append(REPLY.pack(size, xid, tree.zxid, 0) + record)
            connection.out_bytes += 4 + size
            connection.sent += 1
        else:
            now, connection.identities = connection.identities, identities
            serve_read(replica, connection, xid, opcode, Reader(body))
            connection.identities = now
            if now is not identities and opcode in _SETTING_WATCHES:  # A later login has overtaken this request.
                events.release_withheld(replica, connection)
        if waiting and connection.out_bytes > connection.unsent_bytes_max:
            connection.check_unsent_limit()
    if waiting and type(waiting[0]) is PendingHistoryRead:
        waiting[0].begin()
