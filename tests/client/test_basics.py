"""The client's conveniences on a real server: parents, recursive deletes, transactions, retries and errors."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

import pytest
import trio

import zkstore.client
from tests.client.threads.wrapper_classes import WRAPPERS
from zkstore.client import (
    OPEN_ACL,
    Acl,
    BadVersionError,
    BlockingClient,
    ConnectionLossError,
    NoAuthError,
    NoNodeError,
    NotEmptyError,
    SessionLostError,
    Stat,
    connect,
    connect_blocking,
    digest_acl,
)
from zkstore.client.session.frames import PlannedRequest, Reply
from zkstore.errors import ThrottledOpError
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.servers import Server

ALICE = digest_acl("alice", "secret")


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("basics")) as server:
        yield server


@pytest.fixture
def servers(real: Server) -> str:
    """The server, with a chroot of this test's own."""
    with connect_blocking(real.address) as client:
        return real.address + client.create("/test-", sequential=True)


@pytest.fixture
def client(servers: str) -> Iterator[BlockingClient]:
    with connect_blocking(servers) as client:
        yield client


def test_every_exported_name_is_there_and_listed() -> None:
    assert all(getattr(zkstore.client, name) is not None for name in zkstore.client.__all__)
    assert set(zkstore.client.__all__) <= set(dir(zkstore.client))


def test_every_blocking_class_that_a_user_can_hold_is_exported() -> None:
    names = {wrapper.__name__ for wrapper in WRAPPERS}
    assert names - set(zkstore.client.__all__) == {"BlockingMembers"}  # only a base class


# --- parents --------------------------------------------------------------------------------------


def test_makepath_creates_persistent_parents_and_the_chroot(servers: str, client: BlockingClient) -> None:
    with connect_blocking(f"{servers}/a/b") as below:
        assert below.create("/c/", ephemeral=True, sequential=True, makepath=True) == "/c/0000000000"
        assert below.create_with_stat("/d/e", b"x", makepath=True)[1].data_length == 1
    with connect_blocking(f"{servers}/x/y") as below:
        below.create("/", b"top", makepath=True)
    assert (client.children("/a/b/c"), client.get("/x/y")[0]) == ([], b"top")


def test_an_anonymous_client_can_add_to_the_parents_of_a_secret_but_not_replace_it(
    servers: str, client: BlockingClient
) -> None:
    with connect_blocking(servers, auth=[("digest", b"alice:secret")], acl=ALICE) as alice:
        alice.create("/teams/alice/password", b"x", makepath=True)
        assert alice.get_acl("/teams/alice/password")[0] == ALICE
    client.create("/teams/bob")
    with pytest.raises(NoAuthError, match="its ACL does not allow"):
        client.get("/teams/alice/password")
    with pytest.raises(NoAuthError, match="the ACL of its parent /teams/alice does not allow"):
        client.delete("/teams/alice/password")


def test_the_default_acl_reaches_transactions_and_recipes(servers: str) -> None:
    with connect_blocking(servers, auth=[("digest", b"alice:secret")], acl=ALICE) as alice:
        alice.transaction().create("/plain").create("/open", acl=list(OPEN_ACL)).commit()
        with alice.lock("/lock") as held, alice.group("/group").join(name="me"):
            held.transaction().create("/guarded").commit()
            paths = ["/plain", "/guarded", held.znode, "/group/me"]
            assert [alice.get_acl(path)[0] for path in (*paths, "/open")] == [*[ALICE] * 4, OPEN_ACL]


def test_a_missing_parent_and_a_missing_chroot_are_named(real: Server) -> None:
    with connect_blocking(real.address) as client, connect_blocking(f"{real.address}/typo") as lost:
        with pytest.raises(NoNodeError, match=r"/x/y/z: its parent /x/y does not exist; .*makepath=True"):
            client.create("/x/y/z")
        with pytest.raises(NoNodeError, match="its parent /x does not exist"):
            client.transaction().check("/").create("/x/y").commit()
        with pytest.raises(NoNodeError, match=r"^NoNode for /x$"):
            client.get("/x")
        for ask in (lambda: lost.create("/a"), lambda: lost.children("/")):
            with pytest.raises(NoNodeError, match="the chroot /typo does not exist"):
                ask()
        with pytest.raises(NoNodeError, match="below the chroot /typo, or the chroot is missing"):
            lost.get("/a")


# --- recursive deletes ----------------------------------------------------------------------------


