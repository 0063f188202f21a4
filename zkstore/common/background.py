"""Runs blocking calls in threads, for code on the event loop that cannot await and must not wait for a hung disk."""

import threading
import time
from collections.abc import Callable
from typing import Final

_GAUGE_WAIT_S: Final = 0.25


class BackgroundCall[T]:
    """One call of `function` in a thread of its own, which does not keep the process from ending.

    Attributes:
        took_s: how long the call took, once it is done.
    """

    def __init__(self, function: Callable[[], T]) -> None:
        self.took_s = 0.0
        self._is_done = threading.Event()
        self._result: T
        self._error: BaseException | None = None
        threading.Thread(target=self._run, args=(function,), name="background call", daemon=True).start()

    def _run(self, function: Callable[[], T]) -> None:
        started_s = time.monotonic()
        try:
            self._result = function()
        except BaseException as error:  # noqa: BLE001 - `result` raises it in the caller's thread.
            self._error = error
        self.took_s = time.monotonic() - started_s
        self._is_done.set()

    def wait(self, timeout_s: float = 0.0) -> bool:
        """Return whether the call is done, after waiting for at most `timeout_s`."""
        return self._is_done.wait(timeout_s)

    def result(self) -> T:
        """Return the result of a call that is done, or raise its exception."""
        if self._error is not None:
            raise self._error
        return self._result


class DiskGauge[T]:
    """A value that `measure` reads from the disk. While the disk is slow, the last value or `initial` is used."""

    def __init__(self, measure: Callable[[], T], initial: T) -> None:
        self._measure = measure
        self._value = initial
        self._call: BackgroundCall[T] | None = None
        self._is_slow = False

    def read(self) -> T:
        """Return the value. This waits briefly for a new measurement, unless the previous one was slow."""
        if self._call is None:
            try:
                self._call = BackgroundCall(self._measure)
            except RuntimeError:  # The system refuses another thread. No metric is worth stopping the server.
                return self._value
            self._call.wait(0.0 if self._is_slow else _GAUGE_WAIT_S)
        if self._call.wait():
            call, self._call = self._call, None
            self._is_slow = call.took_s > _GAUGE_WAIT_S
            self._value = call.result()
        return self._value
