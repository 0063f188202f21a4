"""A takeover at one moment, what comes of the next thing that happens, and what must never be.

Time counts in steps that are the same for all. Nothing is quick by itself: what is under way may arrive after any other
thing, and after any time.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from tools.sim.takeover_model import apache_model, frozen_logic
from tools.sim.takeover_model.apache_model import ANSWER, NOBODY, QUESTION, OldEnsemble, last_zxid
from tools.sim.takeover_model.frozen_logic import GONE, Frozen
from zkstore.server.takeover.coordinator import (
    CallServer,
    Coordinator,
    KillVoter,
    ParticipantReport,
    ReleaseVoter,
    StopVoter,
    TakeoverVerb,
)
from zkstore.server.takeover.participant_state import Founding, ParticipantState, Place, TakeoverRequest, TakeoverStage

HOLD: Final = 2
"""For how long the held are stopped, at least."""

NAME: Final = "1" * 32


class Successor(NamedTuple):
    """One of the new servers: its part of the takeover, and what is on its disk."""

    decider: Frozen
    log: tuple[int, ...] = ()
    note: tuple[Founding, bool] | None = None

    @property
    def part(self) -> ParticipantState:
        """To look at."""
        return frozen_logic.succession(self.decider)

    @property
    def has_succeeded(self) -> bool:
        """Whether it serves in an ensemble of its own."""
        return self.note is not None and self.note[1]


class Chances(NamedTuple):
    """How often things happened that are bounded; and, as `Courses.most`, how often they may.

    Attributes:
        proposals: writes that clients ask for.
        partings: the leader is cut off from all voters, not from the new servers.
        deaths: of the command.
        crashes: of old voters; `returns`: their starts.
        failures: of new servers, which start again at once.
    """

    proposals: int = 0
    partings: int = 0
    deaths: int = 0
    crashes: int = 0
    returns: int = 0
    failures: int = 0


class Moment(NamedTuple):
    """Everything. `thaws_at` says of each old voter from when on it may run again, 0 if it was not stopped."""

    old: OldEnsemble
    successors: tuple[Successor, ...]
    command: Frozen
    thaws_at: tuple[int, ...]
    clock: int = 0
    spent: Chances = Chances()


class Happening(NamedTuple):
    """What comes next: the name of a method of `Unfolding`, and whom it is about."""

    kind: str
    who: int = 0
    whom: int = 0

    def __str__(self) -> str:
        return f"{self.kind.replace('_', ' ')} {self.who} {self.whom}"


class UnsafeTakeoverError(AssertionError):
    """A law is broken."""


def place_of(voter: int) -> Place:
    """Where an old voter's port is."""
    return f"old{voter}", 3888


def first_moment(voters: int, successors: int) -> Moment:
    """All follow the leader, who is the last of the voters, and the command has just begun."""
    old = apache_model.beginning(voters, successors)
    places = [place_of(voter) for voter in range(voters)]
    order = TakeoverRequest(NAME, old.voters[-1].epoch, tuple(places[:-1]), HOLD, 0, left=tuple(places[-1:]))
    command = Coordinator(order, range(successors), held(voters), [voters - 1])
    part = Successor(frozen_logic.freeze(ParticipantState()))
    return Moment(old, (part,) * successors, frozen_logic.freeze(command), (0,) * voters)


