"""Real nginx behind `zkstore follow` and `zkstore push`, through the failures of servers, files and followers."""

import os
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from threading import Event

import pytest
import trio

from tests.interop.ensemble import Ensemble
from tests.interop.processes import ENVIRONMENT, fork_server, run_zkstore
from tests.small_disk import fill, small_disk
from tests.trials import require
from tests.waiting import DEADLINE_S, until, wait_until
from tools.harness.servers.process import ServerProcess
from zkstore.client import connect, connect_blocking
from zkstore.deploy.push import local_folder, push_sender
from zkstore.testing.ports import free_ports

pytestmark = pytest.mark.heavy

_GROUP = ("--report", "/hosts")


class Host:
    """A folder that is pushed, and a host whose nginx answers with a word from each of its two files."""

    def __init__(self, servers: str, home: Path, live: Path, stack: ExitStack) -> None:
        self.servers, self.home, self.live, self._stack = servers, home, live, stack
        self.config = home / "config"
        self.config.mkdir()
        (self._port,) = free_ports(1)

    def write(self, word: str) -> None:
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        folders = "".join(f"{kind}_temp_path {self.home / kind};" for kind in kinds)
        server = f"server {{ listen 127.0.0.1:{self._port}; set $first {word}; include site.conf; }}"
        main = f"daemon off; pid {self.home}/pid; events {{}} http {{ access_log off; {folders} {server} }}"
        (self.config / "nginx.conf").write_text(main)
        (self.config / "site.conf").write_text(f'return 200 "$first {word}";')

    def push(self, *options: str) -> subprocess.CompletedProcess[str]:
        return run_zkstore("push", str(self.config), "/shop", "--apply", "--server", self.servers, *options)

    def push_and_wait(self, *options: str) -> subprocess.CompletedProcess[str]:
        return self.push(*_GROUP, "--wait", "1", "--timeout", f"{DEADLINE_S:.0f}s", *options)

    def deploy(self, word: str) -> None:
        self.write(word)
        done = self.push_and_wait()
        assert done.returncode == 0, done.stderr
        assert word in (self.live / "site.conf").read_text()
        self.wait_for(word)

    def follow(self, *options: str) -> ServerProcess:
        arguments = ["follow", "/shop", str(self.live), "--server", self.servers, "--timeout", "2s", *options]
        forks = fork_server(ENVIRONMENT["PYTHONPATH"])
        process = ServerProcess(arguments, self.home / "follow.log", environ=ENVIRONMENT, fork_server=forks)
        return self._stack.enter_context(process)

    def start(self) -> None:
        """Serve the word "one". While a file `kill-in-check` or `kill-in-command` exists, that step kills follow."""
        require("nginx")
        self.write("one")
        assert self.push().returncode == 0
        nginx = ["nginx", "-e", "stderr", "-c", str(self.live / "nginx.conf")]
        kill = f"if [ -e {self.home}/kill-in-{{}} ]; then kill -9 $PPID; exit; fi; "
        check = kill.format("check") + 'nginx -e stderr -tq -c "$PWD/nginx.conf"'
        reload = kill.format("command") + shlex.join([*nginx, "-s", "reload"])
        assert run_zkstore("follow", "/shop", str(self.live), "--server", self.servers, "--once").returncode == 0
        self.nginx = ServerProcess(nginx, self.home / "nginx.log", program=None)
        self.nginx.start()
        self._stack.callback(self.nginx.stop)
        self.wait_for("one")
        self.follower = self.follow(*_GROUP, "--pause", "0.2", "--check", check, "--", "sh", "-c", reload)
        self.deploy("one")

    def answer(self) -> str:
        with closing(HTTPConnection("127.0.0.1", self._port, timeout=DEADLINE_S)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()

    def wait_for(self, word: str) -> None:
        def is_served() -> bool:
            with suppress(ConnectionError):  # A worker that a reload ends closes its unused connections.
                return self.answer() == f"{word} {word}"
            return False

        wait_until(is_served, lambda: [path.read_text() for path in self.home.glob("*.log")])

    def assert_keeps(self, word: str) -> None:
        assert (self.live / "site.conf").read_text() == f'return 200 "$first {word}";'
        assert f"set $first {word};" in (self.live / "nginx.conf").read_text()
        self.wait_for(word)


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Ensemble]:
    with ExitStack() as stack:
        ensemble = Ensemble(tmp_path)
        for server in ensemble.servers.values():
            stack.callback(server.close)
        ensemble.start()
        yield ensemble


