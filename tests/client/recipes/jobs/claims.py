"""The kinds of claim, and a job that runs in a thread until the test lets it return."""

import threading
from collections.abc import Awaitable, Callable, Iterator

import anyio
import pytest

from tests.waiting import DEADLINE_S, until
from zkstore.client import Client, Held

type Work = Callable[[Held], Awaitable[object]]


async def lock(client: Client, work: Work) -> None:
    async with client.lock("/claim") as held:
        await work(held)


async def acquired_lock(client: Client, work: Work) -> None:
    lock = client.lock("/claim")
    held = await lock.acquire()
    try:
        await work(held)
    finally:
        await lock.release()


async def lock_of_a_helper_task(client: Client, work: Work) -> None:
    lock = client.lock("/claim")
    acquiring = lock.acquire()

    async def wait() -> None:
        acquired.append(await acquiring)

    acquired: list[Held] = []
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(wait)
    try:
        await work(*acquired)
    finally:
        await lock.release()


async def election(client: Client, work: Work) -> None:
    await client.election("/claim").run(work)


async def partition(client: Client, work: Work) -> None:
    await client.partitioner("/claim", 1).run(lambda _, held: work(held))


async def queue_item(client: Client, work: Work) -> None:
    queue = client.queue("/claim")
    await queue.put(b"")
    async with queue.take() as item:
        await work(item)


any_claim = pytest.mark.parametrize(
    "claim", [lock, acquired_lock, lock_of_a_helper_task, election, partition, queue_item]
)


class Job:
    """Call it in a thread. It ignores the loss of its claim."""

    def __init__(self) -> None:
        self.held: Held | None = None
        self.may_return = threading.Event()

    def __call__(self, held: Held) -> None:
        self.held = held
        self.may_return.wait(DEADLINE_S)

    async def has_begun(self) -> None:
        await until(lambda: self.held)

    async def keeps_claim(self, other: Client) -> bool:
        """Return whether the claim outlasts a few writes, any of which a release would have preceded."""
        for _ in range(3):
            await other.ensure_path("/other")
            await other.set("/other", b"")
        return await other.exists(self.held.znode) is not None

    async def return_and_lose_claim(self, other: Client) -> None:
        async def is_gone() -> bool:
            return await other.retry(other.exists, self.held.znode) is None

        self.may_return.set()
        with anyio.fail_after(DEADLINE_S):
            await until(is_gone)


@pytest.fixture
def job() -> Iterator[Job]:
    job = Job()
    yield job
    job.may_return.set()
