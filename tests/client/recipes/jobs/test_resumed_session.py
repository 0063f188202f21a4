"""A session outlives its client for the claims under which something still works."""

import asyncio
import subprocess
import sys
import textwrap
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import anyio
import anyio.to_thread
import pytest

from tests.authority import Authority
from tests.client.recipes.harness import cut
from tests.client.recipes.jobs.claims import Job, any_claim, job, lock  # noqa: F401
from tests.waiting import DEADLINE_MS, DEADLINE_S, until, wait_until
from zkstore.client import Client, Held, connect, connect_blocking, dial_tls
from zkstore.client.operations import Operations
from zkstore.client.recipes import partitioner
from zkstore.client.recipes.jobs import session_jobs
from zkstore.client.recipes.jobs.counting import BlockOwner, Jobs
from zkstore.errors import ConnectionLossError, LockLostError, SessionLostError, UnimplementedError
from zkstore.testing.ports import HeldPort
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Ensemble, Server

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def short_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_jobs, "CLOSE_WAIT_S", 0.01)


@pytest.fixture(scope="module")
def shared_server() -> Iterator[Server]:
    with Server(tick_ms=100, session_timeout_ms_max=4 * DEADLINE_MS) as server:
        yield server


@pytest.fixture
def server(shared_server: Server, job: Job) -> Iterator[Server]:
    """No session may be left at the end, and none has had the time to expire."""
    yield shared_server
    job.may_return.set()
    wait_until(lambda: not shared_server.sessions)
    with connect_blocking(shared_server.address) as client:
        if client.exists("/claim"):
            client.delete("/claim", recursive=True)


def lasting(address: str, **options: object) -> Client:
    return connect(address, timeout_ms=4 * DEADLINE_MS, **options)


async def close_during(job: Job, client: Client, claim: Callable = lock) -> None:
    """Close the client while the job runs under a claim."""

    async def hold() -> None:
        with suppress(LockLostError, SessionLostError):
            await claim(client, partial(anyio.to_thread.run_sync, job, abandon_on_cancel=True))

    async with client, anyio.create_task_group() as tasks:
        await client.create("/announced", ephemeral=True)
        tasks.start_soon(hold)
        await job.has_begun()
        await client.close()
        tasks.cancel_scope.cancel()


