"""Tracks a session's deadline: the time until which no server can have expired it.

A server counts the timeout from when it last received a request, which is never before the client sent that request. So
the deadline counts from when the last answered request was sent.

That is not enough for a lock. Only the leader expires sessions, and a server that is cut off from it still answers
pings and reads for up to syncLimit ticks. While something relies on the session, a request therefore extends the
deadline only if both of these hold:

- A later write was committed. So the server was still in touch with a leader that had a quorum, and any later leader
  restarts the timeout. A sync is not enough, because Apache's leader answers it without consulting a quorum.
- That write was sent at least a quarter of the timeout after the request was answered. Apache's follower reports its
  clients only when the leader pings it, every half tick, and a timeout is at least two ticks unless minSessionTimeout
  was lowered. A handshake needs no such wait, because the leader itself renews the session.

Such a request is "confirmed". If the program writes too rarely for that, the session sends no-op writes: multis that
change nothing, but go through the leader like any write.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock
from typing import Final, NamedTuple
lazy import logging

from zkstore.client.session.claims import SessionClaims
from zkstore.errors import NoAuthError, SessionExpiredError, SessionMovedError
from zkstore.model.integers import hex_text
from zkstore.protocol import jute
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiResponse

NO_SESSION_CODES: Final = (SessionExpiredError.code, SessionMovedError.code)
"""A reply with any other code shows that the server had the session."""

_REPLY_HEAD_BYTES: Final = 16

# The following constants are fractions of the session timeout.
MARGIN: Final = 1 / 20
"""A safety margin, for a lock's holder to stop and for clock drift."""
NOOP_INTERVAL: Final = 1 / 8
"""The interval between no-op writes while a session is relied on."""
_REPORT_DELAY: Final = 1 / 4
"""How long a follower may take to tell its leader that it has heard from a client."""
_UNCONFIRMED_SPACING: Final = 1 / 32
"""The least time between two requests that are remembered for confirmation. It keeps their list short."""
_CONFIRMED_AGE_MAX: Final = 0.6
"""`is_confirmed` is true only while the last confirmed request is at most this old."""
_PRESUMED_AGE: Final = 0.7
"""When the first user starts to rely on a session, a request that was sent this long ago is presumed to be confirmed.

That leaves the rest of the timeout for a no-op write to confirm the session.
"""


class _Unconfirmed(NamedTuple):
    """An answered request that was sent at `sent_s`.

    By `reported_s`, the server should have reported it to the leader. The commit of a write sent after that confirms
    it.
    """

    reported_s: float
    sent_s: float


class Deadline:
    """The deadline of one session, whose first handshake was sent at `sent_s`."""

    def __init__(self, sent_s: float, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self.reliers = 0  # how many users, such as held locks, rely on the session
        self._lock = Lock()  # The ping thread updates the deadline, too.
        self.written_s = sent_s  # when a write was last answered
        # The send times of the newest request that was answered, that was confirmed, and that is presumed confirmed.
        self.heard_s = self._confirmed_s = self._presumed_s = sent_s
        self._unconfirmed: list[_Unconfirmed] = []  # oldest first
        self._update()

    def _update(self) -> None:
        with self._lock:
            basis_s = max(self._confirmed_s, self._presumed_s) if self.reliers else self.heard_s
            self.at_s = basis_s + self.timeout_s * (1 - MARGIN)

    def on_handshake(self, sent_s: float, timeout_s: float) -> None:
        """Record a reconnect. Requests that the previous server may not have reported to the leader no longer count."""
        if timeout_s > self.timeout_s:  # The longer timeout does not apply to earlier requests.
            self._confirmed_s -= timeout_s - self.timeout_s
            self._presumed_s -= timeout_s - self.timeout_s
        self.timeout_s = timeout_s
        self.heard_s = sent_s
        self._unconfirmed = [_Unconfirmed(reported_s=sent_s, sent_s=sent_s)]
        self.written_s = float("-inf")  # This makes the next no-op write due as early as possible.
        self._update()

    def on_reply(self, sent_s: float, now_s: float) -> None:
        """Record the reply to a request that was sent at `sent_s`."""
        with self._lock:
            self.heard_s = max(self.heard_s, sent_s)
            unconfirmed = self._unconfirmed
            reported_s = now_s + self.timeout_s * _REPORT_DELAY
            if not unconfirmed or reported_s - unconfirmed[-1].reported_s >= self.timeout_s * _UNCONFIRMED_SPACING:
                # A ping can overtake requests, so this reply may not be to the newest request that has been answered.
                unconfirmed.append(_Unconfirmed(reported_s, self.heard_s))
                # A write that has stood in a queue can confirm only old requests. So keep them for a whole timeout.
                while unconfirmed[0].reported_s < now_s - self.timeout_s:
                    del unconfirmed[0]
            if not self.reliers:
                self.at_s = self.heard_s + self.timeout_s * (1 - MARGIN)

    def on_commit(self, sent_s: float, now_s: float) -> None:
        """Record the commit of a write that was sent at `sent_s`."""
        self.written_s = now_s
        with self._lock:
            unconfirmed = self._unconfirmed
            # Timers fire slightly early or late. The safety margin covers this tolerance.
            while unconfirmed and unconfirmed[0].reported_s <= sent_s + 0.001:
                self._confirmed_s = max(self._confirmed_s, unconfirmed.pop(0).sent_s)
        self._update()

    def is_confirmed(self, now_s: float) -> bool:
        """Return whether the leader has confirmed the session recently enough to start relying on it."""
        return now_s - self._confirmed_s <= self.timeout_s * _CONFIRMED_AGE_MAX

    def rely(self, now_s: float) -> None:
        """Add a user that relies on the session.

        If no request was confirmed recently, the deadline does not pass at once: the first no-op write gets time to be
        answered.
        """
        if not self.reliers:
            self._presumed_s = min(self.heard_s, now_s - self.timeout_s * _PRESUMED_AGE)
        self.reliers += 1
        self._update()

    def stop_relying(self) -> None:
        self.reliers -= 1
        self._update()


class SessionLifetime:
    """One server-side session, from its first handshake to its end. A client that renews its session has several."""

    def __init__(self, session_id: int, deadline: Deadline, now: Callable[[], float]) -> None:
        self.session_id = session_id
        self.deadline = deadline
        self.now = now
        self.failure: Callable[[], Exception] | None = None
        self.callbacks: dict[object, Callable[[], object]] = {}
        self.claims: SessionClaims | None = None  # from its first lock or queue item on

    @property
    def time_left_s(self) -> float:
        return 0.0 if self.failure is not None else max(0.0, self.deadline.at_s - self.now())

    def end(self, failure: Callable[[], Exception]) -> None:
        self.failure = self.failure or failure
        while self.callbacks:
            try:
                callback = self.callbacks.pop(next(iter(self.callbacks)))
                callback()
            except Exception:  # noqa: BLE001
                log().exception("a callback failed at the end of session %s", hex_text(self.session_id))


def is_committed(frame: bytes) -> bool:
    """Return whether the reply to a multi shows that the leader accepted it from a live session.

    A failed multi has code 0 in its header, even if the session has expired, so its results must be checked. A no-op
    write that fails with NoAuth still counts as accepted.
    """
    if not frame.startswith(jute.NULL, _REPLY_HEAD_BYTES):  # The first result's type is not -1 (NULL), an error.
        return True
    results = MultiResponse.decode(Reader(frame, _REPLY_HEAD_BYTES)).results
    return any(result.code == NoAuthError.code for result in results)


def log() -> logging.Logger:
    return logging.getLogger("zkstore.client")
