"""The URLs of the admin commands, and who may call them."""

import base64

import pytest

from tests.admin.recorded_server import RecordedServer
from tests.admin.route_calls import ask
from zkstore.admin.commands.table import COMMANDS
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.server.config.config import Config

ELSEWHERE = "10.0.0.7"
CLOSED = (Acl(acls.READ | acls.WRITE, "world", "anyone"), Acl(acls.ALL, "digest", acls.digest_id(b"alice:secret")))
ALICE = base64.b64encode(b"alice:secret").decode()


def test_an_unknown_command_is_reported_in_the_response() -> None:
    heard = ask(RecordedServer(), "/nonsense%22")
    assert (heard.status, heard.fields) == (200, {"command": "nonsense%22", "error": "Unknown command: nonsense%22"})
    assert ask(RecordedServer(), "/ruok", "POST").status == 405
    assert ask(RecordedServer(), "/shed").headers == {"Allow": "POST"}


def test_a_server_without_a_leader_answers_what_it_can() -> None:
    away = RecordedServer(serving=False)
    for command in COMMANDS:
        heard = ask(away, f"/{command.names[0]}")
        is_silent = heard.fields["error"] == "This ZooKeeper instance is not currently serving requests"
        assert (heard.status, is_silent) == (200, command.needs_server)


def test_a_remote_caller_sees_only_stats_without_a_login() -> None:
    server = RecordedServer(acl=CLOSED)
    closed = {each.names[0] for each in COMMANDS if ask(server, f"/{each.names[0]}", address=ELSEWHERE).status == 401}
    assert closed >= {"connections", "dump", "stats", "watches", "watches_by_path", "configuration", "stat_reset"}
    assert not closed & {"monitor", "ruok", "server_stats", "watch_summary", "is_read_only"}
    assert server.resets == []


@pytest.mark.parametrize(
    ("authorization", "status", "error"),
    [
        ("digest alice:secret", 200, None),
        (f"Basic {ALICE}", 200, None),
        ("digest alice:wrong", 403, "Not authorized"),
        ("ip", 403, "Not authorized"),
        ("digest", 401, "Not authenticated"),
        ("Basic !", 401, "Not authenticated"),
        ("x509", 401, "Not authenticated"),
        ("Bearer alice", 401, "Not authenticated"),
    ],
)
def test_a_caller_with_all_permissions_on_the_root_sees_the_rest(
    authorization: str, status: int, error: str | None
) -> None:
    heard = ask(RecordedServer(acl=CLOSED), "/cons", address=ELSEWHERE, authorization=authorization)
    assert (heard.status, heard.fields["error"]) == (status, error)
    assert ("WWW-Authenticate" in heard.headers) == (status == 401)
    assert ask(RecordedServer(acl=CLOSED), "/cons").status == 200


def test_while_the_root_is_open_every_command_answers_without_a_header_as_it_does_to_curl() -> None:
    shows_paths = Config(admin_znodes_need_login=False)
    for server in (RecordedServer(shows_paths), RecordedServer(shows_paths, serving=False)):
        for command in (each for each in COMMANDS if server.serving or not each.needs_server):
            heard = ask(server, f"/{command.names[0]}?traceMask=1", address=ELSEWHERE)
            assert heard == ask(server, f"/{command.names[0]}?traceMask=1"), command.names
            assert heard.status == 200


def test_curl_does_not_replace_a_certificate() -> None:
    server = RecordedServer(settings=Config(client_port=None, secure_client_port=2281))
    assert [ask(server, path).status for path in ("/cons", "/srst", "/mntr")] == [401, 401, 200]


def test_a_proxy_on_this_machine_does_not_make_others_local() -> None:
    assert ask(RecordedServer(acl=CLOSED), "/cons", **{"x-forwarded-for": ELSEWHERE}).status == 401


def test_where_clients_must_log_in_an_http_snapshot_needs_a_login_too() -> None:
    server = RecordedServer(required_schemes=frozenset({"digest"}), settings=Config(admin_snapshot_enabled=False))
    assert [ask(server, "/snapshot", authorization=each).status for each in ("ip", "digest alice:secret")] == [401, 503]
    assert ask(server, "/cons", address=ELSEWHERE, authorization="ip").status == 401
