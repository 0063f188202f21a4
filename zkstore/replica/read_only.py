"""The role of a server that has found no leader for a while and serves reads all the same, to clients that accept it.

What it reads from is the past: the others may have gone on. So only clients that ask for it are let in, and they cannot
write, nor sync. Their sessions are local ones: where those are not switched on nobody is let in, as at Apache's server.
"""

from __future__ import annotations

from typing import Final

from zkstore.errors import NotReadOnlyError
from zkstore.replica.clients.answers import answer_proposal
from zkstore.replica.conversation import Conversation
from zkstore.replica.proposal import Proposal
from zkstore.replica.role import UNKNOWN_TXN, Idle
from zkstore.replica.state import ReplicaState
from zkstore.replica.waiting import PendingSync
from zkstore.wire.jute import Reader
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import ConnectRequest

PATIENCE_MS: Final = 2_000
"""For so long, and for a tick at least, a server looks for a leader and serves nobody."""


class ReadOnly(Idle):
    """Serves reads while there is no leader.

    Writes are refused, in their turn among the answers: `answer` gives what is refused its answer.
    """

    is_serving = True
    is_read_only = True

    def __init__(self, replica: ReplicaState, reason: str) -> None:
        super().__init__(reason)
        self._replica = replica
        self._unanswered: list[Proposal] = []

    def has_session(self, session_id: int) -> bool:
        """Whether this server has opened the session, and it is alive."""
        return session_id in self._replica.local

    def touch(self, session_id: int) -> bool:
        """The session's client is alive; False if the session is not any more."""
        return self._replica.local.touch(session_id, self._replica.now_ms)

    def propose_request(self, conversation: Conversation, xid: int, opcode: int, body: Reader) -> Proposal:
        """Refuse a write, in its turn."""
        failure = NotReadOnlyError.code, b""
        refused = Proposal(UNKNOWN_TXN, conversation, xid, opcode, self._replica.now_ms, (), failure)
        self._unanswered.append(refused)
        return refused

    def propose_set(
        self, conversation: Conversation, xid: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """Refuse a setData, in its turn."""
        return self.propose_request(conversation, xid, Opcode.SET_DATA, Reader(data, start, stop))

    def propose_create(
        self, conversation: Conversation, xid: int, opcode: int, data: bytes, start: int, stop: int, path_length: int
    ) -> Proposal:
        """Refuse a create or create2, in its turn."""
        return self.propose_request(conversation, xid, opcode, Reader(data, start, stop))

    def sync(self, conversation: Conversation, xid: int, body: bytes) -> PendingSync | None:
        """None: `clients.reads.sync` refuses it."""
        return None

    def answer(self) -> None:
        """Answer what was refused since the last call."""
        while self._unanswered:
            unanswered, self._unanswered = self._unanswered, []
            for proposal in unanswered:
                conversation = proposal.conversation
                assert isinstance(conversation, Conversation) and proposal.failure is not None
                answer_proposal(self._replica, conversation, proposal, self._replica.tree.zxid, *proposal.failure)

    def open_session(self, conversation: Conversation, timeout_ms: int) -> None:
        """Refuse: this asks for a session of the whole ensemble; local ones begin in `clients.connecting.connect`."""
        conversation.end("this server is in read-only mode, and opens sessions with localSessionsEnabled=true only")

    def reclaim_session(self, conversation: Conversation, request: ConnectRequest, timeout_ms: int) -> None:
        """A session of before the mode may be alive: its client must look for a server that has a leader."""
        conversation.end("this server is in read-only mode, and cannot resume a global session")
