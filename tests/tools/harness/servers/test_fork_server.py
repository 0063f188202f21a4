"""The fork server's children: what they run, where their output goes, and how their exit is reported."""

import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from tools.harness.servers import clock
from tools.harness.servers.fork_server import ForkedChild, ForkServer


@pytest.fixture
def fork_server() -> Iterator[ForkServer]:
    made = ForkServer()
    yield made
    made.close()


def start(fork_server: ForkServer, root: Path, *arguments: str) -> ForkedChild:
    clock.write(root / "clock", 0)
    return fork_server.start(clock.__name__, [str(root / "clock"), *arguments], dict(os.environ), root / "log")


def serve(fork_server: ForkServer, root: Path) -> ForkedChild:
    child = start(fork_server, root, "serve", "--data-dir", str(root / "data"), "--client-port", "0")
    wait_until(lambda: "serves clients" in (root / "log").read_text() or child.poll() is not None)
    assert child.poll() is None, (root / "log").read_text()
    return child


def test_a_server_runs_until_it_is_stopped_or_killed(fork_server: ForkServer, tmp_path: Path) -> None:
    first = serve(fork_server, tmp_path)
    first.send_signal(signal.SIGKILL)
    assert first.wait() == first.poll() == -signal.SIGKILL
    (tmp_path / "log").unlink()
    second = serve(fork_server, tmp_path)
    assert second.pid != first.pid
    second.send_signal(signal.SIGTERM)
    assert second.wait() == 0
    second.send_signal(signal.SIGTERM)  # which is harmless by now


def test_a_failing_command_has_its_exit_code_and_its_message(fork_server: ForkServer, tmp_path: Path) -> None:
    child = start(fork_server, tmp_path, "serve", "--client-port", "no number")
    assert child.wait() == 2
    assert "client_port" in (tmp_path / "log").read_text().replace("-", "_")


def test_output_is_appended_to_the_log(fork_server: ForkServer, tmp_path: Path) -> None:
    (tmp_path / "log").write_text("before\n")
    assert start(fork_server, tmp_path, "--version").wait() == 0
    assert (tmp_path / "log").read_text().startswith("before\nzkstore ")


def test_closing_kills_the_remaining_children(tmp_path: Path) -> None:
    fork_server = ForkServer()
    child = serve(fork_server, tmp_path)
    fork_server.close()
    with pytest.raises(ProcessLookupError):
        os.kill(child.pid, 0)
    fork_server.close()


def test_a_dead_fork_server_raises_an_error_instead_of_hanging(tmp_path: Path) -> None:
    fork_server = ForkServer()
    child = serve(fork_server, tmp_path)
    fork_server._process.kill()
    with pytest.raises((ConnectionError, BrokenPipeError)):
        child.wait()
    os.kill(child.pid, signal.SIGKILL)
    fork_server.close()


def test_a_new_child_is_not_confused_with_one_that_exited_meanwhile(
    fork_server: ForkServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs, monkeypatch.context() as patch:
        patch.setattr(fork_server, "_socket", ours)
        patch.setitem(fork_server._running, 7, earlier := ForkedChild(fork_server, 7))
        theirs.sendall(b"[8, null]\n[7, -9]\n")
        child = fork_server.start("any", [], {}, tmp_path / "log")
        assert (child.pid, child.poll(), earlier.poll()) == (8, None, -9)


def test_a_reused_pid_is_another_child(
    fork_server: ForkServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs, monkeypatch.context() as patch:
        patch.setattr(fork_server, "_socket", ours)
        ours.settimeout(DEADLINE_S)
        theirs.sendall(b"[7, null]\n[7, 3]\n")
        first = start(fork_server, tmp_path)
        theirs.sendall(b"[7, null]\n[7, 0]\n")
        second = start(fork_server, tmp_path)
        assert (first.wait(), second.wait()) == (3, 0)
