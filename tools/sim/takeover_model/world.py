"""The global state of a takeover, its transitions, and its invariants.

Time advances in discrete steps on one global clock. The model is asynchronous: a message in flight can arrive after
any other event, and after any delay.
"""

from typing import Final, NamedTuple

from tools.sim.takeover_model import apache_model, frozen_logic
from tools.sim.takeover_model.apache_model import BARRIER_REPLY, BARRIER_REQUEST, NOBODY, OldEnsemble, last_zxid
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
"""The minimum number of clock steps for which a held voter stays stopped."""

NAME: Final = "1" * 32


class NewServer(NamedTuple):
    """One of the new servers: its takeover state, and the contents of its disk."""

    decider: Frozen
    log: tuple[int, ...] = ()
    record: tuple[Founding, bool] | None = None

    @property
    def part(self) -> ParticipantState:
        """Its takeover state, for reading only."""
        return frozen_logic.participant(self.decider)

    @property
    def has_succeeded(self) -> bool:
        """Whether it has taken over, and serves in the new ensemble."""
        return self.record is not None and self.record[1]


class EventCounts(NamedTuple):
    """How often each bounded event has happened or, as the explorer's bounds, may happen.

    Attributes:
        proposals: client writes.
        partings: partitions of the leader from all voters, but not from the new servers.
        deaths: deaths of the operator's command.
        crashes: crashes of old voters. `returns` counts their restarts.
        failures: crashes of new servers, which restart immediately.
    """

    proposals: int = 0
    partings: int = 0
    deaths: int = 0
    crashes: int = 0
    returns: int = 0
    failures: int = 0


class ModelState(NamedTuple):
    """The global state. `thaws_at` holds the earliest time at which each old voter may resume, or 0 if not stopped."""

    old: OldEnsemble
    new_servers: tuple[NewServer, ...]
    command: Frozen
    thaws_at: tuple[int, ...]
    clock: int = 0
    spent: EventCounts = EventCounts()


class Event(NamedTuple):
    """One step: the name of a `Transition` method, and the numbers of the servers that it concerns."""

    kind: str
    who: int = 0
    whom: int = 0

    def __str__(self) -> str:
        return f"{self.kind.replace('_', ' ')} {self.who} {self.whom}"


class UnsafeTakeoverError(AssertionError):
    """An invariant of the takeover was violated."""


def place_of(voter: int) -> Place:
    """Return the address of an old voter's election port."""
    return f"old{voter}", 3888


def initial_state(voters: int, new_servers: int) -> ModelState:
    """Return the state in which the last voter leads, all others follow, and the command has just started."""
    old = apache_model.initial_ensemble(voters, new_servers)
    places = [place_of(voter) for voter in range(voters)]
    order = TakeoverRequest(NAME, old.voters[-1].epoch, tuple(places[:-1]), HOLD, 0, left=tuple(places[-1:]))
    command = Coordinator(order, range(new_servers), held(voters), [voters - 1])
    part = NewServer(frozen_logic.freeze(ParticipantState()))
    return ModelState(old, (part,) * new_servers, frozen_logic.freeze(command), (0,) * voters)


