"""The server as a process: its ready line, log, exit codes, signals and startup errors."""

import contextlib
import fcntl
import json
import os
import pty
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
import termios
import threading
from functools import partial
from pathlib import Path

import pytest

from tests.interop.conftest import StartServer
from tests.interop.processes import ENVIRONMENT, ServerProcess, run_zkstore
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.raw_client import RawClient, create, set_data
from zkstore.testing.ports import free_ports
from zkstore.version import VERSION

pytestmark = [pytest.mark.interop, pytest.mark.thorough]


def test_it_prints_one_line_when_it_serves(start_server: StartServer, tmp_path: Path) -> None:
    server = start_server()
    expected = f"zkstore {VERSION} serves clients at 127.0.0.1:{server.port}, standalone, with its data in "
    who = "only this machine can connect; --host 0.0.0.0 opens it to all others"
    assert server.ready_line == f"{expected}{tmp_path / 'data'}; {who}\n"
    server.send(signal.SIGTERM)
    assert server.wait() == 0
    assert server.stdout().decode() == server.ready_line


def test_its_log_is_json_without_a_terminal(start_server: StartServer) -> None:
    server = start_server()
    server.stop()
    for record in server.log_records():
        assert set(record) >= {"time", "level", "logger", "message"}
    assert server.logged("a new data directory: the tree is empty")
    assert server.logged("stopped")


def test_its_log_reads_like_sentences_on_a_terminal(tmp_path: Path) -> None:
    ours, theirs = os.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "zkstore", "serve", "--client-port", "0", "--data-dir", str(tmp_path / "data")],
        env=ENVIRONMENT,
        stdout=subprocess.PIPE,
        stderr=theirs,
    )
    os.close(theirs)
    assert process.stdout is not None
    with process.stdout:
        assert process.stdout.readline()
    process.terminate()
    assert process.wait(DEADLINE_S) == 0
    text = os.read(ours, 10_000).decode()
    os.close(ours)
    assert re.search(r"\d\d:\d\d:\d\d\.\d{3} .*INFO.* a new data directory: the tree is empty\r\n", text)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_shuts_it_down_and_the_next_start_is_from_the_checkpoint(
    start_server: StartServer, number: signal.Signals
) -> None:
    server = start_server()
    with RawClient(server.port) as client:
        client.handshake()
        for xid in range(50):
            assert client.call(create(xid, b"/n%d" % xid)).code == 0
        server.send(number)
        assert client.is_closed_by_server()
    assert server.wait() == 0
    assert (server.data_dir / "clean").exists()
    server.start()
    assert server.logged("recovered 5", "and 0 txns of the log")
    with RawClient(server.port) as client:
        client.handshake()
        assert client.get(b"/n49") == b""


def test_a_shutdown_replies_to_the_requests_already_read(start_server: StartServer) -> None:
    server = start_server()
    acknowledged = 0
    with RawClient(server.port) as client:
        client.handshake()
        client.call(create(0, b"/n"))
        client.send(b"".join(set_data(xid, b"/n", b"%d" % xid) for xid in range(1, 2001)))
        stopping = threading.Timer(0.02, server.send, [signal.SIGTERM])
        stopping.start()
        while (reply := client.reply()) is not None:
            acknowledged = reply.xid
        stopping.join()
    assert server.wait() == 0
    server.start()
    with RawClient(server.port) as client:
        client.handshake()
        assert client.get(b"/n") == b"%d" % acknowledged


def test_it_stops_while_a_client_floods_it(start_server: StartServer) -> None:
    server = start_server("--outstanding-requests-max", "100")
    with RawClient(server.port) as client:
        client.handshake()
        client.call(create(0, b"/n"))
        flood = b"".join(set_data(xid, b"/n", bytes(100)) for xid in range(1, 20_001))

        def pour() -> None:
            with contextlib.suppress(OSError):  # It is the server's right to hang up.
                client.send(flood)

        pouring = threading.Thread(target=pour)
        pouring.start()
        for _ in range(200):
            assert client.reply() is not None
        server.send(signal.SIGTERM)
        assert server.wait() == 0
        pouring.join()


