"""Reads all znodes from servers while no writes happen, and reports how two servers differ."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from typing import Final, NamedTuple

import trio

from tools.harness.load import Address
from tools.harness.servers.ensemble_under_test import srvr_line
from zkstore.client import Acl, Client, Stat, connect
from zkstore.errors import ConnectionLossError, NoNodeError, SessionLostError

USER: Final = ("digest", b"writer:secret")
"""The user that may read everything that the loads write."""

_SESSION_MS: Final = 30_000
_RETRY_S: Final = 0.2
_CONFIG_PATH: Final = "/zookeeper/config"
"""This znode is skipped, because each Apache server rewrites it from its own files at startup."""


class SeenZnode(NamedTuple):
    """Everything that a client can read of a znode."""

    data: bytes | None
    acl: tuple[Acl, ...]
    stat: Stat


async def read_stable_trees(servers: Sequence[Address]) -> list[dict[str, SeenZnode]]:
    """Return each server's tree, read while all servers stay at the same zxid. Retry until that succeeds."""
    while True:
        try:
            async with AsyncExitStack() as stack:
                clients = [await stack.enter_async_context(_connected(server)) for server in servers]
                while True:
                    before = await zxids(servers)
                    if None not in before and len(set(before)) == 1:
                        found = [tree for client in clients if (tree := await _read(client))]
                        if len(found) == len(servers) and await zxids(servers) == before:
                            return found
                    await trio.sleep(_RETRY_S)
        except ConnectionLossError, SessionLostError:
            await trio.sleep(_RETRY_S)


async def zxids(servers: Sequence[Address]) -> list[str | None]:
    """Return each server's last applied zxid, or None if it is not serving."""
    return [await trio.to_thread.run_sync(srvr_line, server, "Zxid") for server in servers]


def _connected(server: Address) -> Client:
    host, port = server
    return connect(f"{host}:{port}", timeout_ms=_SESSION_MS, auth=[USER])


async def _read(client: Client) -> dict[str, SeenZnode] | None:
    """Read the whole tree. Return None if a znode is deleted meanwhile, or the connection is lost."""
    found: dict[str, SeenZnode] | None = {}

    async def visit(path: str) -> None:
        nonlocal found
        try:
            data, stat = await client.get(path)
            acl, _ = await client.get_acl(path)
            names = await client.children(path) if stat.num_children else []
        except ConnectionLossError, SessionLostError, NoNodeError:
            found = None
            nursery.cancel_scope.cancel()
            return
        if found is not None and path != _CONFIG_PATH:
            found[path] = SeenZnode(data, acl, stat)
        for name in names:
            nursery.start_soon(visit, f"{path.rstrip('/')}/{name}")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(visit, "/")
    return found


def differences(theirs: Mapping[str, SeenZnode], ours: Mapping[str, SeenZnode]) -> Iterator[str]:
    """Describe each znode that differs between the ensemble (`theirs`) and the observer (`ours`)."""
    for path in sorted(theirs.keys() | ours.keys()):
        if path not in ours:
            yield f"{path} is missing at the observer"
        elif path not in theirs:
            yield f"{path} is at the observer only"
        elif theirs[path] != ours[path]:
            yield f"{path} is {ours[path]} at the observer and {theirs[path]} in the ensemble"
