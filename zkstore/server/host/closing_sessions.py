"""Delays a clean stop until the sessions that have begun to close are gone (`replica.leading.closing`).

A session with many ephemerals closes in several txns. Meanwhile, an extra entry in the session table, its *tombstone*,
marks it as closing.

Without the wait, a stopped server's data could have a session that has lost only some of its ephemerals.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from zkstore.model.sessions import tombstones_in
from zkstore.replica.leading.leader import LeaderRole
from zkstore.replica.replica import Replica

logger = logging.getLogger(__name__)

_POLL_S: Final = 0.02
# The wait ends after this many polls without progress. A limit in seconds could run out while this server is merely
# busy with one long step.
_IDLE_POLLS_MAX: Final = 250


async def finish_closing_sessions(
    replica: Replica, dispatch: Callable[[Callable[[], None]], None], sleep: Callable[[float], Awaitable[None]]
) -> None:
    """Wait for the sessions that have begun to close, for as long as their closes make progress.

    A follower waits too, because the leader may need it for its quorum.
    """
    tombstones = tombstones_in(replica.tree.sessions)
    session_ids = {*tombstones, *tombstones.values()}
    if isinstance(replica.role, LeaderRole):
        closer = replica.role.sessions.closer
        session_ids |= closer.session_ids()
        dispatch(closer.begin_shutdown)

    def count_left() -> int:
        """Return how many of these sessions, tombstones and their ephemerals still exist."""
        tree = replica.tree
        return sum(1 + len(tree.ephemerals.get(each, ())) for each in session_ids if each in tree.sessions)

    left = count_left()
    idle_polls = 0
    if left:
        logger.info("before it stops, this server waits for the sessions that have begun to close")
    while left and idle_polls < _IDLE_POLLS_MAX and replica.role.is_serving:
        await sleep(_POLL_S)
        before = left
        left = count_left()
        idle_polls = idle_polls + 1 if left == before else 0
    if left and tombstones_in(replica.tree.sessions):
        logger.warning("a session stays half closed, because its txns do not commit. The next leader finishes that")
