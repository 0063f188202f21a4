"""Lists the events that are enabled in a takeover's state, and explores them exhaustively or at random."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final

from tools.sim.exploration.search import breadth_first
from tools.sim.takeover_model import frozen_logic
from tools.sim.takeover_model.apache_model import ANSWER, NOBODY, QUESTION, last_zxid
from tools.sim.takeover_model.frozen_logic import GONE
from tools.sim.takeover_model.world import (
    HOLD,
    Chances,
    Happening,
    Moment,
    Unfolding,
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
class CoursesReport:
    """The result of a search or a random walk. See `exploration.explorer.ExplorationReport`."""

    states: int = 0
    transitions: int = 0
    depth: int = 0
    is_complete: bool = False
    violation: str | None = None
    trace: list[Happening] = field(default_factory=list)
    successes: int = 0


class Courses:
    """Explores the states of a takeover within `bounds`.

    With `is_prompt`, time passes only when no other event is enabled. Some ensemble must then end up serving.
    """

    def __init__(self, most: Chances, *, is_prompt: bool = False) -> None:
        self._most = most
        self._is_prompt = is_prompt

    def explore(self, start: Moment, *, states_max: int) -> CoursesReport:
        """Search exhaustively from `start`."""
        report = CoursesReport()
        breadth_first(
            report, start, lambda each: (*self.work(each), *self.faults(each)), self.after, states_max=states_max
        )
        return report

    def walk(self, start: Moment, dice: Random) -> CoursesReport:
        """Take one random path. Time rarely passes while other events are enabled."""
        report, moment = CoursesReport(states=1), start
        while len(report.trace) < _STEPS_MAX and report.violation is None:
            work, faults = self.work(moment), self.faults(moment)
            if not work:
                report.is_complete = True
                break
            if faults and dice.random() < _FAULTS_SHARE:
                happening = dice.choice(faults)
            else:
                [happening] = dice.choices(work, [0.1 if each.kind in _RARE else 1 for each in work])
            report.trace.append(happening)
            try:
                moment = self.after(moment, happening)
            except UnsafeTakeoverError as error:
                report.violation = str(error)
        report.successes = sum(successor.has_succeeded for successor in moment.successors)
        return report

    def lead_on(self, moment: Moment, stage: TakeoverStage) -> Moment:
        """Run without faults or delays until all new servers have reached `stage`."""
        while any(successor.part.stage is not stage for successor in moment.successors):
            moment = self.after(moment, self.work(moment)[0])
        return moment

    def play(self, moment: Moment, script: Sequence[Happening]) -> Moment:
        """Play a fixed sequence of events. Raises UnsafeTakeoverError."""
        for happening in script:
            assert happening in (*self.work(moment), *self.faults(moment)), f"it cannot be that {happening}"
            moment = self.after(moment, happening)
        return moment

    def work(self, moment: Moment) -> list[Happening]:
        """Return the enabled events that are not faults."""
        found = [*self._old_work(moment), *self._new_work(moment), *self._command_work(moment)]
        if moment.clock < _HORIZON and not (self._is_prompt and found):
            found.append(Happening("pass_time"))
        for voter, thaws_at in enumerate(moment.thaws_at):
            if moment.old.voters[voter].is_frozen and moment.clock >= thaws_at:
                found.append(Happening("thaw", voter))
        return found

    def _old_work(self, moment: Moment) -> Iterator[Happening]:
        old = moment.old
        voters = len(old.voters)
        for learner, link in enumerate(old.links):
            runs = learner >= voters or old.voters[learner].runs
            if link is not None:
                if link.up and old.leads(link.leader):
                    yield Happening("hear", learner)
                if link.down and runs:
                    yield Happening("take_in", learner)
                elif runs and not old.leads(link.leader):
                    yield Happening("lose", learner)
            elif runs and (learner >= voters or old.voters[learner].leader == NOBODY):
                yield from self._joining(moment, learner)
        if len(looking(old)) >= old.quorum:
            yield Happening("elect")
        for leader in range(voters):
            if old.leads(leader) and sum(voter.leader == leader for voter in old.voters) < old.quorum:
                yield Happening("resign", leader)

    def _joining(self, moment: Moment, learner: int) -> Iterator[Happening]:
        """Yield the event in which a learner joins the leader with the newest epoch, if it can."""
        old, number = moment.old, learner - len(moment.old.voters)
        leaders = [leader for leader in range(len(old.voters)) if old.leads(leader)]
        if not leaders:
            return
        leader = max(leaders, key=lambda each: old.voters[each].epoch)
        voter = old.voters[leader]
        if number < 0:
            if old.voters[learner].epoch <= voter.epoch:
                yield Happening("join", learner, leader)
        elif not moment.successors[number].has_succeeded and moment.successors[number].part.keeps_zxid(
            voter.epoch
        ) <= last_zxid(voter.log):
            yield Happening("join", learner, leader)

    def _new_work(self, moment: Moment) -> Iterator[Happening]:
        old, voters = moment.old, len(moment.old.voters)
        for number, successor in enumerate(moment.successors):
            part, link = successor.part, old.links[voters + number]
            if part.needs_barrier and link is not None and QUESTION not in link.up and ANSWER not in link.down:
                yield Happening("ask", number)
            if part.to_watch:
                for voter in held(voters):
                    if self._tells_something(moment, number, voter):
                        yield Happening("look_at", number, voter)
            if (
                part.is_doubtful(moment.clock)
                and part.founding is not None
                and link is not None
                and old.leads(link.leader)
                and last_zxid(old.voters[link.leader].log) <= part.founding.after_zxid
            ):
                yield Happening("doubt", number)
            if successor.has_succeeded:
                for other, each in enumerate(moment.successors):
                    if each.part.stage is TakeoverStage.ARMED:
                        yield Happening("spread", number, other)

    @staticmethod
    def _tells_something(moment: Moment, number: int, voter: int) -> bool:
        decider = moment.successors[number].decider
        if moment.old.voters[voter].is_alive:
            return frozen_logic.after(decider, "answered", place_of(voter))[0] != decider
        return frozen_logic.after(decider, "refused", place_of(voter), moment.clock)[0] != decider

    @staticmethod
    def _command_work(moment: Moment) -> Iterator[Happening]:
        if moment.command == GONE:
            return
        if frozen_logic.takeover(moment.command).actions:
            yield Happening("act")
        else:
            for number in range(len(moment.successors)):
                if Unfolding(moment).take(Happening("report", number)).command != moment.command:
                    yield Happening("report", number)

    def faults(self, moment: Moment) -> list[Happening]:
        """Return the enabled faults and client writes."""
        old, spent, most = moment.old, moment.spent, self._most
        voters = range(len(old.voters))
        found = []
        for voter in voters:
            if old.leads(voter):
                if spent.proposals < most.proposals:
                    found.append(Happening("propose", voter))
                if spent.partings < most.partings:
                    found.append(Happening("part", voter))
            if old.voters[voter].runs and spent.crashes < most.crashes:
                found.append(Happening("crash", voter))
            if not old.voters[voter].is_alive and spent.returns < min(most.returns, spent.crashes):
                found.append(Happening("come_back", voter))
        if spent.deaths < most.deaths and moment.command != GONE:
            found.append(Happening("die"))
        if spent.failures < most.failures:
            found += [Happening("fail", number) for number in range(len(moment.successors))]
        return found

    def after(self, moment: Moment, happening: Happening) -> Moment:
        """Return the next state. Raises UnsafeTakeoverError, also for a final state in which no ensemble serves."""
        following = Unfolding(moment).take(happening)
        if self._is_prompt and not self.work(following) and not is_served(following):
            raise UnsafeTakeoverError("no end: neither the old servers nor the new ones serve")
        return following


def has_quorum(moment: Moment, leader: int) -> bool:
    """Return whether a quorum of running voters follows this leader."""
    voters = moment.old.voters
    return sum(voter.runs and voter.leader == leader for voter in voters) >= moment.old.quorum


def is_served(moment: Moment) -> bool:
    """Return whether the old or the new ensemble can commit writes."""
    succeeded = sum(successor.has_succeeded for successor in moment.successors)
    old = any(moment.old.leads(leader) and has_quorum(moment, leader) for leader in range(len(moment.old.voters)))
    return old or succeeded > len(moment.successors) // 2
