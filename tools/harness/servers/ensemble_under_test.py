"""An ensemble of zkstore or Apache ZooKeeper, which a benchmark or a fault test can start, query and signal."""

import re
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from tools.harness import load
from tools.harness.load_requests import create_request
from tools.harness.servers.ensemble import ProcessEnsemble, ServerNetwork
from tools.harness.servers.under_test import (
    PROBE_S,
    RESPONSE_TIMEOUT_S,
    Memory,
    RunningServer,
    ServerUnderTest,
    ServerUnderTestError,
    four_letter_word,
    mntr,
)

SERVERS = 3
SERVING_S_MAX = 120.0
POLL_INTERVAL_S = 0.02
MNTR_INTERVAL_S = 0.2
MODE_S_MAX = 0.5
WRITE_S_MAX = 0.7
"""How long to wait for a write on a new connection."""


class EnsembleMember:
    """One server of the ensemble, with the methods that fault injection needs."""

    def __init__(
        self, server_id: int, program: ServerUnderTest, home: Path, network: ServerNetwork, settings: dict[str, str]
    ) -> None:
        self.address = network.hosts[server_id], network.ports[server_id].client
        self.directory = home / str(server_id) / "data"
        self.running: RunningServer | None = None
        self._server_id = server_id
        self.program = replace(program, command=[*network.prefix(server_id), *program.command])
        self.settings = {"clientPortAddress": self.address[0], **settings}

    def start(self) -> None:
        """Start the server on its existing data, without waiting."""
        self.directory.mkdir(parents=True, exist_ok=True)
        if f"server.{self._server_id}" in self.settings:
            (self.directory / "myid").write_text(f"{self._server_id}\n")
        self.running = RunningServer(self.program, self.directory.parent, port=self.address[1], settings=self.settings)

    launch = start

    def send(self, number: signal.Signals) -> None:
        """Send a signal, if there is a process."""
        if self.running is not None:
            self.running.kill(number)

    def wait(self) -> None:
        """Wait for the server to exit after it was signalled."""
        running, self.running = self.running, None
        if running is not None:
            running.wait_or_kill()  # A second SIGTERM would make zkstore exit at once, as in a crash.

    def kill(self) -> None:
        """Send SIGKILL, and wait."""
        self.send(signal.SIGKILL)
        self.wait()


class EnsembleUnderTest(ProcessEnsemble[EnsembleMember]):
    """Servers of any program, which are queried by four-letter words. A server's `number` is its id minus 1."""

    def __init__(
        self,
        program: ServerUnderTest,
        home: Path,
        settings: dict[str, str] | None = None,
        *,
        count: int = SERVERS,
        network: ServerNetwork | None = None,
    ) -> None:
        def make(server_id: int, lines: str) -> EnsembleMember:
            members = dict(line.split("=") for line in lines.splitlines())
            config = {"initLimit": "10", "syncLimit": "5", **program.settings, **members, **(settings or {})}
            return EnsembleMember(server_id, program, home, self.network, config)

        self.program = program
        super().__init__(count, make, network)

    def member(self, number: int) -> EnsembleMember:
        """Return one server."""
        return self.servers[number + 1]

    @property
    def _running(self) -> dict[int, RunningServer]:
        return {number: one.running for number, one in enumerate(self.servers.values()) if one.running}

    @property
    def addresses(self) -> list[load.Address]:
        """The client addresses of all servers."""
        return [server.address for server in self.servers.values()]

    @property
    def tls_addresses(self) -> list[load.Address]:
        """The TLS addresses of the started servers, if the program has a key store."""
        return [address for server in self._running.values() for address in server.tls_addresses]

    @property
    def quorum_addresses(self) -> list[load.Address]:
        """The addresses of the servers' quorum ports."""
        return [(self.network.hosts[one], self.network.ports[one].peer) for one in self.servers]

    def data_dir(self, number: int) -> Path:
        """Return a server's data directory."""
        return self.member(number).directory

    def start(self, number: int) -> None:
        """Start one server on its existing data."""
        self.member(number).start()

    def kill(self, number: int, signal_number: signal.Signals) -> None:
        """Send a signal to one server. Call `wait_for_exit` before restarting it."""
        self._running[number].kill(signal_number)

    def pid(self, number: int) -> int:
        """Return the pid of a started server."""
        return self._running[number].pid

    def wait_for_exit(self, number: int) -> None:
        """Wait for a server to exit after it was signalled."""
        self.member(number).wait()

    def leader(self) -> int | None:
        """Return the number of the server that reports itself as leader, or None."""
        return next(
            (number for number in range(len(self.servers)) if self.srvr_field(number, "Mode") == "leader"), None
        )

    def memory(self) -> Memory:
        """Return the total memory of the started servers."""
        all_of_them = [server.memory() for server in self._running.values()]
        return Memory(sum(one.resident_mib for one in all_of_them), sum(one.anonymous_mib for one in all_of_them))

    def wait_until_serving(self) -> int:
        """Wait for one leader that all others follow, and return the leader's number."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while (leader := leader_among(self.addresses)) is None:
            if time.monotonic() > give_up_s:
                modes = [self.srvr_field(number, "Mode") for number in range(len(self.servers))]
                raise ServerUnderTestError(
                    f"the servers of {self.program.name} are {modes} after {SERVING_S_MAX:.0f} s"
                )
            time.sleep(POLL_INTERVAL_S)
        return leader

    def wait_until_idle(self) -> None:
        """Wait until all servers have finished their background work."""
        with ThreadPoolExecutor(SERVERS) as pool:
            list(pool.map(RunningServer.wait_until_idle, self._running.values()))

    def wait_for_learners(self, count: int) -> None:
        """Wait until exactly so many servers are connected to the leader."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            if (leader := self.leader()) is not None:
                values = mntr(self.addresses[leader])
                if str(count) in (values.get("zk_learners"), values.get("zk_followers")):
                    return
            time.sleep(MNTR_INTERVAL_S)
        raise ServerUnderTestError(f"no leader of {self.program.name} has {count} learners after {SERVING_S_MAX:.0f} s")

    def srvr_field(self, number: int, name: str, timeout_s: float = PROBE_S) -> str | None:
        """Return one field of a server's `srvr` output, or None if it is not serving."""
        return srvr_line(self.addresses[number], name, timeout_s)


def srvr_line(address: load.Address, name: str, timeout_s: float = RESPONSE_TIMEOUT_S) -> str | None:
    """Return one field of a server's `srvr` output, or None if it is not serving."""
    try:
        words = four_letter_word(address, b"srvr", timeout_s).decode()
    except OSError:
        return None
    line = re.search(rf"^{name}: (\S+)", words, re.MULTILINE)
    return line and line[1]


def leader_among(addresses: list[load.Address]) -> int | None:
    """Return the index of the server that runs standalone, or that all others follow. None if there is none."""
    head = "leader" if len(addresses) > 1 else "standalone"
    modes = [srvr_line(address, "Mode", MODE_S_MAX) for address in addresses]
    return modes.index(head) if head in modes and modes.count("follower") == len(modes) - 1 else None


def accepts_write(address: load.Address) -> bool:
    """Return whether the server promptly acknowledges a write in a new session."""
    try:
        with socket.create_connection(address, timeout=WRITE_S_MAX) as sock:
            load.open_sessions([sock])
            with sock.makefile("rb") as replies:
                error, _ = load.UnmeasuredSession(sock, replies).call(create_request(1, b"/f-%d" % time.time_ns(), b""))
                return error == 0
    except OSError, load.LoadError:
        return False
