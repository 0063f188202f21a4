"""The client's use of Keeper's requests, and what it does on a server that lacks them."""

from collections.abc import Callable, Iterator

import pytest
import trio

from tests.client.conftest import FakeServer
from tests.waiting import DEADLINE_MS, wait_until
from zkstore import limits
from zkstore.cli.main import main as zkstore
from zkstore.client import (
    Acl,
    BadVersionError,
    BlockingClient,
    BlockingWatch,
    Client,
    EventType,
    NoAuthError,
    NoNodeError,
    connect_blocking,
    digest_acl,
)
from zkstore.errors import UnimplementedError
from zkstore.model.stat import ZERO_STAT
from zkstore.protocol import keeper
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.responses import Children2Response, DataResponse
from zkstore.testing.servers import Server

ALICE = digest_acl("alice", "secret")
ALL_FLAGS = keeper.encode_features(list(keeper.Feature))

with_and_without = pytest.mark.parametrize("real", [False, True], ids=["with the flags", "without"], indirect=True)


@pytest.fixture(scope="module")
def real(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    off = {"keeper_features_off": "*"} if getattr(request, "param", False) else {}
    with Server(tmp_path_factory.mktemp("keeper"), frame_bytes_max=100_000, **off) as server:
        yield server


@pytest.fixture
def servers(real: Server) -> str:
    """The server, with a chroot that has /top/a/b and /top/c."""
    with connect_blocking(real.address) as client:
        root = client.create("/test-", sequential=True)
        client.create(f"{root}/top/a/b", makepath=True)
        client.create(f"{root}/top/c", None)
        return real.address + root


@pytest.fixture
def client(servers: str) -> Iterator[BlockingClient]:
    with connect_blocking(servers) as client:
        yield client


def requests_in(real: Server, action: Callable[[], object]) -> int:
    """Return how many requests other than pings the server gets during `action`."""

    def count() -> int:
        return real.run(lambda each: each.replica.stats.requests - each.replica.stats.operations[Opcode.PING])

    before = count()
    action()
    return count() - before


def test_the_flags_are_read_once_and_only_when_they_are_needed(real: Server, client: BlockingClient) -> None:
    assert requests_in(real, lambda: client.children_with_data("/top")) == 2
    assert requests_in(real, lambda: client.children_with_data("/top")) == 1
    assert requests_in(real, lambda: client.delete("/top", recursive=True)) == 1
    assert client.children("/") == []


def test_the_flags_are_read_again_on_a_new_connection(real: Server, client: BlockingClient) -> None:
    client.children_with_data("/top")
    real.disconnect(client.session_id)
    wait_until(lambda: client.connections == 2)
    assert requests_in(real, lambda: client.children_with_data("/top")) == 2


@with_and_without
def test_children_come_with_their_data_and_stats(client: BlockingClient) -> None:
    client.set("/top/a", b"\xff")
    found = client.children_with_data("/top")
    assert list(found.items()) == [("a", client.get("/top/a")), ("c", (None, client.exists("/top/c")))]
    assert list(client.children_with_data("/")) == ["top"]
    assert client.children_with_data("/top/c") == {}


@with_and_without
def test_a_missing_parent_and_an_unreadable_child_are_named(client: BlockingClient) -> None:
    with pytest.raises(NoNodeError, match="/missing"):
        client.children_with_data("/missing")
    client.set_acl("/top/c", ALICE)
    with pytest.raises(NoAuthError, match=" /top/c: "):
        client.children_with_data("/top")


@with_and_without
def test_the_watch_fires_for_a_new_child(client: BlockingClient) -> None:
    watch = BlockingWatch()
    client.children_with_data("/top", watch=watch)
    client.set("/top/c", b"ignored")
    client.create("/top/d")
    event = watch.receive(timeout_ms=DEADLINE_MS)
    assert (event.type, event.path) == (EventType.NODE_CHILDREN_CHANGED, "/top")


def test_children_that_are_too_large_for_one_reply_are_read_separately(
    client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LONG_REPLY_BYTES_MAX", 100_000)
    for name in "ac":
        client.set(f"/top/{name}", bytes(60_000))
    assert [data for data, _ in client.children_with_data("/top").values()] == [bytes(60_000)] * 2


def test_a_reply_that_is_sent_in_pieces_arrives_whole(client: BlockingClient) -> None:
    values = {f"{number}": bytes([number]) * 60_000 for number in range(60)}
    for name, value in values.items():
        client.create(f"/large/{name}", value, makepath=True)
    assert {name: data for name, (data, _) in client.children_with_data("/large").items()} == values


@with_and_without
def test_a_locks_contenders_are_read_beside_an_unreadable_stranger(client: BlockingClient) -> None:
    client.set_acl("/top/c", ALICE)
    with client.lock("/top", name="me"):
        assert [each.name for each in client.lock("/top").contenders()] == ["me"]


@with_and_without
def test_a_recursive_delete_checks_existence_and_version(client: BlockingClient) -> None:
    with pytest.raises(BadVersionError, match="/top"):
        client.delete("/top", version=1, recursive=True)
    client.delete("/top", version=0, recursive=True)
    with pytest.raises(NoNodeError, match="/top"):
        client.delete("/top", recursive=True)


def test_a_refused_recursive_delete_names_the_znode_and_deletes_nothing(client: BlockingClient) -> None:
    client.set_acl("/top/a", [Acl(1, "world", "anyone")])
    with pytest.raises(NoAuthError, match="/top/a/b: the ACL of its parent"):
        client.delete("/top", recursive=True)
    assert client.descendant_count("/top") == 3


@pytest.mark.parametrize("is_shell", [False, True])
def test_a_subtree_beyond_the_servers_limit_is_deleted_in_parts(
    servers: str, client: BlockingClient, is_shell: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "REMOVE_RECURSIVE_BYTES_MAX", 10)
    if is_shell:
        assert zkstore(["shell", "-server", servers, "deleteall", "/top"]) == 0
    else:
        client.delete("/top", recursive=True)
    assert client.children("/") == []


def test_a_deleteall_in_one_txn_needs_no_event_loop(
    servers: str, client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("zkstore.cli.shell.repl.run")
    assert zkstore(["shell", "-server", servers, "deleteall", "/top"]) == 0
    assert client.children("/") == []


def test_deleteall_takes_one_txn_and_counts_the_znodes(
    servers: str, client: BlockingClient, capsys: pytest.CaptureFixture[str]
) -> None:
    with client.transaction() as many:
        for number in range(1100):
            many.create(f"/top/{number}")
    filled_zxid = client.get("/top")[1].pzxid
    assert zkstore(["shell", "-server", servers, "--json", "deleteall", "/top"]) == 0
    assert "1104" in capsys.readouterr().out
    assert client.get("/")[1].pzxid == filled_zxid + 2, "the shell's session, and the delete"


@pytest.mark.trio
@pytest.mark.parametrize("is_stored", [True, False], ids=["a stored copy of the flags", "flags of another server"])
async def test_a_server_like_apaches_gets_plain_requests(
    server: FakeServer, connect: Callable[..., Client], is_stored: bool
) -> None:
    async def serve() -> None:
        connection = await server.welcome()
        await connection.answer(DataResponse(ALL_FLAGS, ZERO_STAT._replace(czxid=is_stored)).encode())
        if not is_stored:
            assert (await connection.answer(code=UnimplementedError.code))[0] == Opcode.LIST_WITH_STAT_AND_DATA
            await connection.stream.aclose()
            connection = await server.welcome()
        assert (await connection.answer(Children2Response((b"gone", b"a"), ZERO_STAT).encode()))[
            0
        ] == Opcode.GET_CHILDREN2
        await connection.answer(DataResponse(b"x", ZERO_STAT).encode())
        await connection.answer(code=NoNodeError.code)
        await connection.until_closed()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        async with connect() as client:
            assert await client.children_with_data("/") == {"a": (b"x", ZERO_STAT)}
