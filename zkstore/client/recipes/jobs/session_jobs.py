"""The claims of one session. The session asks them before it closes, because that would pass them all on."""

import logging
from typing import Self

import anyio
lazy import trio

from zkstore.client import loops
from zkstore.client.recipes.jobs.counting import Jobs
from zkstore.client.recipes.jobs.resumed_session import ResumedSession, RunLoop
from zkstore.client.session_lease import SessionLease
lazy from zkstore.client.background.private_loop import PrivateLoop
lazy from zkstore.client.recipes.jobs import asyncio_hooks, trio_hooks

CLOSE_WAIT_S = 1.0
"""How long a closing session waits for the work under its claims, which has just been told to stop.

The process may die right afterwards, without its exit handlers, as under uvicorn. The wait is short nevertheless,
because a thread may only be woken by the code after `close`.
"""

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
        self._closers: set[int] = set()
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

    def note_closer(self, closer_id: int) -> None:
        self._closers.add(closer_id)

    async def leave_to_thread(self) -> bool:
        try:
            with anyio.move_on_after(CLOSE_WAIT_S, shield=True):
                while awaited := [jobs for jobs in self._running() if jobs.is_worth_waiting_for(self._closers)]:
                    for jobs in awaited:
                        await jobs.wait()
        finally:  # The end of an asyncio loop cancels even a shielded wait.
            self._resume_if_needed()
        if self._resumed is None:
            return False
        await self._resumed.wait_for_other_ephemerals()
        return True

    def _resume_if_needed(self) -> None:
        session = self._session
        running = self._running()
        has_expired = session.life is None or session.life.claims is not self
        if self._resumed is not None or has_expired or not running:
            return
        if threaded := [jobs.znode for jobs in running if jobs.are_in_threads]:
            _log.warning(
                "the client is closed, but %s stays until its job in a thread has returned. If a signal ends this"
                " process first, the next holder waits for the session to expire",
                threaded[0],
            )
        was_connected = session.server is not None
        session.end_closed()
        self._resumed = ResumedSession(session.successor(), self._chroot, running, was_connected=was_connected)
        try:
            self._resumed.start(self._run_loop)
        except RuntimeError as error:
            _log.warning("no thread can keep the session, so it will expire: %s", error)

    def give_up(self) -> None:
        for jobs in self.claims.copy():
            jobs.give_up()

    def _running(self) -> list[Jobs]:
        return [jobs for jobs in self.claims if jobs.need_claim]
