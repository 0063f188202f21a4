"""The load from which the optimized build of the C extension gets its profile. `installation` runs it.

Sessions do jobs that are drawn at random, first on one server and then on three. The jobs cover the kinds of requests,
and copy no workload of the benchmarks: otherwise those would report a gain that other loads do not get.

The servers run in this process, because gcc's library writes the profile at a normal exit, which `zkstore serve` skips.
"""

import logging
import random
import secrets
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final

import trio

from zkstore import native
from zkstore.client import AddWatchMode, Client, Watch, connect, digest_acl
from zkstore.common.exception_groups import first_leaf
from zkstore.errors import BadVersionError, NoAuthError, NodeExistsError, NoNodeError, ZkStoreError
from zkstore.model import acl, roles
from zkstore.server.process import stop_on_stdin_eof
from zkstore.testing.servers import Ensemble, Server

# Each phase has this many sessions, tasks in each session, and jobs in each task. A lone writer, a pipeline and a crowd
# take different paths through the server.
_PHASES: Final = ((1, 1, 400), (3, 12, 40), (24, 1, 50))
_SHARED: Final = [f"/shared/shelf-{number % 7}/item-{number}" for number in range(200)]
_SIZES: Final = (0, 9, 9, 40, 40, 130, 130, 600, 2_500)
_LARGE_BYTES: Final = 150_000
_ROLE: Final = "trainees"
_ROLE_ACL: Final = (acl.Acl(acl.ALL, acl.ROLE, _ROLE),)
_TIMEOUT_MS: Final = 120_000  # No session may expire on a busy machine.
_CONNECT_TIMEOUT_MS: Final = 20_000


def _connect(address: str, *logins: str) -> Client:
    auth = [("digest", login.encode()) for login in logins]
    return connect(address, timeout_ms=_TIMEOUT_MS, connect_timeout_ms=_CONNECT_TIMEOUT_MS, auth=auth)


class _Worker:
    """One task of a session. It writes below its own `home`, and to the shared znodes."""

    def __init__(self, client: Client, address: str, home: str) -> None:
        self._client = client
        self._address = address
        self._home = home
        self._random = random.Random(home)

    async def run(self, count: int) -> None:
        weights: dict[Callable[[], Awaitable[None]], int] = {
            self._read: 22,
            self._write: 22,
            self._create_and_delete: 16,
            self._write_atomically: 10,
            self._watch_once: 12,
            self._watch_subtree: 3,
            self._use_acls: 5,
            self._make_mistakes: 4,
            self._open_session: 5,
            self._move_large_value: 1,
        }
        await self._client.create(self._home)
        for job in self._random.choices(list(weights), list(weights.values()), k=count):
            await job()
        await self._client.delete(self._home, recursive=True)

    def _value(self) -> bytes:
        return self._random.randbytes(self._random.choice(_SIZES))

    async def _read(self) -> None:
        for path in self._random.sample(_SHARED, 3):
            await self._client.get(path)
        await self._client.exists(self._random.choice(_SHARED))
        await self._client.children(self._random.choice(_SHARED).rpartition("/")[0])

    async def _write(self) -> None:
        await self._client.set(self._random.choice(_SHARED), self._value())
        stat = await self._client.set(self._home, self._value())
        await self._client.set(self._home, self._value(), version=stat.version)

    async def _create_and_delete(self) -> None:
        client = self._client
        await client.create_with_stat(f"{self._home}/kept-", self._value(), sequential=True)
        path = await client.create(f"{self._home}/own-", self._value(), ephemeral=True, sequential=True)
        await client.children(self._home)
        await client.delete(path)

    async def _write_atomically(self) -> None:
        paths = [f"{self._home}/part-{number}" for number in range(self._random.randint(1, 6))]
        async with self._client.transaction() as adding:
            adding.check(self._home)
            for path in paths:
                adding.create(path, self._value())
        async with self._client.transaction() as removing:
            removing.set(self._home, self._value())
            for path in paths:
                removing.delete(path, version=0)

    async def _watch_once(self) -> None:
        client = self._client
        path = f"{self._home}/watched"
        with Watch() as watch:
            await client.get(self._random.choice(_SHARED), watch=watch)
            await client.exists(path, watch=watch)
            await client.children(self._home, watch=watch)
            await client.create(path, self._value())
            await client.get(path, watch=watch)
            await client.delete(path)

    async def _watch_subtree(self) -> None:
        with await self._client.add_watch(self._home, AddWatchMode.PERSISTENT_RECURSIVE):
            await self._create_and_delete()
            await self._client.sync()
            await self._client.remove_watches(self._home)

    async def _use_acls(self) -> None:
        client = self._client
        path = await client.create(f"{self._home}/guarded", self._value(), acl=_ROLE_ACL)
        await client.set(path, self._value())
        await client.get(path)
        await client.get_acl(path)
        await client.set_acl(path, digest_acl("stranger", "secret"))
        with suppress(NoAuthError):
            await client.get(path)
        await client.delete(path)

    async def _make_mistakes(self) -> None:
        with suppress(NoNodeError):
            await self._client.get(f"{self._home}/missing")
        with suppress(NodeExistsError):
            await self._client.create(self._home)
        with suppress(BadVersionError):
            await self._client.transaction().check(self._home, version=1 << 30).delete(self._home).commit()

    async def _open_session(self) -> None:
        async with _connect(self._address) as guest:
            await guest.create(f"{self._home}/guest-", self._value(), ephemeral=True, sequential=True)
            await guest.exists(self._home)

    async def _move_large_value(self) -> None:
        await self._client.set(self._home, self._random.randbytes(_LARGE_BYTES))
        await self._client.get(self._home)


