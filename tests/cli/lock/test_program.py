"""`zkstore lock`, as a process, with real commands and a real server."""

import os
import pty
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli.lock import program
from zkstore.client import Acl, BlockingClient, connect_blocking
from zkstore.common import system
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough

Process = subprocess.Popen[str]
Start = Callable[..., Process]

STUBBORN_FAMILY = "trap '' TERM; (setsid sleep 600 & echo $!); sleep 600 & echo $!; echo $$; wait"
"""A script that prints three pids: an orphan in its own session, a child, and the shell. All ignore SIGTERM."""


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server(tick_ms=100, session_timeout_ms_max=60_000) as server:
        yield server


@pytest.fixture
def servers(server: Server) -> str:
    with connect_blocking(server.address) as client:
        return server.address + client.create("/test-", sequential=True)


@pytest.fixture
def client(servers: str) -> Iterator[BlockingClient]:
    with connect_blocking(servers) as client:
        yield client


def _default_signals() -> None:
    for number in (signal.SIGINT, signal.SIGHUP):  # The tests may run in the background, or under nohup.
        signal.signal(number, signal.SIG_DFL)


@pytest.fixture
def start(servers: str) -> Iterator[Start]:
    """Starts `zkstore lock OPTIONS /lock -- sh -c SCRIPT`."""

    def start(script: str | list[str], *options: str, **more: Any) -> Process:
        command = ["sh", "-c", script] if isinstance(script, str) else script
        line = [sys.executable, "-m", "zkstore", "lock", "-server", servers, *options, "/lock", "--", *command]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = stack.enter_context(
            subprocess.Popen(line, text=True, **{"preexec_fn": _default_signals} | pipes | more)
        )
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start


def ended(process: Process, text: str = "") -> tuple[int, str, str]:
    out, err = process.communicate(text, timeout=DEADLINE_S)
    return process.returncode, out, err


def numbers(process: Process, count: int) -> list[int]:
    assert process.stdout is not None
    return [int(process.stdout.readline()) for _ in range(count)]


def alive(pids: list[int]) -> set[int]:
    return system.parents_of_processes().keys() & pids


def test_the_command_gets_the_fence_and_the_input_and_gives_its_status(start: Start, client: BlockingClient) -> None:
    with client.lock("/lock") as held:
        process = start('read word; echo "$word $ZKSTORE_FENCE $ZKSTORE_LOCK_ZNODE"; exit 7', "--name", "me")
        (waiter,) = wait_until(held.waiting)
    assert waiter.name == "me"
    assert ended(process, "hello\n") == (7, f"hello {waiter.fence} {waiter.path}\n", "")
    assert client.children("/lock") == []


def test_it_gives_up_after_the_given_timeout(start: Start, client: BlockingClient) -> None:
    with client.read_lock("/lock") as held:
        once, quiet = start("echo ran", "--try-once"), start("echo ran", "-n", "-E", "0")
        assert ended(once) == (75, "", "zkstore lock: /lock is taken\n")
        assert ended(quiet) == (0, "", "")
        assert ended(start("echo ran", "--shared", "-n")) == (0, "ran\n", "")
        # On a busy machine the time may pass while it still connects.
        assert ended(start("echo ran", "--wait", "0.5"))[:2] in ((75, ""), (125, ""))
        wait_until(lambda: not held.waiting())
        waiter = start("echo ran")
        wait_until(held.waiting)
        waiter.terminate()
        assert ended(waiter) == (143, "", "")
        assert held.waiting() == []


def test_a_limited_number_of_commands_hold_it_at_a_time(start: Start, client: BlockingClient) -> None:
    with client.semaphore("/lock", 2):
        assert ended(start("true", "--holders", "2", "-n"))[0] == 0
        with client.semaphore("/lock", 2):
            assert ended(start("true", "--holders", "2", "-n"))[0] == 75


def test_it_logs_in_as_the_shell_does(start: Start, servers: str) -> None:
    with connect_blocking(servers, auth=[("digest", b"me:word")]) as owner:
        owner.create("/lock", acl=[Acl(31, "auth", "")])
    status, _, err = ended(start("true"))
    assert status == 125 and "Log in with --auth-file" in err
    assert ended(start("true", env=os.environ | {"ZKSTORE_AUTH": "digest:me:word"})) == (0, "", "")


def test_a_command_that_cannot_run_is_named(start: Start, tmp_path: Path) -> None:
    missing, folder = start(["no-such-command"]), start([str(tmp_path)])
    assert ended(missing) == (127, "", "zkstore lock: cannot run no-such-command: No such file or directory\n")
    assert ended(folder)[0] == 126


def test_a_script_that_names_no_interpreter_runs_in_the_shell(start: Start, tmp_path: Path) -> None:
    script = tmp_path / "job"
    script.write_text('echo "$1"; exit 3')
    script.chmod(0o700)
    assert ended(start([str(script), "two $words"])) == (3, "two $words\n", "")


