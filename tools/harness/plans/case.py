"""A case: all that a run depends on, and data. It can be printed, stored, thinned out and run again."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any, Final, NamedTuple

from tools.harness.plans import faults as fx
from tools.harness.plans.faults import Fault
from zkstore.limits import EPOCH_COUNTER_MAX

FORMAT: Final = 1

DRIFT_PPM_MAX: Final = 20_000
"""By how many millionths a server's clock runs fast or slow at most: far more than clocks do, to see it at once."""


class LeaderRequest(NamedTuple):
    """A client's request to the leader: a write of some `txns` of `size` bytes, or with 0 txns, to know of all."""

    at_ms: int
    txns: int
    size: int


@dataclass(frozen=True)
class Case:
    """All that a run depends on.

    Attributes:
        spares: servers that are no members at first.
        drifts_ppm: by how many millionths each server's clock runs fast.
        calm_ms: when all faults end.
        asks: what is asked of agreement alone, where there are no clients.
        clients: how many use the servers; with none, the servers have no more than agreement in them.
        think_us: a client's mean pause between what it does.
        epoch_counter_max: how many transactions an epoch may have.
        is_grouped: the voters are in three groups, and quorums are most of most groups, by weight.
        weights: (voter, weight) of those that do not weigh 1.
        has_operator: somebody with all rights changes the members, now and then, as a client.
        historians: clients that only look for what the past hides from them.
        checkpoint_ms: how often a server brings its checkpoint up to date; 0 for never. The log before it is dropped
            but for `checkpoint_kept` segments, so that those who come later need a snapshot.
        local_sessions: new sessions are known to one server only; with `upgrades_sessions` they are made known to all
            before they own anything.
        go_over_ms: servers are of two releases, and so long after the last one was upgraded the ensemble goes over to
            what only the later one knows; 0 where all are of one release.
        children_created: by clients' queues before the run: after 2147483647 their numbers go on below zero, or at 0.
        recipe: the clients are real ones, in programs that use this recipe; "" where they only speak the protocol.
        program_faults: the kinds of faults that strike those programs, at moments that the seed picks during the run.
        older: servers that are of the release before at first.
        loses_servers: some never come back, not even when all is well: those that are no members any more, and as many
            members as a quorum can do without.
    """

    seed: int
    voters: tuple[int, ...]
    observers: tuple[int, ...]
    spares: tuple[int, ...]
    tick_ms: int
    init_limit: int
    sync_limit: int
    latency_us: int
    jitter_us: int
    disk_us: int
    drifts_ppm: tuple[int, ...]
    window_bytes: int
    in_flight_max: int
    calm_ms: int
    plan: str
    faults: tuple[Fault, ...]
    asks: tuple[LeaderRequest, ...]
    clients: int = 0
    think_us: int = 100_000
    epoch_counter_max: int = EPOCH_COUNTER_MAX
    is_grouped: bool = False
    weights: tuple[tuple[int, int], ...] = ()
    has_operator: bool = False
    checkpoint_ms: int = 0
    checkpoint_kept: int = 0
    local_sessions: bool = False
    upgrades_sessions: bool = False
    loses_servers: bool = False
    historians: int = 0
    go_over_ms: int = 0
    older: tuple[int, ...] = ()
    children_created: int = 0
    recipe: str = ""
    program_faults: tuple[str, ...] = ()

    @property
    def servers(self) -> tuple[int, ...]:
        """All ids."""
        return (*self.voters, *self.observers, *self.spares)

    def to_json(self) -> dict[str, Any]:
        """As a JSON object."""
        fields = asdict(self)
        fields["faults"] = [fx.to_json(fault) for fault in self.faults]
        return {"format": FORMAT, **fields}

    @staticmethod
    def from_json(fields: dict[str, Any]) -> Case:
        """What `to_json` made. Raises ValueError for what is no case."""
        fields = dict(fields)
        if fields.pop("format", None) != FORMAT:
            raise ValueError("this is no case, or one of another version of the simulator")
        fields = {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}
        try:
            fields["faults"] = tuple(fx.from_json(fault) for fault in fields["faults"])
            fields["asks"] = tuple(LeaderRequest(*ask) for ask in fields["asks"])
            fields["weights"] = tuple((voter, weight) for voter, weight in fields.get("weights", ()))
            return Case(**fields)
        except (KeyError, TypeError) as error:
            raise ValueError(f"this case has other fields than this version of the simulator knows: {error}") from error

    def describe(self) -> list[str]:
        """Lines for people: the servers, then every fault."""
        lines = [
            f"seed {self.seed}, plan {self.plan}: voters {list(self.voters)}, observers {list(self.observers)},"
            f" spares {list(self.spares)}{self._describe_groups()};"
            f" {self.epoch_counter_max} transactions an epoch;"
            f" tick {self.tick_ms} ms, init {self.init_limit}, sync {self.sync_limit} ticks;"
            f" checkpoint every {self.checkpoint_ms} ms, {self.checkpoint_kept} segments kept;"
            f"{_sessions_text(self)}{' some servers are lost for good;' * self.loses_servers}"
            f" network {self.latency_us}+{self.jitter_us} us, disk {self.disk_us} us;"
            f" {self.clients} clients{' and an operator' * self.has_operator}"
            f"{f' of the recipe {self.recipe}' * bool(self.recipe)}"
            f"{f' and {self.historians} historians' * bool(self.historians)}, {len(self.asks)} requests,"
            f"{self._describe_releases()}"
            f" calm from {self.calm_ms / 1000:.3f} s on"
        ]
        if self.program_faults:
            lines.append(f"at any step of a program: {', '.join(self.program_faults)}")
        return lines + [fx.describe(fault) for fault in self.faults]

    def _describe_releases(self) -> str:
        if not self.go_over_ms:
            return ""
        older = f" {list(self.older)} of the release before," if self.older else ""
        return f"{older} going over after {self.go_over_ms} ms; queues have had {self.children_created} items;"

    def _describe_groups(self) -> str:
        weights = ", ".join(f"server {voter} {weight}" for voter, weight in self.weights)
        return f", in groups{' that weigh ' * bool(weights)}{weights}" if self.is_grouped else ""


def _sessions_text(case: Case) -> str:
    if not case.local_sessions:
        return ""
    return " local sessions that may be upgraded;" if case.upgrades_sessions else " local sessions;"
