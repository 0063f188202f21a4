"""A real Apache ZooKeeper server that tests can start on a directory, stop, or kill."""

import os
import socket
from pathlib import Path

from tests.trials import missing
from tests.waiting import DEADLINE_S, wait_until
from tools.apache.differential.run import SETTINGS, reference
from tools.harness.servers import under_test
from tools.harness.servers.process import ServerProcess
from zkstore.testing.ports import free_ports


class ApacheServer:
    """One server on `home`; its dataDir is `home / "data"`.

    Attributes:
        port: where it listens; the same after each start.
    """

    def __init__(self, home: Path, *, port: int | None = None, settings: dict[str, str] | None = None) -> None:
        self.home = home
        self.data_dir = home / "data"
        self.port = free_ports(1)[0] if port is None else port
        self._settings = settings or {}
        self._process: ServerProcess | None = None

    @property
    def hosts(self) -> str:
        return f"127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the server, and wait until it serves."""
        self.launch()
        self.wait_until_serves()

    def launch(self) -> None:
        """Start the server without waiting, because a member of an ensemble cannot serve without its peers."""
        program = reference()
        assert program is not None, "Apache ZooKeeper is not installed"
        self.data_dir.mkdir(parents=True, exist_ok=True)
        config = self.home / "zoo.cfg"
        settings = {**SETTINGS, **program.settings, **self._settings}
        config.write_text(under_test.zoo_cfg(self.data_dir, self.port, 100_000, settings))
        command, log_path = [*program.command, str(config)], self.home / "server.log"
        self._process = ServerProcess(command, log_path, program=None, environ=os.environ, prefix=(), cwd=self.home)
        self._process.start()

    def wait_until_serves(self) -> None:
        """Wait until the server replies to clients."""
        wait_until(self._serves)

    def _serves(self) -> bool:
        assert self._process is not None
        assert self._process.is_running, self.log_text()[-3000:]
        return under_test.is_serving(("127.0.0.1", self.port))

    def stats(self) -> str:
        """Return the server's response to `mntr`."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=DEADLINE_S) as asking:
            asking.sendall(b"mntr")
            return b"".join(iter(lambda: asking.recv(4096), b"")).decode()

    def kill(self) -> None:
        """Send SIGKILL, if the server is running."""
        if self._process is not None:
            self._process.kill()

    def log_text(self) -> str:
        """Return everything that the server has logged."""
        return (self.home / "server.log").read_text(errors="replace")


def require_apache() -> None:
    """Skip the test if Apache ZooKeeper is not installed, except on the machine that must run all tests."""
    if reference() is None:
        missing("Apache ZooKeeper is not installed")
