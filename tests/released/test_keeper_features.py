"""ClickHouse Keeper's features in an ensemble that is upgraded from the last release, which lacks them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.processes import ServerProcess
from tests.replica.keeper import frames
from tests.waiting import wait_until
from tools.harness import old_releases, raw_client
from tools.harness.raw_client import RawClient
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy

IDS = (1, 2, 3)


def codes(server: ServerProcess, *requests: frames.Request) -> list[int]:
    with RawClient(server.port) as client:
        client.handshake()
        return [client.call(raw_client.request(xid, *request)).code for xid, request in enumerate(requests, 1)]


def announces(server: ServerProcess) -> bool:
    return codes(server, frames.read(4, b"/keeper/feature_flags")) == [0]


def mode(server: ServerProcess) -> bytes:
    return server.ask(b"srvr").partition(b"Mode: ")[2].partition(b"\n")[0]


def start(*servers: ServerProcess) -> None:
    for server in servers:
        server.launch()
    for server in servers:
        server.wait_until_ready()


def restart(server: ServerProcess) -> None:
    server.stop()
    start(server)


def test_the_features_are_announced_once_all_members_have_them_and_stay_while_one_is_down(
    tmp_path: Path, released_code: Callable[[str], Path]
) -> None:
    ports = free_ports(6)
    lines = [f"server.{n}=127.0.0.1:{ports[n - 1]}:{ports[n + 2]}" for n in IDS]
    (tmp_path / "zoo.cfg").write_text("\n".join(["tickTime=500", "initLimit=40", "syncLimit=20", *lines, ""]))
    with ExitStack() as stack:

        def server(number: int, environment: dict[str, str] | None = None) -> ServerProcess:
            flags = "--my-id", str(number), str(tmp_path / "zoo.cfg")
            made = ServerProcess(tmp_path / str(number), *flags, environment=environment)
            stack.callback(made.close)
            return made

        first, second = server(1), server(2)
        old = server(3, old_releases.environment_for(released_code("735a9d00")))
        start(first, old)
        if mode(first) == b"leader":
            restart(first)
        start(second)
        assert mode(old) == b"leader"
        assert not announces(first)
        refused = frames.remove_recursive(b"/a"), frames.multi(frames.check_not_exists(b"/b"))
        assert codes(first, frames.create(b"/a"), *refused, frames.create(b"/a/b")) == [0, -6, -6, 0]

        restart(old)
        wait_until(lambda: mode(first) and mode(second) and mode(old) == b"follower")
        assert codes(first, frames.remove_recursive(b"/a"), frames.try_remove(b"/a")) == [0, 0]
        wait_until(lambda: codes(old, frames.read(3, b"/a")) == [frames.NO_NODE])

        old.stop()
        restart(first)
        assert not announces(first)
        wait_until(lambda: first.logged("a zkstore that has them: 3"))

        third = server(3)
        start(third)
        wait_until(lambda: all(map(announces, (first, second, third))))

        third.stop()
        wait_until(lambda: mode(first) and mode(second))
        restart(first)
        assert announces(first)
