"""An asyncio loop in virtual time, and the ways in which a body can await its work."""

import asyncio
from collections.abc import Awaitable, Callable

Work = Callable[[], Awaitable[None]]


class Loop(asyncio.SelectorEventLoop):
    """Its clock jumps to the next timer."""

    now_s = 0.0

    def time(self) -> float:
        return self.now_s

    def _run_once(self) -> None:
        if not self._ready and (due := [each.when() for each in self._scheduled if not each.cancelled()]):
            self.now_s = min(due)
        super()._run_once()


async def grouped(*works: Awaitable[object]) -> None:
    async with asyncio.TaskGroup() as tasks:
        for work in works:
            tasks.create_task(work)


async def limited(work: Awaitable[object]) -> None:
    await asyncio.wait_for(work, 500)


async def gathered(*works: Awaitable[object]) -> None:
    await asyncio.gather(*works)


async def as_a_task(work: Awaitable[object]) -> None:
    await asyncio.create_task(work)


WRAPS = [grouped, limited, gathered, as_a_task]