class Unfolding:
    """From one moment to the next."""

    def __init__(self, moment: Moment) -> None:
        self._before = moment
        self._old = moment.old
        self._successors = list(moment.successors)
        self._command = moment.command
        self._thaws_at = list(moment.thaws_at)
        self._clock = moment.clock
        self._spent = moment.spent
        self._voters = len(moment.thaws_at)

    def take(self, happening: Happening) -> Moment:
        """What comes of it. Raises UnsafeTakeoverError."""
        getattr(self, happening.kind)(happening.who, happening.whom)
        self._check_laws()
        successors, thaws_at = tuple(self._successors), tuple(self._thaws_at)
        return Moment(self._old, successors, self._command, thaws_at, self._clock, self._spent)

    def _check_laws(self) -> None:
        """Each new server that serves has all that was ever acknowledged, also later, and all have the same."""
        histories = set()
        for number, successor in enumerate(self._successors):
            if successor.note is not None and successor.note[1]:
                founding = successor.note[0]
                history = tuple(zxid for zxid in successor.log if zxid <= founding.after_zxid)
                histories.add((founding, history))
                if missing := self._old.acknowledged.difference(history):
                    law = "two truths" if self._before.successors[number].has_succeeded else "lost"
                    raise UnsafeTakeoverError(f"{law}: new server {number} has taken over without {min(missing):#x}")
        if len(histories) > 1:
            raise UnsafeTakeoverError("different histories: the new servers do not begin with the same txns")

    def _count(self, chance: str) -> None:
        self._spent = self._spent._replace(**{chance: getattr(self._spent, chance) + 1})

    # --- Apache's servers -------------------------------------------------------------------------

    def propose(self, leader: int, _: int) -> None:
        """A client writes."""
        self._count("proposals")
        self._old = apache_model.propose(self._old, leader)

    def hear(self, learner: int, _: int) -> None:
        """The leader hears the oldest thing that this one has said."""
        self._old = apache_model.hear(self._old, learner)

    def take_in(self, learner: int, _: int) -> None:
        """This learner hears the oldest thing that its leader has said."""
        self._old, said = apache_model.take(self._old, learner)
        number = learner - self._voters
        if number < 0:
            return
        successor = self._successors[number]
        if said == ANSWER:
            self._decide(number, "passed", last_zxid(successor.log))
        elif said < 0:
            self._decide(number, "committed", -said)
        else:
            self._successors[number] = successor._replace(log=(*successor.log, said))

    def lose(self, learner: int, _: int) -> None:
        """The connection to its leader ends."""
        self._old = apache_model.lose(self._old, learner)
        if learner >= self._voters:
            self._decide(learner - self._voters, "lost")

    def join(self, learner: int, leader: int) -> None:
        """It comes to a leader, and is brought in step."""
        self._old = apache_model.join(self._old, learner, leader)
        number, voter = learner - self._voters, self._old.voters[leader]
        if number >= 0:
            self._successors[number] = self._successors[number]._replace(log=voter.log)
            self._decide(number, "led", voter.epoch)
            self._decide(number, "committed", apache_model.committed_zxid(self._old, leader))

    def elect(self, *_: int) -> None:
        """All that look for a leader find one."""
        self._old = apache_model.elect(self._old, looking(self._old))

    def resign(self, leader: int, _: int) -> None:
        """It has no quorum."""
        self._old = apache_model.resign(self._old, leader)

    def thaw(self, voter: int, _: int) -> None:
        """It runs again by itself."""
        self._thaws_at[voter] = 0
        self._old = apache_model.thaw(self._old, voter)

    # --- faults -----------------------------------------------------------------------------------

    def part(self, leader: int, _: int) -> None:
        """No voter hears of the leader any more, and it does not know yet."""
        self._count("partings")
        for learner in range(self._voters):
            link = self._old.links[learner]
            if link is not None and link.leader == leader:
                self._old = apache_model.lose(self._old, learner)

    def crash(self, voter: int, _: int) -> None:
        """An old server ends by itself."""
        self._count("crashes")
        self._old = apache_model.kill(self._old, voter)

    def come_back(self, voter: int, _: int) -> None:
        """An old server that has crashed is started."""
        self._count("returns")
        self._old = apache_model.start(self._old, voter)

    def fail(self, number: int, _: int) -> None:
        """A new server's process ends, and another one goes on with what is on disk."""
        self._count("failures")
        self._old = apache_model.lose(self._old, self._voters + number)
        successor = self._successors[number]
        part = (
            ParticipantState()
            if successor.note is None
            else ParticipantState(successor.note[0], has_succeeded=successor.note[1])
        )
        self._successors[number] = successor._replace(decider=frozen_logic.freeze(part))

    def die(self, *_: int) -> None:
        """The operator's command ends in the middle of things."""
        self._count("deaths")
        self._command = GONE

    # --- new servers ------------------------------------------------------------------------------

    def pass_time(self, *_: int) -> None:
        """For everybody alike."""
        self._clock += 1
        for number in range(len(self._successors)):
            self._decide(number, "tick", self._clock)

    def look_at(self, number: int, voter: int) -> None:
        """A new server connects to an old one's port. A stopped process takes the connection, too."""
        if self._old.voters[voter].is_alive:
            self._decide(number, "answered", place_of(voter))
        else:
            self._decide(number, "refused", place_of(voter), self._clock)

    def ask(self, number: int, _: int) -> None:
        """The question whose answer is the barrier."""
        self._old = apache_model.say(self._old, self._voters + number, QUESTION)

    def doubt(self, number: int, _: int) -> None:
        """A new server has its leader propose something: whether it is committed tells who lives."""
        link = self._old.links[self._voters + number]
        assert link is not None
        self._old = apache_model.propose(self._old, link.leader)

    def spread(self, number: int, other: int) -> None:
        """A new server that has taken over tells another one."""
        self._decide(other, "succeed", NAME)

    def _decide(self, number: int, method: str, *arguments: object) -> str:
        """Have the real code decide, and its note on disk."""
        successor = self._successors[number]
        decider, reply = frozen_logic.after(successor.decider, method, *arguments)
        part = frozen_logic.succession(decider)
        has_succeeded = part.stage is TakeoverStage.SUCCEEDED
        note = None if part.founding is None else (part.founding, has_succeeded)
        self._successors[number] = successor._replace(decider=decider, note=note)
        if has_succeeded and self._old.links[self._voters + number] is not None:
            self._old = apache_model.lose(self._old, self._voters + number)
        return str(reply or "")

    # --- the command ------------------------------------------------------------------------------

    def act(self, place: int, _: int) -> None:
        """The command does one of the things that are to be done."""
        action = frozen_logic.takeover(self._command).actions[place]
        self._command = frozen_logic.without_action(self._command, place)
        match action:
            case CallServer(number, verb, after_zxid):
                self.report(number, 0, self._tell(number, verb, after_zxid))
            case StopVoter(voter):
                self._stop(voter)
            case KillVoter(voter):
                self._kill(voter)
            case ReleaseVoter(voter):
                self.thaw(voter, 0)

    def _tell(self, number: int, verb: TakeoverVerb, after_zxid: int) -> str:
        match verb:
            case TakeoverVerb.PREPARE:
                link = self._old.links[self._voters + number]
                order = frozen_logic.takeover(self._command)._order
                return self._decide(number, "prepare", order, link.epoch if link else 0, self._clock)
            case TakeoverVerb.ASK:
                return self._decide(number, "ask", NAME, self._clock)
            case TakeoverVerb.ARM:
                return self._decide(number, "arm", NAME, after_zxid, self._clock)
            case TakeoverVerb.SUCCEED:
                return self._decide(number, "succeed", NAME)
            case TakeoverVerb.WITHDRAW:
                return self._decide(number, "withdraw", NAME)

    def _stop(self, voter: int) -> None:
        """A voter that may have turned to another leader is not stopped."""
        if not self._follows(voter):
            self._hear_of("fail", "it does not follow the leader")
            return
        if self._old.voters[voter].is_alive:
            self._old = apache_model.freeze(self._old, voter)
            self._thaws_at[voter] = self._clock + HOLD
        self._hear_of("stopped", voter)

    def _follows(self, voter: int) -> bool:
        return self._old.voters[voter].leader == self._voters - 1

    def _kill(self, voter: int) -> None:
        """A stopped voter is killed only if it has stayed stopped."""
        if voter in held(self._voters) and not self._old.voters[voter].is_frozen:
            self._hear_of("ran_again", voter)
        else:
            self._old = apache_model.kill(self._old, voter)
            self._hear_of("killed", voter)

    def report(self, number: int, _: int, wrong: str = "") -> None:
        """The command hears how far a new server is."""
        part = self._successors[number].part
        name = NAME if part.stage is not TakeoverStage.FOLLOWING else ""
        self._hear_of(
            "reported", number, ParticipantReport(part.stage, name, 0, part.barrier_zxid, reason=wrong or part.reason)
        )

    def _hear_of(self, method: str, *arguments: object) -> None:
        self._command, _ = frozen_logic.after(self._command, method, *arguments)


def held(voters: int) -> range:
    """Those that the command stops: all but the leader, who is the last one in the beginning."""
    return range(voters - 1)


def looking(old: OldEnsemble) -> tuple[int, ...]:
    """The voters that look for a leader."""
    return tuple(number for number, voter in enumerate(old.voters) if voter.runs and voter.leader == NOBODY)
