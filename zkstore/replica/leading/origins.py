"""Writes origin records into the log, which say where clients write from (`model.origins`).

The leader logs the origin of its own clients when they connect or authenticate. It logs the origin of a learner's
clients when they write. A record stays valid until a newer one replaces it. But old log files are purged, so the
records are repeated after every `limits.ORIGINS_REPEAT_BYTES` of log.
"""

from itertools import islice
from typing import Final, final

from zkstore import limits
from zkstore.model import origins
from zkstore.model.acl import Identity
from zkstore.model.origins import AS_BEFORE, OriginNote
from zkstore.native import compiled, use_compiled

_KEPT_CHARACTERS_MAX: Final = 1_000  # Identities beyond these two limits are remembered only by their hash.
_KEPT_IDENTITIES_MAX: Final = 8

LoggedOrigin = tuple[tuple[Identity, ...], int]
"""A connection's identities and its source port."""


@compiled
@final
class Origins:
    """Tracks which origins are in the log, and which are still to be written.

    Attributes:
        logged: each session's origin as logged since the records were last repeated.
        notes: the records for the next segment. They are keyed by session and zxid, so a client that keeps reconnecting
            between two txns gets only one.
    """

    __slots__ = ("_bytes", "_logged_before", "logged", "notes")

    def __init__(self) -> None:
        self.logged: dict[int, LoggedOrigin] = {}
        self.notes: dict[tuple[int, int], OriginNote] = {}
        self._logged_before: dict[int, LoggedOrigin] = {}
        self._bytes = 0

    @compiled
    def record(self, zxid: int, session_id: int, identities: tuple[Identity, ...], port: int) -> None:
        """Record that a session's client has these identities and this port from `zxid` on."""
        origin = _fingerprint(identities), port
        if self.logged.get(session_id) == origin:
            return
        if session_id not in self.logged and self._logged_before.get(session_id) == origin:
            zxid = AS_BEFORE  # This marks the record as a repeat of an origin that has not changed.
        self.logged[session_id] = origin
        self.notes[session_id, zxid] = OriginNote(zxid, session_id, origins.make(identities, port))

    @compiled
    def remove(self, session_id: int) -> None:
        """Drop the origin of a session that has ended."""
        self.logged.pop(session_id, None)
        self._logged_before.pop(session_id, None)

    def take_records(self) -> list[OriginNote]:
        """Remove and return the records for the next segment."""
        taken = list(islice(self.notes, limits.SEGMENT_TXNS_MAX))
        return [self.notes.pop(key) for key in taken]

    @compiled
    def is_repeat_due(self, logged_bytes: int) -> bool:
        """Count logged bytes, and return whether it is time to repeat all origins.

        The leader then logs its own clients at once, and learners' clients at their next write.
        """
        self._bytes += logged_bytes
        if self._bytes < limits.ORIGINS_REPEAT_BYTES:
            return False
        self._bytes = 0
        self._logged_before, self.logged = self.logged, {}
        return True


@compiled
def _fingerprint(identities: tuple[Identity, ...]) -> tuple[Identity, ...]:
    """Return a value for detecting changes. It outlives the connection, so long identities are replaced by a hash."""
    if len(identities) <= _KEPT_IDENTITIES_MAX and sum([len(name) for _, name in identities]) <= _KEPT_CHARACTERS_MAX:
        return identities
    return (Identity("", str(hash(identities))),)


use_compiled(__name__)
