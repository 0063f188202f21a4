"""A follower's part in trials: finds each event, and does the action that `responder_states` names for it."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import anyio

from zkstore.client import Client
from zkstore.client.recipes.deploy_target import AbstainError, ClosedOfferError, DeployTarget, Offer, OwnTurn
from zkstore.client.session_lease import SessionLease
from zkstore.deploy.follow.contents import IS_MISSING, Offered
from zkstore.deploy.follow.reporter import Reporter
from zkstore.deploy.follow.responder_states import TABLE, Action, Event, State
from zkstore.deploy.follow.version_applier import Applier
from zkstore.deploy.follow.znode_tracker import Tracker
from zkstore.deploy.formats.pushed_versions import PushedVersion
from zkstore.deploy.formats.reports import WENT_BACK, Verdict
from zkstore.deploy.formats.trials import Change, TrialStep

_SESSION_LOST: Final = "it has lost its session"
_TRIAL_ENDED: Final = "the trial has ended"


@dataclass(slots=True)
class _JoinedTrial:
    """What a follower remembers of the trial that it is in."""

    turn: OwnTurn
    offer: Offer | None = None
    was_failing: bool = False
    pushed_before: PushedVersion | None = None  # the version of the files to which it would go back


class TrialResponder:
    """Follows PATH through `tracker`, and takes the turns of `target`."""

    def __init__(
        self,
        client: Client,
        target: DeployTarget,
        tracker: Tracker,
        applier: Applier,
        reporter: Reporter,
        say: Callable[[str], None],
    ) -> None:
        self._client = client
        self._target = target
        self._tracker = tracker
        self._applier = applier
        self._reporter = reporter
        self._say = say
        self._trial: _JoinedTrial | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        state, result = State.FOLLOWING, None
        try:
            while True:
                state, action = TABLE[state, result or await self._next_event()]
                self._applier.is_in_trial = state not in (State.FOLLOWING, State.RETURNING)
                result = await self._act(action)
        finally:
            self._applier.leave_turn()

    # --- events -----------------------------------------------------------------------------------

    async def _next_event(self) -> Event:
        """Wait for an event. A turn comes first, since a program may write to PATH all the time."""

        async def wait_for_turn() -> None:
            while self._turn_event() is None:
                await self._target.moved.wait()
            tasks.cancel_scope.cancel()

        while (event := self._turn_event()) is None:
            if self._tracker.is_due:
                return Event.ATTEMPT_DUE
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(wait_for_turn)
                await self._tracker.wait()
                tasks.cancel_scope.cancel()
        if event is not Event.TURN_GONE and (turn := self._target.turn):
            self._trial = self._trial or _JoinedTrial(turn)
            self._trial.turn = turn
        return event

    def _turn_event(self) -> Event | None:
        if self._is_turn_gone():
            return Event.TURN_GONE
        if (turn := self._target.open_turn) is None:
            return None
        return Event.SWITCH_TURN if turn.value and turn.value.step is TrialStep.SWITCH else Event.CHECK_TURN

    def _is_turn_gone(self) -> bool:
        turn = self._target.turn
        return self._trial is not None and (turn is None or turn.owner != self._trial.turn.owner)

    # --- actions ----------------------------------------------------------------------------------

    async def _act(self, action: Action) -> Event | None:
        """Do an action, and return its result if it has one."""
        match action, self._trial:
            case Action.NOTHING, _:
                pass
            case Action.APPLY_PATH, _:
                await self._tracker.apply_path()
            case Action.CHECK_OFFER, _JoinedTrial() as trial:
                return await self._check_offer(trial)
            case Action.TRY_OFFER, _JoinedTrial() as trial:
                return await self._try_offer(trial)
            case Action.DROP_WAY_BACK, _:
                await self._applier.drop_way_back()
                await self._reporter.note_runs()
            case Action.GO_BACK, _JoinedTrial() as trial:
                await self._go_back(trial)
            case Action.APPLY_PATH_WITH_OFFER, _JoinedTrial(offer=Offer() as offer) as trial:
                if problem := await self._tracker.apply_with_offer(_offered(offer), offer.pushed):
                    self._answer(trial, Verdict.FAILED, problem)
            case Action.REPEAT_ANSWER, _JoinedTrial() as trial if answer := self._target.report.answer:
                self._answer(trial, answer.verdict, answer.reason)
            case Action.SYNC_AND_APPLY_PATH, _:
                await self._tracker.sync()  # The commit comes before the end of the turn, but through another mirror.
                await self._tracker.apply_path()
                return Event.RETURNED
            case Action.CLEAR_ANSWER, _:
                self._trial = None
                self._target.clear_answer()
            case _:
                raise AssertionError(action)
        return None

    async def _check_offer(self, trial: _JoinedTrial) -> Event:
        if (offer := await self._read_offer(trial)) is None:
            return Event.NOT_PASSED
        await self._tracker.sync()
        self._applier.want_health_check()
        problem = await self._apply_path_or_go_back()
        # The service runs on after PATH was deleted. Its own problem would come last.
        only_lacks_path = self._applier.files is not None and problem.endswith(IS_MISSING)
        trial.was_failing = _is_failure(problem) and not only_lacks_path
        return self._judge(trial, await self._tracker.check(_offered(offer)))

    async def _apply_path_or_go_back(self) -> str:
        """Return the problem, once the host has left any edit that fails. Other hosts' waves count on this one."""
        problem = await self._tracker.apply_path()
        while self._tracker.is_going_back and not self._is_turn_gone():
            await self._tracker.wait()
            problem = await self._tracker.apply_path()
        # The attempt that decides to go back leaves the switch to the next one.
        return await self._tracker.apply_path() if problem and self._tracker.is_due else problem

    async def _try_offer(self, trial: _JoinedTrial) -> Event:
        if (offer := await self._read_offer(trial)) is None:
            return Event.NOT_PASSED
        await self._applier.pause()
        lease = await self._tracker.while_healing(self._client.session_lease)
        if not await self._target.is_trial_running(trial.turn, lease):
            return self._judge(trial, _SESSION_LOST if lease.is_over else _TRIAL_ENDED)

        trial.pushed_before = self._reporter.pushed
        problem = (await self._applier.keep_way_back()).problem
        problem = problem or await self._tracker.switch_to_offer(_offered(offer), offer.pushed)
        problem = problem or await self._check_health(lease)
        if problem:
            return self._judge(trial, problem)
        self._reporter.note_problem("")
        self._judge(trial, "")
        if await self._target.is_stored_in(lease):
            return Event.PASSED
        return self._judge(trial, _SESSION_LOST if lease.is_over else "the servers have refused its report")

    async def _check_health(self, lease: SessionLease) -> str:
        """Return the problem. Unlike COMMAND, a health check may be cut short once no pass could count."""
        problem = ""

        async def check() -> None:
            nonlocal problem
            self._applier.want_health_check()
            problem = (await self._applier.check_health()).problem
            tasks.cancel_scope.cancel()

        undo = lease.on_end(self._target.moved.notify)
        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(check)
                while not (lease.is_over or self._is_turn_gone()):
                    await self._target.moved.wait()
                problem = _SESSION_LOST if lease.is_over else _TRIAL_ENDED
                tasks.cancel_scope.cancel()
        finally:
            undo()
        return problem

    async def _go_back(self, trial: _JoinedTrial) -> None:
        if self._applier.has_way_back:
            self._reporter.pushed = trial.pushed_before
            await self._applier.go_back()
            await self._reporter.note_runs()
        self._tracker.is_due = True  # That attempt repeats and reports whatever has failed here.

    async def _read_offer(self, trial: _JoinedTrial) -> Offer | None:
        """Return the offer, or answer why there is none."""
        try:
            trial.offer = trial.offer or await self._tracker.while_healing(lambda: self._target.read_offer(trial.turn))
        except* ClosedOfferError as errors:  # One unreadable file would make it refuse all of PATH.
            trial.was_failing = _is_failure(self._target.report.problem)
            self._answer(trial, Verdict.FAILED, str(errors.exceptions[0]))
        except* AbstainError as errors:
            self._answer(trial, Verdict.ABSTAINS, str(errors.exceptions[0]))
        return trial.offer

    def _judge(self, trial: _JoinedTrial, problem: str) -> Event:
        self._answer(trial, Verdict.FAILED if problem else Verdict.PASSED, problem)
        return Event.NOT_PASSED if problem else Event.PASSED

    def _answer(self, trial: _JoinedTrial, verdict: Verdict, reason: str) -> None:
        before = self._target.report.answer
        if reason and not (before and before.reason == reason):
            self._say(f"{'takes no part in' if verdict is Verdict.ABSTAINS else 'does not pass'} the trial: {reason}")
        self._target.answer(trial.turn, verdict, reason, was_failing=trial.was_failing)


def _is_failure(problem: str) -> bool:
    """Return whether a host's problem means that it was failing before the trial, which may then excuse its failure.

    A host that went back from an edit has a problem, but works. If the trial excused it, the push would take it down.
    """
    return bool(problem) and not problem.startswith(WENT_BACK)


def _offered(offer: Offer) -> Offered:
    kept = {path: offer.values.get(path) for path, change in offer.changes.items() if change is not Change.GONE}
    return Offered(kept, frozenset(offer.changes.keys() - kept.keys()))