def test_a_wide_and_deep_tree_is_deleted_and_its_sibling_stays(client: BlockingClient) -> None:
    with client.transaction() as tree:
        tree.create("/top").create("/top-2")
        for number in range(1200):
            tree.create(f"/top/{number}")
    with client.transaction() as tree:
        for depth in range(1, 600):
            tree.create("/top" + "/d" * depth)
    with pytest.raises(NotEmptyError, match="recursive=True"):
        client.delete("/top")
    with pytest.raises(BadVersionError):
        client.delete("/top", version=3, recursive=True)
    assert client.descendant_count("/top") == 1799

    client.delete("/top", version=0, recursive=True)

    assert client.children("/") == ["top-2"]
    with pytest.raises(NoNodeError):
        client.delete("/top", recursive=True)


def test_an_unreadable_znode_is_deleted_unless_it_has_children(client: BlockingClient) -> None:
    client.ensure_path("/top")
    client.create("/top/leaf", acl=ALICE)
    client.delete("/top", recursive=True)
    client.ensure_path("/top/closed/below")
    client.set_acl("/top/closed", [Acl(30, "world", "anyone")])
    with pytest.raises(NoAuthError, match="/top/closed: its ACL"):
        client.delete("/top", recursive=True)


@pytest.mark.parametrize("rounds", [3, 1000])
def test_a_recursive_delete_retries_after_concurrent_changes_but_not_for_ever(
    servers: str, client: BlockingClient, monkeypatch: pytest.MonkeyPatch, rounds: int
) -> None:
    client.ensure_path("/top/a/0")
    numbers = iter(range(1, rounds))

    async def delete() -> None:
        async with connect(servers) as deleting:
            request_all = deleting._session.request_all

            async def meddle(requests: Sequence[PlannedRequest]) -> list[Reply]:
                if requests[0].opcode == Opcode.DELETE and (number := next(numbers, None)):
                    client.transaction().create(f"/top/a/{number}").delete(f"/top/a/{number - 1}").commit()
                return await request_all(requests)

            monkeypatch.setattr(deleting._session, "request_all", meddle)
            deleting._session.features = frozenset()  # as on Apache's servers, where the delete is not atomic
            await deleting.delete("/top", recursive=True)

    if rounds == 3:
        asyncio.run(delete())
        assert client.exists("/top") is None
    else:
        with pytest.raises(NotEmptyError, match="other clients keep creating"):
            asyncio.run(delete())


# --- transactions as blocks -----------------------------------------------------------------------


def test_a_block_commits_once_at_a_clean_end(client: BlockingClient) -> None:
    with client.transaction() as transaction:
        transaction.create("/n-", sequential=True).commit()
        transaction.create("/n-", sequential=True).set("/", b"x")
        assert len(client.children("/")) == 1
    path, stat = transaction.results
    assert (path, type(stat), len(client.children("/"))) == ("/n-0000000001", Stat, 2)


def test_a_block_that_raises_commits_nothing_also_under_a_lock(client: BlockingClient) -> None:
    with client.lock("/lock") as held:
        for make in (client.transaction, held.transaction):
            with suppress(KeyError), make() as transaction:
                transaction.create("/half")
                raise KeyError
        with held.transaction() as transaction:
            transaction.create("/whole")
        assert transaction.results == ["/whole"]
    assert client.children("/") == ["lock", "whole"]


@pytest.mark.trio
async def test_the_end_of_a_block_raises_what_the_commit_does(servers: str) -> None:
    client = await connect(servers).open()
    with pytest.raises(BadVersionError):
        async with client.transaction() as transaction:
            transaction.create("/a").check("/", version=5)
    assert await client.children("/") == []
    await client.close()


# --- retries --------------------------------------------------------------------------------------


@pytest.mark.trio
async def test_a_retry_pauses_longer_each_time_and_gives_up(autojump_clock: Any) -> None:
    times: list[float] = []

    async def fail(error: Exception) -> None:
        times.append(trio.current_time())
        raise error

    client = connect("one:1")
    with pytest.raises(ThrottledOpError, match="the last of 10 tries"):
        await client.retry(fail, ThrottledOpError())
    assert len(times) == 10
    assert 0 < times[1] - times[0] < times[-1] - times[-2] <= 2
    with pytest.raises(NoNodeError):
        await client.retry(fail, NoNodeError())
    assert len(times) == 11


def test_a_retry_outlasts_a_lost_connection_and_session_but_not_the_client(
    real: Server, client: BlockingClient
) -> None:
    errors = [ConnectionLossError(), SessionLostError()]

    def read(path: str) -> list[str]:
        if errors:
            raise errors.pop()
        return client.children(path)

    assert client.retry(read, "/") == []
    real.expire(client.session_id)
    assert client.retry(client.children, "/", tries_max=None) == []
    client.close()
    with pytest.raises(SessionLostError):
        client.retry(read, "/", tries_max=None)
