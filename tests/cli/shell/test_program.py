"""A single shell command behaves the same with and without an event loop."""

import logging
from annotationlib import Format, get_annotations
from collections.abc import Iterator

import pytest

from zkstore.cli.shell import program, repl
from zkstore.cli.shell.commands import COMMANDS, is_one_shot
from zkstore.cli.shell.shell import Settings
from zkstore.client.session import one_shot
from zkstore.testing.servers import Server


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with pytest.MonkeyPatch.context() as patch, Server(history_enabled="true") as server:
        patch.setattr(one_shot, "OPEN_S_MAX", 60.0)  # A busy machine may need longer than the default.
        assert program._run_blocking(settings(server.address), ["create", "/app", "one"]) == 0
        assert program._run_blocking(settings(server.address), ["create", "/app/below", "two"]) == 0
        logging.disable()  # The server runs in this process, and its log would mix with the shell's output.
        yield server
        logging.disable(logging.NOTSET)


def settings(servers: str, *, as_json: bool = False, auth: tuple[tuple[str, bytes], ...] = ()) -> Settings:
    return Settings(servers=servers, timeout_ms=10_000, read_only=False, wait=False, as_json=as_json, auth=auth)


@pytest.mark.parametrize(
    "command",
    [
        "get -s /app",
        "get /app --at whenever",
        "get /app/",
        "get /nowhere",
        "get",
        "ls -R /app",
        "tree /",
        "stat /app",
        "set -v 7 /app x",
        "getAcl -s /app",
        "whoami",
        "access /app",
        "sync /app",
        "config",
        "reconfig -remove 7",
        "listquota /app",
        "addauth nonsense x",
        "redo 1",
        "version",
        "frobnicate",
    ],
)
@pytest.mark.parametrize("as_json", [False, True])
def test_both_modes_print_the_same(
    server: Server, capfd: pytest.CaptureFixture[str], command: str, *, as_json: bool
) -> None:
    asked = settings(f"{server.address}/", as_json=as_json, auth=(("digest", b"ann:secret"),))
    status = program._run_blocking(asked, command.split())
    said = capfd.readouterr()
    assert (status, said) == (repl.run(asked, command.split()), capfd.readouterr())
    assert said != ("", "")


def test_paths_are_below_the_chroot(server: Server, capfd: pytest.CaptureFixture[str]) -> None:
    assert program._run_blocking(settings(f"{server.address}/app"), ["ls", "-R", "/"]) == 0
    assert capfd.readouterr().out == "/\n/below\n"


def test_a_quota_below_a_chroot_is_refused_with_what_to_do(server: Server, capfd: pytest.CaptureFixture[str]) -> None:
    assert program._run_blocking(settings(f"{server.address}/app"), ["setquota", "-n", "5", "/below"]) == 1
    assert "connect without a chroot, and give the whole path" in capfd.readouterr().err


def test_an_ephemeral_is_gone_when_the_command_has_ended(server: Server, capfd: pytest.CaptureFixture[str]) -> None:
    assert program._run_blocking(settings(server.address), ["create", "-e", "/brief"]) == 0
    assert program._run_blocking(settings(server.address), ["get", "/brief"]) == 1
    assert capfd.readouterr().err == "Created /brief\nNode does not exist: /brief\n"


def test_a_rejected_identity_is_reported_like_any_error(server: Server, capfd: pytest.CaptureFixture[str]) -> None:
    asked = settings(server.address, auth=(("nonsense", b"x"),))
    status = program._run_blocking(asked, ["get", "/app"])
    said = capfd.readouterr()
    assert (status, said) == (repl.run(asked, ["get", "/app"]), capfd.readouterr())
    assert status == 1


def test_a_server_that_is_down_is_skipped(server: Server, capfd: pytest.CaptureFixture[str]) -> None:
    assert program._run_blocking(settings(f"127.0.0.1:1,{server.address}"), ["get", "/app/below"]) == 0
    assert capfd.readouterr().out == "two\n"


def test_no_request_is_sent_if_no_server_answers() -> None:
    assert program._run_blocking(settings("127.0.0.1:1"), ["get", "/"]) is None
    assert program._run_blocking(settings("host:nonsense"), ["get", "/"]) is None


@pytest.mark.parametrize("command", ["get -w /app", "get /app watch", "watch /app", "addWatch /app", "connect there:1"])
def test_a_command_that_continues_after_its_reply_needs_an_event_loop(command: str) -> None:
    assert not is_one_shot(command.split())
    assert program._run_blocking(settings("127.0.0.1:1"), command.split()) is None


def test_only_commands_that_say_so_need_a_live_shell() -> None:
    takes = {
        get_annotations(command.run, format=Format.STRING)["shell"]: command.needs_live_shell
        for command in COMMANDS.values()
    }
    assert takes == {"Shell": False, "LiveShell": True}
