"""Settings with `cache`: what they start with in an outage, and what becomes of the file."""

import asyncio
import os
import subprocess
import sys
import threading
import tomllib
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import Dialler, run
from tests.waiting import DEADLINE_S, until
from zkstore.client import Client, InvalidSettingError, connect, connect_blocking
from zkstore.client.connect_string import parse
from zkstore.client.recipes.setting.cache import CacheFile
from zkstore.common import system
from zkstore.errors import ConnectionLossError, NoAuthError

# ruff: noqa: F811

SAMPLE = Path(__file__).parents[4] / "data/samples/settings/cache-1"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "cache"


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy machine, a server that runs may need more than a second."""
    monkeypatch.setattr("zkstore.client.recipes.setting.live.FIRST_CONNECTION_S", DEADLINE_S)


def cache_of(client: Client, file: Path) -> CacheFile:
    return CacheFile(file, client._servers, "/a")


@asynccontextmanager
async def in_outage(like: Client) -> AsyncIterator[tuple[Client, Dialler]]:
    dialler = Dialler()
    await dialler.cut()
    async with connect(str(like._servers), wait=False, dial=dialler.dial) as client:
        client._session._opened_s -= 1  # Its first second is over.
        yield client, dialler


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("options", [{}, {"default": 0}], ids=["required", "default"])
def test_a_start_in_an_outage_has_the_last_value_and_then_that_of_the_servers(address, file, backend, options) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/a", b"1")
            async with reader.setting("/a", int, cache=file, **options) as setting:
                assert (cache_of(reader, file).read(), setting.is_cached) == (b"1", False)
                await setting.set(2)
            assert file.stat().st_mode & 0o777 == 0o600
            await writer.set("/a", b"30")
            async with in_outage(reader) as (client, dialler), client.setting("/a", int, cache=file, **options) as late:
                assert (late.value, late.is_cached, late.is_behind) == (2, True, True)
                changes = late.changes()
                dialler.mend()
                assert await late.update(lambda old: old + 1) == 31
                assert not late.is_cached
            assert [value async for value in changes] == [2, 30, 31]
            assert (cache_of(reader, file).read(), list(file.parent.iterdir())) == (b"31", [file])

    run(main, backend)


def test_a_client_that_waits_uses_the_cache_if_the_outage_begins_after_it_has_connected(shared, file) -> None:
    async def main() -> None:
        async with clients(shared.address) as (_, reader, dialler):
            cache_of(reader, file).write(b"port = 5")
            await dialler.cut()
            async with reader.setting("/a", dict[str, int], parse=tomllib.loads, cache=file) as setting:
                assert (setting.value, setting.is_cached) == ({"port": 5}, True)

    run(main)


@pytest.mark.parametrize("options", [{}, {"default": 0}], ids=["required", "default"])
def test_the_cache_stands_in_for_an_invalid_value_but_not_for_a_closed_znode(address, file, options, patient) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            cache_of(reader, file).write(b"2")
            await writer.create("/a", b"many")
            async with reader.setting("/a", int, cache=file, **options) as setting:
                assert (setting.value, setting.is_cached) == (2, True)
                assert "invalid" in str(setting.error)
                with pytest.raises(InvalidSettingError):
                    await setting.update(abs)
            await writer.set_acl("/a", CLOSED)
            with pytest.raises(NoAuthError):
                await reader.setting("/a", int, cache=file, **options).__aenter__()
            async with in_outage(reader) as (client, dialler), client.setting("/a", int, cache=file, **options) as late:
                dialler.mend()
                await until(lambda: late.error)
                assert (late.value, late.is_cached) == (2, True)
            assert cache_of(reader, file).read() == b"2"

    run(main)


def test_a_missing_znode_outdates_the_cache(address, file, patient) -> None:
    async def main() -> None:
        async with clients(address) as (_, reader, _):
            cache_of(reader, file).write(b"2")
            with pytest.raises(InvalidSettingError, match="does not exist"):
                await reader.setting("/a", int, cache=file).__aenter__()
            async with (
                in_outage(reader) as (client, dialler),
                client.setting("/a", int, cache=file) as required,
                client.setting("/a", int, default=0, cache=file) as optional,
            ):
                changes = optional.changes()
                dialler.mend()
                await required.sync()
                await optional.sync()
                assert (required.value, required.is_cached, str(required.error)) == (2, True, "/a does not exist")
            assert [value async for value in changes] == [2, 0]
            assert not file.exists()

    run(main)


def test_an_invalid_cache_is_ignored_and_a_failed_write_is_logged_once(shared, file, caplog) -> None:
    async def main() -> None:
        async with clients(shared.address) as (_, reader, _):
            cache_of(reader, file).write(b"-1")
            async with in_outage(reader) as (client, _):
                client._session.connect_timeout_ms = 1
                with pytest.raises(
                    ConnectionLossError, match=r"has no valid value in .* so start it once with a server"
                ):
                    await client.setting("/a", int, validate=lambda value: value > 0, cache=file).__aenter__()
            assert "the cached value of /a is invalid: validate refuses -1" in caplog.text
            async with reader.setting("/a", int, default=0, cache=file / "below-a-file") as setting:
                await setting.set(1)
                await setting.set(2)
            assert (setting.value, caplog.text.count("cannot write its cache")) == (2, 1)

    run(main)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_slow_disk_delays_no_change_and_a_closing_client_writes_the_last(shared, file, backend, monkeypatch) -> None:
    gate, write = threading.Event(), CacheFile.write

    async def main() -> None:
        async with clients(shared.address) as (_, reader, _):
            setting = await reader.setting("/a", int, default=0, cache=file).__aenter__()
            monkeypatch.setattr(CacheFile, "write", lambda *given: gate.wait(DEADLINE_S) and write(*given))
            for value in range(5):
                await setting.set(value)
            assert not file.exists()
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(reader.close)
                await until(lambda: reader._session.has_ended)
                gate.set()
            assert cache_of(reader, file).read() == b"4"

    monkeypatch.setattr("zkstore.client.recipes.setting.cache._DISK_S_MAX", DEADLINE_S)
    run(main, backend)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_the_file_catches_up_after_the_disk_has_hung(shared, file, backend, monkeypatch, caplog) -> None:
    gate, write = threading.Event(), CacheFile.write

    async def main() -> None:
        async with clients(shared.address) as (_, reader, _), reader.setting("/a", int, default=0, cache=file) as live:
            monkeypatch.setattr("zkstore.client.recipes.setting.cache._DISK_S_MAX", 0.01)
            monkeypatch.setattr(CacheFile, "write", lambda *given: gate.wait(DEADLINE_S) and write(*given))
            await live.set(1)
            await until(lambda: "its cache" in caplog.text)
            await live.set(2)
            gate.set()
            await until(lambda: cache_of(reader, file).read() == b"2")

    run(main, backend)
    assert "cannot write" not in caplog.text


def test_the_file_catches_up_after_the_program_has_used_all_worker_threads(shared, file, monkeypatch, caplog) -> None:
    gate = threading.Event()

    async def main() -> None:
        async with clients(shared.address) as (_, reader, _), reader.setting("/a", int, default=0, cache=file) as live:
            monkeypatch.setattr("zkstore.client.recipes.setting.cache._DISK_S_MAX", 0.01)
            asyncio.get_running_loop().set_default_executor(pool := ThreadPoolExecutor(1))
            pool.submit(gate.wait, DEADLINE_S)
            await live.set(1)
            await until(lambda: "its cache" in caplog.text)
            gate.set()
            await until(lambda: cache_of(reader, file).read() == b"1")

    run(main, "asyncio")


FORKING = """
import os, sys
from zkstore.client import connect_blocking

