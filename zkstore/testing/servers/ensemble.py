"""An ensemble of test servers in this process, with a network that can be partitioned."""

import shutil
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from zkstore import limits
from zkstore.server.service import Service
from zkstore.testing.hints import explain_missing
from zkstore.testing.ports import HeldPort
from zkstore.testing.servers.server import (
    HOST,
    START_S_MAX,
    Server,
    ServerFailedError,
    refuse_unknown,
    restore_into,
    serves_with_vote,
    wait_for,
)
from zkstore.testing.session_ids import SessionOrClient, session_id_of


class Ensemble:
    """`count` servers, numbered from 1, that run during the `with` block. It accepts the same settings as `Server`.

    `tick_ms`, the unit of the servers' timeouts, defaults to only 200, so that elections and session expiry do not slow
    down a test. Clients can still get session timeouts of up to 40 s. When the servers elect a leader, they close all
    client connections, as in ZooKeeper, unless you pass `keep_connections=True`. With `restore`, each server starts
    with a copy of that snapshot or backup, as a `Server` does.

    Attributes:
        servers: the servers by id.
    """

    def __init__(
        self,
        count: int = 3,
        data_dir: Path | str | None = None,
        *,
        tick_ms: int = 200,
        restore: Path | str | None = None,
        **settings: object,
    ) -> None:
        refuse_unknown(settings)
        settings.setdefault("session_timeout_ms_max", limits.SESSION_TIMEOUT_TICKS_MAX * max(tick_ms, limits.TICK_MS))
        self._temporary = None if data_dir is not None else Path(tempfile.mkdtemp(prefix="zkstore-"))
        root = Path(data_dir or self._temporary or "")
        root.mkdir(parents=True, exist_ok=True)
        numbers = range(1, count + 1)
        self._held_ports = [HeldPort() for _ in range(3 * count)]
        ports = [port.number for port in self._held_ports]
        quorum_ports, election_ports, client_ports = ports[0::3], ports[1::3], ports[2::3]
        lines = ["initLimit=25", "syncLimit=10"]  # Generous, because a test machine may be busy.
        lines += [f"server.{n}={HOST}:{quorum_ports[n - 1]}:{election_ports[n - 1]}" for n in numbers]
        self.servers = {
            n: Server(
                root / str(n),
                server_id=n,
                lines=lines,
                client_port=client_ports[n - 1],
                tick_ms=tick_ms,
                restore=None,  # The source is read once for all servers, below.
                **settings,
            )
            for n in numbers
        }
        for server in self.servers.values():
            server._members = list(self.servers.values())
        if restore is not None:
            restore_into(list(self.servers.values()), restore, self.close)

    # --- lifecycle --------------------------------------------------------------------------------

    def __enter__(self) -> Ensemble:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    if not TYPE_CHECKING:  # A type checker would take every name for valid.
        __getattr__ = explain_missing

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
        """Stop all servers, and remove their data unless you created the Ensemble with a `data_dir`."""
        for server in self.servers.values():
            server.close()
        for port in self._held_ports:
            port.release()
        if self._temporary is not None:
            shutil.rmtree(self._temporary, ignore_errors=True)

    # --- queries ----------------------------------------------------------------------------------

    def __getitem__(self, server_id: int) -> Server:
        if server_id not in self.servers:
            raise KeyError(f"there is no server {server_id!r}; there are {', '.join(map(str, self.servers))}")
        return self.servers[server_id]

    def __iter__(self) -> Iterator[Server]:
        return iter(self.servers.values())

    @property
    def address(self) -> str:
        """The connection string for clients: all servers' addresses, separated by commas."""
        return ",".join(server.address for server in self.servers.values())

    def leader(self, timeout_s: float = START_S_MAX) -> Server:
        """Wait until there is a leader that is in contact with a quorum, and return that leader."""
        return wait_for(self._leader, timeout_s, "no server leads")

    def followers(self) -> list[Server]:
        """Return the running servers that are followers of the leader, and can reach a quorum."""
        return self._in_mode("follower")

    def wait_until_serving(self, timeout_s: float = START_S_MAX) -> None:
        """Wait until every running server that is not frozen serves clients, for example after a failure."""

        def all_serve() -> bool:
            """Return whether at least one server is running, and all running ones serve."""
            running = [server for server in self.servers.values() if server._answers]
            return bool(running) and all(server._holds(serves_with_vote) for server in running)

        wait_for(all_serve, timeout_s, "not all servers serve")

    # --- faults -----------------------------------------------------------------------------------

    def lead(self, server: Server | int) -> Server:
        """Make the given server the leader, as `zkstore lead` does, and return it.

        All clients reconnect, unless the ensemble has `keep_connections=True`.
        """
        wanted = self.servers[self._id_of(server)]
        if not wanted._answers or not wanted._reaches_quorum():
            raise ServerFailedError(
                f"server {wanted.server_id} cannot lead: it is down or frozen, or reaches no quorum"
            )

        def offer(service: Service) -> None:
            if service.peers.mode == "leader" and not service.member.peer.state.is_handing_over:
                service.member.offer_leadership(wanted.server_id)
                service.view.port.settle()  # This runs outside the server's own tasks, so flush the pending output.

        def leads() -> bool:
            leader = self._leader()
            if leader is None or not all(each.is_serving for each in leader._reached()):
                return False
            if leader is not wanted:
                leader.run(offer)
            return leader is wanted

        wait_for(leads, START_S_MAX, f"server {wanted.server_id} does not lead")
        return wanted

    def partition(self, *groups: Sequence[Server | int]) -> None:
        """Split the servers into groups that cannot reach each other, until you call `heal`.

        A server that is in no group can reach no other server. Connections between groups break, and new ones fail.
        Clients can still reach every server. Raises ValueError for an unknown server id.
        """
        if not all(isinstance(group, Iterable) for group in groups):
            raise TypeError("each group is a list, as in partition([ensemble.leader()], ensemble.followers())")
        sides = [{self._id_of(server) for server in group} for group in groups]
        for number, server in self.servers.items():
            reached = next((side for side in sides if number in side), {number})
            server.shun([other for other in self.servers if other not in reached])

    def heal(self) -> None:
        """Undo `partition`, so that all servers can reach each other again."""
        for server in self.servers.values():
            server.shun([])

    def expire(self, session_id: SessionOrClient) -> None:
        """Expire a session, given by its id or its client, as if it had timed out. Raises KeyError if there is none."""
        session_id = session_id_of(session_id)
        for server in self.servers.values():
            if server._answers and server.run(lambda service: session_id in service.replica.local_sessions):
                server.expire(session_id)
                return
        self.leader().expire(session_id)

    def expire_session(self, session_id: SessionOrClient) -> None:
        """Expire a session, as if it had timed out. This is an alias of `expire`."""
        self.expire(session_id)

    def _id_of(self, server: Server | int) -> int:
        if callable(server):
            raise TypeError("this is a method, and no server; call it, as in ensemble.leader()")
        number = server.server_id if isinstance(server, Server) else server
        if number not in self.servers:
            raise ValueError(f"there is no server {number!r}; there are {', '.join(map(str, self.servers))}")
        return number

    def _in_mode(self, mode: str) -> list[Server]:
        return [
            server
            for server in self.servers.values()
            if server._reaches_quorum() and server._holds(lambda service: service.peers.mode == mode)
        ]

    def _leader(self) -> Server | None:
        leaders = self._in_mode("leader")
        return leaders[0] if len(leaders) == 1 else None
