"""Tracks the requests that a learner has forwarded to an Apache leader, until the leader replies.

The leader replies in order: to a write with the txn that all servers get, to a sync with an empty packet, and to a
session revalidation with that session's id.

A ticket is the number by which the learner recognises the reply to a request. A claim travels with a segment, and tells
the learner which txn answers which ticket.
"""

from collections import deque
from collections.abc import Callable
from itertools import starmap
from typing import Final

from zkstore import limits
from zkstore.apache import packets
from zkstore.apache.conversion import password_of
from zkstore.apache.packets import Packet
from zkstore.apache.translation import Translated
from zkstore.apache.txns import failed_codes
from zkstore.errors import MarshallingError, ProtocolError, RequestError, TruncatedRecordError
from zkstore.model.acl import Identity
from zkstore.model.integers import hex_text
from zkstore.model.origins import OriginNote
from zkstore.model.txns import ErrorTxn
from zkstore.protocol import records
from zkstore.protocol.jute import Reader
from zkstore.protocol.messages import REVALIDATED, SYNCED, Forward, Revalidate, Revalidated, Synced, SyncRequest
from zkstore.protocol.multi import TERMINATOR, MultiRequest, encode_error
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients.sessions import CREATE_SESSION_BODY
from zkstore.replica.leading.origins import Origins
from zkstore.replica.role import Claim
from zkstore.replica.state import ReplicaState

_SYNC_ROOT: Final = b"\0\0\0\1/"  # the body of a sync request for the path "/"
_NO_SESSION: Final = 0
LAG_SESSION: Final = 1
"""The session id that `apache.lag` revalidates to time the leader's reply.

No real session has this id, because real ids contain a timestamp.
"""


_DECODERS: Final[dict[int, Callable[[Reader], object]]] = {
    Opcode.CREATE: records.CreateRequest.decode,
    Opcode.CREATE2: records.CreateRequest.decode,
    Opcode.CREATE_CONTAINER: records.CreateRequest.decode,
    Opcode.CREATE_TTL: records.CreateTtlRequest.decode,
    Opcode.DELETE: records.DeleteRequest.decode,
    Opcode.SET_DATA: records.SetDataRequest.decode,
    Opcode.SET_ACL: records.SetAclRequest.decode,
    Opcode.RECONFIG: records.ReconfigRequest.decode,
    Opcode.MULTI: MultiRequest.decode,
}

REJECTED_DELETE: Final = records.DeleteRequest(b"/", version=-1).encode()
"""A delete that every leader rejects. It is forwarded in place of a malformed request.

The leader answers it with an error txn, which takes a zxid and arrives in order with the other replies.
"""


