"""A command says at once that nothing listens at a loopback address."""

import socket

import pytest

from zkstore.cli.common.connecting import warn_if_nothing_listens
from zkstore.control import connect_errors


def test_only_a_loopback_port_without_a_listener_gets_the_warning(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        port = held.getsockname()[1]
        warn_if_nothing_listens(f"localhost:{port}/app")
        assert "nothing listens there. `zkstore serve` starts a server" in capsys.readouterr().err
        assert connect_errors.no_listener_hint(f"localhost:{port},zk1.example:{port}") == ""
        held.listen()
        assert connect_errors.no_listener_hint(f"127.0.0.1:{port}") == ""


def test_a_refusal_by_another_machine_gets_a_hint_at_the_servers_host() -> None:
    assert "--host" in connect_errors.refusal_hint("zk1:2181", "zk1:2181: Connection refused")
    assert connect_errors.refusal_hint("zk1:2181", "zk1:2181: no answer") == ""
    assert connect_errors.refusal_hint("localhost:2181,[::1]:2181", "Connection refused") == ""