@any_claim
@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_close_returns_and_deletes_all_but_the_claim_which_outlives_the_loop(
    server: Server, job: Job, claim: Callable, backend: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(partitioner, "HANDOVER_S", 0.05)

    async def check() -> None:
        async with lasting(server.address) as other:
            await until(partial(is_gone, other, "/announced"))
            assert job.held.is_lost
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    anyio.run(close_during, job, lasting(server.address), claim, backend=backend)
    anyio.run(check)


async def is_gone(client: Client, path: str) -> bool:
    return await client.exists(path) is None


def test_a_loop_that_ends_with_an_open_client_keeps_the_claim(server: Server, job: Job) -> None:
    async def leave_it_running() -> None:
        client = await lasting(server.address).open()
        work = partial(asyncio.get_running_loop().run_in_executor, pool, job)
        tasks.append(asyncio.create_task(lock(client, work)))
        await job.has_begun()

    async def check() -> None:
        async with lasting(server.address) as other:
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    tasks = []
    with ThreadPoolExecutor() as pool:
        asyncio.run(leave_it_running())
        asyncio.run(check())


def test_without_a_job_close_opens_no_other_connection(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_jobs, "CLOSE_WAIT_S", DEADLINE_S)

    async def main() -> None:
        holds = asyncio.Event()

        async def work(_: Held) -> None:
            holds.set()
            await anyio.sleep_forever()

        async with lasting(server.address) as client:
            holder = asyncio.create_task(lock(client, work))
            await holds.wait()
        assert not server.sessions
        assert "zkstore claims" not in {thread.name for thread in set(threading.enumerate()) - before}
        with pytest.raises(LockLostError):
            await holder

    before = set(threading.enumerate())
    asyncio.run(main())


@pytest.mark.parametrize("is_queue", [False, True])
def test_a_blocking_close_keeps_the_claim_of_a_thread_in_its_block(server: Server, job: Job, is_queue: bool) -> None:
    def hold() -> None:
        with client.queue("/claim").take() if is_queue else client.lock("/claim") as held:
            job(held)

    async def check() -> None:
        async with lasting(server.address) as other:
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    with ThreadPoolExecutor() as pool:
        with connect_blocking(server.address, timeout_ms=4 * DEADLINE_MS) as client:
            if is_queue:
                client.queue("/claim").put(b"")
            holder = pool.submit(hold)
            wait_until(lambda: job.held)
        asyncio.run(check())
    assert isinstance(holder.exception(), LockLostError)


def test_close_releases_an_acquired_lock_without_a_job(server: Server) -> None:
    with connect_blocking(server.address, timeout_ms=4 * DEADLINE_MS) as client:
        client.lock("/claim").acquire()
    assert not server.sessions


@pytest.mark.parametrize("ending", ["pass", "client.close()", "atexit.register(client.close)"])
@pytest.mark.parametrize("patch", ["pass", "from gevent import monkey; monkey.patch_all()"])
def test_a_daemon_thread_in_its_block_keeps_nothing_after_the_exit(server: Server, ending: str, patch: str) -> None:
    program = f"""
        {patch}
        import atexit, threading
        from zkstore.client import connect_blocking
        from zkstore.client.recipes.jobs import session_jobs

        session_jobs.CLOSE_WAIT_S = {2 * DEADLINE_S}
        client = connect_blocking({server.address!r}, timeout_ms={4 * DEADLINE_MS}).open()
        holds = threading.Event()

        def hold():
            with client.lock("/claim"):
                holds.set()
                threading.Event().wait()

        threading.Thread(target=hold, daemon=True).start()
        holds.wait()
        {ending}
    """
    ended = subprocess.run([sys.executable, "-c", textwrap.dedent(program)], capture_output=True, timeout=DEADLINE_S)
    assert (ended.returncode, ended.stderr) == (0, b"")
    wait_until(lambda: not server.sessions)


@pytest.fixture
def endless_wait(short_wait: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """If `close` waits for a block, the session's other ephemerals stay beyond the test's deadline."""
    monkeypatch.setattr(session_jobs, "CLOSE_WAIT_S", 2 * DEADLINE_S)


async def only_the_claim_stays(server: Server, job: Job) -> None:
    async with lasting(server.address) as other:
        await until(partial(is_gone, other, "/announced"))
        assert await job.keeps_claim(other)


@any_claim
@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.usefixtures("endless_wait")
def test_close_does_not_wait_for_the_block_of_its_own_task(server: Server, claim: Callable, backend: str) -> None:
    async def main() -> None:
        async def work(_: Held) -> None:
            await client.close()

        began_s = anyio.current_time()
        async with lasting(server.address) as client:
            with suppress(LockLostError, SessionLostError):
                await claim(client, work)
        assert anyio.current_time() - began_s < DEADLINE_S

    anyio.run(main, backend=backend)


@pytest.mark.usefixtures("endless_wait")
def test_a_close_in_a_block_keeps_the_claim_without_waiting_for_it(server: Server, job: Job) -> None:
    client = connect_blocking(server.address, timeout_ms=4 * DEADLINE_MS).open()
    client.create("/announced", ephemeral=True)
    with suppress(LockLostError), client.lock("/claim") as job.held:
        client.close()
        asyncio.run(only_the_claim_stays(server, job))


@pytest.mark.usefixtures("endless_wait")
def test_close_keeps_the_claim_of_a_daemon_thread_without_waiting_for_it(server: Server, job: Job) -> None:
    def hold() -> None:
        with suppress(LockLostError), client.lock("/claim") as held:
            job(held)

    holder = threading.Thread(target=hold, daemon=True)
    with connect_blocking(server.address, timeout_ms=4 * DEADLINE_MS) as client:
        client.create("/announced", ephemeral=True)
        holder.start()
        wait_until(lambda: job.held)
    asyncio.run(only_the_claim_stays(server, job))
    job.may_return.set()
    holder.join()


@pytest.mark.parametrize(
    ("owner", "has_block", "has_job", "is_awaited"),
    [
        (BlockOwner(1), True, True, False),
        (BlockOwner(1), False, True, True),
        (BlockOwner(2), True, False, True),
        (BlockOwner(2, is_daemon_thread=True), True, False, False),
        (BlockOwner(2, is_daemon_thread=True), True, True, True),
    ],
)
def test_close_waits_only_for_work_that_may_end_meanwhile(
    owner: BlockOwner, has_block: bool, has_job: bool, is_awaited: bool
) -> None:
    jobs = Jobs("/claim")
    jobs.has_block = has_block
    jobs.enter("block", owner)
    if has_job:
        jobs._add(Future(), "work", lambda: True)
    verdict = jobs.is_worth_waiting_for(closers={1})
    jobs.leave("block")
    assert verdict == is_awaited
    assert jobs.is_worth_waiting_for(closers={1})


@pytest.mark.parametrize(
    ("is_keeper", "error", "tries"),
    [(True, ConnectionLossError, 0), (False, UnimplementedError, 1), (False, ConnectionLossError, 2)],
)
def test_without_get_ephemerals_the_other_ephemerals_go_with_the_claim(
    server: Server, job: Job, monkeypatch: pytest.MonkeyPatch, is_keeper: bool, error: type[Exception], tries: int
) -> None:
    async def refuse(_: Operations) -> list[str]:
        asked.append(error)
        raise error("/")

    async def main() -> None:
        await close_during(job, lasting(server.address))
        async with lasting(server.address) as other:
            await until(lambda: len(asked) >= tries)
            assert await job.keeps_claim(other)
            assert await other.exists("/announced")
            await job.return_and_lose_claim(other)
            await until(partial(is_gone, other, "/announced"))

    asked = []
    monkeypatch.setattr(Operations, "ephemerals", refuse)
    if is_keeper:  # Without mirrors, only Keeper's feature flags are left.
        monkeypatch.setattr("zkstore.protocol.mirror.DETECTION_PATH", b"/zookeeper/./unknown")
    asyncio.run(main())
    assert len(asked) == tries


def test_close_waits_for_a_job_that_heeds_its_loss(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The process may be killed right afterwards."""
    monkeypatch.setattr(session_jobs, "CLOSE_WAIT_S", DEADLINE_S)

    class PoliteJob(Job):
        def __call__(self, held: Held) -> None:
            self.held = held
            wait_until(lambda: held.is_lost)

    asyncio.run(close_during(PoliteJob(), lasting(server.address)))
    assert not server.sessions


def test_a_close_without_a_connection_keeps_the_claim_once_there_is_one(server: Server, job: Job) -> None:
    async def main() -> None:
        async with lasting(server.address) as other:
            async with lasting(proxy.address) as client:
                await client.create("/announced", ephemeral=True)
                holder = asyncio.create_task(lock(client, partial(asyncio.to_thread, job)))
                await job.has_begun()
                cut(proxy)
                await until(lambda: not client.state.is_connected)
            await asyncio.gather(holder, return_exceptions=True)
            proxy.is_down = False
            await until(partial(is_gone, other, "/announced"))
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    with Proxy(server.address) as proxy:
        asyncio.run(main())
        wait_until(lambda: not server.sessions)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("ping_thread", [False, True])
def test_the_session_is_resumed_with_its_certificate_and_its_login(
    job: Job, tmp_path: Path, backend: str, ping_thread: bool
) -> None:
    authority, port = Authority(tmp_path), HeldPort()
    (tmp_path / "users").write_text("bob = builder\n")
    settings = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    secure = {"secure_client_host": "127.0.0.1", "secure_client_port": port.number}
    dial = dial_tls(authority.client_context(authority.client("bob")))
    new_client = partial(lasting, f"localhost:{port.number}", dial=dial, auth=[("sasl", b"bob:builder")])

    async def main() -> None:
        async with new_client() as other:
            await other.set_acl("/", [(31, "sasl", "bob")])
            await close_during(job, new_client(ping_thread=ping_thread))
            await until(partial(is_gone, other, "/announced"))
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    with Server(tmp_path / "data", sasl_users_file=tmp_path / "users", **settings, **secure) as server:
        anyio.run(main, backend=backend)
        wait_until(lambda: not server.sessions)


@pytest.mark.heavy
def test_the_claim_outlasts_a_change_of_leader_and_two_timeouts(job: Job) -> None:
    async def main() -> None:
        await close_during(job, connect(ensemble.address, timeout_ms=4000))
        leader = await anyio.to_thread.run_sync(ensemble.leader)
        await anyio.to_thread.run_sync(leader.crash)
        async with connect(ensemble.address, timeout_ms=DEADLINE_MS) as other:
            for _ in range(2):  # A session that nobody keeps measures the timeout.
                with Proxy(str(other.server)) as proxy:
                    async with connect(proxy.address, timeout_ms=4000) as witness:
                        await witness.create("/witness", ephemeral=True)
                        cut(proxy)
                        await until(partial(is_gone, other, "/witness"))
            assert await job.keeps_claim(other)
            await job.return_and_lose_claim(other)

    with Ensemble(3) as ensemble:
        asyncio.run(main())
