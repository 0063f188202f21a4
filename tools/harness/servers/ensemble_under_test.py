"""A three-server ensemble of zkstore or Apache ZooKeeper, which a benchmark can start, query and signal."""

from __future__ import annotations

import re
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tools.harness import load
from tools.harness.load_requests import create_request
from tools.harness.servers.under_test import (
    PROBE_S,
    RESPONSE_TIMEOUT_S,
    Memory,
    RunningServer,
    ServerUnderTest,
    ServerUnderTestError,
    four_letter_word,
)
from zkstore.testing.ports import free_ports

SERVERS = 3
SERVING_S_MAX = 120.0
POLL_INTERVAL_S = 0.02
MNTR_INTERVAL_S = 0.2
WRITE_S_MAX = 0.7
"""How long to wait for a write on a new connection before trying another server."""

TRY_AGAIN_S = 0.005


class EnsembleUnderTest:
    """Three servers, numbered from 0. As a context manager, it starts them and kills them at the end."""

    def __init__(self, program: ServerUnderTest, home: Path, settings: dict[str, str] | None = None) -> None:
        self.program = program
        self._home = home
        ports = free_ports(3 * SERVERS)
        self._ports, self._peers, elections = (ports[kind::3] for kind in range(3))
        members = {
            f"server.{number}": f"127.0.0.1:{peer}:{election}"
            for number, peer, election in zip(range(1, SERVERS + 1), self._peers, elections, strict=True)
        }
        self._settings = {"initLimit": "10", "syncLimit": "5", **program.settings, **members, **(settings or {})}
        self._servers: dict[int, RunningServer] = {}

    def __enter__(self) -> EnsembleUnderTest:
        for number in range(SERVERS):
            self.start(number)
        return self

    def __exit__(self, *_: object) -> None:
        for server in self._servers.values():
            server.kill(signal.SIGKILL)
        for number in list(self._servers):
            self.wait_for_exit(number)

    @property
    def addresses(self) -> list[load.Address]:
        """The client addresses of all servers."""
        return [("127.0.0.1", port) for port in self._ports]

    @property
    def tls_addresses(self) -> list[load.Address]:
        """The TLS addresses of the started servers, if the program has a key store."""
        return [address for server in self._servers.values() for address in server.tls_addresses]

    @property
    def quorum_addresses(self) -> list[load.Address]:
        """The addresses of the servers' quorum ports."""
        return [("127.0.0.1", port) for port in self._peers]

    def data_dir(self, number: int) -> Path:
        """Return a server's data directory."""
        return self._home / str(number + 1) / "data"

    def start(self, number: int) -> None:
        """Start one server on its existing data."""
        data_dir = self.data_dir(number)
        data_dir.mkdir(parents=True, exist_ok=True)
        (data_dir / "myid").write_text(f"{number + 1}\n")
        port = self._ports[number]
        self._servers[number] = RunningServer(self.program, data_dir.parent, port=port, settings=self._settings)

    def kill(self, number: int, signal_number: signal.Signals) -> None:
        """Send a signal to one server. Call `wait_for_exit` before restarting it."""
        self._servers[number].kill(signal_number)

    def pid(self, number: int) -> int:
        """Return the pid of a started server."""
        return self._servers[number].pid

    def wait_for_exit(self, number: int) -> None:
        """Wait for a server to exit after it was signalled."""
        self._servers.pop(number).stop()

    def leader(self) -> int | None:
        """Return the number of the server that reports itself as leader, or None."""
        return next((number for number in range(SERVERS) if self.srvr_field(number, "Mode") == "leader"), None)

    def memory(self) -> Memory:
        """Return the total memory of the three servers."""
        all_of_them = [server.memory() for server in self._servers.values()]
        return Memory(sum(one.resident_mib for one in all_of_them), sum(one.anonymous_mib for one in all_of_them))

    def wait_until_serving(self) -> int:
        """Wait for one leader and two followers, and return the leader's number."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            modes = [self.srvr_field(number, "Mode") for number in range(SERVERS)]
            if modes.count("leader") == 1 and modes.count("follower") == SERVERS - 1:
                return modes.index("leader")
            time.sleep(POLL_INTERVAL_S)
        raise ServerUnderTestError(f"three servers of {self.program.name} are {modes} after {SERVING_S_MAX:.0f} s")

    def wait_until_idle(self) -> None:
        """Wait until all servers have finished their background work."""
        with ThreadPoolExecutor(SERVERS) as pool:
            list(pool.map(RunningServer.wait_until_idle, self._servers.values()))

    def wait_for_learners(self, count: int) -> None:
        """Wait until exactly so many servers are connected to the leader."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            leader = self.leader()
            mntr = b"" if leader is None else four_letter_word(self.addresses[leader], b"mntr")
            if re.search(rb"zk_(learners|followers)\t%d\n" % count, mntr):
                return
            time.sleep(MNTR_INTERVAL_S)
        raise ServerUnderTestError(f"no leader of {self.program.name} has {count} learners after {SERVING_S_MAX:.0f} s")

    def srvr_field(self, number: int, name: str, timeout_s: float = PROBE_S) -> str | None:
        """Return one field of a server's `srvr` output, or None if it is not serving."""
        return srvr_line(self.addresses[number], name, timeout_s)

    def wait_for_a_write(self, *, but: int) -> None:
        """Wait until any server other than `but` acknowledges a write on a new connection."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            for number, address in enumerate(self.addresses):
                if number != but and accepts_write(address):
                    return
            time.sleep(TRY_AGAIN_S)
        raise ServerUnderTestError(f"{self.program.name} takes no write {SERVING_S_MAX:.0f} s after its leader is gone")


class EnsembleMember(NamedTuple):
    """One server of the ensemble, with the methods that fault injection needs."""

    ensemble: EnsembleUnderTest
    number: int

    def send(self, number: signal.Signals) -> None:
        self.ensemble.kill(self.number, number)

    def wait(self) -> None:
        self.ensemble.wait_for_exit(self.number)

    def start(self) -> None:
        self.ensemble.start(self.number)


def srvr_line(address: load.Address, name: str, timeout_s: float = RESPONSE_TIMEOUT_S) -> str | None:
    """Return one field of a server's `srvr` output, or None if it is not serving."""
    try:
        words = four_letter_word(address, b"srvr", timeout_s).decode()
    except OSError:
        return None
    line = re.search(rf"^{name}: (\S+)", words, re.MULTILINE)
    return line and line[1]


def accepts_write(address: load.Address) -> bool:
    """Return whether the server promptly acknowledges a write in a new session."""
    try:
        with socket.create_connection(address, timeout=WRITE_S_MAX) as sock:
            load.open_sessions([sock])
            with sock.makefile("rb") as replies:
                error, _ = load.UnmeasuredSession(sock, replies).call(create_request(1, b"/f-%d" % time.time_ns(), b""))
                return error == 0
    except (OSError, load.LoadError):
        return False