def test_a_second_signal_ends_it_at_once(start_server: StartServer, tmp_path: Path) -> None:
    server = start_server()
    server.send(signal.SIGSTOP)  # Both signals must be pending before it handles the first.
    server.send(signal.SIGTERM)
    server.send(signal.SIGCONT)
    server.send(signal.SIGINT)
    assert server.wait() in (0, -signal.SIGINT, -signal.SIGTERM)


def test_it_dumps_its_threads_and_goes_on(start_server: StartServer) -> None:
    server = start_server()
    server.send(signal.SIGQUIT)
    wait_until(lambda: server.logged("MainThread:", "in serve"))
    with RawClient(server.port) as client:
        client.handshake()


def test_a_second_server_on_the_same_data_is_refused(start_server: StartServer) -> None:
    server = start_server()
    second = run_zkstore("serve", "--client-port", "0", "--data-dir", str(server.data_dir))
    assert second.returncode == 1
    assert second.stdout == ""
    [line] = second.stderr.splitlines()
    assert f"in use by pid {server.pid}" in json.loads(line)["message"]
    with RawClient(server.port) as client:
        client.handshake()
        assert client.ping().code == 0


def test_a_port_in_use_is_a_usage_error(start_server: StartServer, tmp_path: Path) -> None:
    server = start_server()
    second = run_zkstore(
        "serve", "--host", "127.0.0.1", "--client-port", str(server.port), "--data-dir", str(tmp_path / "other")
    )
    assert second.returncode == 2
    message = json.loads(second.stderr.splitlines()[-1])["message"]
    assert message.startswith(f"cannot listen on 127.0.0.1:{server.port}: Address already in use.")
    assert "--client-port" in message


def test_the_directory_of_something_else_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "tree" / "precious").mkdir(parents=True)
    refused = run_zkstore("serve", "--client-port", "0", "--data-dir", str(tmp_path))
    assert refused.returncode == 1
    assert str(tmp_path) in json.loads(refused.stderr.splitlines()[-1])["message"]
    assert [str(file.relative_to(tmp_path)) for file in tmp_path.rglob("*")] == ["tree", "tree/precious"]


def test_a_file_where_the_directory_should_be_is_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("a file")
    refused = run_zkstore("serve", "--client-port", "0", "--data-dir", str(tmp_path / "data"))
    assert refused.returncode == 1
    assert str(tmp_path / "data") in json.loads(refused.stderr.splitlines()[-1])["message"]
    assert "Traceback" not in refused.stderr


@pytest.mark.skipif(os.geteuid() == 0, reason="root may write everywhere")
def test_an_unwritable_directory_is_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir(mode=0o500)
    refused = run_zkstore("serve", "--client-port", "0", "--data-dir", str(tmp_path / "data"))
    assert refused.returncode == 1
    assert str(tmp_path / "data") in json.loads(refused.stderr.splitlines()[-1])["message"]


@pytest.mark.skipif(not Path("/proc/sys").is_dir(), reason="there is no /proc here")
def test_a_directory_where_nobody_may_write_is_a_clear_error() -> None:
    refused = run_zkstore("serve", "--client-port", "0", "--data-dir", "/proc/sys/zkstore")
    assert refused.returncode == 1
    assert "/proc/sys/zkstore" in json.loads(refused.stderr.splitlines()[-1])["message"]
    assert "Traceback" not in refused.stderr


def test_a_service_manager_is_notified_of_start_and_stop(start_server: StartServer, tmp_path: Path) -> None:
    address = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(address))
        manager.settimeout(DEADLINE_S)
        server = start_server(environment={"NOTIFY_SOCKET": str(address)})
        ready = manager.recv(1000).decode().splitlines()
        assert ready == ["READY=1", f"STATUS=serving clients at 127.0.0.1:{server.port}"]
        server.stop()
        assert manager.recv(1000) == b"STOPPING=1"


def test_a_server_exits_with_its_terminal(tmp_path: Path) -> None:
    ours, its = pty.openpty()

    def take_terminal() -> None:
        os.setsid()
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)

    command = [sys.executable, "-m", "zkstore", "serve", "--client-port", "0", "--data-dir", str(tmp_path / "data")]
    log = tmp_path / "log"
    with log.open("wb") as stderr:
        process = subprocess.Popen(
            command, env=ENVIRONMENT, stdin=its, stdout=its, stderr=stderr, preexec_fn=take_terminal
        )
    os.close(its)
    said = b""
    while b"serves clients" not in said:
        said += os.read(ours, 4096)
    process.send_signal(signal.SIGHUP)
    wait_until(lambda: "there is nothing to reload" in log.read_text())
    os.close(ours)
    assert process.wait(DEADLINE_S) == 0
    assert (tmp_path / "data" / "clean").exists()


