"""Records real servers, standalone or as a learner, and queries a server that was started on a disk image.

    python -m tools.crash.powercut.real_servers ROOT FILE ABOUT FLAGS [CONFIG]

This command runs a recorded server with its data in ROOT/data. When the server is stopped, it saves the recording in
FILE. ABOUT and FLAGS are JSON.

A standalone server marks the zxids in its outgoing replies. A learner marks what it acknowledges to its leader.
"""

import _thread
import json
import shutil
import signal
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from random import Random
from struct import Struct
from typing import Any, Final

import trio

from tools.crash.powercut import loads, startup
from tools.crash.powercut.events import Marker, Recording
from tools.crash.powercut.markers import marking_operations
from tools.crash.powercut.recorder import Recorder
from tools.harness.real_runs.loads import ClientLoad
from tools.harness.servers.ensemble import ServerNetwork
from tools.harness.servers.process import ServerProcess
from zkstore import client, native
from zkstore.errors import ZkStoreError
from zkstore.model import record as records
from zkstore.model.tree import Tree
from zkstore.net.peers.links import PeerLinks
from zkstore.protocol.messages import Ack, EpochAck, LinkMessage, NewLeaderAck
from zkstore.server.config import loading
from zkstore.server.process import serve
from zkstore.server.runtime import logs
from zkstore.testing import environment

_REPLY_HEADER: Final = Struct(">iiqi")
_QUERY_S_MAX: Final = 60.0
_SETTINGS: Final = "tickTime=300\ninitLimit=60\nsyncLimit=20\nautopurge.snapRetainCount=3\n"
_RECORDED_ID: Final = 3
_MANY: Final = 400
_SOME: Final = 60


class RecordingError(ZkStoreError):
    """A real server did not start serving, or did not stop. It may just have timed out."""


# --- the server's process -------------------------------------------------------------------------


def main(arguments: list[str]) -> None:
    """Run a server and record it."""
    _relay_sigterm()
    root, file = Path(arguments[0]), Path(arguments[1])
    about, flags = json.loads(arguments[2]), json.loads(arguments[3])
    config, _ = loading.load(Path(arguments[4]) if arguments[4:] else None, flags, {})
    logs.configure(sys.stderr, "info", {})
    begun = _begun(root, about)
    recorder = Recorder(root, about, None if about["is_member"] else _reply_marker)
    if begun is not None:
        recorder.mark("begin", begun)
    original = PeerLinks.send
    PeerLinks.send = _marking_acks(recorder, original)  # type: ignore[method-assign]
    try:
        with marking_operations(recorder):
            trio.run(serve, config, lambda line: print(line, flush=True))
    finally:
        PeerLinks.send = original  # type: ignore[method-assign]
        recorder.stop().save(file)


def _relay_sigterm() -> None:
    """Let a thread take SIGTERM, and pass it on to the server's handler. Call this before any other thread starts.

    CPython's own handler calls `write`, which the recorder replaces with Python code. That deadlocks if the signal has
    interrupted a thread that was taking or releasing the GIL.
    """

    def relay() -> None:
        while True:
            _thread.interrupt_main(signal.Signals(signal.sigwait({signal.SIGTERM})))

    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    threading.Thread(target=relay, daemon=True).start()


def _begun(root: Path, about: Mapping[str, Any]) -> Any:
    """Return the "begin" marker's value for the existing data, or None for a new directory."""
    if not (root / startup.DATA / "format").exists():
        return None
    copy = root.with_name(f"{root.name}-copy")
    shutil.copytree(root, copy)
    try:
        return loads.survey(copy, about)[1]
    finally:
        shutil.rmtree(copy)


def _reply_marker(_: int, data: bytes) -> Marker | None:
    """Return a marker with the highest zxid of the replies in `data`. Events and handshakes have no positive xid."""
    told, at = 0, 0
    while at + _REPLY_HEADER.size <= len(data):
        length, xid, zxid, _code = _REPLY_HEADER.unpack_from(data, at)
        if xid > 0 and length >= _REPLY_HEADER.size - 4:
            told = max(told, zxid)
        at += 4 + max(length, 0)
    return Marker("told", told) if told else None


def _marking_acks(recorder: Recorder, send: Callable[..., None]) -> Callable[..., None]:
    def tell(self: PeerLinks, link: int, message: LinkMessage) -> None:
        """Add the marker before sending, because the peer may know from then on."""
        if isinstance(message, Ack):
            recorder.mark("told", message.zxid)
        elif isinstance(message, EpochAck | NewLeaderAck):
            recorder.mark("promised", message.epoch)
        send(self, link, message)

    return tell


# --- the loads ------------------------------------------------------------------------------------


def _recorded(root: Path, about: dict[str, Any], flags: dict[str, str], *config: str) -> ServerProcess:
    arguments = [str(root), str(root.with_name("served")), json.dumps(about), json.dumps(flags), *config]
    # Compiled code would bypass `_marking_acks`, and then no cut is checked against what the leader was told.
    environ = {**environment.for_servers(), native.VARIABLE: "false"} if about["is_member"] else None
    return ServerProcess(arguments, root.with_name("served.log"), program=__name__, environ=environ)


def _port(server: ServerProcess) -> int:
    """Wait for the server's client port. Raise RecordingError if it does not start serving."""
    port = server.wait_for_port()
    if port is None:
        raise RecordingError(f"a server does not serve: {server.log_tail()}")
    return port


