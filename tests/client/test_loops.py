"""The client under asyncio and trio on a real server, including asyncio's kinds of cancellation."""

import asyncio
import errno
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest
import trio

from tests.authority import Authority
from tests.waiting import DEADLINE_S, until
from zkstore.client import Acl, Address, SessionState, Watch, connect, connect_blocking, dial_tls, loops
from zkstore.client.session.connection import ServerConnection
from zkstore.errors import ConnectionLossError, LockLostError, NoWatcherError, SessionLostError
from zkstore.model.txns import CloseSessionTxn
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.txn_listing import ending_of
from zkstore.testing.ports import HeldPort
from zkstore.testing.proxy import Proxy
from zkstore.testing.servers import Ensemble, Server

Run = Callable[[Callable[[], Awaitable[None]]], None]


@pytest.fixture(params=["asyncio", "trio"])
def run(request: pytest.FixtureRequest) -> Run:
    return lambda function: anyio.run(function, backend=request.param)


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("server"), minSessionTimeout=100) as server:
        yield server


def endings(server: Server, session_id: int) -> list[str]:
    with open_source(server.data_dir) as source:
        txns = [txn for _, txn in source.txns() if txn.session_id == session_id]
    return [ending_of(txn) for txn in txns if isinstance(txn, CloseSessionTxn)]


def test_watches_and_states_end_with_the_errors_of_the_loop(live: Server, run: Run) -> None:
    watch = Watch()

    async def use() -> None:
        async with connect(live.address) as client:
            states = client.states()
            await client.exists("/watched", watch=watch)
            with pytest.raises(trio.WouldBlock if loops.running() == "trio" else anyio.WouldBlock):
                watch.receive_nowait()
            await client.create("/watched", bytes(900_000), ephemeral=True)
            assert (await client.get("/watched"))[0] == bytes(900_000)
            watch.close()
            assert [event.path async for event in watch] == ["/watched"]
        assert [state async for state in states] == [SessionState.CONNECTED, SessionState.CLOSED]

    run(use)


def test_more_requests_and_replies_than_the_sockets_hold_arrive_intact(live: Server, run: Run) -> None:
    values = [os.urandom(size) for size in (1, 5000, 70_000, *[900_000] * 12, 2)]
    read = {}

    async def use() -> None:
        async with connect(live.address) as client, anyio.create_task_group() as group:

            async def write_and_read(value: bytes) -> None:
                path = await client.create("/large-", value, ephemeral=True, sequential=True)
                read[value] = (await client.get(path))[0]

            for value in values:
                group.start_soon(write_and_read, value)

    run(use)
    assert [read[value] == value for value in values] == [True] * len(values)


def test_the_client_works_while_the_files_are_faked(live: Server, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    faked_thread = threading.get_ident()

    def as_pyfakefs(function: Callable[..., Any], descriptor: int, *arguments: Any) -> Any:
        if threading.get_ident() == faked_thread:  # The server's threads keep their files.
            raise OSError(errno.EBADF, "this is no fake file")
        return function(descriptor, *arguments)

    async def use() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(os, "read", partial(as_pyfakefs, os.read))
            patch.setattr(os, "write", partial(as_pyfakefs, os.write))
            async with connect(live.address) as client:
                assert await client.exists("/") is not None

    run(use)


def test_what_a_server_sends_just_before_it_closes_arrives_through_tls(run: Run, tmp_path: Path) -> None:
    authority, sent = Authority(tmp_path), os.urandom(40_000)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.server_file)

    def serve() -> None:
        with context.wrap_socket(listener.accept()[0], server_side=True) as secured:
            secured.recv(1)
            secured.sendall(sent)

    async def use() -> None:
        stream = await dial_tls(authority.client_context())(Address("localhost", listener.getsockname()[1]))
        connection, received = ServerConnection(stream), b""
        await connection.send(b"?")
        served.result(DEADLINE_S)  # This blocks the loop, which then finds the data and the end together.
        with pytest.raises(ConnectionLossError):
            while True:
                received += await connection.receive_bytes()
        await connection.aclose()
        assert received == sent

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(DEADLINE_S)
        served = pool.submit(serve)
        run(use)


def test_a_client_is_entered_in_one_task_and_left_in_another(live: Server, run: Run) -> None:
    async def use() -> None:
        client, before = connect(live.address), len(anyio.get_running_tasks())
        async with anyio.create_task_group() as group:
            group.start_soon(client.__aenter__)
        client.in_background(anyio.sleep_forever)
        assert await client.exists("/") is not None
        async with anyio.create_task_group() as group:
            group.start_soon(client.__aexit__, None, None, None)
        assert len(anyio.get_running_tasks()) == before

    run(use)
    assert live.sessions == []


