"""The state machine of the takeover command: decides what to do next, and when to abort.

    prepare all new servers     nothing has changed yet
    stop the held voters        all Apache voters but the leader; each resumes by itself after `hold_ms`
    wait until all have passed  each new server has every acknowledged write (see `participant_state`)
    arm all new servers         each knows where the common history ends, and can finish without the command
    kill the held voters        each only while it is stopped; the takeover has succeeded once too few voters are left
                                for a quorum
    kill all other old servers  the leader first

A voter counts as stopped only if it still follows the same leader. Otherwise there may be another leader, which the new
servers do not know about. The leader keeps running, but cannot form a quorum alone.

Any failure before the held voters are killed aborts the takeover. They are then resumed immediately and together,
because an election takes long if one voter starts it seconds before another. But if the new servers were already told
to arm, they must learn of the abort first. Otherwise they would mistake the death of a held voter for the success of
the takeover. If enough held voters resume to form a quorum with the leader, the Apache ensemble continues.

The command may die at any point, and the new servers then decide for themselves. This module is pure: the caller
executes `actions`, and reports their results.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import NamedTuple

from zkstore.server.takeover.participant_state import TakeoverRequest, TakeoverStage, are_quorum


class Step(Enum):
    """The command's current step. The values are shown to the operator."""

    PREPARING = "preparing the new servers"
    STOPPING = "stopping the old followers"
    PASSING = "waiting until all new servers have every acknowledged write"
    ARMING = "telling the new servers where the common history ends"
    KILLING = "ending the stopped followers"
    ENDING = "ending the old leader and observers"
    DONE = "zkstore has taken over"
    CALLED_OFF = "the old ensemble goes on"


class ParticipantReport(NamedTuple):
    """A new server's report on its state.

    Attributes:
        name: the name of the takeover that it takes part in, or "".
        epoch: the epoch of the Apache leader that it is in sync with, or 0.
        barrier_zxid: the last zxid on its disk when it reached the stage PASSED. No acknowledged write is newer.
        digest_zxid, digest: the tree's digest at the newest txn that it knows to be committed. It excludes
            /zookeeper/config, which differs between Apache's servers.
        reason: why it rejected a request, or has not advanced.
    """

    stage: TakeoverStage
    name: str = ""
    epoch: int = 0
    barrier_zxid: int = 0
    digest_zxid: int = 0
    digest: int = 0
    reason: str = ""


class TakeoverVerb(Enum):
    """The requests to a new server. Each corresponds to a method of `ParticipantState`."""

    PREPARE = "prepare"
    ASK = "ask"
    ARM = "arm"
    SUCCEED = "succeed"
    WITHDRAW = "withdraw"


class CallServer(NamedTuple):
    """Send a request to a new server.

    The caller then polls that server, and passes each report to `Coordinator.reported`, until the step changes.
    """

    server: int
    verb: TakeoverVerb
    after_zxid: int = 0


class StopVoter(NamedTuple):
    """Stop an Apache voter so that it resumes by itself after `hold_ms`, and check that it still follows the leader."""

    voter: int


class KillVoter(NamedTuple):
    """Kill an Apache server. In `Step.KILLING`, do so only if it has stayed stopped since `StopVoter`."""

    voter: int


class ReleaseVoter(NamedTuple):
    """Resume a held voter."""

    voter: int


type Action = CallServer | StopVoter | KillVoter | ReleaseVoter

_AWAITED = {
    Step.PREPARING: TakeoverStage.PREPARED,
    Step.PASSING: TakeoverStage.PASSED,
    Step.ARMING: TakeoverStage.ARMED,
}


