"""Until when no server can have expired a session.

A server counts the timeout from when it last heard of the client, which is never before the client sent. So the
deadline counts from when the last answered request was sent.

That is not enough for a lock. Only the leader expires sessions, and a server that is cut off from it answers pings and
reads for up to syncLimit ticks. While something relies on the session, a request therefore counts only when both hold:

- A later write was committed. So the server was still in touch with a leader that had a quorum, and any later leader
  starts the timeout anew. A sync would not do, because Apache's leader answers it without asking a quorum.
- That write was sent at least a quarter of the timeout after the request was answered. Apache's follower reports its
  clients only when the leader pings it, every half tick, and a timeout is at least two ticks unless minSessionTimeout
  was lowered. A handshake needs no such wait, because the leader itself renews the session.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock
from typing import TYPE_CHECKING, Final

from zkstore.errors import NoAuthError, SessionExpiredError, SessionMovedError
from zkstore.model.integers import hex_text
from zkstore.wire import jute
from zkstore.wire.jute import Reader
from zkstore.wire.multi import MultiRequest, MultiResponse, Op
from zkstore.wire.opcodes import Opcode
from zkstore.wire.records import CheckVersionRequest

if TYPE_CHECKING:
    import logging

PROBE_BODY: Final = MultiRequest((Op(Opcode.CHECK, CheckVersionRequest(b"/", -1)),)).encode()
"""A write that changes nothing."""

OF_NO_SESSION: Final = (SessionExpiredError.code, SessionMovedError.code)
"""A reply with any other code shows that the server had the session."""

_REPLY_HEAD_BYTES: Final = 16

# All of these are parts of the timeout.
MARGIN: Final = 1 / 20
"""Time for a holder to stop, and for clocks that run at different rates."""
PROBE: Final = 1 / 8
"""How often a session that is relied on makes a write."""
_REPORT: Final = 1 / 4
_GRAIN: Final = 1 / 32
_FRESH: Final = 0.6
_STALE: Final = 0.7


class Deadline:
    """Of one session, whose first handshake was sent at `sent_s`."""

    def __init__(self, sent_s: float, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self.reliers = 0
        self._lock = Lock()  # for `ping_thread`
        self.written_s = sent_s  # when a write was last answered
        self._heard_s = self._confirmed_s = self._presumed_s = sent_s
        self._marks: list[
            tuple[float, float]
        ] = []  # a write sent after the first confirms a request sent at the second
        self._update()

    def _update(self) -> None:
        with self._lock:
            basis_s = max(self._confirmed_s, self._presumed_s) if self.reliers else self._heard_s
            self.at_s = basis_s + self.timeout_s * (1 - MARGIN)

    def note_handshake(self, sent_s: float, timeout_s: float) -> None:
        """The session goes on at another connection. What the last server had not reported is void."""
        if timeout_s > self.timeout_s:  # the longer timeout does not count from earlier requests
            self._confirmed_s -= timeout_s - self.timeout_s
            self._presumed_s -= timeout_s - self.timeout_s
        self.timeout_s = timeout_s
        self._heard_s = sent_s
        self._marks = [(sent_s, sent_s)]
        self.written_s = float("-inf")
        self._update()

    def note_answer(self, sent_s: float, now_s: float) -> None:
        """A request was answered."""
        with self._lock:
            self._heard_s = max(self._heard_s, sent_s)
            marks, reported_s = self._marks, now_s + self.timeout_s * _REPORT
            if not marks or reported_s - marks[-1][0] >= self.timeout_s * _GRAIN:
                marks.append((reported_s, sent_s))
                while len(marks) > 1 and marks[1][0] < now_s - self.timeout_s * _REPORT:
                    del marks[0]
            if not self.reliers:
                self.at_s = self._heard_s + self.timeout_s * (1 - MARGIN)

    def note_commit(self, sent_s: float, now_s: float) -> None:
        """A write was committed."""
        self.written_s = now_s
        with self._lock:
            marks = self._marks
            # Timers fire a hair early or late; the margin covers that.
            while marks and marks[0][0] <= sent_s + 0.001:
                self._confirmed_s = max(self._confirmed_s, marks.pop(0)[1])
        self._update()

    def is_confirmed(self, now_s: float) -> bool:
        """Whether enough time is certain to begin to rely on the session."""
        return now_s - self._confirmed_s <= self.timeout_s * _FRESH

    def rely(self, now_s: float) -> None:
        """One more relies on it. If no write was made for long, the first one gets time to be answered."""
        if not self.reliers:
            self._presumed_s = min(self._heard_s, now_s - self.timeout_s * _STALE)
        self.reliers += 1
        self._update()

    def stop_relying(self) -> None:
        self.reliers -= 1
        self._update()


class Lifetime:
    """One session on the servers, from its first handshake to its end."""

    def __init__(self, session_id: int, deadline: Deadline, now: Callable[[], float]) -> None:
        self.session_id = session_id
        self.deadline = deadline
        self.now = now
        self.failure: Callable[[], Exception] | None = None
        self.callbacks: dict[object, Callable[[], object]] = {}

    @property
    def time_left_s(self) -> float:
        return 0.0 if self.failure is not None else max(0.0, self.deadline.at_s - self.now())

    def end(self, failure: Callable[[], Exception]) -> None:
        self.failure = self.failure or failure
        while self.callbacks:
            try:
                self.callbacks.pop(next(iter(self.callbacks)))()
            except Exception:  # noqa: BLE001
                log().exception("a callback failed at the end of session %s", hex_text(self.session_id))


def is_committed(frame: bytes) -> bool:
    """Whether the answer to a multi shows that the leader took it from a live session.

    A multi that fails has code 0 in its header, even if the session has expired. A probe may fail for lack of rights.
    """
    if not frame.startswith(jute.NULL, _REPLY_HEAD_BYTES):  # the type of the first result; -1 is an error
        return True
    results = MultiResponse.decode(Reader(frame, _REPLY_HEAD_BYTES)).results
    return any(result.code == NoAuthError.code for result in results)


def log() -> logging.Logger:
    import logging  # It takes long to load, and most clients never log.

    return logging.getLogger("zkstore.client")