def test_signals_pass_through_and_end_what_the_command_leaves(start: Start) -> None:
    process = start("trap 'echo 1' USR1; sleep 600 & echo $!; while :; do wait; done")
    child = numbers(process, 1)
    process.send_signal(signal.SIGUSR1)
    assert numbers(process, 1) == [1]
    process.terminate()
    assert process.wait(DEADLINE_S) == 143
    assert not alive(child)


def test_what_a_command_starts_on_purpose_stays(start: Start) -> None:
    status, out, _ = ended(start("sleep 600 >/dev/null 2>&1 & echo $!"))
    assert status == 0 and alive([int(out)])
    os.kill(int(out), signal.SIGKILL)


def test_a_lost_lock_ends_all_processes_of_the_command(start: Start, client: BlockingClient) -> None:
    process = start(STUBBORN_FAMILY)
    pids = numbers(process, 3)
    client.delete(client.lock("/lock").contenders()[0].path)
    status, _, err = ended(process)
    assert status == 124 and "was deleted" in err and err.endswith("so the command was ended\n")
    assert not alive(pids)


@pytest.mark.parametrize("victim", ["zkstore lock", "its process group", "the supervisor"])
def test_the_command_does_not_outlive_a_kill(start: Start, victim: str) -> None:
    process = start(STUBBORN_FAMILY, start_new_session=True)
    pids = numbers(process, 3)
    supervisor = system.parents_of_processes()[pids[-1]]
    wait_until(lambda: os.getsid(supervisor) == supervisor)
    os.kill({"zkstore lock": process.pid, "its process group": -process.pid}.get(victim, supervisor), signal.SIGKILL)
    wait_until(lambda: not alive([*pids, supervisor]))
    assert process.wait(DEADLINE_S) == (125 if victim == "the supervisor" else -signal.SIGKILL)


def test_the_command_ends_while_zkstore_lock_is_stopped(start: Start) -> None:
    process = start(STUBBORN_FAMILY, "-timeout", "8000", "-waitforconnection")
    pids = numbers(process, 3)
    process.send_signal(signal.SIGSTOP)
    wait_until(lambda: not alive(pids))
    process.send_signal(signal.SIGCONT)
    assert ended(process)[0] == 124


def test_the_command_reads_the_terminal_and_gets_ctrl_c_once(start: Start) -> None:
    script = """if True:
        import signal
        signal.pthread_sigmask(signal.SIG_BLOCK, both := {signal.SIGINT, signal.SIGUSR1})
        print("got", open("/dev/tty").readline().strip())
        while True:
            print("got", signal.Signals(signal.sigwait(both)).name)
    """
    ours, theirs = pty.openpty()
    shown = b""

    def take_terminal() -> None:
        _default_signals()
        os.login_tty(theirs)

    def wait_for(text: bytes) -> None:
        def has_come() -> bool:
            nonlocal shown
            with suppress(OSError):
                shown += os.read(ours, 1000) if select.select([ours], [], [], 0)[0] else b""
            return text in shown

        wait_until(has_come, lambda: shown)

    with os.fdopen(ours, "wb", buffering=0) as keys, os.fdopen(theirs, "rb"):
        process = start([sys.executable, "-c", script], preexec_fn=take_terminal)
        keys.write(b"hello\n")
        wait_for(b"got hello")
        keys.write(b"\x03")
        wait_for(b"got SIGINT")
        process.send_signal(signal.SIGUSR1)
        wait_for(b"got SIGUSR1")
        assert shown.count(b"got SIGINT") == 1
        shown = b""
        process.send_signal(signal.SIGINT)
        wait_for(b"got SIGINT")


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("/lock", "then --, then the command"),
        ("/lock echo hello", "then --, then the command"),
        ("lock -- true", "did you mean /lock?"),
        ("/locks/ -- true", "it ends with a slash"),
        ("// -- true", "it ends with a slash"),
        ("-w soon /lock -- true", "is not a duration"),
        ("-w 1 -n /lock -- true", "not allowed with"),
        ("--holders 0 /lock -- true", "from 1 on"),
        ("-E 256 /lock -- true", "not an exit status"),
    ],
)
def test_wrong_usage_is_named(line: str, text: str, capsys: pytest.CaptureFixture[str]) -> None:
    try:
        status: object = program.main(line.split())
    except SystemExit as leaving:
        status = leaving.code
    assert status == 2
    assert text in capsys.readouterr().err


def test_a_path_is_utf8_in_an_ascii_locale_too(server: Server) -> None:
    line = [sys.executable, "-m", "zkstore", "lock", "-server", server.address, "/café", "--", "true"]
    ascii_locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    subprocess.run(line, env=os.environ | ascii_locale, check=True, timeout=DEADLINE_S)
    with connect_blocking(server.address) as client:
        assert client.exists("/café")
