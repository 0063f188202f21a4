"""The states of a mirror, each with the session that has read it, as a member of a group needs them."""

from contextlib import suppress
from typing import Final, NamedTuple

import anyio
import anyio.lowlevel

from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import MirrorSnapshot
from zkstore.errors import ConnectionLossError, RequestError

_RETRY_S: Final = 1.0


class Reading(NamedTuple):
    """A state of a member's path, and the session that has read it."""

    snapshot: MirrorSnapshot
    session_id: int


class Readings:
    """Iterates as `Mirror.snapshots` does, but also repeats an unchanged state once a new session has read it.

    A report counts only in the session that read its state, so the member must note it again then. Cancelling a wait
    for the next one loses nothing.
    """

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._last: Reading | None = None
        mirror.snapshots()  # With other servers, this makes the mirror notice unreadable znodes.

    def __aiter__(self) -> Readings:
        return self

    def take(self) -> Reading | None:
        """Return the next one if it is there, without waiting."""
        mirror, last = self._mirror, self._last
        if mirror.zxid < 0 or not mirror.is_of_one_moment or mirror._lease is None:
            return None
        if last and last.session_id == mirror._lease.session_id and last.snapshot.znodes == mirror._znodes:
            return None
        self._last = Reading(MirrorSnapshot(mirror.snapshot(), mirror.zxid), mirror._lease.session_id)
        return self._last

    async def sync(self) -> Reading | None:
        """Like `take`, once the mirror has all that was written before this call. This outlasts any outage."""
        mirror = self._mirror
        while True:
            await mirror._client.session_lease()
            with suppress(ConnectionLossError, RequestError):
                await mirror.sync()
                break
            await anyio.sleep(_RETRY_S)
        while not mirror.is_of_one_moment:
            mirror._check_open()
            await mirror._moved.wait()
        return self.take()

    async def __anext__(self) -> Reading:
        mirror = self._mirror
        await anyio.lowlevel.checkpoint()
        while not mirror._is_closed:
            if reading := self.take():
                return reading
            await mirror._moved.wait()
        if mirror._failure is not None:
            raise mirror._failure
        raise StopAsyncIteration
