"""Real client libraries behind one interface. Each keeps its defaults, but takes its addresses in the given order."""

from __future__ import annotations

import ctypes
import ctypes.util
import logging
import shutil
import subprocess
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from random import Random
from typing import Final

import trio
lazy from kazoo.client import KazooClient  # It may be missing.

from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS
from zkstore.client import Client, connect
from zkstore.errors import ZkStoreError

CONNECTED, DISCONNECTED, EXPIRED = "connected", "disconnected", "expired"
NAMES: Final = ("Java", "kazoo", "C", "zkstore")

_JARS: Final = [f"/usr/share/java/{name}.jar" for name in ("zookeeper", "slf4j-api", "slf4j-nop")]
_C_WATCHER: Final = ctypes.CFUNCTYPE(None, *(ctypes.c_void_p, ctypes.c_int, ctypes.c_int), *[ctypes.c_void_p] * 2)
_C_COMPLETION: Final = ctypes.CFUNCTYPE(None, ctypes.c_int, ctypes.c_void_p, ctypes.c_char_p)
_STATES: Final[dict[object, str]] = {
    **dict.fromkeys(("SyncConnected", "CONNECTED", 3), CONNECTED),
    **dict.fromkeys(("Expired", "LOST", "EXPIRED", -112), EXPIRED),
}
"""What the libraries call these two states. All their others count as DISCONNECTED."""


@dataclass
class SessionLog:
    """What a program has sent and been told, with times from the wall clock, which also stamps znodes.

    Attributes:
        states: each new state. EXPIRED is the last, even if the library opens another session.
        sent, succeeded, failed: the time of each create, by path.
    """

    states: list[tuple[float, str]] = field(default_factory=lambda: [(0.0, DISCONNECTED)])
    sent: dict[str, float] = field(default_factory=dict)
    succeeded: dict[str, float] = field(default_factory=dict)
    failed: dict[str, float] = field(default_factory=dict)

    @property
    def state(self) -> str:
        """The current state."""
        return self.states[-1][1]

    def on_state(self, name: object) -> None:
        """Record a state, given in its library's terms."""
        state = _STATES.get(name, DISCONNECTED)
        if self.state not in (state, EXPIRED):
            self.states.append((time.time(), state))

    def on_reply(self, path: str, *, is_ok: bool) -> None:
        """Record the result of a create."""
        (self.succeeded if is_ok else self.failed)[path] = time.time()


Create = Callable[[str, bool], object]
"""Sends a create without waiting. It takes the path, and whether the znode is ephemeral."""

Library = Callable[[str, int, SessionLog], AbstractAsyncContextManager[Create]]
"""Opens a session. It takes a connect string and a timeout in milliseconds."""


def missing() -> dict[str, str]:
    """Return the libraries that are not installed, each with the command that installs it."""
    has_java = shutil.which("javac") and all(Path(jar).exists() for jar in _JARS)
    cures = {
        "Java": "" if has_java else "apt install default-jdk-headless libzookeeper-java",
        "kazoo": "" if find_spec("kazoo") else "pip install kazoo",
        "C": "" if ctypes.util.find_library("zookeeper_mt") else "apt install libzookeeper-mt2",
    }
    return {name: cure for name, cure in cures.items() if cure}


