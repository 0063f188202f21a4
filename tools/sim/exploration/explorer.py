"""Visits every state of a small ensemble, breadth first, and checks the safety of consensus in each.

Every enabled action is tried in every state: a message arrives; a disk completes its oldest write; a server decides to
lead or follow; a leader proposes, reconfigures or gives up; a link breaks at one end, with or without losing messages
in flight; a server crashes, starts or ticks; a disk gets slow or fast. Decisions and faults are bounded, while
deliveries and disk writes are not. Because the search is breadth first, the trace to a violation is a shortest one.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Final

from tools.sim.exploration.disk import SIZE_MAX, ModelDisk, membership
from tools.sim.exploration.observer import ObserverState
from tools.sim.exploration.search import breadth_first
from tools.sim.exploration.server import ModelServer
from tools.sim.exploration.states import StateCache
from tools.sim.exploration.world import Action, EventCounts, Transition, WorldState

_WEIGHTS: Final = (0.85, 0.12, 0.03)
"""The weights with which a random walk picks pending I/O, a server's decision, or a fault."""


@dataclass
class ExplorationReport:
    """The result of a search or a random walk.

    Attributes:
        states: the number of distinct states, reached by `transitions` steps.
        depth: the number of actions that lead to the last state.
        server_states: the number of distinct states of single servers.
        is_complete: whether the state space was exhausted.
        checks: the number of calls to each observer method.
        violation: the first violation. `trace` holds the actions that led to it; a walk always fills `trace`.
        knowledge: the observer's state at the end of a walk.
    """

    states: int = 0
    transitions: int = 0
    depth: int = 0
    server_states: int = 0
    is_complete: bool = False
    checks: Counter[str] = field(default_factory=Counter)
    violation: str | None = None
    trace: list[Action] = field(default_factory=list)
    knowledge: ObserverState = field(default_factory=ObserverState)


