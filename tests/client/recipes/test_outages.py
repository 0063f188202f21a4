"""Settings, mirrors, services and registrations recover from server outages, and log them."""

import logging
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import anyio
import pytest

from tests.client.recipes.mirror_steps import CHANGED, CREATED, DELETED, Dialler, read_tree, take
from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_MS, DEADLINE_S, until, wait_until
from zkstore.client import Client, connect, connect_blocking
from zkstore.client.recipes import mirror_sources
from zkstore.client.session import session
from zkstore.errors import MarshallingError, NoAuthError, SessionLostError, SystemFailureError
from zkstore.model.acl import ALL, READ, Acl
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import reads
from zkstore.testing.servers import Server


@pytest.fixture(params=["stream", "watches"])
def source(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "watches":
        monkeypatch.setattr("zkstore.protocol.mirror.DETECTION_PATH", b"/zookeeper/./unknown")


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path / "data", session_timeout_ms_max=DEADLINE_MS) as server:
        yield server


@pytest.fixture
def log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.INFO, "zkstore.client")
    return caplog


def has(log: pytest.LogCaptureFixture, level: str, text: str) -> bool:
    return any(each.levelname == level and text in each.getMessage() for each in log.records)


def wipe(server: Server) -> None:
    server.stop()
    shutil.rmtree(server.data_dir)
    server.start()


def run(main: Any, backend: str = "asyncio") -> None:
    async def in_time() -> None:
        with anyio.fail_after(DEADLINE_S):
            await main()

    anyio.run(in_time, backend=backend)


async def fill(client: Client, port: int, writes: int) -> None:
    """Write test data. The same `writes` produces the same zxids."""
    await client.ensure_path("/app/api")
    await client.create("/app/api/one", b'{"host": "one", "port": %d}' % port)
    await client.create("/app/limit", b"%d" % port)
    for _ in range(writes):
        await client.set("/", b"")


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("writes", [0, 40])
def test_all_go_on_after_the_data_was_wiped(server: Server, log: pytest.LogCaptureFixture, writes: int) -> None:
    async def main() -> None:
        dialler = Dialler()
        async with connect(server.address) as writer:
            await fill(writer, 1, 20)
            await writer.create("/app/old")
        async with (
            connect(server.address, dial=dialler.dial, timeout_ms=DEADLINE_MS) as client,
            client.mirror("/app") as mirror,
            client.setting("/app/limit", int, default=0) as limit,
            client.setting("/app/old", str, default="gone") as old,
            client.discover("/app/api") as api,
            client.register("/workers/me") as me,
        ):
            changes, values = mirror.changes(), limit.changes()
            await take(changes, len(mirror))
            assert (await anext(values), api["one"].port, old.value) == (1, 1, "")
            await dialler.cut()
            wipe(server)
            async with connect(server.address) as writer:
                await fill(writer, 2, writes)
                client._session.expire("was given up", may_live=False)
                dialler.mend()
                await mirror.sync()
                assert mirror == await read_tree(writer, "/app")
                assert not mirror.is_exact
                assert (DELETED, "/app/old", b"") in await take(changes, 5)
                assert await anext(values) == 2
                await until(lambda: me.is_registered and old.value == "gone" and api["one"].port == 2)
                await limit.set(3)
                assert await anext(values) == 3
                assert await writer.exists("/workers/me")

    run(main)
    assert has(log, "WARNING", "the setting of /app/limit is behind, and keeps trying: its session was lost")
    assert has(log, "INFO", "the setting of /app/limit has caught up")
    assert has(log, "WARNING", "/workers/me is not registered: its session was lost")
    assert has(log, "INFO", "/workers/me is registered now")
    assert has(log, "WARNING", "the copy of /app is as of") == (writes == 0)
    assert not has(log, "WARNING", "no more changes")


def test_a_callback_goes_on_after_it_raised_and_after_a_lost_session(
    server: Server, log: pytest.LogCaptureFixture
) -> None:
    seen: list[int] = []

    def note(value: int) -> None:
        seen.append(value)
        raise ZeroDivisionError

    with connect_blocking(server.address) as client, client.setting("/limit", int, default=0) as limit:
        limit.changes().on_each(note)
        limit.set(1)
        server.expire(client.session_id)
        wait_until(lambda: has(log, "INFO", "the setting of /limit has caught up"))
        limit.set(2)
        wait_until(lambda: seen == [0, 1, 2])


