"""Three servers of one program that keep one history between them: how the benchmark starts, asks and hurts them."""

from __future__ import annotations

import re
import signal
import socket
import time
from pathlib import Path
from typing import NamedTuple

from tools.harness import load
from tools.harness.load_requests import create_request
from tools.harness.servers.under_test import (
    ANSWER_S,
    PROBE_S,
    Contestant,
    ContestantError,
    Memory,
    RunningServer,
    four_letter_word,
)
from zkstore.testing.ports import free_ports

SERVERS = 3
SERVING_S_MAX = 120.0
ASK_AGAIN_S = 0.02
WRITE_S_MAX = 0.7
"""How long a new connection may leave a write without an answer until another server is tried."""

TRY_AGAIN_S = 0.005


class ContestingEnsemble:
    """Three servers, numbered from 0; use as a context manager, which stops them."""

    def __init__(self, contestant: Contestant, home: Path, settings: dict[str, str] | None = None) -> None:
        self.contestant = contestant
        self._home = home
        ports = free_ports(3 * SERVERS)
        self._ports, self._peers, elections = (ports[kind::3] for kind in range(3))
        members = {
            f"server.{number}": f"127.0.0.1:{peer}:{election}"
            for number, peer, election in zip(range(1, SERVERS + 1), self._peers, elections, strict=True)
        }
        self._settings = {"initLimit": "10", "syncLimit": "5", **contestant.settings, **members, **(settings or {})}
        self._servers: dict[int, RunningServer] = {}

    def __enter__(self) -> ContestingEnsemble:
        for number in range(SERVERS):
            self.start(number)
        return self

    def __exit__(self, *_: object) -> None:
        for server in self._servers.values():
            server.kill(signal.SIGKILL)
        for number in list(self._servers):
            self.wait_for_end(number)

    @property
    def addresses(self) -> list[load.Address]:
        """The client ports of all servers."""
        return [("127.0.0.1", port) for port in self._ports]

    @property
    def quorum_addresses(self) -> list[load.Address]:
        """Where the servers talk to each other."""
        return [("127.0.0.1", port) for port in self._peers]

    def data_dir(self, number: int) -> Path:
        """Where one server keeps its data."""
        return self._home / str(number + 1) / "data"

    def start(self, number: int) -> None:
        """Start one server, on the data that it has."""
        data_dir = self.data_dir(number)
        data_dir.mkdir(parents=True, exist_ok=True)
        (data_dir / "myid").write_text(f"{number + 1}\n")
        port = self._ports[number]
        self._servers[number] = RunningServer(self.contestant, data_dir.parent, port=port, settings=self._settings)

    def kill(self, number: int, signal_number: signal.Signals) -> None:
        """Send one server a signal; `wait_for_end` before it is started again."""
        self._servers[number].kill(signal_number)

    def pid(self, number: int) -> int:
        """The process of one server that was started."""
        return self._servers[number].pid

    def wait_for_end(self, number: int) -> None:
        """Wait until a server that was told to end has ended."""
        self._servers.pop(number).stop()

    def leader(self) -> int | None:
        """The number of the server that says it leads; None while there is none."""
        return next((number for number in range(SERVERS) if self.ask(number, "Mode") == "leader"), None)

    def memory(self) -> Memory:
        """What the three hold together."""
        all_of_them = [server.memory() for server in self._servers.values()]
        return Memory(sum(one.resident_mib for one in all_of_them), sum(one.anonymous_mib for one in all_of_them))

    def wait_until_serving(self) -> int:
        """Wait for one leader and two followers; the leader's number."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            modes = [self.ask(number, "Mode") for number in range(SERVERS)]
            if modes.count("leader") == 1 and modes.count("follower") == SERVERS - 1:
                return modes.index("leader")
            time.sleep(ASK_AGAIN_S)
        raise ContestantError(f"three servers of {self.contestant.name} are {modes} after {SERVING_S_MAX:.0f} s")

    def wait_until_idle(self) -> None:
        """Wait until each of the three has finished its work in the background."""
        for server in self._servers.values():
            server.wait_until_idle()

    def ask(self, number: int, name: str, patience_s: float = PROBE_S) -> str | None:
        """One line of a server's `srvr`; None where it does not serve."""
        return srvr_line(self.addresses[number], name, patience_s)

    def wait_for_a_write(self, *, but: int) -> None:
        """Return once a write is acknowledged to a new connection to any server but one, which is gone."""
        give_up_s = time.monotonic() + SERVING_S_MAX
        while time.monotonic() < give_up_s:
            for number, address in enumerate(self.addresses):
                if number != but and takes_a_write(address):
                    return
            time.sleep(TRY_AGAIN_S)
        raise ContestantError(f"{self.contestant.name} takes no write {SERVING_S_MAX:.0f} s after its leader is gone")


class ContestingServer(NamedTuple):
    """One of the three, with the methods that a fault needs of any server."""

    ensemble: ContestingEnsemble
    number: int

    def send(self, number: signal.Signals) -> None:
        self.ensemble.kill(self.number, number)

    def wait(self) -> None:
        self.ensemble.wait_for_end(self.number)

    def start(self) -> None:
        self.ensemble.start(self.number)


def srvr_line(address: load.Address, name: str, patience_s: float = ANSWER_S) -> str | None:
    """The value of one line in a server's answer to `srvr`; None where it does not serve."""
    try:
        words = four_letter_word(address, b"srvr", patience_s).decode()
    except OSError:
        return None
    line = re.search(rf"^{name}: (\S+)", words, re.MULTILINE)
    return line and line[1]


def takes_a_write(address: load.Address) -> bool:
    """Whether a new session at this server has a write acknowledged soon."""
    try:
        with socket.create_connection(address, timeout=WRITE_S_MAX) as sock:
            load.open_sessions([sock])
            with sock.makefile("rb") as replies:
                error, _ = load.UnmeasuredSession(sock, replies).call(create_request(1, b"/f-%d" % time.time_ns(), b""))
                return error == 0
    except (OSError, load.LoadError):
        return False