class Transition:
    """Computes the next state. Each kind of event is a method."""

    def __init__(self, state: ModelState) -> None:
        self._before = state
        self._old = state.old
        self._new_servers = list(state.new_servers)
        self._command = state.command
        self._thaws_at = list(state.thaws_at)
        self._clock = state.clock
        self._spent = state.spent
        self._voters = len(state.thaws_at)

    def take(self, event: Event) -> ModelState:
        """Return the state after the event. Raises UnsafeTakeoverError."""
        getattr(self, event.kind)(event.who, event.whom)
        self._check_invariants()
        new_servers, thaws_at = tuple(self._new_servers), tuple(self._thaws_at)
        return ModelState(self._old, new_servers, self._command, thaws_at, self._clock, self._spent)

    def _check_invariants(self) -> None:
        """Check that all new servers that serve have the same history, and that it has every txn ever acknowledged."""
        histories = set()
        for number, new_server in enumerate(self._new_servers):
            if new_server.record is not None and new_server.record[1]:
                founding = new_server.record[0]
                history = tuple(zxid for zxid in new_server.log if zxid <= founding.after_zxid)
                histories.add((founding, history))
                if missing := self._old.acknowledged.difference(history):
                    invariant = "two truths" if self._before.new_servers[number].has_succeeded else "lost"
                    raise UnsafeTakeoverError(
                        f"{invariant}: new server {number} has taken over without {min(missing):#x}"
                    )
        if len(histories) > 1:
            raise UnsafeTakeoverError("different histories: the new servers do not begin with the same txns")

    def _count(self, chance: str) -> None:
        self._spent = self._spent._replace(**{chance: getattr(self._spent, chance) + 1})

    # --- Apache's servers -------------------------------------------------------------------------

    def propose(self, leader: int, _: int) -> None:
        """Let a client write."""
        self._count("proposals")
        self._old = apache_model.propose(self._old, leader)

    def hear(self, learner: int, _: int) -> None:
        """Deliver this learner's oldest message to its leader."""
        self._old = apache_model.hear(self._old, learner)

    def take_in(self, learner: int, _: int) -> None:
        """Deliver the leader's oldest message to this learner."""
        self._old, message = apache_model.take(self._old, learner)
        number = learner - self._voters
        if number < 0:
            return
        new_server = self._new_servers[number]
        if message == BARRIER_REPLY:
            self._decide(number, "passed", last_zxid(new_server.log))
        elif message < 0:
            self._decide(number, "committed", -message)
        else:
            self._new_servers[number] = new_server._replace(log=(*new_server.log, message))

    def lose(self, learner: int, _: int) -> None:
        """Close a learner's connection to its leader."""
        self._old = apache_model.lose(self._old, learner)
        if learner >= self._voters:
            self._decide(learner - self._voters, "lost")

    def join(self, learner: int, leader: int) -> None:
        """Connect a learner to a leader, and synchronise it."""
        self._old = apache_model.join(self._old, learner, leader)
        number, voter = learner - self._voters, self._old.voters[leader]
        if number >= 0:
            self._new_servers[number] = self._new_servers[number]._replace(log=voter.log)
            self._decide(number, "led", voter.epoch)
            self._decide(number, "committed", apache_model.committed_zxid(self._old, leader))

    def elect(self, *_: int) -> None:
        """Elect a leader among all looking voters."""
        self._old = apache_model.elect(self._old, looking(self._old))

    def resign(self, leader: int, _: int) -> None:
        """Make a leader without a quorum step down."""
        self._old = apache_model.resign(self._old, leader)

    def thaw(self, voter: int, _: int) -> None:
        """Resume a stopped voter."""
        self._thaws_at[voter] = 0
        self._old = apache_model.thaw(self._old, voter)

    # --- faults -----------------------------------------------------------------------------------

    def part(self, leader: int, _: int) -> None:
        """Partition the leader from all voters, without it noticing yet."""
        self._count("partings")
        for learner in range(self._voters):
            link = self._old.links[learner]
            if link is not None and link.leader == leader:
                self._old = apache_model.lose(self._old, learner)

    def crash(self, voter: int, _: int) -> None:
        """Crash an old server."""
        self._count("crashes")
        self._old = apache_model.kill(self._old, voter)

    def come_back(self, voter: int, _: int) -> None:
        """Restart a crashed old server."""
        self._count("returns")
        self._old = apache_model.start(self._old, voter)

    def fail(self, number: int, _: int) -> None:
        """Crash a new server, and restart it from its disk."""
        self._count("failures")
        self._old = apache_model.lose(self._old, self._voters + number)
        new_server = self._new_servers[number]
        part = (
            ParticipantState()
            if new_server.record is None
            else ParticipantState(new_server.record[0], has_succeeded=new_server.record[1])
        )
        self._new_servers[number] = new_server._replace(decider=frozen_logic.freeze(part))

    def die(self, *_: int) -> None:
        """Kill the operator's command."""
        self._count("deaths")
        self._command = GONE

    # --- new servers ------------------------------------------------------------------------------

    def pass_time(self, *_: int) -> None:
        """Advance the global clock by one step."""
        self._clock += 1
        for number in range(len(self._new_servers)):
            self._decide(number, "tick", self._clock)

    def look_at(self, number: int, voter: int) -> None:
        """Let a new server probe an old server's port. A stopped process still accepts the connection."""
        if self._old.voters[voter].is_alive:
            self._decide(number, "accepted", place_of(voter))
        else:
            self._decide(number, "refused", place_of(voter), self._clock)

    def ask(self, number: int, _: int) -> None:
        """Send the request whose reply is the barrier."""
        self._old = apache_model.send_to_leader(self._old, self._voters + number, BARRIER_REQUEST)

    def doubt(self, number: int, _: int) -> None:
        """Let a new server have its leader propose a txn. A commit shows that the old ensemble is alive."""
        link = self._old.links[self._voters + number]
        assert link is not None
        self._old = apache_model.propose(self._old, link.leader)

    def spread(self, number: int, other: int) -> None:
        """Let a new server that has taken over notify another one."""
        self._decide(other, "succeed", NAME)

    def _decide(self, number: int, method: str, *arguments: object) -> str:
        """Call a method of the real `ParticipantState`, and store its record on disk."""
        new_server = self._new_servers[number]
        decider, reply = frozen_logic.after(new_server.decider, method, *arguments)
        part = frozen_logic.participant(decider)
        has_succeeded = part.stage is TakeoverStage.SUCCEEDED
        record = None if part.founding is None else (part.founding, has_succeeded)
        self._new_servers[number] = new_server._replace(decider=decider, record=record)
        if has_succeeded and self._old.links[self._voters + number] is not None:
            self._old = apache_model.lose(self._old, self._voters + number)
        return str(reply or "")

    # --- the command ------------------------------------------------------------------------------

    def act(self, place: int, _: int) -> None:
        """Let the command carry out one of its pending actions."""
        action = frozen_logic.takeover(self._command).actions[place]
        self._command = frozen_logic.without_action(self._command, place)
        match action:
            case CallServer(number, verb, after_zxid):
                self.report(number, 0, self._call_server(number, verb, after_zxid))
            case StopVoter(voter):
                self._stop(voter)
            case KillVoter(voter):
                self._kill(voter)
            case ReleaseVoter(voter):
                self.thaw(voter, 0)

    def _call_server(self, number: int, verb: TakeoverVerb, after_zxid: int) -> str:
        match verb:
            case TakeoverVerb.PREPARE:
                link = self._old.links[self._voters + number]
                order = frozen_logic.takeover(self._command)._request
                return self._decide(number, "prepare", order, link.epoch if link else 0, self._clock)
            case TakeoverVerb.ASK:
                return self._decide(number, "start_barrier", NAME, self._clock)
            case TakeoverVerb.ARM:
                return self._decide(number, "arm", NAME, after_zxid, self._clock)
            case TakeoverVerb.SUCCEED:
                return self._decide(number, "succeed", NAME)
            case TakeoverVerb.WITHDRAW:
                return self._decide(number, "withdraw", NAME)

    def _stop(self, voter: int) -> None:
        """Stop a voter, unless it no longer follows the original leader."""
        if not self._follows(voter):
            self._notify_command("fail", "it does not follow the leader")
            return
        if self._old.voters[voter].is_alive:
            self._old = apache_model.freeze(self._old, voter)
            self._thaws_at[voter] = self._clock + HOLD
        self._notify_command("stopped", voter)

    def _follows(self, voter: int) -> bool:
        return self._old.voters[voter].leader == self._voters - 1

    def _kill(self, voter: int) -> None:
        """Kill a voter. A held voter is killed only if it has stayed stopped."""
        if voter in held(self._voters) and not self._old.voters[voter].is_frozen:
            self._notify_command("ran_again", voter)
        else:
            self._old = apache_model.kill(self._old, voter)
            self._notify_command("killed", voter)

    def report(self, number: int, _: int, wrong: str = "") -> None:
        """Deliver a new server's progress report to the command."""
        part = self._new_servers[number].part
        name = NAME if part.stage is not TakeoverStage.FOLLOWING else ""
        self._notify_command(
            "reported", number, ParticipantReport(part.stage, name, 0, part.barrier_zxid, reason=wrong or part.reason)
        )

    def _notify_command(self, method: str, *arguments: object) -> None:
        self._command, _ = frozen_logic.after(self._command, method, *arguments)


def held(voters: int) -> range:
    """Return the voters that the command stops: all but the last, which is the initial leader."""
    return range(voters - 1)


def looking(old: OldEnsemble) -> tuple[int, ...]:
    """Return the running voters that are looking for a leader."""
    return tuple(number for number, voter in enumerate(old.voters) if voter.runs and voter.leader == NOBODY)
