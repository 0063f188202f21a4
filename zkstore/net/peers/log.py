"""Rate-limited warnings about peers, so that a failure is not logged on every attempt.

When a warning is next logged, it says how many repeats were suppressed. A warning usually does recur, because servers
keep dialling. In contrast, the client port's `log_throttle` reports the count on a timer, because a flood of clients
may stop.

A link connects a learner to its leader, and a gossip connection carries votes (`links`).
"""

import logging
from collections import deque
from collections.abc import Callable, Set
from typing import Final

import trio

from zkstore.common.caches import drop_oldest
from zkstore.common.peer_failures import PeerFailure, PeerFailureKind
from zkstore.net.peers.connection import ConnectionStage, PeerConnection
from zkstore.net.peers.frames import LINK

_REPEAT_INTERVAL_S: Final = 30.0
_ENTRIES_MAX: Final = 256
# If a server's connection is replaced this often within the window, two servers may share its id.
_REPLACEMENTS: Final = 3
_REPLACEMENT_WINDOW_S: Final = 60.0
_GRACE_S: Final = 2.0


class PeerLog:
    """Logs a warning immediately, and suppresses its repeats for 30 seconds."""

    def __init__(self, logger: logging.Logger, clock: Callable[[], float] = trio.current_time) -> None:
        self._logger = logger
        self._clock = clock
        self._seen: dict[str, tuple[float, int]] = {}  # when each line may be logged again, and its suppressed repeats
        self._logged_once: deque[str] = deque(maxlen=_ENTRIES_MAX)
        self._replaced_s: dict[int, list[float]] = {}

    def log(self, sentence: str, *, about: str | None = None, level: int = logging.WARNING) -> None:
        """Log a line unless it is a recent repeat. `about` identifies repeats, and defaults to the whole line."""
        key = sentence if about is None else about
        now_s = self._clock()
        next_s, suppressed = self._seen.pop(key, (now_s, 0))
        if now_s < next_s:
            self._seen[key] = (next_s, suppressed + 1)
            return
        repeats = f" (and {suppressed} more times since the last report)" if suppressed else ""
        self._logger.log(level, "%s%s", sentence, repeats)
        self._seen[key] = (now_s + _REPEAT_INTERVAL_S, 0)
        # Evict the oldest entry, so that a flood from many addresses cannot exhaust memory.
        drop_oldest(self._seen, _ENTRIES_MAX)

    def info_once(self, text: str) -> None:
        """Log a line only once during a search for a leader. Repeats would bury the reason why the search fails."""
        if text not in self._logged_once:
            self._logged_once.append(text)
            self._logger.info("%s", text)

    def on_serving(self) -> None:
        """Let `info_once` report the same events again, for the next search."""
        self._logged_once.clear()

    def replaced(self, before: PeerConnection, now: PeerConnection) -> None:
        """Record that a server connected while its previous connection was still open.

        The old connection may have broken unnoticed. If this keeps happening, two servers with the same id are
        displacing each other.
        """
        if now.run_id is not None and now.run_id == before.run_id:
            return  # After a pause, this server accepts all the attempts that one process has made meanwhile.
        server_id = now.server_id
        now_s = self._clock()
        recent = [at_s for at_s in self._replaced_s.get(server_id, ()) if now_s - at_s < _REPLACEMENT_WINDOW_S]
        self._replaced_s[server_id] = [*recent, now_s][-_REPLACEMENTS:]
        if len(recent) + 1 >= _REPLACEMENTS:
            self.log(
                f"two servers seem to have the id {server_id}, and connect alternately from {before.host} and "
                f"{now.host}: give each its own (myid)",
                about=f"two servers {server_id}",
            )

    def log_if_routine(self, connection: PeerConnection, gone: str) -> bool:
        """If the connection ended for a routine reason, log that at a low level and return True."""
        if connection.reason is not None or connection.link is not None:
            return False
        if connection.stage is not ConnectionStage.HANDSHAKE:
            # Gossip is redialled. If the server is really gone, the end of its link or its last messages are logged.
            self._logger.debug("%s ended: %s", name_of(connection), gone)
            return True
        if not connection.is_dialled:
            # A port check is not an error.
            self._logger.info("%s ended: %s", name_of(connection), gone)
            return True
        return False

    def hung_up(self, connection: PeerConnection, reason: str) -> None:
        """Log that this server closed a link at the request of `consensus`.

        The line is throttled, because a refused learner keeps reconnecting.
        """
        about = f"hung up on {connection.server_id}: {reason}"
        self.log(f"{name_of(connection)} closed: {reason}", about=about, level=logging.INFO)

    def log_failure(self, connection: PeerConnection, reason: str) -> None:
        """Log why a connection was closed. For unidentified peers, repeats are counted by host and reason."""
        if connection.server_id < 0:
            self.log(f"{name_of(connection)} is refused: {reason}", about=f"{connection.host}: {reason}")
        else:
            self.log(f"{name_of(connection)} broke: {reason}", about=f"{connection.server_id}: {reason}")


def name_of(connection: PeerConnection) -> str:
    """Describe a connection's purpose, server and address for the log."""
    if connection.server_id < 0:
        return f"a connection from {connection.where} to the quorum port"
    what = "the link" if connection.purpose == LINK else "gossip"
    direction = "to" if connection.is_dialled else "from"
    return f"{what} {direction} server {connection.server_id} at {connection.where}"


class ReachabilityLog:
    """Logs when a server becomes unreachable, and when it is reachable again.

    Servers that start together fail to reach each other at first, so only failures that last some seconds are logged.

    Attributes:
        failures: for each server that is still unreachable, its address and the reason why the last dial failed.
    """

    def __init__(self, log: PeerLog, logger: logging.Logger, clock: Callable[[], float] = trio.current_time) -> None:
        self._log = log
        self._logger = logger
        self._clock = clock
        self.failures: dict[int, PeerFailure] = {}
        self._missed_since_s: dict[int, float] = {}
        self._logged: set[int] = set()

    @property
    def missing(self) -> Set[int]:
        """Servers whose last dial failed."""
        return self._missed_since_s.keys()

    def missed(self, server_id: int, where: str, error: OSError, kind: PeerFailureKind) -> None:
        """Record a failed dial, and log it once the failures have lasted for `_GRACE_S`."""
        now_s = self._clock()
        self.failures[server_id] = PeerFailure(f"{where}: {error}", kind)
        if now_s - self._missed_since_s.setdefault(server_id, now_s) >= _GRACE_S:
            self._logged.add(server_id)
            self._log.log(f"server {server_id} at {where} cannot be reached: {error}")

    def reached(self, server_id: int) -> None:
        """Record a successful dial, and log it if the failure was logged."""
        self._missed_since_s.pop(server_id, None)
        if server_id in self._logged:
            self._logged.remove(server_id)
            self._logger.info("server %d is reachable again", server_id)
