"""Mirrors, settings and groups whose znode becomes unreadable, by each means with which a mirror follows a server."""

from contextlib import AsyncExitStack

import pytest

from tests.client.recipes.mirror_servers import CLOSED, address, apache, clients, kind, shared  # noqa: F401
from tests.client.recipes.mirror_steps import Dialler, read_tree, run
from tests.waiting import until
from zkstore.client import OPEN_ACL, connect
from zkstore.client.recipes import mirror_sources
from zkstore.errors import NoAuthError
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.servers import Server

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mirror_sources, "_HIDDEN_INTERVAL_S", 0.02)
    monkeypatch.setattr(mirror_sources, "_ACL_INTERVAL_S", 0.05)


@pytest.mark.parametrize("is_away", [False, True])
def test_a_setting_keeps_its_value_while_its_znode_is_closed(address: str, is_away: bool) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, dialler):
            await writer.create("/a", b"1")
            async with reader.setting("/a", int, default=0) as setting:
                changes = setting.changes()

                async def close() -> None:
                    if is_away:
                        await dialler.cut()
                    await writer.set_acl("/a", CLOSED)
                    dialler.mend()
                    await until(lambda: "may not read /a" in str(setting.error))
                    assert setting.is_behind

                await close()
                for call in (lambda: setting.set(9), lambda: setting.update(abs)):
                    with pytest.raises(NoAuthError):
                        await call()
                await writer.set_acl("/a", OPEN_ACL)
                await until(lambda: setting.error is None and not setting.is_behind)

                await close()
                await writer.set("/a", b"2")
                await writer.set_acl("/a", OPEN_ACL)
                await until(lambda: (setting.value, setting.error) == (2, None))

                await close()
                await writer.transaction().delete("/a").create("/a", b"3").commit()
                await until(lambda: (setting.value, setting.error) == (3, None))

                await close()
                await writer.delete("/a")
                await until(lambda: (setting.value, setting.error) == (0, None))
            assert [value async for value in changes] == [1, 2, 3, 0]

    run(main)


def test_a_sync_tells_an_unreadable_znode_from_a_missing_one(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, dialler), reader.setting("/a", int, default=0) as setting:
            await writer.create("/a", b"1", acl=CLOSED)
            await setting.sync()
            assert (setting.value, bool(setting.error)) == (0, True)
            await writer.set_acl("/a", OPEN_ACL)
            await setting.sync()
            assert (setting.value, setting.error) == (1, None)
            await dialler.cut()
            await writer.set_acl("/a", CLOSED)
            await writer.delete("/a")
            dialler.mend()
            await setting.sync()
            assert (setting.value, setting.error) == (0, None)

    run(main)