def test_asyncio_may_cancel_at_any_step_and_again_and_again(live: Server) -> None:
    opened = []

    async def use() -> None:
        async with connect(live.address) as client:
            opened.append(client.session_id)
            await client.create("/cancelled", ephemeral=True)

    async def cancel_each_step() -> None:
        for steps in range(40):
            task = asyncio.create_task(use())
            for _ in range(steps):
                await asyncio.sleep(0.0002 if steps > 30 else 0)
            while task.cancel():
                await asyncio.sleep(0)
            assert task.cancelled() or task.result() is None
            assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(cancel_each_step())
    assert opened and not set(opened) & set(live.sessions)
    for session_id in live.sessions:  # cancelled within the handshake, so they own nothing
        live.expire(session_id)


def test_a_session_is_closed_when_asyncio_cancels_all_tasks_at_its_end(live: Server) -> None:
    opened = []

    async def use(is_open: asyncio.Event) -> None:
        async with connect(live.address) as client:
            opened.append(client.session_id)
            is_open.set()
            await asyncio.Future()

    async def leave_it_running() -> None:
        task = asyncio.create_task(use(is_open := asyncio.Event()))
        await is_open.wait()
        assert not task.done()

    asyncio.run(leave_it_running())
    assert opened[0] not in live.sessions
    assert endings(live, opened[0]) == ["closed"]


def test_the_log_tells_a_close_from_an_expiry_by_the_proxy(live: Server) -> None:
    with Proxy(live.address) as proxy, connect_blocking(proxy.address, renew_session=False) as expiring:
        with connect_blocking(live.address) as closing:
            sessions = closing.session_id, expiring.session_id
        proxy.expire()
    assert [endings(live, each) for each in sessions] == [["closed"], ["expired"]]


def test_a_cancelled_add_watch_leaves_no_watch_on_the_server(live: Server) -> None:
    async def use() -> None:
        async with connect(live.address) as client:
            adding = asyncio.create_task(client.add_watch("/"))
            while not client._session.connection.sent:
                await asyncio.sleep(0)
            adding.cancel()
            await client.sync()
            while len(asyncio.all_tasks()) > 4:  # this one and the session's three
                await asyncio.sleep(0.01)
            with pytest.raises(NoWatcherError):
                await client.remove_watches("/")

    asyncio.run(use())


def test_ensure_path_makes_the_chroot_and_create_gives_the_stat(live: Server, run: Run) -> None:
    async def use() -> None:
        async with connect(live.address + "/deep/root") as client:
            await client.ensure_path("/a/b", container=True)
            path, stat = await client.create_with_stat("/a/b/n-", b"x", ephemeral=True, sequential=True)
            assert path.startswith("/a/b/n-0")
            assert stat == await client.exists(path)

    run(use)


def test_a_dial_may_return_a_stream_of_anyio_and_its_mistakes_reach_the_caller(live: Server, run: Run) -> None:
    async def dial(address: Address) -> Any:
        return await anyio.connect_tcp(*address)

    async def dial_badly(address: Address) -> Any:
        raise ZeroDivisionError

    async def use() -> None:
        async with connect(live.address, dial=dial) as client:
            assert await client.exists("/") is not None
        with pytest.raises(ZeroDivisionError):
            async with connect(live.address, dial=dial_badly):
                pass

    run(use)


@pytest.mark.parametrize("ping_thread", [False, True])
def test_tls_at_a_plain_port_is_explained(live: Server, run: Run, tmp_path: Path, ping_thread: bool) -> None:
    dial = dial_tls(Authority(tmp_path).client_context())

    async def use() -> None:
        client = connect(live.address, dial=dial, ping_thread=ping_thread)
        async with anyio.create_task_group() as group:
            group.start_soon(client.__aenter__)
            await until(lambda: "this port does not use TLS" in client.failure)
            group.cancel_scope.cancel()
        assert client.state is SessionState.CLOSED

    run(use)