class Exploration:
    """The state space of `size` servers. `voters` are the initial voters; the default is all servers."""

    def __init__(self, size: int = 3, bounds: EventCounts | None = None, voters: frozenset[int] | None = None) -> None:
        assert size <= SIZE_MAX, f"at most {SIZE_MAX} servers"
        self.size = size
        self.config = membership(voters or range(1, size + 1))
        self.bounds = bounds or EventCounts()
        self.reconfigurations: tuple[tuple[int, ...], ...] = ()
        self.servers = StateCache()
        self.checks: Counter[str] = Counter()

    def initial_state(self) -> WorldState:
        """Return the state in which all servers are down and have empty disks."""
        servers = [ModelServer(server_id, self.config, ModelDisk()) for server_id in range(1, self.size + 1)]
        numbers = tuple(self.servers.add(server) for server in servers)
        return WorldState(numbers, (), ObserverState(), EventCounts())

    def explore(
        self,
        start: WorldState,
        *,
        states_max: int,
        progress: Callable[[ExplorationReport], None] | None = None,
        every: int = 10_000,
    ) -> ExplorationReport:
        """Search from `start` until no state is left, `states_max` is reached or an invariant is violated."""
        report = ExplorationReport(checks=self.checks)

        def on_new_state() -> None:
            if progress is not None and report.states % every == 0:
                progress(report)

        breadth_first(report, start, self.actions, self.after, states_max=states_max, on_new_state=on_new_state)
        report.server_states = len(self.servers)
        return report

    def walk(self, start: WorldState, random: Random, *, steps_max: int) -> ExplorationReport:
        """Take one random path, which goes far deeper than `explore` can. Pending I/O is favoured."""
        report, state = ExplorationReport(states=1, checks=self.checks), start
        while report.violation is None and report.transitions < steps_max:
            choices = [list(self._work(state)), list(self._decisions(state)), list(self._faults(state))]
            if not any(choices):
                report.is_complete = True
                break
            [kind] = random.choices(
                choices, [bool(kind) * share for kind, share in zip(choices, _WEIGHTS, strict=True)]
            )
            action = random.choice(kind)
            report.trace.append(action)
            report.transitions += 1
            try:
                state = self.after(state, action)
            except AssertionError as error:
                report.violation = str(error) or repr(error)
        report.server_states = len(self.servers)
        report.depth = report.transitions
        report.knowledge = state.knowledge
        return report

    def play(self, state: WorldState, *script: Action) -> WorldState:
        """Apply `script`, outside the bounds. After each action all I/O finishes, except on slow disks."""
        for action in script:
            state = self.after(state, action)
            while (step := next(self._work(state, with_slow_disks=False), None)) is not None:
                state = self.after(state, step)
        return state._replace(spent=EventCounts())

    # --- enabled actions ------------------------------------------------------------------------------

    def actions(self, state: WorldState) -> Iterator[Action]:
        """Yield every action that is enabled in `state`."""
        yield from self._work(state)
        yield from self._decisions(state)
        yield from self._faults(state)

    def _work(self, state: WorldState, *, with_slow_disks: bool = True) -> Iterator[Action]:
        """Yield the pending message deliveries and disk writes."""
        for place, link in enumerate(state.links):
            if link.leader_link and link.up:
                yield Action("receives from", link.leader, link.learner, place, message=link.up[0])
            if link.learner_link and link.down:
                yield Action("receives from", link.learner, link.leader, place, message=link.down[0])
        for server, number in enumerate(state.servers, 1):
            summary = self.servers.summaries[number]
            if summary.has_disk_work and (with_slow_disks or not summary.is_disk_slow):
                yield Action("disk finishes", server)

    def _decisions(self, state: WorldState) -> Iterator[Action]:
        spent, bounds = state.spent, self.bounds
        for server, number in enumerate(state.servers, 1):
            summary = self.servers.summaries[number]
            if not summary.is_up:
                yield Action("starts", server)
                continue
            if summary.has_role and spent.ticks < bounds.ticks:
                yield Action("ticks", server)
            if summary.may_decide or summary.may_join_ahead:
                if summary.may_decide and spent.leads < bounds.leads:
                    yield Action("leads", server)
                leaders = [
                    n for n, other in enumerate(state.servers, 1) if self.servers.summaries[other].wishes_to_lead
                ]
                if spent.follows < bounds.follows:
                    yield from (Action("follows", server, other) for other in leaders if other != server)
            if summary.can_propose and spent.proposals < bounds.proposals:
                yield Action("proposes", server)
            if summary.can_reconfigure and spent.reconfigurations < bounds.reconfigurations:
                yield from (Action("makes voters of", server, voters=voters) for voters in self.reconfigurations)

    def _faults(self, state: WorldState) -> Iterator[Action]:
        spent, bounds = state.spent, self.bounds
        for server, number in enumerate(state.servers, 1):
            summary = self.servers.summaries[number]
            if summary.is_up and spent.crashes < bounds.crashes:
                yield Action("crashes", server)
                if any(server in (link.learner, link.leader) for link in state.links):
                    yield Action("crashes", server, is_lossy=True)
            if summary.wishes_to_lead and spent.give_ups < bounds.give_ups:
                yield Action("gives up", server)
            if summary.is_up and spent.speed_changes < bounds.speed_changes:
                yield Action("disk gets fast" if summary.is_disk_slow else "disk gets slow", server)
            if summary.can_purge and spent.purges < bounds.purges:
                yield Action("purges", server)
        if spent.breaks < bounds.breaks:
            for place, link in enumerate(state.links):
                for is_lossy in (False, True):
                    if link.learner_link:
                        yield Action("loses its link to", link.learner, link.leader, place, is_lossy)
                    if link.leader_link:
                        yield Action("loses its link to", link.leader, link.learner, place, is_lossy)

    # --- transitions ----------------------------------------------------------------------------------

    def after(self, state: WorldState, action: Action) -> WorldState:
        """Return the next state. Raises InvariantViolation, or the server's own AssertionError."""
        return Transition(self.servers, self.checks, self.config.voters, state).take(action)
