"""Settings on a real server."""

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import anyio
import pydantic
import pytest

from tests.client.recipes.harness import Harness, expire
from tests.client.recipes.running import both_loops, with_harness
from tests.waiting import DEADLINE_S, until
from zkstore import manual
from zkstore.client import Acl, InvalidSettingError, connect_blocking
from zkstore.client.recipes.setting import live
from zkstore.errors import ConnectionLossError, NoAuthError, SessionLostError
from zkstore.limits import FRAME_BYTES_MAX
from zkstore.testing.servers import Server

one_loop = with_harness("asyncio")


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with Server() as server:
        yield server.port


@both_loops
async def test_a_setting_follows_its_znode_and_keeps_the_last_good_value(harness: Harness) -> None:
    client = await harness.client()
    async with client.setting("/a/limit", int, default=10, validate=lambda limit: limit > 0) as limit:
        changes = limit.changes()
        await harness.admin.ensure_path("/a/limit/child")
        await limit.sync()
        assert (limit.value, limit.error) == (10, None)
        for data in (b"11\n", b"12", b"twelve", b"", b"-1"):
            await harness.admin.set("/a/limit", data)
        await until(lambda: "/a/limit is invalid: validate refuses -1" in str(limit.error))
        assert limit.value == 12
        with pytest.raises(InvalidSettingError, match="set a good value"):
            await limit.update(abs)
        await limit.set(13)
        assert (limit.value, limit.error) == (13, None)
        await harness.admin.transaction().delete("/a/limit/child").delete("/a/limit").create("/a/limit", b"14").commit()
        await harness.admin.delete("/a/limit")
        await limit.sync()
    assert [value async for value in changes] == [10, 10, 11, 12, 13, 14, 10]


@one_loop
async def test_mistakes_are_refused_before_anything_is_written(harness: Harness) -> None:
    with pytest.raises(InvalidSettingError, match="the default of /a is invalid: expected a whole number"):
        harness.admin.setting("/a", int, default="1")
    setting = harness.admin.setting("/a", list[int], default=[1], validate=lambda items: 1 / len(items))
    with pytest.raises(RuntimeError, match="async with"):
        _ = setting.value
    async with setting:
        with pytest.raises(InvalidSettingError, match="the new value of /a is invalid: division by zero"):
            await setting.set([])
        with pytest.raises(InvalidSettingError, match="expected a JSON list, got None"):
            await setting.update(lambda old: old.append(2))  # type: ignore[arg-type, return-value]
        with pytest.raises(InvalidSettingError, match="less than 1 MiB"):
            await setting.set([10**1000] * 1100)
        assert (setting.value, await harness.admin.exists("/a")) == ([1], None)


@both_loops
async def test_updates_at_the_same_time_count_once_each(harness: Harness) -> None:
    results = []

    async def count() -> None:
        async with harness.admin.setting("/a/b", int, default=0) as setting:
            for _ in range(3):
                results.append(await setting.update(lambda old: old + 1))
                assert setting.value >= results[-1]

    async with anyio.create_task_group() as group:
        for _ in range(3):
            group.start_soon(count)
    assert sorted(results) == list(range(1, 10))