async def refuse(address):
    raise ConnectionRefusedError

with connect_blocking("zk2,ZK1/shop", wait=False, dial=refuse) as client:
    required = client.setting("/limits", dict, cache="cache").open()
    optional = client.setting("/limits", dict, default={}, cache="cache").open()
    os.remove("cache")
    if pid := os.fork():
        os.wait()
    for setting in (required, optional):
        print(setting.value, next(setting.changes()), setting.is_cached, flush=True)
    if not pid:
        os._exit(0)
"""


def test_a_blocking_client_and_its_forked_child_start_with_the_sample(file) -> None:
    file.write_bytes(SAMPLE.read_bytes())
    command = [sys.executable, "-c", FORKING]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, cwd=file.parent)
    assert done.stdout == "{'visitors': 500} {'visitors': 500} True\n" * 4, done.stderr


def test_a_setting_without_a_cache_does_not_import_its_code(shared) -> None:
    program = (
        "import sys; from zkstore.client import connect_blocking\n"
        "with connect_blocking(sys.argv[1]) as client, client.setting('/none', int, default=0) as setting:\n"
        "    print(setting.is_cached, 'zkstore.client.recipes.setting.cache' in sys.modules)"
    )
    command = [sys.executable, "-c", program, shared.address]
    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "False False\n"


def test_the_file_is_written_as_the_sample_is(tmp_path) -> None:
    cache = CacheFile(tmp_path / "new/cache", parse("zk2,zk1,zk2/shop/limits"), "/")
    cache.write(b'{"visitors": 500}')
    assert cache.file.read_bytes() == SAMPLE.read_bytes()


@pytest.mark.parametrize(("servers", "path"), [("zk1,zk3/shop", "/limits"), ("zk1,zk2", "/limits"), ("zk1,zk2", "/")])
def test_the_file_of_another_ensemble_or_path_is_neither_read_nor_deleted(file, servers, path) -> None:
    file.write_bytes(SAMPLE.read_bytes())
    cache = CacheFile(file, parse(servers), path)
    cache.write(None)
    with pytest.raises(ValueError, match="it is for '/shop/limits'"):
        cache.read()


def test_every_cut_and_every_flipped_bit_is_noticed_and_the_next_write_mends_it(file) -> None:
    good, cache = SAMPLE.read_bytes(), CacheFile(file, parse("zk1,zk2"), "/shop/limits")
    for at, byte in enumerate(good):
        for damaged in (good[:at], good[:at] + bytes([byte ^ 1]) + good[at + 1 :]):
            file.write_bytes(damaged)
            with pytest.raises(ValueError, match=r"damaged|newer|it is for"):
                cache.read()
    cache.write(b"")
    assert cache.read() == b""


EDITORS = {
    "adds a newline": lambda text: text + b"\n",
    "adds blank lines": lambda text: text + b" \t\n\n",
    "strips the end": bytes.rstrip,
    "writes CRLF": lambda text: text.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n") + b"\r\n",
    "writes LF": lambda text: text.replace(b"\r\n", b"\n"),
    "writes a BOM": lambda text: text.decode().encode("utf-8-sig"),
    "writes UTF-16": lambda text: text.decode().encode("utf-16"),
}


@pytest.mark.parametrize("editor", EDITORS)
def test_a_file_that_an_editor_has_saved_gives_the_exact_bytes_of_the_znode(file, editor) -> None:
    cache = CacheFile(file, parse("zk1"), "/a")
    for data in (b"", b"8", b"8\n", b"a: 1\nb: 2\n", b"a: 1\r\nb: 2\r\n", "gr\u00fc\u00df".encode()):
        file.unlink(missing_ok=True)
        cache.write(data)
        file.write_bytes(EDITORS[editor](file.read_bytes()))
        assert cache.read() == data


def test_an_edited_value_is_refused_with_the_reason(file) -> None:
    cache = CacheFile(file, parse("zk1"), "/a")
    cache.write(b"\xff\r8 ")
    assert cache.read() == b"\xff\r8 "
    file.write_bytes(file.read_bytes().replace(b"\r8", b"\r9"))
    with pytest.raises(ValueError, match="A cache cannot be edited: store the value in the znode"):
        cache.read()


def test_a_pipe_is_neither_read_nor_replaced(file) -> None:
    os.mkfifo(file)
    with pytest.raises(ValueError, match="not a regular file"):
        CacheFile(file, parse("zk1"), "/a").write(b"1")
    assert file.is_fifo()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_another_users_file_counts_only_where_not_everybody_may_write(file) -> None:
    cache = CacheFile(file, parse("zk1"), "/a")
    cache.write(b"1")
    os.chown(file, 12345, -1)
    assert cache.read() == b"1"
    file.parent.chmod(0o1777)
    with pytest.raises(ValueError, match="belongs to user 12345"):
        cache.read()


def test_only_old_drafts_are_removed(file) -> None:
    old, new, other = (file.with_name(f".cache.{name}.draft") for name in ("0" * 16, "1" * 16, "mine"))
    new.touch()
    for each in (old, other):
        each.touch()
        os.utime(each, (0, 0))
    CacheFile(file, parse("zk1"), "/a").remove_old_drafts()
    assert set(file.parent.iterdir()) == {new, other}


@pytest.mark.parametrize("cache", [True, "", b"file"])
def test_cache_must_name_a_file(shared, cache) -> None:
    with connect_blocking(shared.address) as client, pytest.raises(TypeError, match="cache is the name of a file"):
        client.setting("/a", int, cache=cache)


def test_a_value_is_synced_before_it_gets_the_name_and_the_folder_afterwards(file, monkeypatch) -> None:
    synced = []
    monkeypatch.setattr(system, "sync_all", lambda fd: synced.append((os.fstat(fd).st_ino, file.exists())))
    CacheFile(file, parse("zk1"), "/a").write(b"1")
    assert synced == [(file.stat().st_ino, False), (file.parent.stat().st_ino, True)]


def test_a_program_that_waits_for_a_server_learns_how_to_start_without_one() -> None:
    with pytest.raises(ConnectionLossError, match="connect with wait=False"):
        connect_blocking("127.0.0.1:1", connect_timeout_ms=1).__enter__()
