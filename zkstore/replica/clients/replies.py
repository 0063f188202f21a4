"""Sends replies in request order, by working through each connection's queue.

After a write is applied and replied to, the reads queued behind it are served before the next txn is applied. So they
see that write, and none of the client's later ones. A long read would hold up the commit, so it blocks its connection
instead, and is served in its turn.

The queued reads may produce far more output than `flow.costs` has forecast, because the tree has changed since. Once
much output is unsent, the remaining reads wait until the client has read it. But a read cannot wait if another write or
a sync follows it. Its reply is then *excused*: it does not count as output that the client fails to read.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from zkstore import limits
from zkstore.errors import (
    AnswerTooLargeError,
    BadArgumentsError,
    MarshallingError,
    NoNodeError,
    RequestError,
    SystemFailureError,
    ThrottledOpError,
    TruncatedRecordError,
    UnimplementedError,
)
from zkstore.model.paths import text_of
from zkstore.model.txns import ErrorTxn
from zkstore.native import compiled, i64, use_compiled
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import LISTS, SETTING_WATCHES, Opcode
from zkstore.replica.client_log import CAUSES
from zkstore.replica.clients import blocking_reads, events
from zkstore.replica.clients.blocking_reads import BlockingRead
from zkstore.replica.clients.frozen_reads import FrozenRead
from zkstore.replica.clients.keeper_reads import KEEPER_HANDLERS, list_in_pieces
from zkstore.replica.clients.long_replies import LongReply
from zkstore.replica.clients.reads import READS, Response, SlicedRead
from zkstore.replica.connection import ClientConnection
from zkstore.replica.flow import costs
from zkstore.replica.flow.turns import SLICE_NS
from zkstore.replica.load.sampling import operation_name, parts_of
from zkstore.replica.load.slow_log import requested_path
from zkstore.replica.long_requests import NO_MEMORY, TOO_LARGE
from zkstore.replica.proposal import Proposal
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConnectionState, Deferred, PendingSync

_CLOSE_SESSION: Final = Opcode.CLOSE_SESSION
_NO_NODE: Final[i64] = NoNodeError.code
_USUAL_FRAME_BYTES_MAX: Final[i64] = 4 + limits.FRAME_BYTES_MAX  # the most that a Java client takes by default

THROTTLED: Final = 1 << 32
"""A pseudo-opcode for a request that was throttled instead of executed.

No client can send it, because an opcode on the wire has only 32 bits.
"""
_REFUSALS: Final = {
    THROTTLED: ThrottledOpError.code,
    TOO_LARGE: BadArgumentsError.code,
    NO_MEMORY: SystemFailureError.code,
}


@compiled
def serve_read(replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: int, body: Reader) -> None:
    """Serve a request that does not change the tree, and send the reply."""
    read = READS.get(opcode) or KEEPER_HANDLERS.get(opcode)
    if read is None:
        _reply_without_handler(replica, connection, xid, opcode)
        return
    start: i64 = body.offset
    try:
        reply = read(replica, connection, body)
    except (RequestError, TruncatedRecordError) as error:
        body.offset = start
        _on_read_failed(replica, connection, xid, opcode, body, error)
        return
    body.offset = start
    send_response(replica, connection, xid, opcode, body, reply)


@compiled
def send_response(
    replica: ReplicaState, connection: ClientConnection, xid: i64, opcode: int, request: Reader, reply: Response
) -> None:
    """Send what a read's handler has returned, or start its job."""
    before_bytes: i64 = connection.out_bytes
    if reply is None:
        connection.reply(xid, replica.tree.zxid, _NO_NODE, b"")
    elif isinstance(reply, bytes):
        connection.reply(xid, replica.tree.zxid, 0, reply)
    elif isinstance(reply, tuple):
        connection.reply_in_parts(xid, replica.tree.zxid, 0, reply)
    elif isinstance(reply, FrozenRead):
        fail = partial(_reply_with_error, replica, connection, xid, opcode, reply.zxid)
        LongReply(replica, connection, xid, reply, fail).start()
    else:
        _continue_in_slices(replica, connection, xid, opcode, Reader(request.data, request.offset, request.end), reply)
        return
    if connection.out_bytes - before_bytes > _USUAL_FRAME_BYTES_MAX:
        what = f"{operation_name(opcode)} {text_of(parts_of(opcode, request)[0].path)}".rstrip()
        connection.stats.large_reply = what, connection.out_bytes - before_bytes - 4, replica.now_ms


