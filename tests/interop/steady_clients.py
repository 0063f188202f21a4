"""Clients of four libraries that stay with one server each, write without a pause, and record what they notice.

In a round, a client watches its own znode, sets it, and waits for the event. Nobody else writes there, so the versions
show a write that is lost or doubled, and no later write can make up for a lost event.
"""

import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Final

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss
from kazoo.retry import KazooRetry

from tests.interop.c_library import CONNECTED, CONNECTION_LOSS, CClient
from tests.interop.curator import JARS
from tests.waiting import DEADLINE_MS, DEADLINE_S
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS
from zkstore.client import BlockingWatch, SessionState, connect_blocking
from zkstore.errors import ConnectionLossError

_PIPELINED_WRITES: Final = 8


class SteadyClient:
    """One session.

    Attributes:
        losses: each disconnect, ConnectionLoss and lost leadership that it has noticed.
        rounds: how many it has completed.
    """

    def __init__(self, library: str, hosts: str, do_round: Callable[[str], list[int]], losses: list[str]) -> None:
        """`do_round` returns the znode's version before its writes and after each, or none after a ConnectionLoss."""
        self.hosts, self.path, self.losses = hosts, f"/{library}-{hosts}", losses
        self.rounds = 0
        self._do_round = do_round
        self._version: int | None = 0

    def write_until(self, is_over: threading.Event) -> None:
        """Do rounds, until one has begun after the event and got all its replies."""
        while True:
            is_last = is_over.is_set()
            versions = self._do_round(self.path)
            if not versions:
                self.losses.append("ConnectionLoss")
                self._version = None
                continue
            first = versions[0] if self._version is None else self._version
            assert versions == list(range(first, first + len(versions))), f"{self.path}: {versions} after {first}"
            self._version = versions[-1]
            self.rounds += 1
            if is_last:
                return


def connect_all(stack: ExitStack, servers: Sequence[str]) -> list[SteadyClient]:
    """Connect a client of each library to each server."""
    clients = [*_curator(stack, servers), *(each(stack, hosts) for hosts in servers for each in (_kazoo, _c, _ours))]
    for client in clients:
        with connect_blocking(client.hosts) as creator:
            creator.create(client.path)
    return clients


def _kazoo(stack: ExitStack, hosts: str) -> SteadyClient:
    losses: list[str] = []
    client = KazooClient(hosts, DEADLINE_S, connection_retry=KazooRetry(max_tries=-1, delay=0.1, backoff=1))
    client.start(DEADLINE_S)
    stack.callback(client.close)
    stack.callback(client.stop)
    client.add_listener(losses.append)

    def do_round(path: str) -> list[int]:
        fired = threading.Event()
        calls = [client.exists_async(path, lambda _: fired.set())]
        calls += [client.set_async(path, b"") for _ in range(_PIPELINED_WRITES)]
        try:
            versions = [call.get(timeout=DEADLINE_S).version for call in calls]
        except ConnectionLoss:
            return []
        assert fired.wait(DEADLINE_S), f"{path}: no event"
        return versions

    return SteadyClient("kazoo", hosts, do_round, losses)


def _c(stack: ExitStack, hosts: str) -> SteadyClient:
    losses: list[str] = []
    client = stack.enter_context(CClient(hosts, DEADLINE_MS))
    client.wait_until_connected()

    def do_round(path: str) -> list[int]:
        code, _, before = client.get(path.encode(), watch=True)
        losses.extend(f"state {event.state}" for event in client.take_events() if event.state != CONNECTED)
        code = code or client.set(path.encode(), b"", before.version)  # If it ran twice, it would fail.
        if code == CONNECTION_LOSS:
            return []
        assert code == 0, f"{path}: error {code}"
        client.next_event()
        return [before.version, before.version + 1]

    return SteadyClient("c", hosts, do_round, losses)


def _ours(stack: ExitStack, hosts: str) -> SteadyClient:
    losses: list[str] = []
    client = stack.enter_context(connect_blocking(hosts, timeout_ms=DEADLINE_MS))
    client.states().on_each(lambda state: state is SessionState.CONNECTED or losses.append(state.name))

    def do_round(path: str) -> list[int]:
        with suppress(ConnectionLossError), client.time_limit(DEADLINE_MS), client.lock(f"{path}-lock"):
            watch = BlockingWatch()
            client.sync(path)
            versions = [client.get(path, watch=watch)[1].version, client.set(path, b"").version]
            watch.receive(timeout_ms=DEADLINE_MS)
            return versions
        return []

    return SteadyClient("zkstore", hosts, do_round, losses)


def _curator(stack: ExitStack, servers: Sequence[str]) -> Iterator[SteadyClient]:
    """All of these share one JVM."""
    program, jars = Path(__file__).with_name("CuratorRounds.java"), ":".join(map(str, JARS))
    command = ["java", *FAST_START_JAVA_OPTIONS, "-Xmx256m", "-cp", jars, str(program), *servers]
    java = stack.enter_context(subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
    losses: list[list[str]] = [[] for _ in servers]
    results: list[SimpleQueue[str]] = [SimpleQueue() for _ in servers]

    def read() -> None:
        with open(java.stdout.fileno(), encoding="utf-8", closefd=False) as lines:
            for number, kind, *words in map(str.split, lines):
                (losses[int(number)].append if kind == "lost" else results[int(number)].put)(" ".join(words))

    def do_round(number: int, path: str) -> list[int]:
        java.stdin.write(f"{number} {path}\n".encode())
        result = results[number].get(timeout=DEADLINE_S)
        assert not result.startswith("failed"), f"{path}: {result}"
        return [int(word) for word in result.split()]

    reader = threading.Thread(target=read)
    reader.start()
    stack.callback(reader.join)
    stack.callback(java.kill)
    for number, hosts in enumerate(servers):
        yield SteadyClient("curator", hosts, partial(do_round, number), losses[number])