@pytest.mark.parametrize("ping_thread", [False, True])
def test_tls_and_sasl_carry_a_session_through_a_lost_connection(run: Run, tmp_path: Path, ping_thread: bool) -> None:
    authority, port = Authority(tmp_path), HeldPort()
    (tmp_path / "users").write_text("bob = builder\n")
    settings = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    secure = {"secure_client_host": "127.0.0.1", "secure_client_port": port.number}
    dial = dial_tls(authority.client_context(authority.client("bob")))

    async def use() -> None:
        address, auth = f"localhost:{port.number}", [("sasl", b"bob:builder")]
        async with connect(address, dial=dial, auth=auth, ping_thread=ping_thread) as client:
            await client.create("/large", bytes(900_000), acl=(Acl(31, "sasl", "bob"),))
            states = client.states()
            server.disconnect()
            assert [(await states.receive()).value for _ in range(3)] == ["connected", "suspended", "connected"]
            assert (await client.get("/large"))[0] == bytes(900_000)

    with Server(tmp_path / "data", sasl_users_file=tmp_path / "users", **settings, **secure) as server:
        run(use)
        assert server.sessions == []


@pytest.mark.heavy
def test_a_lock_outlasts_a_failover_and_is_lost_before_another_gets_it(tmp_path: Path) -> None:
    async def use(ensemble: Ensemble) -> None:
        first, second = ensemble.followers()
        order = []

        async def take_over() -> None:
            async with connect(second.address) as other, other.lock("/lock"):
                order.append("taken")

        async with connect(first.address, timeout_ms=4000, read_only=True) as client:
            with pytest.raises(LockLostError):
                async with client.lock("/lock") as held:
                    await asyncio.to_thread(ensemble.leader().restart)
                    await held.transaction().check("/lock").commit()
                    order.append("outlasted")
                    taking = asyncio.create_task(take_over())
                    ensemble.partition([first.server_id], list(set(ensemble.servers) - {first.server_id}))
                    await asyncio.Future()
            order.append("lost")
            await taking
            assert await client.exists("/lock") is not None
            assert client.state is SessionState.CONNECTED_READ_ONLY
        assert order == ["outlasted", "lost", "taken"]

    with Ensemble(3, tmp_path, read_only_mode=True, local_sessions=True, local_sessions_upgrading=True) as ensemble:
        asyncio.run(asyncio.wait_for(use(ensemble), 30))


@pytest.mark.thorough
def test_a_ping_thread_keeps_the_session_while_the_loop_is_blocked(live: Server, run: Run) -> None:
    async def use() -> None:
        # A holder reconnects if a sync takes an eighth of its timeout, so that must be long enough for a busy disk.
        async with (
            connect(live.address, timeout_ms=10_000, ping_thread=True) as kept,
            connect(live.address, timeout_ms=10_000) as lost,
        ):
            leases = await kept.session_lease(), await lost.session_lease()
            with leases[0].relied_on(), leases[1].relied_on():
                time.sleep(11)
                assert [lease.is_over for lease in leases] == [False, True]
                assert await leases[0].client.exists("/") is not None
                with pytest.raises(SessionLostError):
                    await leases[1].client.exists("/")

    run(use)


@pytest.mark.own_process
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_is_told_to_connect_again(live: Server, run: Run) -> None:
    async def use() -> None:
        async with connect(live.address) as client:
            if (child := os.fork()) == 0:
                try:
                    client.get("/").send(None)
                finally:
                    os._exit(0 if "before a fork" in str(sys.exception()) else 1)
            assert os.waitpid(child, 0)[1] == 0
            assert await client.exists("/") is not None

    run(use)


def test_a_program_with_asyncio_loads_neither_trio_nor_the_server(live: Server) -> None:
    program = f"""if True:
        import asyncio, sys
        from zkstore.client import Watch, connect

        async def main():
            async with connect({live.address!r}) as client, client.lock("/lock"):
                client.states().receive_nowait()
                await client.get("/", watch=Watch())

        asyncio.run(main())
        print(*sys.modules)
    """
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert not {"trio", "lmdb", "zkstore.server", "zkstore.replica", "zkstore.net", "zkstore.storage"} & set(loaded)


def test_a_background_task_is_forgotten_as_it_ends(live: Server, run: Run) -> None:
    """Otherwise each new task would have to search all others, which takes seconds with thousands of locks."""

    async def use() -> None:
        async with connect(live.address) as client:
            task = client._session.spawn(client.sync)
            await task.join()
            assert task not in client._session._tasks

    run(use)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_background_task_frees_its_function_even_if_it_never_starts(live: Server, is_cancelled: bool) -> None:
    """The function may refer to a queue item's data, which must not wait for the garbage collector."""

    async def use() -> None:
        async with connect(live.address) as client:
            function = client.sync
            reference = weakref.ref(function)
            others = asyncio.all_tasks()
            task = client._session.spawn(function)
            if is_cancelled:
                (asyncio.all_tasks() - others).pop().cancel()
            await task.join()
            del function, task
            assert reference() is None

    asyncio.run(use())