async def _train(addresses: Sequence[str], password: str) -> None:
    """Run all phases. The sessions are spread over the servers, and a lone writer tries the first and the last."""
    login = digest_acl("trainee", password)
    async with _connect(addresses[0], f"super:{password}") as admin:
        await admin.create(roles.ROLES.decode(), acl=roles.ROLES_ACL)
        await admin.create(roles.path_of(_ROLE).decode(), acl=digest_acl("trainee", password, "r"))
        await admin.create("/homes")
        for path in _SHARED:
            await admin.ensure_path(path)
        for path in _SHARED[::4]:
            await admin.set_acl(path, login)

    for phase in _PHASES:
        await _run_phase(addresses, password, *phase)
        await _run_phase(addresses[::-1], password, *phase)


async def _run_phase(addresses: Sequence[str], password: str, sessions: int, tasks: int, jobs: int) -> None:
    async with AsyncExitStack() as clients, trio.open_nursery() as nursery:
        for session in range(sessions):
            address = addresses[session % len(addresses)]
            client = await clients.enter_async_context(_connect(address, f"trainee:{password}"))
            await client.sync()
            for task in range(tasks):
                nursery.start_soon(_Worker(client, address, f"/homes/{session}-{task}").run, jobs)


def _train_all(folder: Path) -> None:
    password = secrets.token_hex()
    super_digest = acl.digest_id(f"super:{password}".encode())
    with Server(folder / "one", super_digest=super_digest, session_timeout_ms_max=_TIMEOUT_MS) as server:
        trio.run(_train, [server.address], password)
    # With long ticks, a busy machine causes no election.
    with Ensemble(3, folder / "three", tick_ms=_TIMEOUT_MS // 20, super_digest=super_digest) as ensemble:
        servers = [ensemble.leader(), *ensemble.followers()]
        trio.run(_train, [server.address for server in servers], password)


def main(data_folder: str) -> None:
    """Train the extension that this process uses. The caller removes the folder. On failure, exit with the reason."""
    stop_on_stdin_eof()
    logging.basicConfig(level=logging.WARNING)  # After a failure, the installer shows this log.
    state, _, error = native.load()
    if not native.is_used():
        sys.exit(f"it would run {native.describe(state, error)}")
    try:
        _train_all(Path(data_folder))
    except* (ZkStoreError, OSError) as errors:
        sys.exit(str(first_leaf(errors)))