class ForwardedRequests:
    """The outstanding requests of one connection. Methods return packets for the leader or messages for the learner.

    Attributes:
        has_pending_writes: Whether a write is waiting for its txn.
    """

    def __init__(self, replica: ReplicaState) -> None:
        self._replica = replica
        self._claims: list[Claim] = []
        self._origins = Origins()
        self._forwarded: deque[Forward] = deque()
        self._unreadable: set[int] = set()  # the tickets of malformed requests
        self._syncs: deque[int] = deque()
        self._revalidating: deque[Revalidate | None] = deque()  # None stands for a `barrier`.

    @property
    def has_pending_writes(self) -> bool:
        return bool(self._forwarded)

    # --- writes -----------------------------------------------------------------------------------

    def forward(self, forward: Forward) -> Packet:
        """Return the packet that forwards a client's write."""
        self._forwarded.append(forward)
        if not is_readable(forward.opcode, forward.body):
            self._unreadable.add(forward.ticket)
            forward = forward._replace(opcode=Opcode.DELETE, body=REJECTED_DELETE)
        if forward.opcode == Opcode.CREATE_SESSION:
            # Apache derives the password from the session id, so it is not sent.
            forward = forward._replace(body=forward.body[: CREATE_SESSION_BODY.size - limits.PASSWORD_BYTES])
        elif forward.opcode == Opcode.CLOSE_SESSION:
            forward = forward._replace(body=b"")
        return _request(forward)

    def claim(self, index: int, translated: Translated, data: bytes) -> None:
        """Claim the txn for the oldest forwarded write, if they match. `index` is its position in the segment."""
        forward = self._forwarded[0]
        if (forward.session_id, forward.xid) != (translated.session_id, translated.cxid):
            return
        self._forwarded.popleft()

        code, body = 0, b""
        if isinstance(translated.txn, ErrorTxn):
            code = translated.txn.code
            if forward.ticket in self._unreadable:
                self._unreadable.remove(forward.ticket)
                code = MarshallingError.code
            elif forward.opcode == Opcode.MULTI and (codes := failed_codes(data)):
                # The reply to a failed multi has the code 0 in its header, and each operation's error in its body.
                code, body = 0, b"".join(map(encode_error, codes)) + TERMINATOR

        self._claims.append((index, forward.ticket, code, body))
        identities = tuple(starmap(Identity, forward.identities))
        self._origins.record(translated.zxid, forward.session_id, identities, forward.port)

    def take_claims(self) -> tuple[Claim, ...]:
        """Remove and return the claims for the segment that is about to be sealed."""
        claims = tuple(self._claims)
        self._claims = []
        return claims

    def take_notes(self) -> list[OriginNote] | tuple[()]:
        """Remove and return the notes for the segment that is about to be sealed. They say where clients write from."""
        return self._origins.take_records() if self._origins.notes else ()

    def logged(self, size: int) -> None:
        """Record that a segment of `size` bytes was sealed."""
        # This is called for its side effect: it counts the bytes. After enough of them, it forgets which clients'
        # origins are in the log, so that each origin is logged again at that client's next write.
        self._origins.is_repeat_due(size)

    # --- syncs ------------------------------------------------------------------------------------

    def sync(self, request: SyncRequest) -> Packet:
        """Return the packet that forwards a client's sync."""
        self._syncs.append(request.ticket)
        # A SyncRequest names no session, and any session will do: Apache's leader replies to a learner's sync even if
        # the session is unknown. But the leader may log an unknown session, so this borrows a connected client's.
        session_id = next(reversed(self._replica.by_session), _NO_SESSION)
        data = packets.request(session_id, cxid=0, opcode=Opcode.SYNC, body=_SYNC_ROOT)
        return Packet(packets.REQUEST, zxid=-1, data=data, identities=())

    def synced(self, zxid: int) -> Synced:
        """Handle the reply to a sync, which follows all txns up to `zxid`. Raises ProtocolError if none is due."""
        if not self._syncs:
            raise ProtocolError("the leader replied to a sync that was not requested")
        return Synced(SYNCED, self._syncs.popleft(), zxid)

    # --- session revalidation ---------------------------------------------------------------------

    def revalidate(self, request: Revalidate) -> Packet | Revalidated:
        """Return the packet that revalidates a session, or an immediate refusal if the password is wrong."""
        if request.session_id == LAG_SESSION or request.password != password_of(request.session_id):
            return Revalidated(REVALIDATED, request.ticket, timeout_ms=0)  # A timeout of 0 refuses the session.
        self._revalidating.append(request)
        return Packet(packets.REVALIDATE, zxid=-1, data=packets.revalidation(request.session_id, request.timeout_ms))

    def barrier(self) -> Packet:
        """Return a no-op request. Its reply follows everything that the leader had queued for this server."""
        self._revalidating.append(None)
        return Packet(packets.REVALIDATE, zxid=-1, data=packets.revalidation(_NO_SESSION, timeout_ms=0))

    @property
    def is_barrier_pending(self) -> bool:
        """Whether a `barrier` is outstanding. The reply to an earlier one says nothing about the latest."""
        return None in self._revalidating

    def revalidated(self, data: bytes) -> Revalidated | None:
        """Handle a REVALIDATE reply, and return None if it is a barrier's. Raises ProtocolError if it is unexpected."""
        session_id, is_valid = packets.validity(data)
        request = self._revalidating.popleft() if self._revalidating else None
        if session_id != (_NO_SESSION if request is None else request.session_id):
            raise ProtocolError(f"the leader revalidated session {hex_text(session_id)}, which was not requested")
        if request is None:
            return None
        return Revalidated(REVALIDATED, request.ticket, request.timeout_ms if is_valid else 0)


def _request(forward: Forward) -> Packet:
    data = packets.request(forward.session_id, forward.xid, forward.opcode, forward.body)
    return Packet(packets.REQUEST, zxid=-1, data=data, identities=forward.identities)


def is_readable(opcode: int, body: bytes) -> bool:
    """Return whether `body` parses for this opcode. Apache replies to malformed requests out of order, or never."""
    decode = _DECODERS.get(opcode)
    try:
        if decode is not None:
            decode(Reader(body))
    except RequestError, TruncatedRecordError:
        return False
    return True
