"""The mutants of connections that outlive an election."""

from __future__ import annotations

from typing import Any

from tools.harness.plans.failover import clean_changes
from tools.sim.known_bugs.mutant import Patches, mutant
from zkstore.replica.commit import Committer
from zkstore.replica.failover.writes import HeldWrites
from zkstore.replica.leases.renewal import Leases


@mutant(
    "a write that has survived its leader is proposed again",
    origin="planted in zkstore 0.6.0",
    violates={"at most once"},
    seeds_max=20,
    is_bare=False,
    bias=clean_changes,
)
def doubled_write(patches: Patches) -> None:
    """A server does not find its client's write among the txns that it catches up on. The write happens twice."""

    def overlook(self: HeldWrites, txn: Any, *rest: Any) -> Any:
        return None if hasattr(txn, "path") else claim(self, txn, *rest)

    claim = patches.set(HeldWrites, "claim", overlook)


@mutant(
    "a held connection misses an event",
    origin="planted in zkstore 0.6.0",
    violates={"watch events"},
    seeds_max=20,
    is_bare=False,
    bias=clean_changes,
)
def lost_event(patches: Patches) -> None:
    """The txns that a server catches up on send no events. Its clients never reconnect, so nothing makes up for it."""

    def send_unless_held(self: Committer, *event: Any) -> None:
        if self.held_writes is None:
            send(self, *event)

    send = patches.set(Committer, "_send_event", send_unless_held)


@mutant(
    "a server that is cut off replies to pings",
    origin="zkstore 0.5.0",
    violates={"S3"},
    seeds_max=20,
    is_bare=False,
    bias=clean_changes,
)
def lying_ping(patches: Patches) -> None:
    """The server replied without a lease. Its client believed that it held its locks, while the others expired it."""
    patches.set(Leases, "begin", lambda self, connection, timeout_ms, since_ms: None)


FAILOVER_MUTANTS = (doubled_write, lost_event, lying_ping)