class Coordinator:
    """Coordinates one takeover attempt.

    Attributes:
        step: the current step.
        actions: pending actions, which the caller removes and executes.
        reason: why the attempt was aborted.
    """

    def __init__(
        self, order: TakeoverRequest, servers: Sequence[int], held: Iterable[int], others: Iterable[int]
    ) -> None:
        """Start the attempt. `order` is the request to send to the new `servers`.

        `held` are the Apache voters to stop. `others` are the remaining Apache servers, starting with the leader.
        """
        self.step = Step.PREPARING
        self.reason = ""
        self._request = order
        self._held = tuple(held)
        self._others = tuple(others)
        self._reports: dict[int, ParticipantReport | None] = dict.fromkeys(servers)
        self._stopped: set[int] = set()
        self._killed: set[int] = set()
        self._running: set[int] = set()  # the held voters that have resumed
        self._following: set[int] = set()  # the new servers that know of the abort
        self._has_sent_arm = False
        self.actions: list[Action] = []
        self._broadcast(TakeoverVerb.PREPARE)

    @property
    def is_withdrawn(self) -> bool:
        """Whether the takeover is aborted and all new servers know that. Dead old servers may then be restarted."""
        return self.step is Step.CALLED_OFF and self._following.issuperset(self._reports)

    def _broadcast(self, verb: TakeoverVerb, after_zxid: int = 0) -> None:
        self.actions += [CallServer(server, verb, after_zxid) for server in self._reports]

    # --- results of actions ---------------------------------------------------------------------------

    def reported(self, server: int, report: ParticipantReport) -> None:
        """Handle a new server's report, in reply to a request or a poll."""
        if self.step is Step.CALLED_OFF:
            if report.stage is TakeoverStage.FOLLOWING or report.name != self._request.name:
                self._following.add(server)
                self._release()
            return
        awaited = _AWAITED.get(self.step)
        if awaited is None:
            return
        if report.stage is awaited and report.name == self._request.name:
            self._reports[server] = report
        elif report.reason:
            self.fail(f"new server {server + 1} of your list: {report.reason}")
            return
        reports = [each for each in self._reports.values() if each is not None and each.stage is awaited]
        if len(reports) == len(self._reports):
            self._advance(reports)

    def _advance(self, reports: Sequence[ParticipantReport]) -> None:
        """Move to the next step, now that all new servers have reached the awaited stage."""
        if self.step is Step.PREPARING:
            self.step = Step.STOPPING
            self.actions += map(StopVoter, self._held)
        elif self.step is Step.PASSING:
            trees = {(each.digest_zxid, each.digest) for each in reports}
            if len(trees) > len({zxid for zxid, _ in trees}):  # One zxid has two different digests.
                self.fail("the new servers' trees are not the same")
                return
            end_zxid = min(each.barrier_zxid for each in reports)
            # Until its first txn, Apache's leader labels a snapshot with the start of its epoch. A server that got such
            # a snapshot is ahead of those that got txns, and cannot end its log where they do.
            if any(each.digest_zxid > end_zxid for each in reports):
                self.fail("the new servers' logs have no common end yet. Make any write, and try again")
                return
            self.step = Step.ARMING
            self._has_sent_arm = True
            self._broadcast(TakeoverVerb.ARM, end_zxid)
        else:
            self.step = Step.KILLING
            self.actions += map(KillVoter, self._held)

    def stopped(self, voter: int) -> None:
        """Record that a held voter is stopped, and still follows the expected leader."""
        self._stopped.add(voter)
        self._release()
        if self.step is Step.STOPPING and self._stopped.issuperset(self._held):
            self.step = Step.PASSING
            self._broadcast(TakeoverVerb.ASK)

    def killed(self, voter: int) -> None:
        """Record that an Apache server is dead. A held voter must have died while it was stopped."""
        self._killed.add(voter)
        voters = 1 + len(self._held)
        if self.step is Step.KILLING and not are_quorum(voters - len(self._killed), voters=voters):
            self.step = Step.ENDING
            self._broadcast(TakeoverVerb.SUCCEED)
            self.actions += map(KillVoter, (*self._others, *sorted(self._running)))
        if self.step is Step.ENDING and self._killed.issuperset((*self._held, *self._others)):
            self.step = Step.DONE

    def ran_again(self, voter: int) -> None:
        """Record that a held voter resumed before it was killed."""
        self._running.add(voter)
        if self.step is Step.ENDING:
            self.actions.append(KillVoter(voter))
        elif self.step is not Step.DONE and not self._can_still_succeed():
            self._abort(f"old server {voter} runs again, because the takeover took longer than --hold-ms")

    def _can_still_succeed(self) -> bool:
        """Return whether the kills have begun, and the resumed voters and the leader are too few for a quorum."""
        return self.step is Step.KILLING and not are_quorum(1 + len(self._running), voters=1 + len(self._held))

    def fail(self, reason: str) -> None:
        """Abort because of any other error.

        From KILLING on this does nothing: the command may not know whether the held voters have died, and the new
        servers find that out by themselves.
        """
        if self.step in (Step.PREPARING, Step.STOPPING, Step.PASSING, Step.ARMING):
            self._abort(reason)

    def _abort(self, reason: str) -> None:
        if self.step is Step.CALLED_OFF:
            return
        if self.step is Step.KILLING:
            # Only a voter whose kill is still pending needs to be resumed. Any other is dead, or is running already.
            self._stopped.intersection_update(each.voter for each in self.actions if isinstance(each, KillVoter))
        self.step = Step.CALLED_OFF
        self.reason = reason
        self.actions = []
        self._release()
        self._broadcast(TakeoverVerb.WITHDRAW)

    def _release(self) -> None:
        """Resume the stopped voters, once the takeover is aborted and no new server is waiting for their death."""
        if self.step is Step.CALLED_OFF and (self.is_withdrawn or not self._has_sent_arm):
            self.actions += map(ReleaseVoter, sorted(self._stopped))
            self._stopped.clear()
