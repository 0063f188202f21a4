"""A simulation case: all inputs of a run as plain data, which can be printed, stored, shrunk and replayed."""

from dataclasses import asdict, dataclass
from typing import Any, Final, NamedTuple

from tools.harness.plans import faults as fx
from tools.harness.plans.faults import Fault
from zkstore.limits import EPOCH_COUNTER_MAX

FORMAT: Final = 1

DRIFT_PPM_MAX: Final = 20_000
"""The maximum clock drift in parts per million. It far exceeds real drift, so that its effects show in a short run."""


class LeaderRequest(NamedTuple):
    """A write of `txns` txns of `size` bytes at the leader, or a sync at every server if `txns` is 0."""

    at_ms: int
    txns: int
    size: int


class Slowness(NamedTuple):
    """A server is slow from `at_ms` until all faults end. It is named as in a fault. `plans.slowness` has the kinds."""

    kind: str
    at_ms: int
    server: int
    for_ms: int
    every_ms: int = 0


@dataclass(frozen=True)
class Case:
    """All inputs of a run.

    Attributes:
        spares: servers that are not members at the start.
        drifts_ppm: how fast each server's clock runs, in parts per million.
        calm_ms: when all faults end.
        asks: the requests that go straight to the consensus layer if there are no clients.
        clients: the number of clients. With none, only the plan's requests write.
        think_us: a client's mean pause between recipes.
        epoch_counter_max: the maximum number of txns in an epoch.
        is_grouped: whether the voters form three groups, with hierarchical, weighted quorums.
        weights: (voter, weight) for each voter whose weight is not 1.
        has_operator: whether a super user's client reconfigures the ensemble from time to time.
        historians: the number of clients that only try to read history that ACLs hide from them.
        keeper_users: the number of further clients that use ClickHouse Keeper's requests.
        has_team: whether further clients share znodes through a role, whose members change all the time.
        greedy_clients: the number of clients that only do work in bulk. With any, the servers have small limits for
            one step, so that they do that work in slices.
        checkpoint_ms: the checkpoint interval, or 0 for none. A checkpoint drops all but `checkpoint_kept` segments
            of the log before it, so that lagging servers need a snapshot.
        local_sessions: whether new sessions are local. With `upgrades_sessions`, they become global before they own
            an ephemeral.
        children_created: the initial sequence number of the queues. After 2147483647 it turns negative.
        recipe: if set, the clients are real ones, in programs that use this recipe. Otherwise they are protocol-level.
        program_faults: the kinds of faults injected into those programs, at times that the seed picks during the run.
        loses_servers: whether some servers stay down after the faults end: former members, and as many members as a
            quorum can spare.
        disconnecting: the servers with `keepConnections=false`, which makes every election close all connections.
        idle_phases_ms: (from, until) of each time in which the clients only ping.
        read_only_mode: whether a server without a leader serves reads.
        far_server: the server that is `far_us` further from all others, or 0.
        socket_bytes: how much a server's socket takes before its client has read any, or 0 for no limit.
        timeouts_ms_max: a server's `maxSessionTimeout` before and after its first restart, or nothing if that stays.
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
    keeper_users: int = 0
    has_team: bool = False
    greedy_clients: int = 0
    children_created: int = 0
    recipe: str = ""
    program_faults: tuple[str, ...] = ()
    disconnecting: tuple[int, ...] = ()
    idle_phases_ms: tuple[tuple[int, int], ...] = ()
    socket_bytes: int = 0
    read_only_mode: bool = False
    far_server: int = 0
    slowness: tuple[Slowness, ...] = ()
    timeouts_ms_max: tuple[int, ...] = ()

    @property
    def far_us(self) -> int:
        """The delay that distance adds to a message."""
        return self.tick_ms * 40 if self.far_server else 0

    @property
    def servers(self) -> tuple[int, ...]:
        """The ids of all servers."""
        return (*self.voters, *self.observers, *self.spares)

    def to_json(self) -> dict[str, Any]:
        """Return the case as a JSON object."""
        fields = asdict(self)
        fields["faults"] = [fx.to_json(fault) for fault in self.faults]
        return {"format": FORMAT, **fields}

    @staticmethod
    def from_json(fields: dict[str, Any]) -> Case:
        """Parse the output of `to_json`. Raise ValueError if it is not a valid case."""
        fields = dict(fields)
        if fields.pop("format", None) != FORMAT:
            raise ValueError("this is no case, or one of another version of the simulator")
        fields = {name: tuple(value) if isinstance(value, list) else value for name, value in fields.items()}
        try:
            fields["faults"] = tuple(fx.from_json(fault) for fault in fields["faults"])
            fields["asks"] = tuple(LeaderRequest(*ask) for ask in fields["asks"])
            fields["weights"] = tuple((voter, weight) for voter, weight in fields.get("weights", ()))
            fields["idle_phases_ms"] = tuple((since, until) for since, until in fields.get("idle_phases_ms", ()))
            fields["slowness"] = tuple(Slowness(*each) for each in fields.get("slowness", ()))
            return Case(**fields)
        except (KeyError, TypeError) as error:
            raise ValueError(f"this case has other fields than this version of the simulator knows: {error}") from error

    def describe(self) -> list[str]:
        """Return readable lines: one for the setup, and then one for each fault."""
        lines = [
            f"seed {self.seed}, plan {self.plan}: voters {list(self.voters)}, observers {list(self.observers)},"
            f" spares {list(self.spares)}{self._describe_groups()};"
            f" {self.epoch_counter_max} transactions an epoch;"
            f" tick {self.tick_ms} ms, init {self.init_limit}, sync {self.sync_limit} ticks;"
            f" checkpoint every {self.checkpoint_ms} ms, {self.checkpoint_kept} segments kept;"
            f"{_sessions_text(self)}{' some servers are lost for good;' * self.loses_servers}"
            f" network {self.latency_us}+{self.jitter_us} us, disk {self.disk_us} us;"
            f" {self.clients} clients{' and an operator' * self.has_operator}{' and a team' * self.has_team}"
            f"{f' of the recipe {self.recipe}' * bool(self.recipe)}"
            f"{f' and {self.keeper_users} users of Keeper' * bool(self.keeper_users)}"
            f"{f' and {self.greedy_clients} greedy ones' * bool(self.greedy_clients)}"
            f"{f' and {self.historians} historians' * bool(self.historians)}, {len(self.asks)} requests,"
            f"{f' queues have had {self.children_created} items,' * bool(self.children_created)}"
            f"{f' {list(self.disconnecting)} keep no connections,' * bool(self.disconnecting)}"
            f"{f' idle during {list(self.idle_phases_ms)} ms,' * bool(self.idle_phases_ms)}"
            f"{f' sockets of {self.socket_bytes} bytes,' * bool(self.socket_bytes)}"
            f"{f' server {self.far_server} is far,' * bool(self.far_server)}{' read-only mode,' * self.read_only_mode}"
            f"{f' timeouts of at most {list(self.timeouts_ms_max)} ms,' * bool(self.timeouts_ms_max)}"
            f" calm from {self.calm_ms / 1000:.3f} s on"
        ]
        if self.program_faults:
            lines.append(f"at any step of a program: {', '.join(self.program_faults)}")
        return lines + [str(each) for each in self.slowness] + [fx.describe(fault) for fault in self.faults]

    def _describe_groups(self) -> str:
        weights = ", ".join(f"server {voter} {weight}" for voter, weight in self.weights)
        return f", in groups{' that weigh ' * bool(weights)}{weights}" if self.is_grouped else ""


def _sessions_text(case: Case) -> str:
    if not case.local_sessions:
        return ""
    return " local sessions that may be upgraded;" if case.upgrades_sessions else " local sessions;"
