"""Settings without a default, and settings that parse YAML or TOML, by each means of following a server."""

import subprocess
import sys
import tomllib
from dataclasses import dataclass
from datetime import UTC, date, datetime

import pydantic
import pytest
import yaml

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import Dialler, run
from tests.waiting import DEADLINE_S
from zkstore.client import InvalidSettingError, connect, connect_blocking
from zkstore.client.recipes.setting.codec import decode, encode
from zkstore.client.recipes.setting.parsing import translate
from zkstore.errors import ConnectionLossError, NoAuthError

# ruff: noqa: F811


@dataclass
class Sale:
    name: str = ""
    percent: int = 0
    until: date | None = None


class Model(pydantic.BaseModel):
    at: datetime


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_required_setting_starts_only_on_a_valid_value_and_then_keeps_it(address, backend, caplog) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/empty")
            await writer.create("/bad", b"many")
            await writer.create("/closed", b"1", acl=CLOSED)
            for path, why in {"/typo": "does not exist", "/empty": "is empty", "/bad": "is invalid"}.items():
                setting = reader.setting(path, int)
                with pytest.raises(InvalidSettingError, match=f"{path} {why}.*required.*zkstore put"):
                    await setting.__aenter__()
                with pytest.raises(RuntimeError, match="not open"):
                    _ = setting.value
            with pytest.raises(NoAuthError, match="/closed"):
                await reader.setting("/closed", int).__aenter__()
            assert "the setting keeps" not in caplog.text

            await writer.create("/a", b"null")
            async with reader.setting("/a", int | None) as setting:
                changes = setting.changes()
                await setting.set(2)
                await writer.delete("/a")
                await setting.sync()
                assert (setting.value, str(setting.error)) == (2, "/a does not exist")
                assert "/a does not exist; the setting keeps its last good value" in caplog.text
                with pytest.raises(InvalidSettingError, match="set a good value"):
                    await setting.update(abs)
                await setting.set(3)
                assert setting.error is None
            assert [value async for value in changes] == [None, 2, 3]

    run(main, backend)


def test_a_required_setting_waits_for_a_server_even_with_wait_false(shared) -> None:
    async def main() -> None:
        dialler = Dialler()
        await dialler.cut()
        async with connect(shared.address, wait=False, dial=dialler.dial, connect_timeout_ms=100) as client:
            with pytest.raises(ConnectionLossError, match=r"/late has no default.*cannot connect"):
                await client.setting("/late", int).__aenter__()
        async with connect(shared.address) as writer:
            await writer.create("/late", b"4")
        async with connect(shared.address, wait=False) as client, client.setting("/late", int) as setting:
            assert setting.value == 4

    run(main)


@pytest.mark.parametrize("wait", [True, False])
def test_a_blocking_client_requires_and_parses_too(shared, wait) -> None:
    path = f"/blocking-{wait}"
    with connect_blocking(shared.address, wait=wait) as client:
        with pytest.raises(InvalidSettingError, match=f"{path} does not exist"):
            client.setting(path, Sale).open()
        client.create(path, b"percent = 5")
        with client.setting(path, Sale, parse=tomllib.loads) as sale:
            assert sale.value == Sale(percent=5)
            with pytest.raises(TypeError, match="read-only"):
                sale.update(lambda old: old)


def test_a_blocking_required_setting_does_not_open_without_a_server(shared) -> None:
    async def refuse(address: object) -> None:
        raise ConnectionRefusedError

    with (
        connect_blocking(shared.address, wait=False, dial=refuse, connect_timeout_ms=100) as client,
        pytest.raises(ConnectionLossError, match="/a has no default"),
    ):
        client.setting("/a", int).open()


FORKING = """
import os, sys
from zkstore.client import connect_blocking

with connect_blocking(sys.argv[1]) as client:
    client.create("/forked", b"7")
    setting = client.setting("/forked", int).open()
    client.delete("/forked")
    if os.fork() == 0:
        print(setting.value, setting.error, flush=True)
        setting.set(8)
        print(setting.value, setting.error, flush=True)
        os._exit(0)
    os.wait()
"""