@pytest.fixture
def host(servers: Ensemble, tmp_path: Path) -> Iterator[Host]:
    with ExitStack() as stack:
        yield Host(servers.hosts, tmp_path, tmp_path / "live", stack)


def test_a_push_arrives_after_the_leader_was_killed(servers: Ensemble, host: Host) -> None:
    host.start()
    for word in ("two", "three"):
        leader = servers.servers[servers.leader()]
        leader.kill()
        host.deploy(word)
        leader.start()


def test_a_push_arrives_that_was_made_while_the_followers_session_had_expired(host: Host) -> None:
    host.start()
    host.follower.send(signal.SIGSTOP)
    with connect_blocking(host.servers) as client:
        wait_until(lambda: set(client.retry(client.children, "/hosts")) <= {"trials"})
    host.write("two")
    assert "0 of 1 hosts" in host.push("--timeout", "1s").stderr
    assert host.push("--at-once").returncode == 0
    host.assert_keeps("one")
    host.follower.send(signal.SIGCONT)
    host.wait_for("two")
    host.deploy("three")


def test_a_bad_file_fails_the_push_by_the_hosts_name_while_nginx_keeps_serving(host: Host) -> None:
    host.start()
    host.write("two")
    (host.config / "site.conf").write_text("retrun 200;")
    done = host.push_and_wait()
    assert done.returncode == 1
    assert any(socket.gethostname() in line and "the check failed" in line for line in done.stderr.splitlines())
    assert b'unknown directive "retrun"' in host.follower.log()
    host.assert_keeps("one")
    host.deploy("one")
    host.deploy("two")


def test_a_full_disk_keeps_the_last_copy_and_the_push_arrives_once_there_is_room(
    servers: Ensemble, tmp_path: Path
) -> None:
    with small_disk(tmp_path, 1) as disk, ExitStack() as stack:
        host = Host(servers.hosts, tmp_path, disk / "live", stack)
        host.start()
        ballast = fill(disk)
        host.write("two")
        for options in ((), ("--at-once",)):  # The trial stops, and only the second push is written.
            done = host.push_and_wait(*options)
            assert (done.returncode, "No space left on device" in done.stderr) == (1, True), done.stderr
            host.assert_keeps("one")
        ballast.unlink()
        host.wait_for("two")


@pytest.mark.parametrize("step", ["check", "command"])
def test_a_follower_that_was_killed_finishes_its_work_at_its_next_start(host: Host, step: str) -> None:
    host.start()
    (trigger := host.home / f"kill-in-{step}").touch()
    host.write("two")
    assert host.push("--at-once").returncode == 0
    wait_until(lambda: not host.follower.is_running)
    assert host.follower.exit_code == -signal.SIGKILL
    if step == "check":
        host.assert_keeps("one")
    else:
        assert "two" in (host.live / "site.conf").read_text()
    trigger.unlink()
    host.follower.start()
    host.wait_for("two")
    host.deploy("three")


def test_a_reader_that_opens_the_folder_once_sees_no_mismatch_in_1000_pushes(host: Host) -> None:
    seen: set[tuple[str, str]] = set()
    is_over = Event()

    def read(folder: int, name: str) -> str:
        with os.fdopen(os.open(name, os.O_RDONLY, dir_fd=folder)) as file:
            return file.read()

    def keep_reading() -> None:
        wait_until(host.live.exists)
        while not is_over.is_set():
            folder = os.open(host.live, os.O_DIRECTORY)
            key = read(folder, "key")
            time.sleep(0.001)  # Most switches then fall between the two reads.
            seen.add((key, read(folder, "certificate")))
            os.close(folder)

    async def push_all() -> None:
        async with connect(host.servers) as client:
            for number in range(1, 1001):
                pair = str(number), str(number)
                for name in ("key", "certificate"):
                    (host.config / name).write_text(str(number))
                wanted = local_folder.read(host.config, "/shop", push_sender.TXN_BYTES_MAX).wanted
                await push_sender.run(client, push_sender.Push("/shop", wanted), applies=True)
                if number % 10 == 0:  # A follower skips the states that it is too slow for.
                    await until(lambda pair=pair: pair in seen or reader.done())

    host.follow("--pause", "0")
    with ThreadPoolExecutor() as pool:
        reader = pool.submit(keep_reading)
        try:
            trio.run(push_all)
        finally:
            is_over.set()
        reader.result()
    assert [pair for pair in seen if pair[0] != pair[1]] == []
    assert len(seen) >= 100
