"""Fixtures for each means with which a mirror follows a server, and a pair of clients."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from itertools import count

import anyio
import pytest

from tests.client.recipes.mirror_steps import Dialler
from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S
from zkstore.client import Acl, Client, connect
from zkstore.model.acl import ALL, READ
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import reads
from zkstore.testing.servers import Server

CLOSED = (Acl(ALL & ~READ, "world", "anyone"),)
_names = count()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("mirrored")) as server:
        yield server


@pytest.fixture(scope="module")
def apache(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    require_apache()
    server = ApacheServer(tmp_path_factory.mktemp("apache"))
    server.start()
    yield server.hosts
    server.kill()


@pytest.fixture(params=["stream", "persistent", "one-shot", pytest.param("apache", marks=pytest.mark.thorough)])
def kind(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """The mechanism that the server offers. zkstore imitates an older server by rejecting the newer ones."""
    if request.param in ("persistent", "one-shot"):
        monkeypatch.setattr("zkstore.protocol.mirror.DETECTION_PATH", b"/zookeeper/./unknown")
    if request.param == "one-shot":
        monkeypatch.delitem(reads.READS, Opcode.ADD_WATCH)
    return str(request.param)


@pytest.fixture
def address(request: pytest.FixtureRequest, kind: str, shared: Server) -> str:
    return str(request.getfixturevalue("apache")) if kind == "apache" else shared.address


@asynccontextmanager
async def clients(address: str) -> AsyncIterator[tuple[Client, Client, Dialler]]:
    """Yield a writer and a reader below a unique chroot, and the reader's dialler."""
    chroot, dialler = f"/test{next(_names)}", Dialler()
    async with connect(address) as client:
        await client.create(chroot)
    with anyio.fail_after(DEADLINE_S):
        async with connect(address + chroot) as writer, connect(address + chroot, dial=dialler.dial) as reader:
            yield writer, reader, dialler
            dialler.mend()
