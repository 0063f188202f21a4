"""Registrations, groups and service discovery on a real server, under asyncio and trio."""

import itertools
import json
from collections.abc import Iterator
from contextlib import AsyncExitStack
from typing import Any

import anyio
import anyio.lowlevel
import pytest

from tests.client.recipes.harness import Harness, cut, expire, opcodes, open_harness
from tests.client.recipes.running import both_loops, with_harness
from tests.waiting import until
from zkstore.client import Acl, ChangeKind, Endpoint, Instance, Registration, connect, connect_blocking
from zkstore.client.recipes.mirror import Changes
from zkstore.client.recipes.service_formats import read_instance, write_instance
from zkstore.client.session.connector import Connector
from zkstore.errors import (
    ClientError,
    ConfigError,
    ConnectionLossError,
    MarshallingError,
    NoAuthError,
    NodeExistsError,
    SessionLostError,
)
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.servers import Server

one_loop = with_harness("asyncio")


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with Server(
        tick_ms=100, session_timeout_ms_max=60_000, four_letter_words="*", lines=["jute.maxbuffer=50000"]
    ) as server:
        yield server.port


async def counts(changes: Changes, length: int) -> list[int]:
    """Return the number of ephemerals after each of the next txns that changes one."""
    found: list[int] = []
    count = 0
    while len(found) < length:
        change = await anext(changes)
        if change.znode.stat.ephemeral_owner:
            count += {ChangeKind.CREATED: 1, ChangeKind.DELETED: -1}.get(change.kind, 0)
            found += [count] if change.is_last else []
    return found