def test_a_server_serves_although_nobody_reads_its_ready_line(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with log.open("wb") as stderr, Path("/dev/full").open("wb") as stdout:
        process = subprocess.Popen(
            [sys.executable, "-m", "zkstore", "serve", "--client-port", "0", "--data-dir", str(tmp_path / "data")],
            env=ENVIRONMENT,
            stdout=stdout,
            stderr=stderr,
        )
    wait_until(lambda: "stdout takes nothing (No space left on device). zkstore" in log.read_text())
    process.terminate()
    assert process.wait(DEADLINE_S) == 0
    assert "Traceback" not in log.read_text()


@pytest.mark.parametrize("has_bug", [False, True], ids=["SIGTERM", "traceback"])
def test_a_server_serves_and_ends_although_all_its_output_is_blocked(tmp_path: Path, has_bug: bool) -> None:
    pipe, [port] = tmp_path / "pipe", free_ports(1)
    os.mkfifo(pipe)
    (tmp_path / "zoo.cfg").write_text(
        f"dataDir={tmp_path}/data\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\n"
        f"audit.enable=true\nzkstore.auditFile={pipe}\n"
    )
    program = f"""
from zkstore.cli.main import main
from zkstore.server import audit, process, runtime, service
import zkstore.server.audit.log, zkstore.server.runtime.output
audit.log._CLOSE_STALL_S = runtime.output._EXIT_WAIT_S = 0.1
process._SHUTDOWN_TIMEOUT_S = 1e6
if {has_bug}:
    del service.Service.stop
main(["serve", "zoo.cfg"])
"""
    with os.fdopen(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "wb", buffering=0) as filling, pipe.open("wb") as full:
        while filling.write(bytes(4096)):
            pass
        process = subprocess.Popen(
            [sys.executable, "-c", program], cwd=tmp_path, env=ENVIRONMENT, stdout=full, stderr=full
        )
        try:
            wait_until((tmp_path / "data" / "addresses").exists)
            assert run_zkstore("shell", "-server", f"127.0.0.1:{port}", "create", "/a").returncode == 0
            process.terminate()
            assert process.wait(DEADLINE_S) == int(has_bug)
        finally:
            process.kill()
            process.wait()


def test_a_member_is_started_before_its_ensemble_is(tmp_path: Path) -> None:
    config = tmp_path / "zoo.cfg"
    ports = iter(free_ports(6))
    lines = [f"server.{n}=127.0.0.1:{next(ports)}:{next(ports)};127.0.0.1:{next(ports)}" for n in (1, 2)]
    config.write_text("\n".join([f"dataDir={tmp_path / 'data'}", "zkstore.myId=1", *lines]))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(DEADLINE_S)
        process = subprocess.Popen(
            [sys.executable, "-m", "zkstore", "serve", str(config)],
            env={**ENVIRONMENT, "NOTIFY_SOCKET": str(tmp_path / "notify")},
            stderr=subprocess.DEVNULL,
        )
        assert manager.recv(1000) == b"READY=1\nSTATUS=no clients are served until there is a leader"
        process.terminate()
        assert process.wait(DEADLINE_S) == 0


def test_it_takes_as_many_open_files_as_it_may(start_server: StartServer) -> None:
    server = start_server("--four-letter-words", "mntr")
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    assert f"zk_max_file_descriptor_count\t{hard}\n".encode() in server.ask(b"mntr")


def test_a_variable_and_a_file_set_what_flags_do_not(tmp_path: Path) -> None:
    config = tmp_path / "zoo.cfg"
    config.write_text(
        f"dataDir={tmp_path / 'data'}\nclientPort=0\nclientPortAddress=127.0.0.1\ntickTime=500\nnonsense=1\n"
    )
    server = ServerProcess(tmp_path / "data", str(config), environment={"ZKSTORE_FOUR_LETTER_WORDS": "conf"})
    server.start()
    try:
        assert b"\ntickTime=500\n" in server.ask(b"conf")
        assert len(server.logged("nonsense")) == 1
    finally:
        server.close()


def test_an_invalid_setting_is_a_usage_error(tmp_path: Path) -> None:
    refused = run_zkstore("serve", "--tick-ms", "soon", "--data-dir", str(tmp_path / "data"))
    assert refused.returncode == 2
    assert "soon" in refused.stderr
    assert len(refused.stderr.splitlines()) == 1
    assert not (tmp_path / "data").exists()


def test_sigint_while_it_starts_ends_it_without_a_traceback(tmp_path: Path) -> None:
    log = tmp_path / "log"
    with log.open("wb") as stderr:
        process = subprocess.Popen(
            [sys.executable, "-m", "zkstore", "serve", "--client-port", "0", "--data-dir", str(tmp_path / "data")],
            env=ENVIRONMENT,
            stdout=subprocess.DEVNULL,
            stderr=stderr,
            preexec_fn=partial(signal.signal, signal.SIGINT, signal.SIG_DFL),  # shells have background jobs ignore it
        )
        wait_until(lambda: (tmp_path / "data").exists() or process.poll() is not None)
        process.send_signal(signal.SIGINT)
        code = process.wait(DEADLINE_S)
    assert code in (0, 130, -signal.SIGINT)
    assert "Traceback" not in log.read_text()


class FirstProcess:
    """A server that is the first process of a PID namespace, as it is in a container; `number` as seen from outside."""

    def __init__(self, directory: Path, failpoint: str) -> None:
        in_container = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
        if shutil.which("unshare") is None or subprocess.run([*in_container, "true"], check=False).returncode:
            pytest.skip("this user may not make a PID namespace")
        serve = [sys.executable, "-m", "zkstore", "serve", "--host", "127.0.0.1", "--client-port", "0"]
        self._log = directory / "log"
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [*in_container, *serve, "--data-dir", str(directory / "data")],
                env={**ENVIRONMENT, "ZKSTORE_FAILPOINTS": failpoint},
                stdout=log,
                stderr=log,
            )
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")
        wait_until(children.read_text)
        self.number = int(children.read_text())

    def wait_for(self, text: str) -> None:
        wait_until(lambda: text in self._log.read_text())

    def end(self) -> int:
        """Its exit code."""
        with self._process:
            try:
                return self._process.wait(DEADLINE_S)
            finally:
                self._process.kill()


