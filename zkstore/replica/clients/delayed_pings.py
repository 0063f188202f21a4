"""Replies to the pings that arrive behind a request that a limit delays (`replica.limiter`)."""

from __future__ import annotations

from zkstore.model.integers import pack_int32, unpack_int32
from zkstore.protocol.opcodes import XID_PING, Opcode
from zkstore.replica.clients import blocking_reads
from zkstore.replica.clients.costs import READ_NS
from zkstore.replica.connection import ClientConnection
from zkstore.replica.state import ReplicaState


def reply_to_pings(replica: ReplicaState, connection: ClientConnection) -> None:
    """Take the pings out of the connection's buffered input, and reply to them."""
    xid_bytes, data = connection.xid_bytes, connection.inbox
    ping = pack_int32(xid_bytes + 4) + XID_PING.to_bytes(xid_bytes, signed=True) + pack_int32(Opcode.PING)
    last = data.rfind(ping)  # It may be part of a value, which only a walk through the frames can tell.
    kept, at = [], 0
    while at <= last and (length := unpack_int32(data, at)[0]) > 0:
        replica.turns.work_ns += READ_NS
        if data.startswith(ping, at):
            replica.stats.note_request(Opcode.PING)
            connection.received += 1
            blocking_reads.keep_alive(replica, connection)
        else:
            kept.append(data[at : at + 4 + length])
        at += 4 + length
    if at and connection.is_delayed:  # A reply may have ended the connection, for lack of memory.
        connection.inbox = b"".join((*kept, data[at:]))
