"""The interface through which a member reaches the other servers. The service chooses its implementation."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

import trio

from zkstore.consensus.effects import Lead, Look
from zkstore.protocol.messages import FOLLOWING, LEADING, LOOKING, OBSERVING
from zkstore.server.host.disk_tasks import Task
from zkstore.server.host.host import HostPeers
from zkstore.server.host.role_metrics import RoleMetrics

MODES: Final = {LOOKING: "looking", LEADING: "leader", FOLLOWING: "follower", OBSERVING: "observer"}
"""ZooKeeper's names for the roles."""


class Peers(HostPeers, Protocol):
    """A member's peers. `NoPeers`, `EnsemblePeers` and `ApachePeers` implement this protocol."""

    @property
    def sources(self) -> Mapping[int, Callable[[], object]]:
        """File descriptors, each with the callback that the server's loop runs when it is readable."""

    @property
    def serving(self) -> trio.Event:
        """Set when this server first leads, follows or observes."""

    @property
    def mode(self) -> str:
        """This server's role under ZooKeeper's name for it, or "looking" while it serves no clients."""

    @property
    def role_metrics(self) -> RoleMetrics | None:
        """The election and role metrics, or None on a standalone server."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Stay connected to the peers until cancelled."""

    def close(self) -> None:
        """Close the sockets that outlive `run`."""


class NoPeers:
    """The `Peers` of a standalone server, which has none."""

    sources: Final[Mapping[int, Callable[[], object]]] = {}
    role_metrics: Final = None
    mode: Final = "standalone"
    learns_only_commits: Final = False

    def __init__(self) -> None:
        self.serving = trio.Event()
        self.handlers: Mapping[type[Any], Callable[[Any], None]] = {
            Lead: lambda effect: self.serving.set(),
            Look: lambda effect: None,
        }

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        task_status.started()

    def send(self, disk_tasks: Sequence[Task]) -> None:
        pass

    def tick(self) -> None:
        pass

    async def resign(self) -> None:
        pass

    def close(self) -> None:
        pass
