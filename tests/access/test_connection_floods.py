"""Probes and the owner get responses, however many connections unauthenticated clients hold."""

import http.client
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress

import pytest

from tests.access.callers import Caller, Target, flags
from tests.authority import Authority
from tests.interop.processes import ServerProcess
from tests.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.interop

OPEN_FILES_MAX = 256
CROWD = 60
"""Several times as many connections as the HTTP ports allow under that limit."""

HOST = b" HTTP/1.1\r\nHost: localhost\r\n"
HOLDS = {
    "idle": b"",
    "half a head": b"GET /livez" + HOST,
    "answered": b"GET /livez" + HOST + b"\r\n",
    "half a body": b"POST /api/login" + HOST + b"Content-Length: 100\r\n\r\n{",
    "half an import": b"POST /api/import?path=/i" + HOST + b"Content-Length: 100\r\n\r\n{",
    "half a handshake": b"\x16\x03\x01",
    "stream": b"GET /api/live?id=1" + HOST + b"\r\n",
    "wrong password": b"POST /api/login" + HOST + b'Content-Length: 15\r\n\r\n{"scheme": "x"}',
    "unread answers": (b"GET /web/page.js" + HOST + b"\r\n") * 50,
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[ServerProcess]:
    more = ("--admin-port-unification", "true", "--connections-per-address-max", "0")
    patient = ("--admin-idle-timeout-ms", "3600000", "--tick-ms", "60000")  # No timeout may free a slot.
    data_dir = tmp_path_factory.mktemp("crowds") / "data"
    with closing(ServerProcess(data_dir, *flags(authority), *more, *patient, open_files_max=OPEN_FILES_MAX)) as process:
        process.start()
        yield process


@pytest.fixture(scope="module")
def target(server: ServerProcess, authority: Authority) -> Target:
    return Target(server.port, server.data_dir, server.log_file, authority)


def hold(crowd: ExitStack, port: int, sent: bytes, count: int = CROWD) -> None:
    for _ in range(count):
        with suppress(ConnectionError):
            crowd.enter_context(socket.create_connection(("127.0.0.1", port), DEADLINE_S)).sendall(sent)


def assert_all_get_in(target: Target) -> None:
    stranger, owner = Caller.direct("stranger", target), Caller.direct("owner", target)
    for path in ("/livez", "/readyz", "/metrics", "/commands/ruok", "/commands/cons"):
        assert stranger.ask(path).status == 200, path
    assert stranger.ask("/metrics", port=target.metrics_port).status == 200
    assert owner.ask("/api/v1/storage/closed", "PUT", "kept in /closed").status == 200
    assert owner.post("/api/logout", {}).status == 200  # The next round must free a slot for a new session.
    with closing(http.client.HTTPConnection("127.0.0.1", target.http_port, timeout=DEADLINE_S)) as connection:
        connection.request("GET", "/api/live?id=owner", headers=owner.headers)
        with connection.getresponse() as stream:
            assert stream.status == 200


@pytest.mark.parametrize("kind", HOLDS)
def test_probes_and_the_owner_are_served_during_a_connection_flood(target: Target, kind: str) -> None:
    with ExitStack() as crowd:
        for port in (target.http_port, target.metrics_port):
            hold(crowd, port, HOLDS[kind])
        assert_all_get_in(target)


def test_they_are_served_when_a_flood_has_taken_all_the_descriptors_it_can(
    server: ServerProcess, target: Target
) -> None:
    stranger = Caller.direct("stranger", target)
    with ExitStack() as crowd:
        hold(crowd, target.port, b"", OPEN_FILES_MAX)
        wait_until(lambda: server.logged("raise the limit on open files"))
        for _ in range(CROWD):  # Each gets a session.
            assert stranger.post("/api/count", {"path": "/open"}).status == 200
        for sent in HOLDS["stream"], HOLDS["idle"]:
            hold(crowd, target.http_port, sent)
            hold(crowd, target.metrics_port, sent)
        assert_all_get_in(target)
    assert not server.logged("Too many open files")
