"""Keeps a session that its client has left, for the claims under which something still works.

The client's event loop may end next, so a thread with a loop of its own resumes the session. It deletes the other
ephemeral znodes at once, and each claim when its work has ended. Then it closes the session. On a server that lacks
getEphemerals, the other znodes stay until then.
"""

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import anyio

from zkstore.client import extensions, keeper_requests
from zkstore.client.background import exit_hooks, green
from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.recipes.base import delete_if_exists
from zkstore.client.recipes.jobs.counting import Jobs, ThreadSafeLatch
from zkstore.client.recipes.protected import retry
from zkstore.client.session.frames import CLOSE_S_MAX
from zkstore.client.session.session import Session
from zkstore.client.session_lease import SessionLease
from zkstore.common.system import clock_s
from zkstore.errors import ConnectionLossError, NoAuthError, NoNodeError, UnimplementedError, ZkStoreError
from zkstore.protocol.keeper import Feature

_LOST_LISTINGS_MAX: Final = 2
"""A server that lacks getEphemerals may disconnect without a reply. One lost reply may be chance, but hardly two."""

type RunLoop = Callable[[Callable[[], Awaitable[None]]], object]
"""Runs an async function in a new event loop."""


class ResumedSession:
    """Opens `session`, which continues another, and keeps it for `claims`. Create it in the loop of the former one."""

    def __init__(self, session: Session, chroot: Chroot, claims: list[Jobs], *, was_connected: bool) -> None:
        self._session = session
        self._was_connected = was_connected
        self._chroot = chroot
        self._claims = claims
        self._ops = Operations(session, chroot, session.watches)
        self._lost_listings = 0
        self._others_are_gone = ThreadSafeLatch()
        self._pid = os.getpid()
        self._running = green.original("_thread", "allocate_lock")()  # It is locked while the thread runs.

    def start(self, run_loop: RunLoop) -> None:
        """Start the thread. Raises RuntimeError if that fails."""

        def run() -> None:
            try:
                run_loop(self._keep)
            finally:
                self._finish()

        self._running.acquire()
        exit_hooks.add(self)
        try:
            green.start_native_thread(run, "zkstore claims")
        except RuntimeError:
            self._finish()
            raise

    def _finish(self) -> None:
        exit_hooks.discard(self)
        self._others_are_gone.set()
        self._running.release()

    async def wait_for_other_ephemerals(self) -> None:
        """In the former session's loop, wait until only the claims are left, but no longer than `close` would."""
        if self._was_connected:
            await self._others_are_gone.wait(CLOSE_S_MAX)

    # --- for `exit_hooks` -------------------------------------------------------------------------

    @property
    def is_inherited(self) -> bool:
        return self._pid != os.getpid()

    def close_at_exit(self) -> None:
        for jobs in self._claims:
            jobs.give_up()

    def join(self, deadline_s: float) -> None:
        self._running.acquire(timeout=max(0.0, deadline_s - clock_s()))

    # --- in the thread ----------------------------------------------------------------------------

    async def _keep(self) -> None:
        session = self._session
        await session.open(session.timeout_ms)
        try:
            session.spawn(self._rely_on_session, is_vital=False)
            session.spawn(self._delete_other_ephemerals, is_vital=False)
            async with anyio.create_task_group() as tasks:
                for jobs in self._claims:
                    tasks.start_soon(self._release, jobs)
            if self._was_connected:  # The work may have ended before this thread could connect.
                with anyio.move_on_after(CLOSE_S_MAX), suppress(ZkStoreError):
                    await session.wait_connected()
        finally:
            await session.shut_down()

    async def _rely_on_session(self) -> None:
        """Until the session ends, leave any server that is cut off from the leader, as a holder does."""
        session = self._session
        try:
            await session.wait_connected()
            assert session.life is not None
            with SessionLease(session, session.life, self._chroot).relied_on():
                await anyio.sleep_forever()
        finally:
            for jobs in self._claims:
                jobs.warn_of_lost_session()
                jobs.give_up()

    async def _delete_other_ephemerals(self) -> None:
        ops = self._ops
        kept = {jobs.znode for jobs in self._claims}

        async def attempt() -> None:
            # List them anew after a lost reply, because another session may have taken a name since.
            await ops.sync()
            for path in await self._list_ephemerals():
                if path not in kept:
                    with suppress(NoNodeError, NoAuthError):  # What cannot be deleted goes with the session.
                        await ops.delete(path)

        await retry(attempt)
        self._others_are_gone.set()

    async def _list_ephemerals(self) -> list[str]:
        """Return the session's ephemeral znodes, or none if the server cannot list them.

        Such a server disconnects when it is asked, and the delete of a claim would wait for the next connection.
        """
        if self._lost_listings == _LOST_LISTINGS_MAX or await self._is_on_keeper():
            return []
        try:
            return await self._ops.ephemerals()
        except UnimplementedError:  # Apache ZooKeeper before 3.6
            return []
        except ConnectionLossError:
            self._lost_listings += 1
            raise

    async def _is_on_keeper(self) -> bool:
        """Return whether the server is ClickHouse Keeper. zkstore has its feature flags too, but also has mirrors."""
        if await extensions.has_mirrors(self._session):
            return False
        return await keeper_requests.has(self._session, Feature.FILTERED_LIST)

    async def _release(self, jobs: Jobs) -> None:
        await jobs.wait()
        self._session.spawn(partial(delete_if_exists, self._ops, jobs.znode), is_vital=False)