@one_loop
async def test_lost_requests_and_replies_never_duplicate_a_write(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    await harness.admin.ensure_path("/")
    async with client.setting("/a", int, default=0) as setting:
        proxy.lose_reply("create")
        await setting.set(1)
        proxy.lose_request("set")
        assert await setting.update(lambda old: old + 1) == 2
        proxy.lose_reply("set")
        with pytest.raises(ConnectionLossError, match="update of /a was lost"):
            await setting.update(lambda old: old + 1)
        data, stat = await harness.admin.get("/a")
        assert (setting.value, data, stat.version) == (3, b"3", 2)


@one_loop
async def test_a_write_without_a_reply_respects_the_writer_that_came_next(harness: Harness) -> None:
    client, proxy = await harness.proxied()

    async def overtake(data: bytes) -> None:
        await until(lambda: setting.is_behind)
        await harness.admin.set("/a", data)
        proxy.is_down = False

    async with client.setting("/a", int, default=0) as setting, anyio.create_task_group() as group:
        await setting.set(0)
        proxy.lose_request("set")
        proxy.is_down = True
        group.start_soon(overtake, b"10")
        assert await setting.update(lambda old: old + 1) == 11
        proxy.lose_reply("set")
        proxy.is_down = True
        group.start_soon(overtake, b"30")
        await setting.set(20)
        assert setting.value == 30


@pytest.mark.thorough
@one_loop
async def test_a_write_on_which_the_server_always_hangs_up_is_given_up(harness: Harness) -> None:
    async with harness.admin.setting("/a", bytes, default=b"") as setting:
        with pytest.raises(ConnectionLossError, match="maxbuffer"):
            await setting.set(bytes(FRAME_BYTES_MAX))
        await setting.set(b"small")
        assert setting.value == b"small"


@one_loop
async def test_a_setting_outlives_its_session_but_not_its_client(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with client.setting("/a", str, default="old") as setting:
        changes = setting.changes()
        await expire(proxy)
        await setting.set("new")
        await client.close()
        assert [await anext(changes), await anext(changes)] == ["old", "new"]
        with pytest.raises(SessionLostError):
            await anext(changes)
        assert (setting.value, setting.is_behind) == ("new", True)


@one_loop
async def test_a_znode_that_you_may_not_read_is_not_taken_for_missing(harness: Harness) -> None:
    async with harness.admin.setting("/a", int, default=0, acl=(Acl(30, "world", "anyone"),)) as setting:
        await setting.set(5)
        with pytest.raises(NoAuthError):
            await setting.update(abs)


@one_loop
async def test_a_reader_that_lags_skips_to_the_newest_values(harness: Harness) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(live, "UNREAD_BYTES_MAX", 1000)
        async with harness.admin.setting("/a", int, default=0) as setting:
            changes = setting.changes()
            for value in range(1, 7):
                await setting.set(value)
    assert [value async for value in changes] == [4, 5, 6]


def test_a_threads_update_runs_in_that_thread_and_may_use_the_client(port: int) -> None:
    def add(names: list[str]) -> list[str]:
        if not names:
            client.create("/names", b'["other"]')
        return [*names, threading.current_thread().name]

    with connect_blocking(f"127.0.0.1:{port}") as client, client.setting("/names", list[str], default=[]) as names:
        assert names.update(add) == names.value == next(names.changes()) == ["other", threading.current_thread().name]


def test_the_manuals_two_applications_have_ten_lines_each() -> None:
    programs = re.findall(r"^# \w+\.py\n(.*?)^```", manual.source("sharing"), re.MULTILINE | re.DOTALL)[:2]
    assert [len(program.splitlines()) <= 10 for program in programs] == [True, True]


class Account(pydantic.BaseModel):
    name: str
    password: pydantic.SecretStr | None = None


def test_later_writes_arrive_after_a_key_was_renamed(port: int, caplog: pytest.LogCaptureFixture) -> None:
    @dataclass
    class Config:
        workers: int = 2
        timeout: int = 10

    seen = []
    with connect_blocking(f"127.0.0.1:{port}") as client:
        client.create("/renamed", b'{"workers": 4, "timeout": 30}')
        with client.setting("/renamed", Config) as config:
            for workers in (b"4", b'"many"', b"4", b"8"):
                client.set("/renamed", b'{"workers": %s, "deadline": 30}' % workers)
                config.sync()
                seen.append((config.value, config.error is None))
    assert seen == [(Config(4, 30), False)] * 3 + [(Config(8, 10), True)]
    assert "it lacks ['timeout'], which now take their defaults" in caplog.text


def test_an_unknown_key_that_is_dropped_is_named(port: int, caplog: pytest.LogCaptureFixture) -> None:
    with connect_blocking(f"127.0.0.1:{port}") as client:
        client.create("/accounts", b'[{"name": "a", "mail": 1}, {"name": "b", "phone": 2}]')
        with client.setting("/accounts", list[Account], default=[]) as accounts:
            accounts.update(lambda old: old[1:])
            accounts.update(lambda _: [Account(name="c")])
    assert re.findall(r"/accounts drops the unknown keys (.*?),", caplog.text) == ["['phone']"]


@both_loops
async def test_a_large_update_is_encoded_outside_the_loop(harness: Harness) -> None:
    threads = set()
    async with harness.admin.setting(
        "/a", str, default="", validate=lambda _: threads.add(threading.get_ident())
    ) as text:
        await text.update(lambda _: "a" * 200_000)
        assert threads == {threading.get_ident()}
        await text.update(str.upper)
        assert (text.value, len(threads)) == ("A" * 200_000, 2)


@dataclass
class Front:
    is_open: bool = False
    theme: str = "light"


@dataclass
class Back:
    is_open: bool = False
    threads: int = 1


def test_two_dataclasses_with_fields_of_their_own_share_a_setting(port: int, caplog: pytest.LogCaptureFixture) -> None:
    with (
        connect_blocking(f"127.0.0.1:{port}") as client,
        client.setting("/both", Front, default=Front()) as front,
        client.setting("/both", Back, default=Back()) as back,
    ):
        front.update(lambda old: replace(old, is_open=True))
        front.update(lambda old: replace(old, theme="dark"))
        assert back.update(lambda old: replace(old, threads=8)) == Back(True, 8)
        front.update(lambda old: replace(old, is_open=False))
        assert client.get("/both")[0] == b'{"is_open": false, "theme": "dark", "threads": 8}'
        [warning] = caplog.messages
        assert re.match(r"/both has the keys \['theme'\], which Back .* fields \['threads'\]", warning)

        client.set("/both", b'{"theme": "dark", "threds": 8}')
        with pytest.raises(InvalidSettingError, match=r"edit the znode to correct that, and keep its other keys$"):
            back.update(replace)


@one_loop
async def test_a_wrong_object_leaves_the_last_good_value_until_it_is_mended(harness: Harness) -> None:
    await harness.admin.create("/a", b'{"is_open": true}', makepath=True)
    async with harness.admin.setting("/a", Front, default=Front(theme="dark")) as front:
        for _ in range(2):
            await harness.admin.set("/a", b'{"error": "not found"}')
            with pytest.raises(InvalidSettingError, match=r"lacks \['is_open'\].* edit the znode"):
                await front.update(replace)
            assert (front.value, bool(front.error)) == (Front(True), True)
        await front.set(Front(True, "red"))
        assert (front.value, front.error) == (Front(True, "red"), None)

        await harness.admin.delete("/a")
        await harness.admin.create("/a", b'{"threads": 2}')
        await front.sync()
        assert (front.value, front.error) == (Front(), None)


def test_an_update_that_collides_does_not_wait_for_another_threads_function(port: int) -> None:
    together = threading.Barrier(2)

    def add_one(old: int) -> int:
        if old < 20:  # Both threads are in their first try, or in their second.
            if together.wait(DEADLINE_S) == 0:
                count.set(old + 10)
            together.wait(DEADLINE_S)
        return old + 1

    with (
        connect_blocking(f"127.0.0.1:{port}") as client,
        client.setting("/collisions", int, default=0) as count,
        ThreadPoolExecutor(2) as pool,
    ):
        assert sorted(pool.map(count.update, [add_one] * 2)) == [21, 22]
