"""Adapts kazoo's lock to the interface of zkstore's blocking client.

The adapter is as careful as kazoo's documentation advises: a listener watches for SUSPENDED and LOST, and `check` fails
from then on. kazoo has no fencing token, remaining lease time or guarded transaction, so writes are unprotected.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException, LockTimeout

from zkstore.errors import ClientError


class KazooLocks:
    """A kazoo client, as a context manager that starts and stops it."""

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
        """Hold a lock within the block. Convert kazoo's exceptions to ClientError."""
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
    """The equivalent of `Held` for kazoo's lock."""

    fence = None
    time_left_s = 0.0

    def __init__(self, locks: KazooLocks) -> None:
        self._locks = locks
        self._doubts = locks.doubts

    def check(self) -> None:
        """Raise ClientError if the connection has been suspended or lost since the lock was acquired."""
        if self._locks.doubts != self._doubts or not self._locks.kazoo.connected:
            raise ClientError("the connection was suspended or lost")

    def transaction(self) -> KazooHeld:
        """Return this object, which doubles as a transaction with a single write."""
        return self

    def set(self, path: str, data: bytes) -> KazooHeld:
        """Remember the write."""
        self._write = path, data
        return self

    def commit(self) -> Any:
        """Send the write."""
        return self._locks.kazoo.set(*self._write)