def test_a_mirror_that_ends_with_its_only_session_says_so(server: Server, log: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with connect(server.address, renew_session=False) as client, client.mirror("/a") as mirror:
            server.expire(client.session_id)
            with pytest.raises(SessionLostError, match="expired"):
                await anext(mirror.changes())

    run(main)
    assert has(log, "WARNING", "the mirror of /a gets no more changes")


@pytest.mark.usefixtures("source")
def test_a_refused_mirror_says_so_and_tries_again(
    server: Server, log: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask, is_full = mirror_sources._Source._request, False

    async def refuse(source: Any, opcode: int, *more: Any) -> Any:
        if is_full:
            raise SystemFailureError("/a")
        return await ask(source, opcode, *more)

    async def main() -> None:
        nonlocal is_full
        async with connect(server.address, timeout_ms=DEADLINE_MS) as client, client.mirror("/a") as mirror:
            is_full = True
            server.disconnect()
            await until(lambda: has(log, "WARNING", "the mirror of /a is behind, and keeps trying: the server refuses"))
            await client.create("/a")
            assert mirror.is_behind
            is_full = False
            assert await take(mirror.changes(), 1) == [(CREATED, "/a", b"")]
            await until(lambda: has(log, "INFO", "the mirror of /a has caught up"))

    monkeypatch.setattr(mirror_sources._Source, "_request", refuse)
    run(main)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_with_wait_false_all_start_without_a_server_and_catch_up_later(
    server: Server, log: pytest.LogCaptureFixture, backend: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        dialler = Dialler()
        await dialler.cut()
        async with connect(server.address) as writer:
            await fill(writer, 7, 0)
            await writer.create("/closed", acl=[Acl(ALL & ~READ, "world", "anyone")])
        async with (
            connect(server.address, dial=dialler.dial, wait=False, connect_timeout_ms=DEADLINE_MS) as client,
            client.setting("/app/limit", int, default=0) as limit,
            client.setting("/closed", int, default=0),
            client.discover("/app/api") as api,
            client.register("/workers/me") as me,
        ):
            values, members = limit.changes(), api.changes()
            assert (limit.value, limit.is_behind, api.instances, me.is_registered) == (0, True, [], False)
            dialler.mend()
            assert [await anext(values), await anext(values)] == [0, 7]
            assert (await anext(members)).value.port == api.instances[0].port == 7
            await until(lambda: me.is_registered and has(log, "WARNING", "/closed is behind, and keeps trying: the"))
            async with client.setting("/app/limit", int, default=0) as later:
                assert later.value == 7
            with pytest.raises(NoAuthError):
                await client.mirror("/closed").__aenter__()

    monkeypatch.setattr(session, "FIRST_CONNECTION_S", 0)
    run(main, backend)
    assert has(log, "WARNING", "the setting of /app/limit is behind, and keeps trying: no server has answered yet")


def test_an_unentered_mirror_raises(server: Server) -> None:
    with connect_blocking(server.address) as client:
        for mirror in (client.mirror("/"), connect(server.address).mirror("/")):
            for read in (dict, len, list, lambda each: "/" in each, lambda each: each.get("/")):
                with pytest.raises(RuntimeError, match="this mirror is not open"):
                    read(mirror)


async def follows_changes(address: str) -> None:
    async with connect(address) as client, client.mirror("/a") as mirror:
        changes = mirror.changes()
        await client.create("/a", b"1")
        assert await take(changes, 1) == [(CREATED, "/a", b"1")]
        await client.set("/a", b"2")
        assert await take(changes, 1) == [(CHANGED, "/a", b"2")]


def test_a_mirror_does_without_persistent_watches_that_fail(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> bytes:
        raise MarshallingError

    monkeypatch.setattr("zkstore.protocol.mirror.DETECTION_PATH", b"/zookeeper/./unknown")
    monkeypatch.setitem(reads.READS, Opcode.ADD_WATCH, fail)
    run(lambda: follows_changes(server.address))


@pytest.mark.long
def test_a_mirror_works_with_apaches_optimized_watch_manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_apache()
    manager = "org.apache.zookeeper.server.watch.WatchManagerOptimized"
    apache = ApacheServer(tmp_path, settings={"watchManagerName": manager})
    apache.start()
    try:
        run(lambda: follows_changes(apache.hosts))
        monkeypatch.setattr(mirror_sources, "_NO_PERSISTENT_WATCH", ())
        with pytest.raises(MarshallingError):  # So the setting has taken effect.
            run(lambda: follows_changes(apache.hosts))
    finally:
        apache.kill()
