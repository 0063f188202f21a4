"""Starts ensembles of server processes. For fault tests, it also steps their clocks and reads roles from their logs."""

import signal
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple, Protocol, Self

from tools.harness.servers import clock
from tools.harness.servers.clock import ClockOffset
from tools.harness.servers.fork_server import ForkServer
from tools.harness.servers.process import ServerProcess, records
from zkstore.testing.ports import free_ports

SYNC_LIMIT: Final = 8

_SETTINGS: Final = f"""\
initLimit=30
syncLimit={SYNC_LIMIT}
maxClientCnxns=0
4lw.commands.whitelist=*
"""
_LEADS: Final = "this server leads epoch "
_STANDALONE: Final = ("running standalone", "this server is alone, and leads")  # older releases log the second
_FOLLOWS: Final = ("this server follows ", "this server observes ")
_LOOKING: Final = "no clients are served until there is a leader"
_SET_ASIDE: Final = "It was set aside, nothing is deleted"
_HANDLES_SIGTERM_US: Final = 200_000
"""How long after it first logs a role a server is certain to handle SIGTERM."""


class ServerPorts(NamedTuple):
    """A server's ports. The election port appears only in the configuration."""

    client: int
    peer: int
    election: int


class ServerNetwork:
    """The servers' addresses: free ports on 127.0.0.1. The nemesis has a subclass that can inject network faults."""

    def __init__(self, ids: Sequence[int]) -> None:
        free = iter(free_ports(3 * len(ids)))
        self.hosts = dict.fromkeys(ids, "127.0.0.1")
        self.ports = {server_id: ServerPorts(next(free), next(free), next(free)) for server_id in ids}

    def prefix(self, server_id: int) -> list[str]:
        """Return the command prefix that runs a process in this server's network."""
        return []

    def line(self, server_id: int) -> str:
        """Return a server's line in zoo.cfg, without its role and client address."""
        ports = self.ports[server_id]
        return f"server.{server_id}={self.hosts[server_id]}:{ports.peer}:{ports.election}"


class _Server(Protocol):
    def launch(self) -> None: ...

    def send(self, number: signal.Signals) -> None: ...

    def kill(self) -> None: ...