def test_a_forked_child_keeps_the_value_of_a_deleted_znode(shared) -> None:
    command = [sys.executable, "-c", FORKING, shared.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.stdout == "7 /forked does not exist\n8 None\n", done.stderr


def test_a_parsed_setting_is_checked_like_json_and_is_read_only(address, caplog) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/a", b"percent: [")
            async with reader.setting("/a", Sale, default=Sale("none"), parse=yaml.safe_load) as sale:
                assert sale.value == Sale("none")
                assert "the setting uses its default" in caplog.text
                assert "last good value" not in caplog.text
                await writer.set("/a", b"name: winter\npercent: 5\n")
                await sale.sync()
                for data, why in {b"percent: x": "at 'percent'", b"host: db": "unknown keys", b"\n": "empty"}.items():
                    await writer.set("/a", data)
                    await sale.sync()
                    assert sale.value == Sale("winter", 5)
                    assert why in str(sale.error)
                for call in (lambda: sale.set(Sale()), lambda: sale.update(lambda old: old)):
                    with pytest.raises(TypeError, match="/a is read-only"):
                        await call()
                await writer.delete("/a")
                await sale.sync()
                assert (sale.value, sale.error) == (Sale("none"), None)

    run(main)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_files_are_read_as_people_save_them(encoding, newline) -> None:
    sale, model = Sale("Grüße\n", until=date(2030, 1, 2)), Model(at=datetime(2030, 1, 2, 3, tzinfo=UTC))
    for parse, text, wanted_type, value in [
        (yaml.safe_load, "name: |\n  Grüße\nuntil: 2030-01-02\n", Sale, sale),
        (tomllib.loads, 'name = """\nGrüße\n"""\nuntil = 2030-01-02\n', Sale, sale),
        (yaml.safe_load, "at: 2030-01-02 03:00:00Z\n", Model, model),
        (tomllib.loads, "at = 2030-01-02T03:00:00Z\n", Model, model),
        (yaml.safe_load, "404: 2030-01-02\n2030-01-02: x\n", dict[str, str], {"404": "2030-01-02", "2030-01-02": "x"}),
        (yaml.safe_load, "'text'  # a comment\n", str, "text"),
    ]:
        data = text.replace("\n", newline).encode(encoding)
        assert decode(wanted_type, translate(wanted_type, data, parse)) == value
        assert decode(wanted_type, encode(wanted_type, value)) == value


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("on: 1", "put that key in quotes"),
        ("a: !!binary aGk=", "parse has returned b'hi'"),
        ("&a [*a]", "contains itself"),
        (f"[&a {'x' * 10_000}, &b [{'*a,' * 100}], [{'*b,' * 100}]]", "more than 16 MiB"),
    ],
    ids=["key", "binary", "cycle", "aliases"],
)
def test_yaml_that_json_cannot_hold_is_refused_with_the_reason(text, why) -> None:
    with pytest.raises(ValueError, match=why):
        translate(dict, text.encode(), yaml.safe_load)


@pytest.mark.parametrize(
    ("path", "parser"), [("/a.yaml", "yaml.safe_load"), ("/a.YML", "yaml.safe_load"), ("/a.toml", "tomllib.loads")]
)
@pytest.mark.parametrize("wanted_type", [Sale, Model])
def test_the_error_for_an_unparsed_file_names_parse(shared, path, parser, wanted_type) -> None:
    async def main() -> None:
        async with clients(shared.address) as (client, _, _):
            await client.create(path, b"percent: x")
            with pytest.raises(InvalidSettingError, match=f"pass parse={parser}"):
                await client.setting(path, wanted_type).__aenter__()
            with pytest.raises(InvalidSettingError) as raised:
                await client.setting(path, wanted_type, parse=yaml.safe_load).__aenter__()
            assert "parse=" not in str(raised.value)

    run(main)
