import pytest
import trio

from zkstore.errors import NoAuthError, NoNodeError
from zkstore.restoring import pipelining

pytestmark = pytest.mark.trio


async def test_answers_come_in_the_order_of_the_paths_however_long_each_takes(
    autojump_clock: trio.testing.MockClock,
) -> None:
    paths = [f"/{number}" for number in range(200)]
    under_way = 0
    most = 0

    async def ask(path: str) -> int:
        nonlocal under_way, most
        under_way += 1
        most = max(most, under_way)
        await trio.sleep(-int(path[1:]) % 7)
        under_way -= 1
        return int(path[1:])

    assert [found async for found in pipelining.pipelined(paths, ask)] == list(zip(paths, range(200), strict=True))
    assert 1 < most < 200


async def test_the_error_of_the_first_path_that_fails_is_raised_alone(autojump_clock: trio.testing.MockClock) -> None:
    async def ask(path: str) -> str:
        if path == "/late":
            await trio.sleep(1)
            raise NoAuthError(path)
        if path == "/soon":
            raise NoNodeError(path)
        return path

    found = []
    with pytest.raises(NoAuthError):
        async for path, _ in pipelining.pipelined(["/a", "/late", "/soon"], ask):
            found.append(path)
    assert found == ["/a"]


async def test_a_large_batch_shares_its_tasks_and_asks_no_further_after_an_error(
    autojump_clock: trio.testing.MockClock,
) -> None:
    paths = [f"/{number}" for number in range(4_000)]
    tasks = []

    async def ask(path: str) -> None:
        tasks.append(trio.lowlevel.current_task())
        await trio.sleep(1)
        if path == "/2000":
            raise NoAuthError(path)

    found = []
    with pytest.raises(NoAuthError):
        async for path, _ in pipelining.pipelined(paths, ask, pipelining.BATCH_WITHOUT_VALUES):
            found.append(path)
    assert found == paths[:2_000]
    assert len(set(tasks)) == 256
    assert len(tasks) <= 2_000 + 2 * 256


async def test_a_repeated_path_is_answered_each_time() -> None:
    async def ask(path: str) -> str:
        return path.upper()

    assert [answer async for _, answer in pipelining.pipelined(["/a", "/b", "/a"], ask)] == ["/A", "/B", "/A"]
