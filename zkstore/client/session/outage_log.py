"""Logs a session's outages to the logger `zkstore.client`: a warning for each loss, and a line for each recovery."""

import logging
from collections.abc import Callable, Sequence
from typing import Final

from zkstore.common.abridging import first_few
from zkstore.model.integers import hex_text

_REMIND_S: Final = 60.0
_PATHS_MAX: Final = 5

_log = logging.getLogger("zkstore.client")


class OutageLog:
    """Logs the outages of one client."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._since_s: float | None = now()  # None while it is connected
        self._warned_s: float | None = None

    def _warn(self, text: str, *arguments: object) -> None:
        self._warned_s = self._now()
        if self._since_s is None:
            self._since_s = self._warned_s
        _log.warning(text, *arguments)

    def lost_connection(self, lost: str, session_id: int) -> None:
        self._warn("%s; trying to resume session %s", lost, hex_text(session_id))

    def not_connected(self, troubles: str) -> None:
        """Warn that every server has failed, at most once a minute."""
        if self._since_s is not None and (self._warned_s is None or self._now() - self._warned_s >= _REMIND_S):
            self._warn("no connection for %.1f s (%s); still trying", self._now() - self._since_s, troubles)

    def lost_session(self, lost: str, troubles: str, watched: Sequence[str], *, renews: bool) -> None:
        paths = first_few(watched, _PATHS_MAX)
        self._warn(
            "%s%s. Its ephemeral znodes and its watches%s end with it. %s",
            lost,
            f" ({troubles})" if troubles else "",
            f" (of {paths})" if paths else "",
            "Opening a new session" if renews else "The client ends; with renew_session=True it would open a new one",
        )

    def ended(self, error: Exception) -> None:
        self._warn("the client ends, and its session with it: %s", str(error) or repr(error))

    def connected(self, server: object, session_id: int, *, is_new: bool, is_read_only: bool) -> None:
        after_s = 0.0 if self._since_s is None else self._now() - self._since_s
        _log.log(
            logging.DEBUG if self._warned_s is None else logging.INFO,
            "connected to %s%s after %.1f s; %s %s",
            server,
            " (read-only)" if is_read_only else "",
            after_s,
            "opened the new session" if is_new else "resumed session",
            hex_text(session_id),
        )
        self._since_s = self._warned_s = None

    def went_back(self, seen_zxid: int, zxid: int) -> None:
        _log.warning(
            "the servers are at zxid %#x, but this client has seen %#x: their data was wiped or restored",
            zxid,
            seen_zxid,
        )
