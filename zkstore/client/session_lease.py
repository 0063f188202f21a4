"""The session lease: how long one session is certain to last, for the recipes that depend on it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

import anyio

from zkstore.client.chroot import Chroot
from zkstore.client.operations import Operations
from zkstore.client.session.deadline import NOOP_INTERVAL, SessionLifetime
from zkstore.client.session.frames import PlannedRequest, Reply
from zkstore.client.session.session import Session
from zkstore.errors import ConnectionLossError
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.protocol.keeper import Feature


class _PinnedSender:
    """A `RequestSender` that sends requests only in one session, never in a later one."""

    def __init__(self, session: Session, life: SessionLifetime) -> None:
        self._session = session
        self._life = life

    @property
    def host(self) -> str:
        return self._session.host

    @property
    def features(self) -> frozenset[Feature] | None:
        return self._session.features

    @features.setter
    def features(self, features: frozenset[Feature] | None) -> None:
        self._session.features = features

    async def request(self, opcode: int, body: bytes = b"", on_reply: Callable[[int], None] | None = None) -> Reply:
        return await self._session.request(opcode, body, on_reply, life=self._life)

    async def request_all(self, requests: Sequence[PlannedRequest]) -> list[Reply]:
        return await self._session.request_all(requests, life=self._life)


class SessionLease:
    """Tracks a session's deadline, the time until which the session cannot expire. See `Client.session_lease`.

    Use it to build your own recipes, such as a new kind of lock.

        lease = await client.session_lease()
        await lease.client.create("/owner", ephemeral=True)
        with lease.relied_on(), anyio.CancelScope() as scope:
            undo = lease.on_end(scope.cancel)
            await work()
            undo()

    Attributes:
        session_id: the session's id.
        client: an object with the client's basic methods, such as `create` and `get`, that uses only this session.
            After the session has ended, these methods raise SessionLostError.
    """

    def __init__(
        self, session: Session, life: SessionLifetime, chroot: Chroot, acl: tuple[Acl, ...] = OPEN_ACL
    ) -> None:
        self._session = session
        self._life = life
        self.session_id = life.session_id
        self.client = Operations(_PinnedSender(session, life), chroot, session.watches, acl)

    @property
    def time_left_s(self) -> float:
        """How long the session is certain to last; 0 once it is over."""
        return self._life.time_left_s

    @property
    def is_over(self) -> bool:
        """Whether the session has ended, or the servers have been silent for so long that it may soon expire.

        This checks the clock, so the answer is correct even if the process has just been suspended for a while.
        """
        return self._life.time_left_s == 0

    @property
    def _is_closed(self) -> bool:
        """Whether the program has closed the client. If so, a recipe need not warn that it has lost the session."""
        return self._session.is_closed

    def on_end(self, callback: Callable[[], object]) -> Callable[[], None]:
        """Call `callback` in the event loop when the session ends, or at once if it has already ended.

        Returns a function that unregisters the callback.
        """
        self._session.check_deadline()
        if self._life.failure is not None:
            callback()
            return lambda: None
        key = object()
        callbacks = self._life.callbacks
        callbacks[key] = callback

        def undo() -> None:
            callbacks.pop(key, None)

        return undo

    async def confirm(self) -> None:
        """Wait for proof that the ensemble's leader has recently heard from this session.

        Raises SessionLostError if the session ends first.

        A successful read does not prove that the session is alive, because a server that has lost its leader may still
        answer reads. A successful write is proof, so this call returns at once after a recent write. Unlike
        `Client.sync`, this call does not guarantee that later reads see the newest data.
        """
        life = self._life
        while self.is_over or not life.deadline.is_confirmed(life.now()):
            with suppress(ConnectionLossError):
                await self._session.confirm(life)
                if not life.deadline.is_confirmed(life.now()):
                    await anyio.sleep(life.deadline.timeout_s * NOOP_INTERVAL)

    @contextmanager
    def relied_on(self) -> Iterator[None]:
        """Return a context manager that makes `time_left_s` reliable enough for a lock.

        Normally, any reply from a server extends `time_left_s`. That is unsafe for a lock: a server that has lost its
        leader may still reply while the other servers expire your session. Within the block, `time_left_s` is extended
        only by requests that the ensemble's leader has confirmed.

        To get the leader's confirmations, the client sends an empty write eight times per session timeout, unless your
        own writes already provide them.
        """
        session, deadline = self._session, self._life.deadline
        session.check_deadline()
        deadline.rely(self._life.now())
        session.timers.reschedule()
        try:
            yield
        finally:
            # Check first: `stop_relying` may move the deadline later, which would revive a lease that has expired.
            session.check_deadline()
            deadline.stop_relying()


Term = SessionLease
"""The former name of `SessionLease`, kept so that existing programs work."""