def _reply_without_handler(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int) -> None:
    if opcode == _CLOSE_SESSION:  # Only a local session is closed without a txn.
        connection.reply(xid, replica.tree.zxid, 0, b"")
        connection.end(None)
    elif opcode in _REFUSALS:
        connection.reply(xid, replica.tree.zxid, _REFUSALS[opcode], b"")
        if opcode == THROTTLED:  # The other refusals were already logged, with the requests' sizes.
            replica.client_log.on_failed(connection, connection.stats.last_opcode, ThrottledOpError.code)
    else:
        connection.reply(xid, -1, UnimplementedError.code, b"")
        replica.client_log.on_failed(connection, opcode, UnimplementedError.code)


def _on_read_failed(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, request: Reader, error: Exception
) -> None:
    """Reply with a handler's error, but send an oversized list to ClickHouse in pieces.

    ClickHouse would end its session after that error, and could never delete the children.
    """
    if isinstance(error, AnswerTooLargeError) and connection.has_keeper_flags and opcode in LISTS:
        send_response(replica, connection, xid, opcode, request, list_in_pieces(replica, connection, opcode, request))
    else:
        _reply_with_error(replica, connection, xid, opcode, replica.tree.zxid, error)


def _reply_with_error(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, zxid: int, error: Exception
) -> None:
    client = connection.peer, opcode
    if isinstance(error, AnswerTooLargeError) and replica.client_log.admits("replies were too large", client):
        host, port = connection.peer
        replica.notice(f"{host}:{port}, {Opcode(opcode).name}: {error} (jute.maxbuffer)")
    code = error.code if isinstance(error, RequestError) else MarshallingError.code
    connection.reply(xid, zxid, code, b"")
    # `CAUSES` has the errors that an operator can cure.
    if code in CAUSES and not isinstance(error, AnswerTooLargeError):
        replica.client_log.on_failed(connection, opcode, code, getattr(error, "path", None))


@compiled
def _log_failure(replica: ReplicaState, connection: ClientConnection, proposal: Proposal, code: int) -> None:
    """Log a failed write, if an operator can cure its error.

    A multi's reply has no error code, so the txn's code is used. No path is logged for a multi, because its first
    operation need not be the one that has failed.
    """
    txn = proposal.txn
    if not code and type(txn) is ErrorTxn:
        code = txn.code
    if code in CAUSES:
        path = b"" if proposal.opcode in (Opcode.MULTI, Opcode.RECONFIG) else requested_path(proposal)
        replica.client_log.on_failed(connection, proposal.opcode, code, text_of(path))


@compiled
def reply_to_write(
    replica: ReplicaState, connection: ClientConnection, proposal: Proposal, zxid: i64, code: i64, body: bytes
) -> None:
    """Reply to a write that has been applied, and then to the reads that were queued behind it."""
    if connection.state is ConnectionState.ENDED:
        return
    first = connection.waiting.popleft()
    assert first is proposal, f"{connection!r} expected a reply to {first}, not to {proposal}"
    replica.window.free(connection, 1, proposal.work_ns)
    # `events_ns` is a moving average of the work for the watch events that this client's writes cause. Its old value
    # decays here, and `commit` adds the events of this write.
    connection.flow.events_ns -= connection.flow.events_ns // costs.AVERAGED_WRITES
    latency_ms = replica.now_ms - proposal.started_ms
    connection.stats.note_reply(zxid, replica.now_ms, latency_ms)
    replica.stats.note_update(latency_ms)
    if latency_ms + proposal.queued_ms >= replica.load.slow.threshold_ms:
        replica.load.slow.add_write(connection, proposal, replica.now_ms)
    connection.reply(proposal.xid, zxid, code, body)
    if code or proposal.failure is not None:
        _log_failure(replica, connection, proposal, code)
    # `serve_deferred` writes out the tree's batched updates (`model.deferred_writes`). So skip it if another write is
    # next, or those updates would never be batched.
    if connection.waiting and type(connection.waiting[0]) is not Proposal:
        serve_deferred(replica, connection)


def reply_to_sync(replica: ReplicaState, connection: ClientConnection, sync: PendingSync) -> None:
    """Reply to a sync that has nothing left to wait for."""
    if connection.state is ConnectionState.ENDED or sync.is_complete:
        return
    sync.is_complete = True
    first = connection.waiting.popleft()
    assert first is sync, f"{connection!r} expected a reply to {first}, not to {sync}"
    if not sync.is_requested:  # The server has queued it for a resumed session, so no reply is expected.
        serve_deferred(replica, connection)
        return
    connection.deferred_bytes -= len(sync.body)
    replica.window.free(connection, 0, costs.WRITE_NS)
    if replica.now_ms - sync.started_ms >= replica.load.slow.threshold_ms:
        replica.load.slow.add_sync(connection, sync.body, sync.started_ms, replica.now_ms)
    serve_read(replica, connection, sync.xid, Opcode.SYNC, Reader(sync.body))
    serve_deferred(replica, connection)