def test_a_closed_ancestor_does_not_concern_a_setting(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.setting("/a/b", int, default=0) as setting:
            await setting.set(1)
            await writer.set_acl("/a", CLOSED)
            assert (await setting.update(lambda old: old + 1), setting.error) == (2, None)

    run(main)


def test_a_setting_that_starts_on_a_closed_znode_says_so(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), connect(address) as root:
            await writer.create("/a", b"1", acl=CLOSED)
            with pytest.raises(NoAuthError):
                await reader.setting("/a", int, default=0).__aenter__()

            path = await root.create("/late-", b"1", acl=CLOSED, sequential=True)
            dialler = Dialler()

            async def refuse(address: object) -> None:
                raise ConnectionRefusedError

            dial = refuse
            async with (
                connect(address, wait=False, dial=lambda address: dial(address)) as late,
                late.setting(path, int, default=0) as setting,
            ):
                dial = dialler.dial
                await until(lambda: "may not read" in str(setting.error))
                with pytest.raises(NoAuthError):
                    await setting.update(abs)
                await root.set_acl(path, OPEN_ACL)
                await until(lambda: (setting.value, setting.error) == (1, None))

    run(main)


def test_a_group_keeps_its_members_while_its_znode_is_closed(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.create("/g")
            for name in "ab":
                await writer.create(f"/g/{name}", ephemeral=True)
            async with reader.group("/g") as group:
                changes = group.changes()
                await writer.set_acl("/g", CLOSED)
                await group.sync()
                assert (sorted(group), group.is_behind) == (["a", "b"], True)
                await writer.transaction().delete("/g/a").create("/g/c", ephemeral=True).commit()
                await writer.set_acl("/g", OPEN_ACL)
                await until(lambda: sorted(group) == ["b", "c"] and not group.is_behind)
            told = sorted([(change.name, change.kind.value) async for change in changes])
            assert told == [("a", "created"), ("a", "deleted"), ("b", "created"), ("c", "created")]

    run(main)


@pytest.mark.parametrize("syncs", [True, False])
def test_a_mirror_finds_what_happened_to_znodes_while_they_were_closed(
    address: str, syncs: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror_sources, "_ACL_INTERVAL_S", 1000 if syncs else 0.01)
    monkeypatch.setattr(mirror_sources, "_POLLED_PATHS_MAX", 2)

    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            for path in ("/set", "/dir", "/dir/deleted", "/other"):
                await writer.create(path, b"old")
            async with reader.mirror("/") as mirror:
                for path in ("/set", "/dir/deleted"):
                    await writer.set_acl(path, CLOSED)
                await writer.set("/set", b"new")
                await writer.delete("/dir/deleted")
                await writer.create("/dir/created", acl=CLOSED)
                await writer.set("/dir", b"new")
                for path in ("/set", "/dir/created"):
                    await writer.set_acl(path, OPEN_ACL)
                tree = await read_tree(writer, "/")
                await (mirror.sync() if syncs else until(lambda: mirror == tree))
                assert mirror == tree

    run(main)


def test_a_snapshot_is_incomplete_if_a_multi_has_changed_a_closed_znode_too(
    address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror_sources, "_ACL_INTERVAL_S", 1000)

    async def main() -> None:
        async with clients(address) as (writer, reader, _):
            await writer.transaction().create("/a", b"0").create("/b", b"0").commit()
            async with reader.mirror("/") as mirror:
                snapshots = mirror.snapshots()
                assert ((await anext(snapshots)).is_complete, await mirror.unreadable()) == (True, [])
                await writer.set_acl("/a", CLOSED)
                await writer.transaction().set("/a", b"1").set("/b", b"1").commit()
                while (snapshot := await anext(snapshots)).znodes["/b"].data != b"1":
                    pass
                assert (list(snapshot.znodes), snapshot.is_complete) == (["/", "/b"], False)
                assert await mirror.unreadable() == ["/a"]
                await writer.set_acl("/", CLOSED)
                await mirror.sync()
                assert await mirror.unreadable() == ["/"]

    run(main)


def test_a_setting_notices_that_its_missing_znode_was_created_closed(address: str) -> None:
    async def main() -> None:
        async with clients(address) as (writer, reader, _), reader.setting("/a", int, default=0) as setting:
            await setting.sync()
            await writer.create("/a", b"1", acl=CLOSED)
            await until(lambda: "may not read /a" in str(setting.error))
            await writer.set_acl("/a", OPEN_ACL)
            await until(lambda: (setting.value, setting.error) == (1, None))

    run(main)


def test_settings_on_their_defaults_share_their_polls(shared: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    request, polls = mirror_sources._Source._request, []

    async def note(self, opcode, body, *more):
        polls.append((opcode, body.count(b"/flag")))
        return await request(self, opcode, body, *more)

    async def main() -> None:
        async with clients(shared.address) as (writer, reader, _), AsyncExitStack() as stack:
            flags = [await stack.enter_async_context(reader.setting(f"/flag{n}", int, default=0)) for n in range(9)]
            for each in flags:
                await each.sync()
            monkeypatch.setattr(mirror_sources._Source, "_request", note)
            await until(lambda: len(polls) >= 3)
            assert set(polls) == {(Opcode.MULTI_READ, 9)}
            assert len({each._polled_s for each in reader._session.stream_receivers.values()}) == 1
            await writer.create("/flag5", b"1", acl=CLOSED)
            await until(lambda: flags[5].error)
            assert [each for each in flags if each.error] == [flags[5]]

    run(main)
