"""A setting refuses a folder of values, and is not misled by other znodes below its own."""

from dataclasses import dataclass, field

import pydantic
import pytest

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import run
from zkstore.client import InvalidSettingError, connect_blocking
from zkstore.deploy.formats import listing
from zkstore.testing.servers import Server

# ruff: noqa: F811

LISTING = listing.encode_version_2({"threads": ""}, listing.Header(0, 1))


@dataclass
class Database:
    host: str = "localhost"


@dataclass
class Config:
    max_threads: int = 1
    leader: str = ""
    db: Database = field(default_factory=Database)
    limits: dict[str, int] = field(default_factory=dict)


type Tree = dict[str, Tree | int]


class Model(pydantic.BaseModel):
    threads: int = pydantic.Field(1, alias="workers")


FOLDERS = [
    (Config, Config(), "max_threads"),
    (Config, Config(), "Max-Threads"),
    (Config, Config(), "db/host"),
    (Config, ..., "max_threads"),
    (Config | None, None, "max_threads"),
    (Model, Model(), "workers"),
    (dict[str, int], {}, "visitors"),
    (dict, {}, "visitors"),
    (frozendict[str, int] | None, None, "visitors"),
    (dict[str, Database], {}, "main/host"),
    (Config, Config(), "limits/visitors"),
    (Tree, {}, "a/b/c"),
]


def test_a_setting_does_not_open_on_an_empty_znode_whose_children_have_its_values(address) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            for index, (setting_type, default, child) in enumerate(FOLDERS):
                await writer.create(f"/{index}/{child}", b"8", makepath=True)
                with pytest.raises(InvalidSettingError, match=f"/{index} is empty, but /{index}/{child} has a value"):
                    await reader.setting(f"/{index}", setting_type, default=default).__aenter__()

    run(main, "asyncio")


def test_locks_members_and_other_znodes_below_an_unset_setting_are_no_values(address) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/shop/motd", b"hello", makepath=True)
            await writer.create("/shop/visits", b"7")
            await writer.create("/shop/max_threads", b"8", ephemeral=True)
            await writer.create("/shop/db", b"{}", acl=CLOSED)
            async with writer.lock("/shop/leader", name="3"):
                for setting_type, default in [(Config, Config()), (int, 1)]:
                    for path in ("/shop", "/missing"):
                        async with reader.setting(path, setting_type, default=default) as setting:
                            assert (setting.value, setting.error) == (default, None)
                for path in ("/shop/leader", "/missing"):
                    async with reader.setting(path, dict[str, int], default={}) as setting:
                        assert (setting.value, setting.error) == ({}, None)
            await writer.set("/shop", b'{"leader": "a"}')
            await writer.set("/shop/leader", b"b")
            async with reader.setting("/shop", Config) as setting:
                assert setting.value == Config(leader="a")

    run(main, "trio")


@pytest.mark.parametrize("data", [LISTING, listing.encode(["threads"]), b"zkstore pushed 9\n"])
def test_a_blocking_setting_of_any_type_does_not_open_on_a_pushed_folder(zk_server: Server, data: bytes) -> None:
    with connect_blocking(zk_server.address) as client:
        client.create("/shop", data)
        for setting_type, options in [
            (str, {}),
            (bytes, {"default": b""}),
            (Config, {"default": Config()}),
            (str, {"default": "", "parse": str}),
        ]:
            with pytest.raises(InvalidSettingError, match=r"/shop .* listing of a pushed folder.*client\.mirror"):
                client.setting("/shop", setting_type, **options).__enter__()


def test_a_file_that_becomes_a_folder_keeps_its_value_and_cache_and_is_not_overwritten(address, tmp_path) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            async with reader.setting("/motd", str, default="", cache=tmp_path / "cache") as setting:
                with pytest.raises(InvalidSettingError, match="would mark the znode as a pushed folder"):
                    await setting.set(LISTING.decode())
                await writer.create("/motd", b"hello")
                await setting.sync()
                await writer.set("/motd", LISTING)
                await setting.sync()
                assert setting.value == "hello"
                assert "pushed folder" in str(setting.error)
                for write in (lambda: setting.set("new"), lambda: setting.update(str.upper)):
                    with pytest.raises(InvalidSettingError, match="pushed folder"):
                        await write()
                assert (await writer.get("/motd"))[0] == LISTING
            async with reader.setting("/motd", str, cache=tmp_path / "cache") as setting:
                assert (setting.value, setting.is_cached) == ("hello", True)
                await writer.set("/motd", b"again")
                await setting.sync()
                assert (setting.value, setting.error) == ("again", None)

    run(main, "asyncio")