@compiled
def reply_to_syncs(replica: ReplicaState, connection: ClientConnection) -> None:
    """Reply to all syncs at the head of the queue. They must have nothing left to wait for."""
    while connection.waiting and isinstance(connection.waiting[0], PendingSync):
        reply_to_sync(replica, connection, connection.waiting[0])


@compiled
def defer(replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, request: Reader) -> None:
    """Queue a read behind this connection's outstanding writes, and estimate the size of its reply."""
    if costs.is_long_multi_read(connection, opcode, request):  # It may be too long even to copy.
        _defer_long_read(replica, connection, xid, opcode, Reader(request.data, request.offset, request.end), SLICE_NS)
        return
    body = request.rest()
    size = costs.reply_bytes(replica, connection, opcode, body)
    cost_ns = costs.read_ns(replica, connection, opcode, body, size)
    if 3 * cost_ns >= replica.turns.turn_ns:  # A read counts as long if it takes a third of a turn.
        _defer_long_read(replica, connection, xid, opcode, Reader(body), cost_ns)
        return
    # Add half a nanosecond a byte for sending the reply, which happens with the commit, outside the connection's turn.
    cost_ns += size // 2
    size += len(body)
    connection.deferred_bytes += size
    connection.waiting.append(Deferred(xid, opcode, body, connection.identities, size, cost_ns))
    replica.window.add(connection, 0, cost_ns)


def _defer_long_read(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, body: Reader, cost_ns: int
) -> None:
    def serve(read: BlockingRead) -> Iterator[None]:
        if read.is_wanted:
            read.unblock()
            serve_read(replica, connection, xid, opcode, body)
        yield from ()  # A job must be a generator.

    blocking_reads.enqueue(
        replica, connection, xid, body.data, lambda read: replica.turns.start(serve(read), connection, cost_ns)
    )


def _continue_in_slices(
    replica: ReplicaState, connection: ClientConnection, xid: int, opcode: int, request: Reader, job: SlicedRead
) -> None:
    """Run a read's job, and then send its result. If later requests are queued already, run it all at once."""

    def serve(read: BlockingRead | None) -> Iterator[None]:
        try:
            while read is None or read.is_wanted:
                yield next(job)
        except (StopIteration, RequestError) as end:
            if read is not None and read.is_wanted:
                read.unblock()
            if isinstance(end, StopIteration):
                send_response(replica, connection, xid, opcode, request, end.value)
            else:
                _on_read_failed(replica, connection, xid, opcode, request, end)

    if connection.waiting:  # Later requests were read already, so this one cannot block them.
        for _ in serve(None):
            pass
    else:
        blocking_reads.enqueue(replica, connection, xid, b"", lambda read: replica.turns.start(serve(read), connection))


@compiled
def serve_deferred(replica: ReplicaState, connection: ClientConnection) -> None:
    """Serve the reads at the head of the queue, now that the writes before them are complete."""
    waiting = connection.waiting
    replica.tree.flush_writes()
    may_wait: bool = not connection.flow.in_flight_count  # Reads cannot wait if a write or a sync follows them.
    while waiting and type(deferred := waiting[0]) is Deferred:
        before: i64 = connection.out_bytes
        if may_wait and before > replica.gate.output_bytes_max:
            may_wait = PendingSync not in map(type, waiting)
            if may_wait:
                _serve_when_sent(replica, connection)
                return
        waiting.popleft()
        connection.deferred_bytes -= deferred.reply_bytes
        replica.window.free(connection, 0, min(deferred.cost_ns, connection.flow.in_flight_ns))

        # The read is checked against the identities that the client had when it sent the request.
        current_identities = connection.identities
        connection.identities = deferred.identities
        serve_read(replica, connection, deferred.xid, deferred.opcode, Reader(deferred.body))
        connection.identities = current_identities

        if current_identities is not deferred.identities and deferred.opcode in SETTING_WATCHES:
            events.release_withheld(replica, connection)  # A later login has overtaken this request.
        if connection.out_bytes > replica.gate.output_bytes_max:
            # Excuse this reply. Earlier replies stay excused only as far as they are still unsent.
            connection.excused_bytes = min(connection.excused_bytes, before) + connection.out_bytes - before
    if waiting and type(waiting[0]) is BlockingRead:
        waiting[0].begin()


def _serve_when_sent(replica: ReplicaState, connection: ClientConnection) -> None:
    """Let the queued reads wait until the client has read its output.

    They no longer count as work in flight (`flow.window`), because no commit will serve them.
    """

    def serve() -> Iterator[None]:
        connection.flow.has_late_reads = False
        serve_deferred(replica, connection)
        replica.ready[connection] = None
        yield from ()  # A job must be a generator.

    connection.flow.has_late_reads = True
    replica.window.free(connection, 0, connection.flow.in_flight_ns)
    replica.gate.start_when_sent(connection, serve())


use_compiled(__name__)
