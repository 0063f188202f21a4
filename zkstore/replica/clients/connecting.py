"""Grants a client a new session or its old one, or sends it away. Local sessions begin here, too.

Where all servers are to know of the session, its role asks for it (`Role.open_session`, `Role.reclaim_session`), and
`admit` or `refuse` follows, perhaps later.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

from zkstore import limits
from zkstore.model.sessions import negotiate
from zkstore.replica.clients.identification import has_proved_enough
from zkstore.replica.conversation import Conversation
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import ConversationState
from zkstore.wire.jute import buffer
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import ConnectRequest, ConnectResponse

_EXPIRIES_PER_TICK: Final = 500  # so that thousands of sessions that end at once do not stop everybody else
_ABANDONED_MAX: Final = 8_192  # local sessions beyond the number of connections, while memory is tight
NO_MEMORY: Final = "the server has no memory for another session"
CREATION: Final = Struct(f">i{limits.PASSWORD_BYTES}s")
"""The body of a forwarded request for a new session: its timeout in ms, and its password."""


def connect(replica: ReplicaState, conversation: Conversation, request: ConnectRequest) -> None:
    """A ConnectRequest; the checks come in ZooKeeper's order. Unlike there, a session's client stays connected when
    another asks for the session without its password: ids are no secret, as each ephemeral's Stat has its owner's."""
    settings = replica.settings
    replica.figures.note_connect(conversation, is_resumed=request.session_id != 0, deficit=settings.throttle.deficit)
    if not settings.throttle.take(replica.now_ms, is_renewed=request.session_id != 0, is_local=settings.local_sessions):
        conversation.end("too many connections at once (connection_throttle_tokens)")
        return
    if replica.role.is_read_only and not request.read_only:
        conversation.end("the client wants to write, and this server is in read-only mode")
        return
    if request.last_zxid_seen > max(replica.tree.zxid, replica.epoch_zxid):
        conversation.end(
            f"the client has seen zxid {request.last_zxid_seen:#x}, this server only {replica.tree.zxid:#x}:"
            " it must look for another server"
        )
        return
    timeout_ms = negotiate(request.timeout_ms, settings.session_timeout_ms_min, settings.session_timeout_ms_max)
    if request.session_id == 0:
        if settings.local_sessions and replica.role.is_serving:
            _open_local(replica, conversation, timeout_ms)
        else:
            replica.role.open_session(conversation, timeout_ms)
        return
    previous = replica.attached.get(request.session_id)
    if previous is not None and _password(replica, request.session_id) in (None, request.password):
        previous.end(None)
    if request.session_id in replica.local and replica.role.is_serving:
        _reclaim_local(replica, conversation, request, timeout_ms)
    else:
        replica.role.reclaim_session(conversation, request, timeout_ms)


def _password(replica: ReplicaState, session_id: int) -> bytes | None:
    """What this server knows it to be; None while the txn that creates the session is on its way here."""
    session = replica.tree.sessions.get(session_id)
    return replica.local.password(session_id) if session is None else session.password


def new_id(replica: ReplicaState) -> int:
    """A session id that this server has not given out, nor any other, for it names the server."""
    session_id = replica.next_session_id
    while session_id in replica.tree.sessions or session_id in replica.local or session_id == 0:
        session_id += 1
    replica.next_session_id = session_id + 1
    return session_id


def pack_creation(timeout_ms: int, password: bytes) -> bytes:
    """The body of a forwarded request for a new session."""
    return CREATION.pack(timeout_ms, password)


def admit(replica: ReplicaState, conversation: Conversation, session_id: int, timeout_ms: int, password: bytes) -> None:
    """The session, new or come back, is this conversation's: tell the client. What it sent meanwhile comes next."""
    replica.newcomers.pop(conversation, None)
    previous = replica.attached.get(session_id)
    if previous is not None:  # Both have waited for the leader's word, and `connect` knew of neither.
        previous.end(None)
    replica.attached[session_id] = conversation
    conversation.session_id = session_id
    conversation.timeout_ms = timeout_ms
    replica.role.identified(conversation)
    conversation.state = (
        ConversationState.SERVING if has_proved_enough(replica, conversation) else ConversationState.PROVING
    )
    conversation.last_opcode, conversation.last_xid = Opcode.CREATE_SESSION, 0
    conversation.last_zxid, conversation.last_response_ms = replica.tree.zxid, replica.now_ms
    _respond(replica, conversation, ConnectResponse(0, timeout_ms, session_id, password, False))
    replica.joined[conversation] = None


def refuse(replica: ReplicaState, conversation: Conversation) -> None:
    """The session is gone, or the password is not its: tell the client, then close."""
    _respond(replica, conversation, ConnectResponse(0, 0, 0, bytes(limits.PASSWORD_BYTES), False))
    conversation.end(None)


def _respond(replica: ReplicaState, conversation: Conversation, response: ConnectResponse) -> None:
    read_only = replica.role.is_read_only if conversation.wants_read_only_byte else None
    conversation.put(buffer(response._replace(read_only=read_only).encode()))


# --- sessions that only this server knows -----------------------------------------------------------


def _open_local(replica: ReplicaState, conversation: Conversation, timeout_ms: int) -> None:
    if replica.is_memory_tight and len(replica.local) > len(replica.conversations) + _ABANDONED_MAX:
        conversation.end(NO_MEMORY)
        return
    session_id, password = new_id(replica), replica.make_password()
    replica.local.add(session_id, timeout_ms, password, replica.now_ms)
    conversation.is_local = True
    admit(replica, conversation, session_id, timeout_ms, password)


def _reclaim_local(replica: ReplicaState, conversation: Conversation, request: ConnectRequest, timeout_ms: int) -> None:
    """A client has come back for one of these sessions: it is let in, if the password is right."""
    password = replica.local.password(request.session_id)
    if password is None or request.password != password:
        refuse(replica, conversation)
        return
    replica.local.tracker.touch(request.session_id, replica.now_ms, timeout_ms)
    conversation.is_local = True
    admit(replica, conversation, request.session_id, timeout_ms, password)


def expire_local(replica: ReplicaState) -> None:
    """End those that were silent for too long, some at a time."""
    for session_id in replica.local.tracker.expired(replica.now_ms, _EXPIRIES_PER_TICK):
        replica.figures.sessions_expired += 1
        replica.local.forget(session_id)
        conversation = replica.attached.get(session_id)
        if conversation is not None:
            conversation.end("the session expired")
