"""An ensemble of test servers in this process, with a network that can be partitioned."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Final, TypeVar

from zkstore.testing.ports import HeldPort
from zkstore.testing.servers.server import START_S_MAX, Server, ServerFailedError, refuse_unknown

T = TypeVar("T")

_HOST: Final = "127.0.0.1"
_POLL_S: Final = 0.01


class Ensemble:
    """`count` servers, numbered from 1, that run for the duration of the `with` block. See `Server` for `settings`.

    The default tick is short, so that elections and session expiry do not slow down a test.

    Attributes:
        servers: the servers by id.
    """

    def __init__(
        self, count: int = 3, data_dir: Path | str | None = None, *, tick_ms: int = 200, **settings: object
    ) -> None:
        refuse_unknown(settings)
        self._temporary = None if data_dir is not None else Path(tempfile.mkdtemp(prefix="zkstore-"))
        root = Path(data_dir or self._temporary or "")
        root.mkdir(parents=True, exist_ok=True)
        numbers = range(1, count + 1)
        self._held_ports = [HeldPort() for _ in range(3 * count)]
        ports = [port.number for port in self._held_ports]
        lines = ["initLimit=25", "syncLimit=10"]  # Generous, because a test machine may be busy.
        lines += [f"server.{n}={_HOST}:{ports[3 * n - 3]}:{ports[3 * n - 2]}" for n in numbers]
        self.servers = {
            n: Server(
                root / str(n), server_id=n, lines=lines, client_port=ports[3 * n - 1], tick_ms=tick_ms, **settings
            )
            for n in numbers
        }

    # --- lifecycle --------------------------------------------------------------------------------

    def __enter__(self) -> Ensemble:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def start(self) -> None:
        """Start all servers that are not running, and wait until all of them serve clients."""
        try:
            for server in self.servers.values():
                if not server.is_running:
                    server.start(is_waiting=False)
            self.wait_until_serving()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop all servers, and remove their data unless you gave `data_dir`."""
        for server in self.servers.values():
            server.close()
        for port in self._held_ports:
            port.release()
        if self._temporary is not None:
            shutil.rmtree(self._temporary, ignore_errors=True)

    # --- queries ----------------------------------------------------------------------------------

    def __getitem__(self, server_id: int) -> Server:
        return self.servers[server_id]

    @property
    def address(self) -> str:
        """The connection string for clients: all servers' addresses, separated by commas."""
        return ",".join(server.address for server in self.servers.values())

    def leader(self, timeout_s: float = START_S_MAX) -> Server:
        """Wait until there is a leader, and return it."""
        return _wait_for(self._leader, timeout_s, "no server leads")

    def followers(self) -> list[Server]:
        """Return the running servers that are followers."""
        return [server for server in self.servers.values() if server.is_running and server.mode == "follower"]

    def wait_until_serving(self, timeout_s: float = START_S_MAX) -> None:
        """Wait until every running server serves clients, for example after a failure."""

        def all_serve() -> bool:
            """Return whether at least one server is running, and all running ones serve."""
            running = [server for server in self.servers.values() if server.is_running]
            return bool(running) and all(
                server.run(lambda service: service.replica.role.is_serving) for server in running
            )

        _wait_for(lambda: all_serve() or None, timeout_s, "not all servers serve")

    # --- faults -----------------------------------------------------------------------------------

    def partition(self, *groups: Sequence[int]) -> None:
        """Partition the network, until `heal`. A server reaches only its own group; one in no group is isolated.

        Connections between groups break, and new ones fail. Clients are not affected. Raises ValueError for an unknown
        server id.
        """
        if unknown := {number for group in groups for number in group} - self.servers.keys():
            raise ValueError(f"there is no server {min(unknown)}; there are {', '.join(map(str, self.servers))}")
        for number, server in self.servers.items():
            reached = next((set(group) for group in groups if number in group), {number})
            server.shun([other for other in self.servers if other not in reached])

    def heal(self) -> None:
        """Remove the partition, so that all servers reach each other again."""
        for server in self.servers.values():
            server.shun([])

    def expire(self, session_id: int) -> None:
        """Expire a session as if it had timed out. Raises KeyError if there is no such session."""
        for server in self.servers.values():
            if server.is_running and server.run(lambda service: session_id in service.replica.local_sessions):
                server.expire(session_id)
                return
        self.leader().expire(session_id)

    def _leader(self) -> Server | None:
        leaders = [server for server in self.servers.values() if server.is_running and server.mode == "leader"]
        return leaders[0] if len(leaders) == 1 else None


def _wait_for(poll: Callable[[], T | None], timeout_s: float, message: str) -> T:
    deadline_s = time.monotonic() + timeout_s
    while (reply := poll()) is None:
        if time.monotonic() > deadline_s:
            raise ServerFailedError(f"{message} after {timeout_s:g} s")
        time.sleep(_POLL_S)
    return reply