def _stop(server: ServerProcess, root: Path) -> Recording:
    """Stop a recorded server, and return its recording. Raise RecordingError if it has left none."""
    file = root.with_name("served")
    file.unlink(missing_ok=True)
    server.stop()
    if not file.exists():
        raise RecordingError(f"a server did not stop cleanly: {server.log_tail()}")
    return Recording.load(file)


def _record_standalone(seed: int, root: Path) -> Iterator[Recording]:
    """Record a standalone server while clients write, checkpoints are taken and history is purged."""
    about = {"load": "server", "seed": seed, "is_member": False}
    flags = {
        "data_dir": str(root / startup.DATA),
        "client_host": "127.0.0.1",
        "client_port": "0",
        "checkpoint_txns": "40",
        "history_bytes_max": "60000",
    }
    with _recorded(root, about, flags) as server:
        trio.run(_write, _port(server), Random(seed), _SOME, 4)
        recording = _stop(server, root)
    yield recording


def _record_learner(seed: int, root: Path) -> Iterator[Recording]:
    """Record a server that joins an ensemble twice: first by snapshot, as history was purged, then by segments."""
    about = {"load": "learner", "seed": seed, "is_member": True}
    random = Random(seed)
    others = root.with_name("others")
    shutil.rmtree(others, ignore_errors=True)
    others.mkdir(parents=True)
    network = ServerNetwork((1, 2, 3))
    lines = "".join(f"{network.line(one)};127.0.0.1:{ports.client}\n" for one, ports in network.ports.items())

    def config(number: int, data: Path) -> str:
        """Write a server's zoo.cfg and myid, and return the path of zoo.cfg."""
        path = others / f"{number}.cfg"
        path.write_text(f"{_SETTINGS}snapCount=50\nzkstore.historyBytesMax=40000\ndataDir={data}\n{lines}")
        data.mkdir(parents=True, exist_ok=True)
        (data / "myid").write_text(f"{number}\n")
        return str(path)

    first, second = (ServerProcess(["serve", config(n, others / str(n))], others / f"{n}.log") for n in (1, 2))
    recordings = []
    with first, second:
        port = _port(first)
        trio.run(_write, port, random, _MANY, 8)
        for _ in range(2):
            with _recorded(root, about, {}, config(_RECORDED_ID, root / startup.DATA)) as third:
                _port(third)
                trio.run(_write, port, random, _SOME, 4)
                recordings.append(_stop(third, root))
            trio.run(_write, port, random, _SOME // 4, 2)
    shutil.rmtree(others)
    yield from recordings  # While the ensemble runs, a lone server refuses to start on its data.


async def _write(port: int, random: Random, times: int, clients: int) -> None:
    async with trio.open_nursery() as tasks:
        await ClientLoad([("127.0.0.1", port)], values=times).start(tasks, random, values=clients)


LOADS: Final[dict[str, Callable[[int, Path], Iterator[Recording]]]] = {
    "server": _record_standalone,
    "learner": _record_learner,
}


def record(name: str, seed: int, root: Path) -> Iterator[Recording]:
    """Yield the recordings of one of `LOADS`, made in a new directory. Raise RecordingError on failure."""
    shutil.rmtree(root, ignore_errors=True)
    root.mkdir(parents=True)
    yield from LOADS[name](seed, root)


# --- a real server on an image --------------------------------------------------------------------


def query(root: Path, about: Mapping[str, Any], expected: Tree) -> str | None:
    """Start a server on the image in `root`, which changes it. Return how its tree differs from `expected`, or None."""
    arguments = ["serve", "--data-dir", str(root / startup.DATA), "--host", "127.0.0.1", "--client-port", "0"]
    if about.get("has_own_log_directory"):
        arguments += ["--data-log-dir", str(root / startup.LOG)]
    if about.get("is_member"):
        arguments.append(_as_sole_survivor(root))
    with tempfile.NamedTemporaryFile() as log, ServerProcess(arguments, Path(log.name)) as server:
        port = server.wait_for_port()
        if port is None:
            return f"the server did not start serving: {server.log_tail()}"
        return trio.run(_compare, port, expected)


def _as_sole_survivor(root: Path) -> str:
    """Return a zoo.cfg with which the recorded member goes on alone, and so serves all that it has."""
    path = root / "zoo.cfg"
    line = ServerNetwork((_RECORDED_ID,)).line(_RECORDED_ID)
    path.write_text(f"tickTime=100\ninitLimit=10\nstandaloneEnabled=false\n{line}\n")
    (root / startup.DATA).mkdir(exist_ok=True)
    (root / startup.DATA / "myid").write_text(f"{_RECORDED_ID}\n")
    return str(path)


async def _compare(port: int, expected: Tree) -> str | None:
    try:
        with trio.fail_after(_QUERY_S_MAX):
            async with client.connect(f"127.0.0.1:{port}") as connected:
                return await _differs(connected, expected)
    except (ZkStoreError, trio.TooSlowError) as error:
        return f"a client got no reply: {error!r}"


async def _differs(connected: client.Client, expected: Tree) -> str | None:
    for path, record in expected.records.items():
        if path.startswith(b"/zookeeper") or path == b"/":
            continue
        data, stat = await connected.get(path.decode())
        if (data or b"") != (records.data_of(record) or b"") or stat.mzxid != expected.stat(path).mzxid:
            return f"{path.decode()} is not as it was written"
    names = {f"/{name}" for name in await connected.children("/")}
    written = {path.decode() for path in expected.records if path.count(b"/") == 1 and path != b"/"}
    return None if names == written else f"unexpected or missing znodes: {sorted(names ^ written)[:3]}"


if __name__ == "__main__":
    main(sys.argv[1:])
