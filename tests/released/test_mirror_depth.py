"""Mirrors in an ensemble with servers of the last release, and for a client of 0.11.0, which sends no depth."""

import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any, Final

import anyio
import pytest

from tests.client.recipes.mirror_servers import CLOSED
from tests.client.recipes.mirror_steps import Dialler, read_tree, run
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S
from tools.harness import old_releases
from zkstore.client import OPEN_ACL, Address, Client, connect
from zkstore.errors import RequestError
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy

_WITHOUT_DEPTH: Final = "3ff02fdb"
_PATHS: Final = ("/m", "/m/a", "/m/b", "/m/a/x", "/m/b/x", "/m/a/x/deep")


class MovingDialler(Dialler):
    """Connects to the server at `port`, whichever one the client asks for."""

    port = 0

    async def dial(self, address: Address) -> Any:
        await self._is_up.wait()
        return await super().dial(address._replace(port=self.port))


async def write(client: Client, random: Random, *, sets_acls: bool) -> None:
    for _ in range(12):
        path, data = random.choice(_PATHS), random.randbytes(2)
        with suppress(RequestError):
            if await client.exists(path) is None:
                await client.create(path, data)
            elif (chance := random.random()) < 0.4:
                await client.delete(path)
            elif chance < 0.7 and sets_acls and path != "/m":
                await client.set_acl(path, CLOSED)
            else:
                await client.set(path, data)
        if sets_acls:
            with suppress(RequestError):
                await client.set_acl(random.choice(_PATHS), OPEN_ACL)


async def move_between(servers: list[ServerProcess], depth: int, *, sets_acls: bool) -> None:
    random, dialler, chroot = Random(depth), MovingDialler(), f"/test-{depth}-{sets_acls}"
    async with connect(servers[0].hosts) as client:
        for path in _PATHS:
            await client.create(chroot + path, makepath=True)
    dialler.port = servers[depth % 2].port
    async with (
        connect(servers[0].hosts + chroot) as writer,
        connect(servers[0].hosts + chroot, dial=dialler.dial) as reader,
        reader.mirror("/m")._down_to(depth) as mirror,
    ):
        for server in servers * 2:
            await write(writer, random, sets_acls=sets_acls)
            await dialler.cut()
            await write(writer, random, sets_acls=sets_acls)
            dialler.port = server.port
            dialler.mend()
            await mirror.sync()
            assert mirror == await read_tree(writer, "/m", depth)
        assert mirror.is_exact or sets_acls, "each server resumes with the ticket of any other"


def test_a_mirror_keeps_its_depth_while_it_moves_between_old_and_new_servers(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    async def main() -> None:
        for depth in (0, 1, 2):
            for sets_acls in (False, True):
                with anyio.fail_after(DEADLINE_S):
                    await move_between(servers, depth, sets_acls=sets_acls)

    ports = free_ports(6)
    lines = [f"server.{n}=127.0.0.1:{ports[n - 1]}:{ports[n + 2]}" for n in (1, 2, 3)]
    (tmp_path / "zoo.cfg").write_text("\n".join(["tickTime=500", "initLimit=40", "syncLimit=20", *lines, ""]))
    released = old_releases.environment_for(released_code(old_releases.RELEASES[-1]))
    with ExitStack() as stack:
        servers = []
        for number, environment in enumerate((None, released, released), 1):
            flags = "--my-id", str(number), str(tmp_path / "zoo.cfg")
            servers.append(ServerProcess(tmp_path / str(number), *flags, environment=environment))
            stack.callback(servers[-1].close)
            servers[-1].launch()
        for server in servers:
            server.wait_until_ready()
        run(main)


def test_an_old_client_gets_all_levels(tmp_path: Path, released_code: Callable[[str], Path]) -> None:
    def old_client(*words: str) -> str:
        command = [sys.executable, "-P", "-m", "zkstore", "shell", "--server", server.hosts, *words]
        return subprocess.run(command, env=released, capture_output=True, text=True, check=True).stdout

    released = old_releases.environment_for(released_code(_WITHOUT_DEPTH))
    with ServerProcess(tmp_path / "data") as server:
        old_client("put", "/m/a/x/deep", "value")
        assert "deep  value" in old_client("tree", "/m", "--data")