def test_a_container_is_stopped_while_its_server_starts(tmp_path: Path) -> None:
    first = FirstProcess(tmp_path, "store.recover.before=delay(600000)")
    first.wait_for("store.recover.before: delay")
    os.kill(first.number, signal.SIGTERM)
    assert first.end() == 128 + signal.SIGTERM


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_second_signal_ends_a_container_at_once(tmp_path: Path, number: signal.Signals) -> None:
    first = FirstProcess(tmp_path, "service.before_note=delay(600000)")
    first.wait_for("serves clients")
    os.kill(first.number, signal.SIGINT)
    first.wait_for("service.before_note: delay")
    os.kill(first.number, number)
    assert first.end() == 128 + number


def test_a_reload_requested_during_the_start_is_carried_out(tmp_path: Path) -> None:
    """The signal must not terminate the server, which is its default action."""
    server = ServerProcess(tmp_path / "data", environment={"ZKSTORE_FAILPOINTS": "store.recover.before=delay(1000)"})
    server.launch()
    wait_until(lambda: server.logged("store.recover.before: delay"))
    server.send(signal.SIGHUP)
    server.wait_until_ready()
    assert server.stop() == 0


def test_a_stop_that_takes_too_long_is_left_to_the_next_start(start_server: StartServer) -> None:
    server = start_server(environment={"ZKSTORE_FAILPOINTS": "service.before_note=delay(600000)@1"})
    with RawClient(server.port) as client:
        client.handshake()
        assert client.call(create(1, b"/kept")).code == 0
    assert server.stop() == 0
    assert server.logged("the shutdown did not finish within 4.5 s")
    server.start()
    with RawClient(server.port) as client:
        client.handshake()
        assert client.get(b"/kept") == b""