@contextmanager
def installed() -> Iterator[dict[str, Library]]:
    """Yield the libraries that are installed, by name."""
    logging.disable(logging.WARNING)  # They would report every lost connection.
    found: dict[str, Library] = {"kazoo": _kazoo, "C": _c, "zkstore": _zkstore}
    lacking = missing()
    found = {name: library for name, library in found.items() if name not in lacking}
    if "Java" in lacking:
        yield found
        return
    source = Path(__file__).with_name("Sessions.java")
    command = ["java", *FAST_START_JAVA_OPTIONS, "-Xmx128m", "-cp", ":".join(_JARS), str(source)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
        jvm = _Jvm(process)
        try:
            yield {"Java": jvm.session, **found}
        finally:
            process.kill()
            jvm.reader.join()


class _Jvm:
    """The process in which all Java sessions run."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self._logs: list[SessionLog] = []
        self.reader = threading.Thread(target=self._read)
        self.reader.start()

    def _read(self) -> None:
        for number, kind, subject, *code in map(str.split, self._process.stdout or ()):
            if kind == "state":
                self._logs[int(number)].on_state(subject)
            else:
                self._logs[int(number)].on_reply(subject, is_ok=code == ["0"])

    def _send(self, *words: object) -> None:
        print(*words, file=self._process.stdin)

    @asynccontextmanager
    async def session(self, hosts: str, timeout_ms: int, log: SessionLog) -> AsyncIterator[Create]:
        number = len(self._logs)
        self._logs.append(log)
        self._send(number, "open", hosts, timeout_ms)
        try:
            yield lambda path, is_ephemeral: self._send(number, "create", path, int(is_ephemeral))
        finally:
            self._send(number, "close")


@asynccontextmanager
async def _finally(close: Callable[[], object]) -> AsyncIterator[None]:
    try:
        yield
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(close)


@asynccontextmanager
async def _kazoo(hosts: str, timeout_ms: int, log: SessionLog) -> AsyncIterator[Create]:
    def create(path: str, is_ephemeral: bool) -> None:
        call = client.create_async(path, ephemeral=is_ephemeral)
        call.rawlink(lambda result: log.on_reply(path, is_ok=result.successful()))

    client = KazooClient(hosts, timeout_ms / 1000, randomize_hosts=False)
    client.add_listener(lambda state: log.on_state(getattr(state, "name", state)))
    client.start_async()
    async with _finally(client.close), _finally(client.stop):
        yield create


@asynccontextmanager
async def _c(hosts: str, timeout_ms: int, log: SessionLog) -> AsyncIterator[Create]:
    library = ctypes.CDLL("libzookeeper_mt.so.2")
    library.zookeeper_init.restype = ctypes.c_void_p
    library.zoo_set_debug_level(0)
    library.zoo_deterministic_conn_order(1)
    acl = ctypes.byref(ctypes.c_int.in_dll(library, "ZOO_OPEN_ACL_UNSAFE"))
    on_event = _C_WATCHER(lambda _handle, _kind, state, _path, _context: log.on_state(state))
    on_reply = _C_COMPLETION(lambda code, _name, path: log.on_reply(path.decode(), is_ok=not code))
    handle = ctypes.c_void_p(library.zookeeper_init(hosts.encode(), on_event, timeout_ms, None, None, 0))
    paths: list[bytes] = []  # The library keeps a pointer to each until its reply.

    def create(path: str, is_ephemeral: bool) -> None:
        paths.append(path.encode())
        if library.zoo_acreate(handle, paths[-1], b"", 0, acl, int(is_ephemeral), on_reply, paths[-1]):
            log.on_reply(path, is_ok=False)

    async with _finally(lambda: library.zookeeper_close(handle)):
        yield create


class _SameOrder(Random):
    def shuffle(self, x: object) -> None:
        pass


@asynccontextmanager
async def _zkstore(hosts: str, timeout_ms: int, log: SessionLog) -> AsyncIterator[Create]:
    async def follow(client: Client) -> None:
        async for state in client.states():
            log.on_state(state.name)

    async def create(client: Client, path: str, is_ephemeral: bool) -> None:
        try:
            await client.create(path, ephemeral=is_ephemeral)
        except ZkStoreError:
            log.on_reply(path, is_ok=False)
        else:
            log.on_reply(path, is_ok=True)

    async with (
        connect(hosts, timeout_ms=timeout_ms, rng=_SameOrder(), wait=False) as ours,
        trio.open_nursery() as tasks,
    ):
        tasks.start_soon(follow, ours)
        yield lambda path, is_ephemeral: tasks.start_soon(create, ours, path, is_ephemeral)
        tasks.cancel_scope.cancel()
