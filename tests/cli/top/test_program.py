"""`zkstore top` and its admin command on real servers, and what each caller learns there."""

import argparse
import json
import logging
import os
import pty
import select
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from tests.waiting import wait_until
from tools.harness.turns import SteppingClock
from zkstore.cli.main import main as any_command
from zkstore.cli.top.program import _server_words, main
from zkstore.client import connect_blocking
from zkstore.model.acl import ALL, OPEN_ACL, Acl, digest_id
from zkstore.replica.load import accounting
from zkstore.replica.load.patterns import SIBLINGS_MAX
from zkstore.server.service import Service
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

Capture = pytest.CaptureFixture[str]
ALICE = (Acl(ALL, "digest", digest_id(b"alice:secret")),)


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(admin_port=free_ports(1)[0], super_digest=digest_id(b"super:secret")) as running:
        yield running


def url(server: Server) -> str:
    """Named like this, the server does not get its owner's token."""
    return f"http://127.0.0.1:{server.run(lambda service: service.view.config().admin_port)}"


def close_period(server: Server) -> None:
    def age(service: Service) -> object:
        service.replica.load._opened_ms -= accounting.PERIOD_MS
        return service.replica.load._open

    period = server.run(age)
    wait_until(
        lambda: server.run(lambda each: period in each.replica.load.recent and not each.replica.load._is_closing)
    )


def top(capsys: Capture, *arguments: str) -> dict[str, Any]:
    assert main([*arguments, "--json"]) == 0
    load: dict[str, Any] = json.loads(capsys.readouterr().out)
    return load


def test_the_busiest_client_and_its_path_are_named_now_and_in_their_minute(server: Server, capsys: Capture) -> None:
    def count_steps(service: Service) -> None:
        """By the real clock, any request during which the machine is busy would make its client the busiest."""
        turns, clock = service.replica.turns, SteppingClock(100_000)
        clock.now_ns, turns.clock = turns.clock(), clock

    server.run(count_steps)
    with connect_blocking(server.address) as quiet, connect_blocking(server.address) as busy:
        quiet.create("/hot", b"x" * 100_000)
        for _ in range(50):
            busy.get("/hot")
        close_period(server)
        session = hex(busy.session_id)
    down = f"127.0.0.1:{free_ports(1)[0]}"
    load = top(capsys, server.address, down)
    assert [each["trouble"] for each in load["servers"]] == [None, "not running"]
    assert [load["clients"][0][name] for name in ("session", "operation", "path")] == [session, "getData", "/hot"]
    assert (load["paths"][0]["path"], load["paths"][0]["client"]) == ("/hot", load["clients"][0]["address"])
    earlier = [top(capsys, server.address, "--minute", f"{age}m")["clients"] for age in (2, 1, 0, 1)]
    assert session in [row["session"] for rows in earlier for row in rows]
    assert top(capsys, server.address, "--minute", "30m")["clients"] == []
    assert main([server.address]) == 0
    assert "getData /hot" in capsys.readouterr().out
    assert main([down]) == 1


def test_paths_are_hidden_from_callers_that_could_not_read_a_deleted_znode(server: Server, capsys: Capture) -> None:
    def sees(*login: str) -> bool:
        return "hidden" in json.dumps(top(capsys, url(server), *(f"--auth=digest:{each}" for each in login)))

    server.run(lambda service: setattr(service.replica.load.slow, "threshold_ms", 0))
    with connect_blocking(server.address) as client:
        client.create("/hidden-1", acl=OPEN_ACL)
        close_period(server)
        assert sees()
        client.set_acl("/hidden-1", ALICE)
        client.delete("/hidden-1")
    assert [sees(), sees("bob:secret"), sees("alice:secret"), sees("super:secret")] == [False, False, True, True]
    stranger = top(capsys, url(server))
    assert (stranger["paths"], bool(stranger["clients"]), bool(stranger["slow"])) == ([], True, True)
    assert "hidden" in json.dumps(top(capsys, server.address)), "the owner needs no login"


@pytest.mark.parametrize("siblings", [0, SIBLINGS_MAX])
def test_a_limit_hides_only_the_paths_below_zookeeper(server: Server, capsys: Capture, siblings: int) -> None:
    server.run(lambda service: setattr(service.replica.load.slow, "threshold_ms", 0))
    # The slow log takes only a few requests of one client in a second, so another one creates the znode.
    with connect_blocking(server.address) as reader, connect_blocking(server.address) as client:
        for number in range(siblings):
            reader.exists("/" + "x" * (number + 1))
        client.create("/open")
        assert any_command(["limit", "/other", "20", "--server", server.address]) == 0
        close_period(server)
    capsys.readouterr()
    stranger = top(capsys, url(server))
    assert stranger["paths"] and "/open" in json.dumps(stranger) and "limits" not in json.dumps(stranger)
    assert "/zookeeper/limits" in json.dumps(top(capsys, server.address)["paths"])


def test_a_client_that_a_limit_delays_is_marked(server: Server, capsys: Capture) -> None:
    with connect_blocking(server.address) as client:
        client.exists("/")
        close_period(server)
        assert not any(row["is_delayed"] for row in top(capsys, server.address)["clients"])
        assert any_command(["limit", hex(client.session_id), "20", "--server", server.address]) == 0

        def is_marked() -> bool:
            for _ in range(5):
                client.exists("/")
            return main([server.address]) == 0 and "(limited)" in capsys.readouterr().out

        wait_until(is_marked)


def test_a_stranger_gets_nothing_once_the_root_is_closed(server: Server, capsys: Capture) -> None:
    with connect_blocking(server.address) as client:
        client.set_acl("/", ALICE)
    assert main([url(server)]) == 1
    assert "not allowed; log in" in capsys.readouterr().out
    assert main([url(server), "--auth", "digest:super:new"]) == 1
    assert "password is wrong" in capsys.readouterr().out


def test_slow_requests_are_logged_throttled_and_cut(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "zkstore.server.load.load_monitor")
    server.run(lambda service: setattr(service.replica.load.slow, "threshold_ms", 0))
    with connect_blocking(server.address) as client:
        for number in range(5):
            client.create(f"/\u202e{number}" + "x" * 10_000)
        close_period(server)
    lines = [line for line in caplog.messages if line.startswith("slow request")]
    assert 1 <= len(lines) < 5
    assert "create /\\u202e" in lines[0] and len(lines[0]) < 400


@pytest.mark.heavy
def test_the_live_view_follows_keys_and_gives_the_terminal_back(server: Server) -> None:
    ours, theirs = pty.openpty()
    output = bytearray()

    def shows(text: bytes) -> bool:
        while select.select([ours], [], [], 0)[0]:
            output.extend(os.read(ours, 1 << 16))
        return text in output

    command = [sys.executable, "-m", "zkstore", "top", server.address]
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": "80", "LINES": "24"}
    with subprocess.Popen(command, stdin=theirs, stdout=theirs, env=environment) as process:
        try:
            wait_until(lambda: shows(b"TIME*"), lambda: output)
            os.write(ours, b"w")
            wait_until(lambda: shows(b"WATCH*"), lambda: output)
            os.write(ours, b"q")
            wait_until(lambda: shows(b"\x1b[?1049l"), lambda: output)
            assert process.wait() == 0
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@pytest.mark.parametrize("flag", ["-client-configuration", "--client-configuration"])
def test_a_suggested_command_keeps_the_tls_settings_and_drops_the_password(flag: str) -> None:
    arguments = [flag, "tls.properties", "--auth", "digest:ann:secret"]
    assert _server_words(arguments, argparse.Namespace(is_server_named=False)) == f"{flag} tls.properties"
