"""The threads that run on after asyncio has cancelled the tasks that awaited them, as with `asyncio.to_thread`."""

import asyncio
import logging
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

import anyio

_log = logging.getLogger(__name__)


class AbandonedThreads:
    """The threads that one handover has left running. `name` is that of their body, for the log."""

    def __init__(self, name: str, warn_every_s: float) -> None:
        self._name = name
        self._warn_every_s = warn_every_s
        self._jobs: set[Future[Any]] = set()

    def add(self, jobs: Iterable[Future[Any]]) -> None:
        self._jobs.update(jobs)

    @property
    def are_running(self) -> bool:
        return not all(job.done() for job in self._jobs)

    async def wait(self, lock_gone: anyio.Event) -> None:
        """Wait until the threads have returned, or the lock that covers them is gone."""
        loop = asyncio.get_running_loop()
        returned = asyncio.Event()

        def check() -> None:
            if not self.are_running:
                returned.set()

        def report(_: object) -> None:
            with suppress(RuntimeError):  # The thread has outlived the loop.
                loop.call_soon_threadsafe(check)

        for job in self._jobs:
            job.add_done_callback(report)
        ends = [asyncio.create_task(returned.wait()), asyncio.create_task(lock_gone.wait())]
        try:
            while not (await asyncio.wait(ends, timeout=self._warn_every_s, return_when=asyncio.FIRST_COMPLETED))[0]:
                _log.warning(
                    "%s was cancelled, but its thread still runs, and the next member waits for it; let the thread"
                    " return once `held.is_lost` is true, and give its waits a timeout",
                    self._name,
                )
        finally:
            for task in ends:
                task.cancel()
            if self.are_running:
                _log.warning(
                    "%s has lost its lock, but its thread still runs; only `held.fence` protects the next member now",
                    self._name,
                )
