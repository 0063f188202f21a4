"""The liveness and readiness probes."""

import json

import pytest

from tests.admin.recorded_server import MemberOfThree, RecordedServer
from tests.admin.route_calls import ask
from zkstore.admin import http_routes, probes
from zkstore.net.http.messages import HttpError


def hear(view: RecordedServer, path: str) -> tuple[int, str]:
    heard = ask(view, path, source=probes.routes)
    return heard.status, heard.content.decode()


def test_a_server_that_serves_is_ready() -> None:
    assert hear(RecordedServer(), "/livez") == hear(RecordedServer(), "/readyz") == (200, "ok\n")
    status, text = hear(MemberOfThree(1, "follower"), "/ready")
    assert (status, json.loads(text)) == (200, {"details": {"role": "follower", "hasLeader": True}, "status": "ok"})


@pytest.mark.parametrize(
    ("server", "reason"),
    [
        (RecordedServer(serving=False), "this server is not in sync with a leader"),
        (RecordedServer(read_only=True), "there is no leader: only reads are served"),
        (RecordedServer(serving=False, is_recovering=True), "the server is still recovering its data"),
    ],
)
def test_a_server_that_does_not_serve_is_alive_and_says_why(server: RecordedServer, reason: str) -> None:
    assert hear(server, "/readyz") == (503, f"{reason}\n")
    status, text = hear(server, "/ready")
    assert (status, json.loads(text)["details"]) == (503, {"role": "looking", "hasLeader": False})
    assert hear(server, "/livez") == (200, "ok\n")


@pytest.mark.parametrize("path", ["/health", "/healthz"])
def test_a_guessed_path_names_the_probes(path: str) -> None:
    with pytest.raises(HttpError, match=f"nothing at {path}; /readyz says"):
        http_routes._routes(RecordedServer()).find("GET", path)


def test_an_options_request_gets_the_same_status() -> None:
    silent = RecordedServer(serving=False)
    statuses = [
        ask(server, path, "OPTIONS", source=probes.routes).status
        for server in (RecordedServer(), silent)
        for path in ("/livez", "/readyz", "/ready")
    ]
    assert statuses == [200, 200, 200, 200, 503, 503]
