"""The parents that recipes create: persistent znodes whose ACL protects secrets and locks no team out."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

import pytest
import trio
import trio.testing
from hypothesis import given
from hypothesis import strategies as st

from tests.waiting import wait_until
from zkstore.client import Acl, BlockingClient, connect, connect_blocking
from zkstore.client.parents import acl_of_parents, make_parents
from zkstore.client.recipes import registration
from zkstore.errors import NoAuthError
from zkstore.model.acl import ADMIN, ALL, CREATE, DELETE, READ, Identity, allows, allows_all
from zkstore.testing.servers import Server

OWN = (Acl(ALL, "auth", ""),)
USERS = [Identity("digest", "a:1"), Identity("digest", "b:2")]
ENTRIES = st.builds(
    lambda perms, who: Acl(perms, *who), st.integers(0, ALL), st.sampled_from([("world", "anyone"), *USERS])
)


@given(st.lists(ENTRIES, min_size=1, max_size=3).map(tuple))
def test_parents_let_everybody_add_and_only_owners_delete(acl: tuple[Acl, ...]) -> None:
    shared = acl_of_parents(acl)
    assert allows_all(shared, READ | CREATE, ())
    assert allows_all(shared, ALL, USERS)
    if any(each.scheme != "world" for each in acl) and not allows(acl, ADMIN, ()):
        assert not allows(shared, ALL & ~(READ | CREATE), ())
    for user in USERS:
        if allows(acl, ADMIN, USERS) and not allows(acl, ADMIN | DELETE, [user]) and not allows(shared, DELETE, ()):
            assert not allows(shared, DELETE, [user])


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server(container_check_ms=50) as server:
        yield server


@pytest.fixture
def address(server: Server, request: pytest.FixtureRequest) -> str:
    return f"127.0.0.1:{server.port}/{request.node.name}"


def _team(address: str, name: str) -> BlockingClient:
    return connect_blocking(address, auth=[("digest", f"{name}:word".encode())])


@contextmanager
def _set(client: BlockingClient, path: str, acl: tuple[Acl, ...]) -> Iterator[None]:
    with client.setting(path, str, default="", acl=acl) as setting:
        setting.set("secret")
        yield


@contextmanager
def _done(result: object) -> Iterator[object]:
    yield result


Use = Callable[..., AbstractContextManager[Any]]
LEAVING: dict[str, Use] = {
    "lock": lambda client, path, **options: client.lock(path, **options),
    "read_lock": lambda client, path, **options: client.read_lock(path, **options),
    "write_lock": lambda client, path, **options: client.write_lock(path, **options),
    "semaphore": lambda client, path, **options: client.semaphore(path, 2, **options),
    "election": lambda client, path, **options: client.election(path, **options),
    "double_barrier": lambda client, path, **options: client.double_barrier(path, 1, **options),
    "register": lambda client, path, **options: client.register(f"{path}/me", **options),
    "join": lambda client, path, **options: client.group(path).join(**options),
}
USES: dict[str, Use] = LEAVING | {
    "setting": _set,
    "announce": lambda client, path, acl: client.announce(path, "127.0.0.1", 80, acl=acl),
    "queue": lambda client, path, acl: _done(client.queue(path, acl=acl).put(b"job")),
    "counter": lambda client, path, acl: _done(client.counter(path, acl=acl).add()),
    "barrier": lambda client, path, acl: _done(client.barrier(f"{path}/gate", acl=acl).set()),
}


@pytest.mark.parametrize("recipe", LEAVING)
def test_the_server_deletes_a_recipes_path_only_with_cleanup(address: str, recipe: str) -> None:
    with connect_blocking(address) as client:
        with LEAVING[recipe](client, "/shop/report"):
            client.set("/shop/report", b"precious")
        with LEAVING[recipe](client, "/objects/7", cleanup=True):
            pass
        wait_until(lambda: client.children("/") == ["shop"])
        assert client.get("/shop/report")[0] == b"precious"


def test_a_registration_that_is_cancelled_early_leaves_no_container(
    address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def register() -> None:
        async def make_and_cancel(*arguments: Any, **options: Any) -> None:
            await make_parents(*arguments, **options)
            scope.cancel()
            await trio.testing.wait_all_tasks_blocked()

        monkeypatch.setattr(registration, "make_parents", make_and_cancel)
        async with connect(address) as client:
            with trio.CancelScope() as scope:
                async with client.register("/objects/me", cleanup=True):
                    pytest.fail("it was cancelled before")

    trio.run(register)
    with connect_blocking(address) as client:
        wait_until(lambda: client.children("/") == [])


def _below(client: BlockingClient, path: str) -> list[str]:
    paths = [f"{path}/{name}" for name in client.children(path)]
    return [each for child in paths for each in (child, *_below(client, child))]


@pytest.mark.parametrize("recipe", USES)
def test_two_teams_share_parents_that_no_anonymous_client_can_empty(address: str, recipe: str) -> None:
    with (
        _team(address, "red") as red,
        _team(address, "blue") as blue,
        connect_blocking(address) as stranger,
        USES[recipe](red, "/app/teams/red", acl=OWN),
        USES[recipe](blue, "/app/teams/blue", acl=OWN),
    ):
        assert sorted(stranger.children("/app/teams")) == ["blue", "red"]
        for path in ("/app", "/app/teams", "/app/teams/red", *_below(red, "/app/teams/red")):
            with pytest.raises(NoAuthError):
                stranger.delete(path)


@pytest.mark.parametrize("recipe", sorted(USES.keys() - {"register", "barrier"}))
def test_a_recipes_own_path_is_as_private_as_its_acl(address: str, recipe: str) -> None:
    with _team(address, "red") as red, USES[recipe](red, "/app/red", acl=OWN):
        for path in ("/app/red", *_below(red, "/app/red")):
            assert [each.scheme for each in red.get_acl(path)[0]] == ["digest"]
