"""Lists the events that are enabled in a takeover's state, and explores them exhaustively or at random."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from tools.sim.exploration.search import breadth_first
from tools.sim.takeover_model import frozen_logic
from tools.sim.takeover_model.apache_model import BARRIER_REPLY, BARRIER_REQUEST, NOBODY, last_zxid
from tools.sim.takeover_model.frozen_logic import GONE
from tools.sim.takeover_model.world import (
    HOLD,
    Event,
    EventCounts,
    ModelState,
    Transition,
    UnsafeTakeoverError,
    held,
    looking,
    place_of,
)
from zkstore.server.takeover.participant_state import TakeoverStage

_HORIZON: Final = 2 * HOLD + 2
"""After this many clock steps, nothing depends on time any more."""


_RARE: Final = frozenset({"pass_time", "thaw"})
_FAULTS_SHARE: Final = 0.05
_STEPS_MAX: Final = 400


@dataclass
class TakeoverReport:
    """The result of a search or a random walk. See `exploration.explorer.ExplorationReport`."""

    states: int = 0
    transitions: int = 0
    depth: int = 0
    is_complete: bool = False
    violation: str | None = None
    trace: list[Event] = field(default_factory=list)
    successes: int = 0


class TakeoverExplorer:
    """Explores the states of a takeover within `bounds`.

    With `is_prompt`, time passes only when no other event is enabled. Some ensemble must then end up serving.
    """

    def __init__(self, bounds: EventCounts, *, is_prompt: bool = False) -> None:
        self._bounds = bounds
        self._is_prompt = is_prompt

    def explore(self, start: ModelState, *, states_max: int) -> TakeoverReport:
        """Search exhaustively from `start`."""
        report = TakeoverReport()
        breadth_first(
            report, start, lambda each: (*self.work(each), *self.faults(each)), self.after, states_max=states_max
        )
        return report

    def walk(self, start: ModelState, random: Random) -> TakeoverReport:
        """Take one random path. Time rarely passes while other events are enabled."""
        report, state = TakeoverReport(states=1), start
        while len(report.trace) < _STEPS_MAX and report.violation is None:
            work, faults = self.work(state), self.faults(state)
            if not work:
                report.is_complete = True
                break
            if faults and random.random() < _FAULTS_SHARE:
                event = random.choice(faults)
            else:
                [event] = random.choices(work, [0.1 if each.kind in _RARE else 1 for each in work])
            report.trace.append(event)
            try:
                state = self.after(state, event)
            except UnsafeTakeoverError as error:
                report.violation = str(error)
        report.successes = sum(new_server.has_succeeded for new_server in state.new_servers)
        return report

    def advance_to(self, state: ModelState, stage: TakeoverStage) -> ModelState:
        """Run without faults or delays until all new servers have reached `stage`."""
        while any(new_server.part.stage is not stage for new_server in state.new_servers):
            state = self.after(state, self.work(state)[0])
        return state

    def play(self, state: ModelState, script: Sequence[Event]) -> ModelState:
        """Play a fixed sequence of events. Raises UnsafeTakeoverError."""
        for event in script:
            assert event in (*self.work(state), *self.faults(state)), f"the event {event} is not enabled"
            state = self.after(state, event)
        return state

    def work(self, state: ModelState) -> list[Event]:
        """Return the enabled events that are not faults."""
        found = [*self._old_work(state), *self._new_work(state), *self._command_work(state)]
        if state.clock < _HORIZON and not (self._is_prompt and found):
            found.append(Event("pass_time"))
        for voter, thaws_at in enumerate(state.thaws_at):
            if state.old.voters[voter].is_frozen and state.clock >= thaws_at:
                found.append(Event("thaw", voter))
        return found

    def _old_work(self, state: ModelState) -> Iterator[Event]:
        old = state.old
        voters = len(old.voters)
        for learner, link in enumerate(old.links):
            runs = learner >= voters or old.voters[learner].runs
            if link is not None:
                if link.up and old.leads(link.leader):
                    yield Event("hear", learner)
                if link.down and runs:
                    yield Event("take_in", learner)
                elif runs and not old.leads(link.leader):
                    yield Event("lose", learner)
            elif runs and (learner >= voters or old.voters[learner].leader == NOBODY):
                yield from self._joining(state, learner)
        if len(looking(old)) >= old.quorum:
            yield Event("elect")
        for leader in range(voters):
            if old.leads(leader) and sum(voter.leader == leader for voter in old.voters) < old.quorum:
                yield Event("resign", leader)

    def _joining(self, state: ModelState, learner: int) -> Iterator[Event]:
        """Yield the event in which a learner joins the leader with the newest epoch, if it can."""
        old, number = state.old, learner - len(state.old.voters)
        leaders = [leader for leader in range(len(old.voters)) if old.leads(leader)]
        if not leaders:
            return
        leader = max(leaders, key=lambda each: old.voters[each].epoch)
        voter = old.voters[leader]
        if number < 0:
            if old.voters[learner].epoch <= voter.epoch:
                yield Event("join", learner, leader)
        elif not state.new_servers[number].has_succeeded and state.new_servers[number].part.keeps_zxid(
            voter.epoch
        ) <= last_zxid(voter.log):
            yield Event("join", learner, leader)

    def _new_work(self, state: ModelState) -> Iterator[Event]:
        old, voters = state.old, len(state.old.voters)
        for number, new_server in enumerate(state.new_servers):
            part, link = new_server.part, old.links[voters + number]
            if (
                part.needs_barrier
                and link is not None
                and BARRIER_REQUEST not in link.up
                and BARRIER_REPLY not in link.down
            ):
                yield Event("ask", number)
            if part.to_watch:
                for voter in held(voters):
                    if self._probe_changes_state(state, number, voter):
                        yield Event("look_at", number, voter)
            if (
                part.is_doubtful(state.clock)
                and part.founding is not None
                and link is not None
                and old.leads(link.leader)
                and last_zxid(old.voters[link.leader].log) <= part.founding.after_zxid
            ):
                yield Event("doubt", number)
            if new_server.has_succeeded:
                for other, each in enumerate(state.new_servers):
                    if each.part.stage is TakeoverStage.ARMED:
                        yield Event("spread", number, other)

    @staticmethod
    def _probe_changes_state(state: ModelState, number: int, voter: int) -> bool:
        decider = state.new_servers[number].decider
        if state.old.voters[voter].is_alive:
            return frozen_logic.after(decider, "accepted", place_of(voter))[0] != decider
        return frozen_logic.after(decider, "refused", place_of(voter), state.clock)[0] != decider

    @staticmethod
    def _command_work(state: ModelState) -> Iterator[Event]:
        if state.command == GONE:
            return
        if frozen_logic.takeover(state.command).actions:
            yield Event("act")
        else:
            for number in range(len(state.new_servers)):
                if Transition(state).take(Event("report", number)).command != state.command:
                    yield Event("report", number)

    def faults(self, state: ModelState) -> list[Event]:
        """Return the enabled faults and client writes."""
        old, spent, bounds = state.old, state.spent, self._bounds
        voters = range(len(old.voters))
        found = []
        for voter in voters:
            if old.leads(voter):
                if spent.proposals < bounds.proposals:
                    found.append(Event("propose", voter))
                if spent.partings < bounds.partings:
                    found.append(Event("part", voter))
            if old.voters[voter].runs and spent.crashes < bounds.crashes:
                found.append(Event("crash", voter))
            if not old.voters[voter].is_alive and spent.returns < min(bounds.returns, spent.crashes):
                found.append(Event("come_back", voter))
        if spent.deaths < bounds.deaths and state.command != GONE:
            found.append(Event("die"))
        if spent.failures < bounds.failures:
            found += [Event("fail", number) for number in range(len(state.new_servers))]
        return found

    def after(self, state: ModelState, event: Event) -> ModelState:
        """Return the next state. Raises UnsafeTakeoverError, also for a final state in which no ensemble serves."""
        following = Transition(state).take(event)
        if self._is_prompt and not self.work(following) and not is_served(following):
            raise UnsafeTakeoverError("no end: neither the old servers nor the new ones serve")
        return following


def has_quorum(state: ModelState, leader: int) -> bool:
    """Return whether a quorum of running voters follows this leader."""
    voters = state.old.voters
    return sum(voter.runs and voter.leader == leader for voter in voters) >= state.old.quorum


def is_served(state: ModelState) -> bool:
    """Return whether the old or the new ensemble can commit writes."""
    succeeded = sum(new_server.has_succeeded for new_server in state.new_servers)
    old = any(state.old.leads(leader) and has_quorum(state, leader) for leader in range(len(state.old.voters)))
    return old or succeeded > len(state.new_servers) // 2
