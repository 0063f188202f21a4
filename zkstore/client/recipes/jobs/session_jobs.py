"""The claims of one session. The session asks them before it closes, because that would pass them all on."""

import logging
from typing import Final, Self

import anyio
lazy import trio

from zkstore.client import loops
from zkstore.client.recipes.jobs.counting import Jobs
from zkstore.client.recipes.jobs.resumed_session import ResumedSession, RunLoop
from zkstore.client.session_lease import SessionLease
from zkstore.protocol.records import ConnectRequest
lazy from zkstore.client.background.private_loop import PrivateLoop
lazy from zkstore.client.recipes.jobs import asyncio_hooks, trio_hooks

_UNWIND_S: Final = 0.1
"""How long a closing session waits for the blocks that it has cancelled. Most end at once, and need no thread then."""

_log = logging.getLogger(__name__)


class SessionJobs:
    """Implements `SessionClaims`.

    Attributes:
        claims: the `Jobs` of each claim, from the start of its block to its release.
    """

    def __init__(self, lease: SessionLease) -> None:
        self.claims: set[Jobs] = set()
        self._session = lease._session
        self._chroot = lease.client._chroot
        self._resumed: ResumedSession | None = None
        # The resumed session gets the same kind of loop, because the user's `dial` may need that.
        self._run_loop: RunLoop
        if loops.running() == "trio":
            trio_hooks.install()
            self._run_loop = trio.run
        else:
            asyncio_hooks.install()
            self._run_loop = PrivateLoop.runner()

    @classmethod
    def of(cls, lease: SessionLease) -> Self:
        """Return the claims of this lease's session."""
        life = lease._life
        if not isinstance(life.claims, cls):
            life.claims = cls(lease)
        return life.claims

    async def outlast_client(self) -> bool:
        with anyio.move_on_after(_UNWIND_S, shield=True):
            while running := self._running():
                for jobs in running:
                    await jobs.wait()
        return bool(self._running())

    def resume_if_needed(self, handshake: ConnectRequest) -> None:
        if self._resumed is not None or not (running := self._running()):
            return
        self._resumed = ResumedSession(self._session.successor(handshake), self._chroot, running)
        try:
            self._resumed.start(self._run_loop)
        except RuntimeError as error:
            _log.warning("cannot keep %s for its thread, so the session will expire: %s", running[0].znode, error)

    async def wait_resumed(self) -> None:
        if self._resumed is not None:
            await self._resumed.wait_for_other_ephemerals()

    def give_up(self) -> None:
        for jobs in self.claims.copy():
            jobs.give_up()

    def _running(self) -> list[Jobs]:
        return [jobs for jobs in self.claims if jobs.need_claim]