@both_loops
async def test_a_registration_comes_back_once_after_a_deletion_and_a_lost_session(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    for sequential in (False, True):
        async with harness.admin.mirror("/w") as mirror:
            changes = mirror.changes()
            async with client.register("/w/me", b"one", sequential=sequential) as registration:
                await harness.admin.delete(registration.path)
                await harness.until_contenders(1, "/w")
                await registration.update(b"two")
                await expire(proxy)
                await harness.until_contenders(1, "/w")
                await until(lambda: registration.is_registered)
                data, stat = await harness.admin.get(registration.path)
                assert (data, stat.ephemeral_owner) == (b"two", client.session_id)
            assert not registration.is_registered
            assert await counts(changes, 7) == [1, 0, 1, 1, 0, 1, 0]


@pytest.mark.parametrize("sequential", [False, True])
@pytest.mark.parametrize("loses_answer", [False, True])
def test_a_registration_waits_for_the_znode_of_its_former_session(
    port: int, sequential: bool, loses_answer: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def leave_it(*_: object) -> None:
        """The client fails to close the session that it has given up."""

    async def main() -> None:
        async with (
            open_harness(port) as harness,
            harness.admin.mirror("/w") as mirror,
            anyio.create_task_group() as tasks,
        ):
            changes, (client, proxy), rest = mirror.changes(), await harness.proxied(), anyio.Event()
            registration = client.register("/w/me", sequential=sequential)

            async def register() -> None:
                async with registration:
                    await rest.wait()

            await client.session_lease()
            former, proxy.is_down = client.session_id, loses_answer
            if loses_answer:
                proxy.lose_reply("multi")
            tasks.start_soon(register)
            await until(lambda: not client.state.is_connected if loses_answer else registration.is_registered)
            cut(proxy)
            client._session.expire("was given up", may_live=True)
            proxy.requests.clear()
            proxy.is_down = False
            await until(lambda: registration._watch is not None and Opcode.GET_DATA in opcodes(proxy))
            assert not registration.is_registered
            await expire(proxy, former)
            await until(lambda: registration.is_registered)
            rest.set()
            assert await counts(changes, 4) == [1, 0, 1, 0]

    monkeypatch.setattr(Connector, "_close_abandoned", leave_it)
    anyio.run(main)


@one_loop
async def test_lost_replies_duplicate_nothing(harness: Harness) -> None:
    client, proxy = await harness.proxied()

    async def enter(stack: AsyncExitStack, registration: Registration) -> None:
        await stack.enter_async_context(registration)

    for loss in ("lose_reply", "lose_request"):
        async with AsyncExitStack() as stack:
            registrations = [client.register("/w/n-", sequential=True) for _ in range(2)]
            getattr(proxy, loss)("multi")
            async with anyio.create_task_group() as tasks:
                for each in registrations:
                    tasks.start_soon(enter, stack, each)
            getattr(proxy, loss)("multi")
            named = await stack.enter_async_context(client.register("/w/me", timeout_ms=0))
            assert sorted(each.path[3:] for each in (*registrations, named)) == await harness.contenders("/w")
            getattr(proxy, loss)("delete")
        await harness.until_contenders(0, "/w")


@one_loop
async def test_a_delete_without_a_reply_spares_the_next_holder_of_the_name(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with client.register("/w/me"):
        await harness.admin.create("/w/other")
        proxy.lose_reply("delete")
        proxy.is_down = True
    await harness.admin.create("/w/me", ephemeral=True)
    proxy.requests.clear()
    proxy.is_down = False
    await until(lambda: Opcode.GET_DATA in opcodes(proxy))
    await client.exists("/w/me")
    assert opcodes(proxy).index(Opcode.SYNC) < opcodes(proxy).index(Opcode.GET_DATA)
    assert await harness.contenders("/w") == ["me", "other"]


@both_loops
async def test_a_name_that_another_holds_is_not_stolen(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with client.register("/w/me", b"mine") as registration:
        for rival, timeout_ms in ((harness.admin, 0), (client, 0), (harness.admin, 100)):
            with pytest.raises(NodeExistsError, match=f"the session {client.session_id % 2**64:#x} holds it"):
                await rival.register("/w/me", timeout_ms=timeout_ms).__aenter__()
        await harness.admin.transaction().delete("/w/me").create("/w/me", b"theirs", ephemeral=True).commit()
        await until(lambda: not registration.is_registered)
        assert (await harness.admin.get("/w/me"))[0] == b"theirs"
        await harness.admin.delete("/w/me")
        await until(lambda: registration.is_registered)
        cut(proxy)
        with pytest.raises(ConnectionLossError, match="no server answered within 10 ms"):
            await client.register("/w/other", timeout_ms=10).__aenter__()
        await harness.admin.transaction().delete("/w/me").create("/w/me", b"theirs").commit()
        proxy.is_down = False
        await until(lambda: not registration.is_registered)
    with pytest.raises(NodeExistsError, match="persistent"):
        await client.register("/w/me").__aenter__()
    assert (await harness.admin.get("/w/me"))[0] == b"theirs"
    assert await harness.watch_count() == 0


@both_loops
async def test_cancelling_at_any_moment_leaves_nothing(harness: Harness) -> None:
    client = await harness.client()
    tasks_before = len(anyio.get_running_tasks())
    for steps in itertools.count():
        registration = client.register("/w/n-", sequential=True)

        async def use(registration: Registration = registration) -> None:
            async with registration:
                await anyio.sleep_forever()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(use)
            for _ in range(steps):
                await (client.sync() if steps > 4 else anyio.lowlevel.checkpoint())
            was_registered = registration.is_registered
            tasks.cancel_scope.cancel()
        assert await harness.contenders("/w") == []
        if was_registered:
            break
    assert await harness.watch_count() == 0
    await until(lambda: len(anyio.get_running_tasks()) <= tasks_before)


@one_loop
async def test_a_refusal_is_raised_and_the_former_data_stays(harness: Harness) -> None:
    client, read_only = await harness.client(), (Acl(1, "world", "anyone"),)
    async with client.register("/w/me", b"one") as registration:
        await harness.admin.set("/w/me", b"foreign")
        await registration.update(b"one")
        await harness.admin.set_acl("/w/me", read_only)
        with pytest.raises(NoAuthError):
            await registration.update(b"two")
        assert registration.data == (await client.get("/w/me"))[0] == b"one"
    with pytest.raises(ClientError, match="is not open"):
        await registration.update(b"three")
    await harness.admin.create("/shut", acl=read_only)
    with pytest.raises(NoAuthError):
        await client.register("/shut/me").__aenter__()
    async with client.register("/w/me") as registration:
        await client.close()
        with pytest.raises(SessionLostError):
            await registration.update(b"late")


@pytest.mark.thorough
@one_loop
async def test_data_that_makes_the_server_hang_up_is_not_sent_for_ever(harness: Harness) -> None:
    client = await harness.client()
    with pytest.raises(MarshallingError, match="these 60000 bytes"):
        await client.register("/w/me", bytes(60_000)).__aenter__()
    async with client.register("/w/me", b"short") as registration:
        with pytest.raises(MarshallingError, match="these 60000 bytes"):
            await registration.update(bytes(60_000))
        await registration.update(b"again")


@both_loops
async def test_a_group_shows_its_members_and_their_changes(harness: Harness) -> None:
    client = await harness.client()
    async with harness.admin.group("/g") as group:
        changes = group.changes()
        async with client.group("/g").join(b"idle", name="a") as member:
            await client.ensure_path("/g/folder")
            await client.create("/g/folder/deep", ephemeral=True)
            async with group.join():
                await group.wait_for(2)
                assert dict(group) == {"a": b"idle", "member_0000000002": b""}
                assert "folder/deep" not in group
            await member.update(b"busy")
        assert [(await anext(changes))[:3] for _ in range(5)] == [
            (ChangeKind.CREATED, "a", b"idle"),
            (ChangeKind.CREATED, "member_0000000002", b""),
            (ChangeKind.DELETED, "member_0000000002", b""),
            (ChangeKind.CHANGED, "a", b"busy"),
            (ChangeKind.DELETED, "a", b"busy"),
        ]
        assert len(group) == 0


@one_loop
async def test_an_updated_serverset_member_is_replaced_in_one_txn(harness: Harness) -> None:
    client, proxy = await harness.proxied()
    async with harness.admin.discover("/api") as api, harness.admin.mirror("/api") as mirror:
        changes = mirror.changes()
        async with client.announce("/api", "::1", 80, endpoints={"admin": 81}, shard=3) as announcement:
            proxy.lose_reply("multi")
            await announcement.update(metadata={"zone": "a"})
            await api.sync()
            wanted = Instance("::1", 80, {"admin": Endpoint("::1", 81)}, {"zone": "a"}, 3, name="member_0000000001")
            assert api.instances == [announcement.instance] == [wanted]
            assert str(wanted.address) == "[::1]:80"
            await announcement.update(status="STOPPING")
            await api.sync()
            assert api.instances == []
            async with client.discover("/api", alive_only=False) as every:
                assert [each.status for each in every.instances] == ["STOPPING"]
        assert await counts(changes, 4) == [1, 1, 1, 0]


def test_threads_discover_all_formats_and_skip_a_broken_entry(port: int, caplog: pytest.LogCaptureFixture) -> None:
    with (
        connect_blocking(f"127.0.0.1:{port}/threads") as client,
        client.announce("/api", "one", 1, format="curator", name="id", endpoints={"ssl": 443}) as curator,
        client.announce("/api", "two", 2, format="nerve", metadata={"zone": "b"}),
        client.discover("/api") as api,
    ):
        client.create("/api/broken", b"{")
        api.sync()
        assert [(each.format, each.host) for each in api.instances] == [("curator", "one"), ("nerve", "two")]
        with api.changes() as changes:
            curator.update(status="STOPPING")
            client.set("/api/broken", b'{"host": "three", "port": 3}')
            assert [next(changes)[:2] for _ in range(4)][2:] == [
                (ChangeKind.DELETED, "id"),
                (ChangeKind.CREATED, "broken"),
            ]
        with client.group("/api") as group, group.join(b"x", name="me") as member:
            group.wait_for(3)
            assert (member.is_registered, group["me"]) == (True, b"x")
    assert caplog.messages == ["skipping /api/broken, which is not a service instance: its data is not JSON"]


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        ({"port": "80"}, "a port from 1 to 65535, not '80'"),
        ({"host": ""}, "a host name or an IP address"),
        ({"endpoints": {"admin": 0}}, "the endpoint 'admin' needs a port"),
        ({"metadata": {"set": {1}}}, "serializable as JSON"),
        ({"metadata": {"long": "x" * 2**20}}, "give at most"),
        ({"format": "consul"}, "give one of serverset, curator, nerve"),
        ({"format": "curator", "endpoints": {"admin": 81}}, "put others into metadata"),
        ({"format": "curator", "name": "a/b"}, "without a slash"),
        ({"format": "nerve", "shard": 1}, "has no shard"),
        ({"name": "me"}, "takes no name"),
        ({"timeout_ms": -1}, "timeout_ms=-1: give None"),
    ],
)
def test_a_bad_announcement_is_refused_at_once(options: dict[str, Any], complaint: str) -> None:
    with pytest.raises(ConfigError, match=complaint):
        connect("127.0.0.1:1").announce("/api", **{"host": "one", "port": 80, **options})


def test_a_serverset_member_is_written_as_finagle_reads_it() -> None:
    assert json.loads(write_instance(Instance("one", 1, {"http": Endpoint("two", 2)}, shard=0), "api", 0)) == {
        "serviceEndpoint": {"host": "one", "port": 1},
        "additionalEndpoints": {"http": {"host": "two", "port": 2}},
        "status": "ALIVE",
        "shard": 0,
    }


def test_a_field_of_any_wrong_type_gives_an_instance_or_a_reason() -> None:
    reasons = set()
    for format in ("serverset", "curator", "nerve"):
        instance = Instance("one", 1, metadata={"a": "b"}, name="n", format=format)
        data = write_instance(instance, "api", 0)
        assert read_instance("n", data) == instance
        for key, wrong in itertools.product(json.loads(data), (None, True, -1, 1.5, "", [], [1], {"a": []})):
            try:
                found = read_instance("n", json.dumps(json.loads(data) | {key: wrong}).encode())
            except ValueError as error:
                reasons.add(str(error))
            else:
                assert found.address == ("one", 1)
    assert "the instance needs a port from 1 to 65535, not True" in reasons
    for broken in (None, b"\xff", b"[" * 100_000, b"[]", b"{}"):
        with pytest.raises(ValueError, match="JSON"):
            read_instance("n", broken)
