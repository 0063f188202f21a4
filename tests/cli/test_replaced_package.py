"""A command that runs for long goes on if an upgrade deletes its package."""

import compileall
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

import pytest

import zkstore
from tests.waiting import DEADLINE_S, wait_until
from zkstore.cli.main import COMMANDS, main
from zkstore.client import connect_blocking
from zkstore.testing import environment
from zkstore.testing.process import READY
from zkstore.testing.servers import Server

pytestmark = pytest.mark.thorough

RESOLVE_ALL = """
import os, sys, types
from importlib import import_module
from zkstore.cli import main

def resolve_all(*_):
    os.rename("zkstore", "gone")
    done = set()
    while names := {name for name in sys.modules if name.startswith("zkstore")} - done:
        done |= names
        for name in names:
            for value in list(vars(sys.modules[name]).values()):
                if type(value) is types.LazyImportType and "zkstore" in repr(value):
                    value.resolve()
    return 0

setattr(import_module(sys.argv[1]), sys.argv[2], resolve_all)
sys.exit(main.main(sys.argv[3:]))
"""

PINNED_LATER = {
    "shell": ["trio", "run", "shell", "--server", "127.0.0.1:1"],
    "watch": ["trio", "run", "watch", "--server", "127.0.0.1:1", "/"],
    "status": ["zkstore.cli.status", "_check_members", "status", "127.0.0.1:1", "--members", "1", "--wait", "1s"],
}
"""For the commands that pin their modules only if they may wait: the function that would wait, and their arguments."""

NOT_PINNED = {"manual", "digest", "failpoints", "get", "put", "ls", "tree", "locks", "serve", "observe"}
"""These end at once, but for the servers, which `server/runtime/test_late_imports.py` tests."""


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    package = shutil.copytree(zkstore.__path__[0], tmp_path_factory.mktemp("code") / "zkstore")
    compileall.compile_dir(package, quiet=1)
    return Path(package)


@pytest.fixture
def site(compiled: Path, tmp_path: Path) -> Path:
    """Return a folder with a copy of the package that the test may delete."""
    shutil.copytree(compiled, tmp_path / "zkstore", copy_function=os.link)
    return tmp_path


def environ_for(site: Path) -> dict[str, str]:
    return environment.for_servers() | {"PYTHONPATH": str(site), "PYTHONUNBUFFERED": "1"}


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - NOT_PINNED))
def test_every_lazy_import_that_a_command_can_reach_works_without_the_package(site: Path, name: str) -> None:
    command = [sys.executable, "-c", RESOLVE_ALL, *PINNED_LATER.get(name, [COMMANDS[name][0], "main", name])]
    done = subprocess.run(command, cwd=site, env=environ_for(site), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert (site / "gone").exists()


class Running:
    """A command that runs from the copy of the package."""

    def __init__(self, site: Path, log: Path, arguments: tuple[str, ...]) -> None:
        self._log = log
        with log.open("w") as file:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "zkstore", *arguments],
                cwd=site,
                env=environ_for(site),
                stdin=subprocess.PIPE,
                stdout=file,
                stderr=file,
                text=True,
                bufsize=1,
            )

    def output(self) -> str:
        return self._log.read_text()

    def wait_for(self, pattern: str) -> re.Match[str]:
        return wait_until(lambda: re.search(pattern, self.output()), self.output)

    def end(self, number: signal.Signals | None = None) -> int:
        if number is not None:
            self.process.send_signal(number)
        self.process.communicate(timeout=DEADLINE_S)
        assert "Traceback" not in self.output(), self.output()
        return self.process.returncode


@pytest.fixture
def start(site: Path) -> Iterator[Callable[..., Running]]:
    def start(log: str, *arguments: str) -> Running:
        running = Running(site, site / f"{log}.log", arguments)
        stack.enter_context(running.process)
        stack.callback(running.process.kill)
        return running

    with ExitStack() as stack:
        yield start


def test_commands_go_on_through_changes_an_outage_and_a_lost_session(
    site: Path, start: Callable[..., Running], zk_server: Server
) -> None:
    at = ("--server", zk_server.address)

    def change(name: str) -> None:
        with connect_blocking(zk_server.address) as client:
            client.create(f"/shop/{name}", b"1")
        wait_until((site / "copy" / name).exists, follow.output)
        watch.wait_for(f"/shop/{name}")

    (site / "config").mkdir()
    (site / "config/threads").write_text("4")
    assert main(["push", str(site / "config"), "/shop", "--apply", *at]) == 0
    follow = start("follow", "follow", "/shop", "copy", "--pause", "0", *at)
    watch = start("watch", "watch", "-R", "--data", "/shop", *at)
    shell = start("shell", "shell", *at)
    assert shell.process.stdin is not None
    print("ls /", file=shell.process.stdin)
    with connect_blocking(zk_server.address) as client, client.lock("/job"):
        lock = start("lock", "lock", "/job", *at, "--", "echo", "ran")
        wait_until(lambda: len(client.children("/job")) == 2, lock.output)
        wait_until((site / "copy/threads").exists, follow.output)
        watch.wait_for("/shop/threads")
        shell.wait_for("shop")
        shutil.rmtree(site / "zkstore")
        client.create("/shop/threads/lock", ephemeral=True)
        change("first")
    assert (lock.end(), lock.output()) == (0, "ran\n")
    print("tree /shop\nstat /missing\ngett /\ndeleteall /job\nhelp", file=shell.process.stdin)
    assert shell.end() == 1
    zk_server.restart()
    change("restarted")
    for session in zk_server.sessions:
        zk_server.expire(session)
    change("expired")
    watch.end(signal.SIGINT)
    follow.end(signal.SIGTERM)


def test_inspect_serves_its_page(site: Path, start: Callable[..., Running]) -> None:
    with Server(site / "data"):
        pass
    inspect = start("inspect", "inspect", "data", "web", "--port", "0")
    base = inspect.wait_for(r"(http://[\d.:]+)")[1]
    shutil.rmtree(site / "zkstore")
    with urlopen(f"{base}/web/icon.svg", timeout=DEADLINE_S) as response:
        assert b"<svg" in response.read()
    inspect.end(signal.SIGINT)


def test_crash_test_does_not_blame_a_server_that_can_no_longer_start(site: Path, start: Callable[..., Running]) -> None:
    (site / "disk").mkdir()
    test = start("test", "crash-test", "disk", "--duration", "10m")
    wait_until(lambda: any(READY in log.read_bytes() for log in site.glob("disk/*/server.log")), test.output)
    shutil.rmtree(site / "zkstore")
    (site / "zkstore.py").write_text("raise SystemExit('half installed')")
    assert test.end() in (2, 3), test.output()
    assert "zkstore was upgraded or removed while the test ran" in test.output()
