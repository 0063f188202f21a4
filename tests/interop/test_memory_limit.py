"""A server in a control group with a real limit of memory, where the machine lets the test make one."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from tests.interop.processes import ENVIRONMENT
from tests.waiting import wait_until
from tools.harness.raw_client import RawClient, create, request
from zkstore.errors import SystemFailureError
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import DeleteRequest

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

_LIMIT_BYTES = 128 << 20
_DATA = bytes(range(250)) * 3600
_AT_ONCE = 20


@pytest.fixture
def group() -> Iterator[Path]:
    """A new group below the test's own."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {controllers: name for _, controllers, name in lines}
    if "memory" in own:
        parent, limit = f"/sys/fs/cgroup/memory{own['memory']}", "memory.limit_in_bytes"
    else:
        parent, limit = f"/sys/fs/cgroup{own.get('', '')}", "memory.max"
    made = Path(parent, f"zkstore-test-{os.getpid()}")
    try:
        made.mkdir()
    except OSError as error:
        pytest.skip(f"no control group can be made here: {error}")
    try:
        if not (made / limit).exists():
            pytest.skip("a new control group has no limit of memory here")
        (made / limit).write_text(str(_LIMIT_BYTES))
        yield made
    finally:
        made.rmdir()


@contextmanager
def serving(group: Path, data_dir: Path, log: Path) -> Iterator[RawClient]:
    """A client of a server that is in the group from its start. The server is killed in the end."""
    enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    serve = [sys.executable, "-m", "zkstore", "serve", "--host", "127.0.0.1", "--client-port", "0"]
    command = [*enter, *serve, "--data-dir", str(data_dir)]
    with log.open("a") as errors, Popen(command, stdout=PIPE, stderr=errors, env=ENVIRONMENT, text=True) as server:
        try:
            assert server.stdout is not None
            ready = server.stdout.readline()
            assert ready, log.read_text()
            with RawClient(int(ready.split(" at ")[1].split(",")[0].rpartition(":")[2])) as client:
                client.handshake(30_000)
                yield client
            assert server.poll() is None
        finally:
            server.kill()


def test_at_the_limit_it_refuses_growth_lives_and_starts_again(group: Path, disk_path: Path, tmp_path: Path) -> None:
    log = tmp_path / "log"
    created: list[bytes] = []
    with serving(group, disk_path / "data", log) as client:
        for first in range(0, 2 * _LIMIT_BYTES // len(_DATA), _AT_ONCE):
            names = [b"n%d" % number for number in range(first, first + _AT_ONCE)]
            for name in names:
                client.send(create(1, b"/" + name, _DATA))
            for name in names:
                reply = client.reply()
                assert reply is not None, "the system has ended the server"
                assert reply.code in (0, SystemFailureError.code)
                if reply.code == 0:
                    created.append(name)
        assert _LIMIT_BYTES // 3 < len(created) * len(_DATA) < _LIMIT_BYTES
        assert client.get(b"/n0") == _DATA
        wait_until(lambda: "checkpoint at zxid" in log.read_text())
        assert "writes that grow the tree are refused" in log.read_text()
    with serving(group, disk_path / "data", log) as client:
        assert client.children(b"/") == {b"zookeeper", *created}
        for name in created[::2]:
            assert client.call(request(1, Opcode.DELETE, DeleteRequest(b"/" + name, -1).encode())).code == 0
        wait_until(lambda: client.call(create(1, b"/again", _DATA)).code == 0)
