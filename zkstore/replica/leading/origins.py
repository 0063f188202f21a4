"""The leader's notes in the log on where clients write from (`model.origins`).

Of its own clients it says so when they come and when they prove something; of a learner's, when they write. What was
said counts until something else is said, however old it is. But logs are cut at their beginning: so it is said again
after every `limits.ORIGINS_AGAIN_BYTES` of log.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from zkstore import limits
from zkstore.model import origins
from zkstore.model.acl import Identity
from zkstore.model.origins import AS_BEFORE, OriginNote

_KEPT_LETTERS_MAX: Final = 1_000
_KEPT_IDENTITIES_MAX: Final = 8

NotedOrigin = tuple[tuple[Identity, ...], int]
"""A connection's identities, and the port it comes from."""


class Origins:
    """The origins that the log has, and the notes that it has yet to get.

    Attributes:
        noted: each session's origin as the log has it, since all were last noted again.
        notes: for the next segment, by session and zxid: a client that comes and goes is noted once.
    """

    __slots__ = ("_bytes", "_noted_before", "noted", "notes")

    def __init__(self) -> None:
        self.noted: dict[int, NotedOrigin] = {}
        self.notes: dict[tuple[int, int], OriginNote] = {}
        self._noted_before: dict[int, NotedOrigin] = {}
        self._bytes = 0

    def tell(self, zxid: int, session_id: int, identities: tuple[Identity, ...], port: int) -> None:
        """From `zxid` on a session's client has this address and these identities."""
        origin = _kept(identities), port
        if self.noted.get(session_id) == origin:
            return
        if session_id not in self.noted and self._noted_before.get(session_id) == origin:
            zxid = AS_BEFORE
        self.noted[session_id] = origin
        self.notes[session_id, zxid] = OriginNote(zxid, session_id, origins.make(identities, port))

    def forget(self, session_id: int) -> None:
        """Drop what is known of the client of a session that has ended."""
        self.noted.pop(session_id, None)
        self._noted_before.pop(session_id, None)

    def take(self) -> list[OriginNote]:
        """The notes for a segment."""
        taken = list(islice(self.notes, limits.SEGMENT_TXNS_MAX))
        return [self.notes.pop(key) for key in taken]

    def is_due_again(self, logged_bytes: int) -> bool:
        """Count logged bytes, and say whether all origins are to be noted again.

        The leader notes its own clients' at once, and those of learners' clients when they write next.
        """
        self._bytes += logged_bytes
        if self._bytes < limits.ORIGINS_AGAIN_BYTES:
            return False
        self._bytes = 0
        self._noted_before, self.noted = self.noted, {}
        return True


def _kept(identities: tuple[Identity, ...]) -> tuple[Identity, ...]:
    """What is remembered to see a change. It outlives the connection, so a hash stands for long identities."""
    if len(identities) <= _KEPT_IDENTITIES_MAX and sum(len(name) for _, name in identities) <= _KEPT_LETTERS_MAX:
        return identities
    return (Identity("", str(hash(identities))),)
