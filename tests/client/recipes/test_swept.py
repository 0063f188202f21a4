"""Every recipe keeps its promise with every fault at every request. CI sweeps guarded writes; `-m long` sweeps all."""

from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import anyio
import pytest

from tests.waiting import DEADLINE_S, until
from zkstore.client import BarrierBrokenError, Client, Held, connect, connect_blocking
from zkstore.errors import ConnectionLossError, LockLostError
from zkstore.testing.proxy import Proxy

pytestmark = [pytest.mark.anyio, pytest.mark.zk_sweep(timeout_s=DEADLINE_S)]
at_writes = pytest.mark.zk_sweep(faults="reply-lost,expired-after", timeout_s=DEADLINE_S)


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def client(zk_proxy: Proxy) -> AsyncIterator[Client]:
    async with connect(zk_proxy.address) as client:
        yield client


@pytest.fixture
async def direct(zk_proxy: Proxy) -> AsyncIterator[Client]:
    async with connect(zk_proxy.direct) as client:
        await client.create("/out")
        await client.create("/r")
        yield client


@contextmanager
def allowed_after_expiry(proxy: Proxy) -> Iterator[None]:
    try:
        yield
    except LockLostError, ConnectionLossError, BarrierBrokenError:
        assert proxy.has_expired


async def until_children(direct: Client, path: str, count: int) -> None:
    async def has_them() -> bool:
        return len(await direct.retry(direct.children, path)) == count

    await until(has_them)


@pytest.mark.heavy
@at_writes
async def test_a_leader_writes_once_in_each_term(zk_proxy: Proxy, client: Client, direct: Client) -> None:
    async def lead(held: Held) -> str:
        held.transaction().create(f"/out/{held.fence:010}")  # A long number is masked, so each run finds the write.
        return f"{held.fence:010}"

    last = await client.election("/r").run(lead)
    terms = await direct.retry(direct.children, "/out")
    assert last in terms and len(terms) <= 1 + zk_proxy.has_expired
    await until_children(direct, "/r", 0)


@pytest.mark.long
def test_a_blocking_leader_rejoins(zk_proxy: Proxy) -> None:
    with connect_blocking(zk_proxy.address) as client:
        (path,) = client.election("/r").run(lambda held: held.transaction().create(f"/{held.fence}").commit())
        assert client.retry(client.exists, path)


@pytest.mark.long
async def test_a_partitioner_goes_on(client: Client, direct: Client) -> None:
    async def work(partition: object, held: Held) -> None:
        await held.transaction().create(f"/out/{held.fence}").commit()
        scope.cancel()

    with anyio.CancelScope() as scope:
        await client.partitioner("/r", 1).run(work)
    assert await direct.retry(direct.children, "/out")
    await until_children(direct, "/r/locks/partition-0", 0)


@pytest.mark.long
@pytest.mark.parametrize(
    "kind",
    [pytest.param("lock", marks=pytest.mark.zk_sweep(depth=2, window=2)), "read_lock", "write_lock", "semaphore"],
)
async def test_a_holder_writes_once(zk_proxy: Proxy, client: Client, direct: Client, kind: str) -> None:
    with allowed_after_expiry(zk_proxy):
        async with client.semaphore("/r", 2) if kind == "semaphore" else getattr(client, kind)("/r") as held:
            results = await held.transaction().create("/out/", sequential=True).commit()
        assert results == ["/out/0000000000"]
    assert len(await direct.retry(direct.children, "/out")) <= 1
    await until_children(direct, "/r", 0)


@pytest.mark.long
async def test_a_waiter_that_gives_up_leaves_nothing(client: Client, direct: Client) -> None:
    async with direct.lock("/r"):
        assert await client.lock("/r").acquire(blocking=False) is None
        await until_children(direct, "/r", 1)


@pytest.mark.long
async def test_a_counter_adds_once(zk_proxy: Proxy, client: Client, direct: Client) -> None:
    with allowed_after_expiry(zk_proxy):
        assert await client.counter("/r").add(3) == 3
    assert await direct.counter("/r").get() in (0, 3)


@pytest.mark.long
async def test_an_item_is_put_once_and_finished_once(zk_proxy: Proxy, client: Client, direct: Client) -> None:
    with allowed_after_expiry(zk_proxy):
        await client.queue("/r").put(b"job")
    count = await direct.queue("/r").size()
    assert count == 1 or (count == 0 and zk_proxy.has_expired)
    while await direct.queue("/r").size():
        with allowed_after_expiry(zk_proxy):
            async with client.queue("/r").take() as item:
                item.transaction().create("/out/", sequential=True)
    assert len(await direct.retry(direct.children, "/out")) == count


@pytest.mark.long
async def test_barriers_open(zk_proxy: Proxy, client: Client, direct: Client) -> None:
    with allowed_after_expiry(zk_proxy):
        await client.barrier("/out/gate").set()
        assert await client.barrier("/out/gate").lift()
        await client.barrier("/out/gate").wait()
        async with client.double_barrier("/r", 1):
            await until_children(direct, "/out", 0)


@pytest.mark.long
async def test_a_setting_is_updated_at_most_once(client: Client, direct: Client) -> None:
    async with client.setting("/r/limit", int, default=0) as limit:
        await limit.set(10)
        try:
            assert await limit.update(lambda value: value * 2) == 20
        except ConnectionLossError:
            assert limit.value in (10, 20)


@pytest.mark.long
async def test_a_mirror_follows_a_registration(client: Client, direct: Client) -> None:
    async with client.mirror("/r") as mirror:
        async with client.register("/r/worker", b"idle") as registration:
            await registration.update(b"busy")
            await until(lambda: "/r/worker" in mirror and mirror["/r/worker"].data == b"busy")
        await until(lambda: "/r/worker" not in mirror)


@pytest.mark.long
async def test_a_service_is_discovered_once(client: Client, direct: Client) -> None:
    async with client.discover("/r") as service:
        async with client.announce("/r", "127.0.0.1", 8000):
            await until(lambda: len(service.instances) == 1)
        await until(lambda: not service.instances)