class ProcessEnsemble[S: _Server]:
    """Server processes by id. As a context manager, it starts them and kills them at the end.

    A single voter runs standalone, and the ids above `voters` are observers. Subclasses say what kind of server runs,
    and how to query it: `make` gets a server's id and the `server.N` lines of its zoo.cfg.
    """

    def __init__(
        self, voters: int, make: Callable[[int, str], S], network: ServerNetwork | None = None, ids: Sequence[int] = ()
    ) -> None:
        self.voters = range(1, voters + 1)
        self.network = network = network or ServerNetwork(ids or self.voters)
        self.servers: dict[int, S] = {}
        lines = "".join(f"{network.line(voter)}\n" for voter in self.voters) if voters > 1 else ""
        for server_id in ids or self.voters:
            own_line = "" if server_id in self.voters else f"{network.line(server_id)}:observer\n"
            self.servers[server_id] = make(server_id, lines + own_line)

    def __enter__(self) -> Self:
        self.launch()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def launch(self) -> None:
        """Start all servers without waiting. If one cannot be started, none is left running."""
        try:
            for server in self.servers.values():
                server.launch()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Kill all servers, as close to simultaneously as possible."""
        for server in self.servers.values():
            server.send(signal.SIGKILL)
        for server in self.servers.values():
            server.kill()


class RoleChange(NamedTuple):
    """A role change, with the time when it was read from the log. `epoch` is 0 unless the server leads."""

    time_us: int
    epoch: int


class EnsembleServer(ServerProcess):
    """`zkstore serve` in a recorded run, with a wall clock that can jump. Its files are stored in `root`.

    Attributes:
        directory: its data directory.
        config: its zoo.cfg.
        address: its client address.
        is_expected_up: it was started and the run has not stopped it since, so an exit is unexpected.
        should_run: it should be running, now or after a planned restart.
        set_aside_count: how often it found its data corrupt and set it aside.
        may_die_of_sigterm: it got SIGTERM before it was certain to handle that signal.
        roles: its role changes up to the last `follow_log`, oldest first.
        clock: the steps of its wall clock, oldest first.
    """

    def __init__(
        self,
        server_id: int,
        directory: Path,
        root: Path,
        settings: str,
        flags: Sequence[str],
        network: ServerNetwork,
        fork_server: ForkServer | None,
    ) -> None:
        self.server_id = server_id
        self.directory = directory
        self.address = host, port = network.hosts[server_id], network.ports[server_id].client
        self.is_expected_up = self.should_run = self.may_die_of_sigterm = False
        self.set_aside_count = 0
        self.roles: list[RoleChange] = []
        self.clock = [ClockOffset(0, 0)]
        self._first_role_us, self._has_leader = -1, False
        self._followed_bytes = self._followed_us = 0
        self._clock_file = root / f"{server_id}.clock"
        clock.write(self._clock_file, 0)
        self.config = config = root / f"{server_id}.cfg"
        config.write_text(_SETTINGS + settings, encoding="utf-8")
        place = ["--data-dir", str(directory), "--host", host, "--client-port", str(port)]
        prefix = network.prefix(server_id)
        super().__init__(
            [str(self._clock_file), "serve", str(config), *place, *flags],
            root / f"{server_id}.log",
            program=clock.__name__,
            fork_server=None if prefix else fork_server,
            prefix=prefix,
        )

    def start(self, armed: str = "", flags: Sequence[str] = ()) -> None:
        """Start the server. The roles that its previous process logged do not count for the new one."""
        self.follow_log(self._followed_us)
        super().start(armed, flags)
        self.is_expected_up = self.should_run = True
        self._first_role_us, self._has_leader = -1, False

    def launch(self) -> None:
        """Start the server with no failpoint armed."""
        self.start()

    @property
    def serves(self) -> bool:
        """Whether the running process leads or follows, as of the last `follow_log`."""
        return self.is_running and self._has_leader

    def kill(self) -> None:
        """Send SIGKILL and wait. This exit is expected."""
        self.is_expected_up = False
        super().kill()

    def terminate(self, now_us: int) -> None:
        """Send SIGTERM without waiting. This exit is expected."""
        self.is_expected_up = False
        self.may_die_of_sigterm = self._first_role_us < 0 or now_us < self._first_role_us + _HANDLES_SIGTERM_US
        self.send(signal.SIGTERM)

    def step_clock(self, by_ms: int, now_us: int) -> None:
        """Step the server's wall clock."""
        self.clock.append(ClockOffset(now_us, self.clock[-1].offset_us + by_ms * 1000))
        clock.write(self._clock_file, self.clock[-1].offset_us // 1000)

    def follow_log(self, now_us: int) -> None:
        """Read the new lines of the log, and record the role changes in them."""
        whole = self.log(self._followed_bytes).rpartition(b"\n")[0]
        self._followed_bytes += len(whole) + 1 if whole else 0
        self._followed_us = now_us
        for record in records(whole):
            message = str(record.get("message", ""))
            if message.startswith(_LEADS):
                epoch = int(message.removeprefix(_LEADS).partition(";")[0])
            elif message.startswith((*_STANDALONE, _LOOKING, *_FOLLOWS)):
                epoch = int(message.startswith(_STANDALONE))
            else:
                self.set_aside_count += _SET_ASIDE in message
                continue
            self.roles.append(RoleChange(now_us, epoch))
            self._has_leader = not message.startswith(_LOOKING)
            if self._first_role_us < 0:
                self._first_role_us = now_us


class RealEnsemble(ProcessEnsemble[EnsembleServer]):
    """The servers of a recorded run, whose roles are read from their logs."""

    def __init__(
        self,
        root: Path,
        voters: int,
        flags: Mapping[int, Sequence[str]],
        *,
        tick_ms: int,
        settings: str = "",
        network: ServerNetwork | None = None,
        directories: Mapping[int, Path] | None = None,
        fork_server: ForkServer | None = None,
        kind: Callable[..., EnsembleServer] = EnsembleServer,
    ) -> None:
        """Create a server for each key of `flags`. Their data goes under `root`, unless `directories` is given."""

        def make(server_id: int, lines: str) -> EnsembleServer:
            my_id = ["--my-id", str(server_id)] if voters > 1 else []
            directory = directories[server_id] if directories else root / str(server_id)
            config = f"tickTime={tick_ms}\n{settings}{lines}"
            return kind(server_id, directory, root, config, [*my_id, *flags[server_id]], self.network, fork_server)

        self.tick_ms = tick_ms
        super().__init__(voters, make, network, list(flags))

    def line(self, server_id: int, role: str) -> str:
        """Return a server's line for a reconfig request."""
        host, port = self.servers[server_id].address
        return f"{self.network.line(server_id)}:{role};{host}:{port}"

    def non_voters(self) -> list[EnsembleServer]:
        """Return the servers that are not voters at the start and at the end of a run."""
        return [server for server_id, server in self.servers.items() if server_id not in self.voters]

    def follow_logs(self, now_us: int) -> None:
        """Read the new lines of all logs."""
        for server in self.servers.values():
            server.follow_log(now_us)

    def leader(self) -> EnsembleServer | None:
        """Return the running server that leads the highest epoch according to the logs, or None."""
        leading = [one for one in self.servers.values() if one.is_running and one.roles and one.roles[-1].epoch]
        return max(leading, key=lambda server: server.roles[-1].epoch, default=None)

    def leaders(self) -> dict[int, int]:
        """Return the leader's id for each epoch."""
        return {role.epoch: one.server_id for one in self.servers.values() for role in one.roles if role.epoch}

    def unexpected_ends(self) -> list[EnsembleServer]:
        """Return the servers that exited without being stopped."""
        return [server for server in self.servers.values() if server.is_expected_up and not server.is_running]

    def kill(self) -> None:
        """Kill all servers."""
        self.close()
