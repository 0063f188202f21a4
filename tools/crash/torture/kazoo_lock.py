"""kazoo's lock behind the calls of zkstore's blocking client.

It is used as carefully as kazoo's documentation advises: a listener hears of SUSPENDED and LOST, and `check` fails from
then on. kazoo has no fence, no time left and no guard, so writes go out as they are.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException, LockTimeout

from zkstore.errors import ClientError


class KazooLocks:
    """A started client. As a context manager it stops at the block's end."""

    def __init__(self, servers: str, timeout_ms: int) -> None:
        retry = {"max_tries": -1, "max_delay": 0.2}
        self.kazoo = KazooClient(servers, timeout_ms / 1000, connection_retry=retry, command_retry=retry)
        self.doubts = 0
        self.kazoo.add_listener(self._hear)

    def __enter__(self) -> KazooLocks:
        self.kazoo.start(timeout=600)
        return self

    def __exit__(self, *_: object) -> None:
        self.kazoo.stop()

    def _hear(self, state: str) -> None:
        self.doubts += state != KazooState.CONNECTED

    @contextmanager
    def lock(self, path: str, *, name: str, timeout_ms: int | None) -> Iterator[KazooHeld]:
        """Raises ClientError for whatever kazoo raises."""
        lock = self.kazoo.Lock(path, name)
        try:
            if not lock.acquire(blocking=timeout_ms != 0, timeout=timeout_ms / 1000 if timeout_ms else None):
                raise LockTimeout
            try:
                yield KazooHeld(self)
            finally:
                while lock.is_acquired:
                    with suppress(KazooException):
                        lock.release()
        except KazooException as error:
            raise ClientError(type(error).__name__) from error


class KazooHeld:
    """What a holder of kazoo's lock can know."""

    fence = None
    time_left_s = 0.0

    def __init__(self, locks: KazooLocks) -> None:
        self._locks = locks
        self._doubts = locks.doubts

    def check(self) -> None:
        """Raises ClientError if the connection has been in doubt since the lock was taken."""
        if self._locks.doubts != self._doubts or not self._locks.kazoo.connected:
            raise ClientError("the connection was suspended or lost")

    def transaction(self) -> KazooHeld:
        """It stands for its own transaction, which has one write."""
        return self

    def set(self, path: str, data: bytes) -> KazooHeld:
        """Name the write."""
        self._write = path, data
        return self

    def commit(self) -> Any:
        """Send it."""
        return self._locks.kazoo.set(*self._write)
