"""Executes a plan on a live server. It uses only ordinary client writes, so it also works with Apache ZooKeeper.

    open      take away the permissions that the new ACLs do not grant (`acl_steps`)
    write     send the writes in one transaction if they fit, or else in several, parents first (`scheduling`)
    advance   set the final ACLs, but first skip the used sequence numbers of each znode that has any (`counters`)
    close     set the final ACLs that would have hidden unfinished work from the writer

If another client writes a znode first, that write stays. If nothing has been committed yet, such a conflict stops the
run. Otherwise the run goes on and reports the znode, because half a subtree helps nobody.

After an interrupted run, the planner finds the remaining writes, so running it again finishes the job.

A `Goal` is the value that a znode's sequence counter must reach, and its gap is how many numbers must be skipped for
that. A queue is a znode with sequential children.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import takewhile
from typing import Final, NamedTuple

import anyio
import anyio.lowlevel
import anyio.to_thread

from zkstore import errors, limits
from zkstore.client.client import Client
from zkstore.common.abridging import first_few
from zkstore.common.progress import CountReport, Progress
from zkstore.restoring import choices, containers, counters, planner, scheduling, sending, subtrees
from zkstore.restoring.acl_steps import AclSteps
from zkstore.restoring.counters import DEFAULT_ALLOWANCE, Allowance
from zkstore.restoring.planner import Omission, Plan, RecordChange, StepVerb, SubtreeWrite
from zkstore.restoring.scheduling import Schedule

RUN_AGAIN: Final = "Run it again to finish"
NOT_EMPTY: Final = "it is not deleted, because a znode below it was created or changed meanwhile"

_CONFLICTS: Final = (
    errors.NodeExistsError,
    errors.NoNodeError,
    errors.NotEmptyError,
    errors.BadVersionError,
    errors.NoChildrenForEphemeralsError,
)
_ROLL_BACK_S: Final = 5.0
_LISTED_MAX: Final = 1_000


class Outcome(NamedTuple):
    """What a run has done.

    Attributes:
        written: how many of the plan's steps it has made.
        omissions: the plan's own omissions, and the run's conflicts. If there are any, the job is not complete.
        warnings: one for each counter that was left behind, as the caller allows, or as an idle container's.
        already_gone: the znodes to delete that another client has deleted first.
    """

    written: int
    omissions: Sequence[Omission] = ()
    warnings: Sequence[str] = ()
    already_gone: Sequence[str] = ()

    @property
    def messages(self) -> list[str]:
        """The omissions and warnings, shortened to a number that suits an HTTP response."""
        messages = [*map(str, self.omissions), *self.warnings]
        if len(messages) > _LISTED_MAX:
            messages[_LISTED_MAX:] = [f"and {len(messages) - _LISTED_MAX:,} more"]
        return messages


class Stop(NamedTuple):
    """How far a run had got when it failed or was interrupted.

    Attributes:
        is_refused: the server has refused a write, or is expected to. The same run would then fail again.
        written: how many of the plan's `total` steps are surely made.
    """

    is_refused: bool
    may_have_written: bool
    may_have_skipped_numbers: bool
    written: int
    total: int

    def text(self, advice: str = RUN_AGAIN) -> str:
        """Say what is written. `advice` is a sentence on how to finish."""
        if self.may_have_written:
            made = f"some of the writes may be made already (at least {self.written:,} of {self.total:,})"
            return f"{made}. First remove that cause. {advice}" if self.is_refused else f"{made}. {advice}"
        result = "nothing was written"
        if self.may_have_skipped_numbers:
            result += ", but sequence numbers may have been skipped"
        return result if self.is_refused else f"{result}. {advice}"


def check_request_sizes(plan: Plan, bytes_max: int) -> None:
    """Raise RequestTooLargeError if a single write exceeds the server's request limit, `bytes_max`."""
    for step in plan.steps:
        if (size := sending.request_bytes(step)) > bytes_max:
            raise errors.RequestTooLargeError(step.path, size, bytes_max)


async def execute(
    client: Client,
    plan: Plan,
    progress: Progress = lambda _: None,
    *,
    bytes_max: int = limits.FRAME_BYTES_MAX,
    allowance: Allowance = DEFAULT_ALLOWANCE,
    spelling: choices.Spelling = choices.PARAMETERS,
    steps_max: int | None = None,
    merges: bool = False,
    may_inherit: bool = True,
    is_indivisible: bool = False,
    explain: Callable[[Stop], str] = Stop.text,
) -> Outcome:
    """Execute the plan. A client without a login may get one; see `logins`.

    Raises RequestError or ClientError, and UndecidedError before the first write.

    Args:
        bytes_max: the server's request limit, as far as it is known. If it turns out lower, smaller requests are sent.
        spelling: how the user can answer an UndecidedError.
        steps_max: the most steps in a transaction, even if all would fit into one.
        merges: go on after a conflict even if nothing is written yet.
        may_inherit: False if the server is known to lack inheritAcl. That spares a search; see `inherited_acls`.
        is_indivisible: fail if the connection is lost during the transaction. Otherwise it could be resent in parts,
            of which only some might be applied. Set this only for an atomic plan.
        explain: words the last note of any exception, which says how far the run got and how to go on.
    """
    await anyio.to_thread.run_sync(choices.require_answers, plan, allowance, spelling)
    schedule = await anyio.to_thread.run_sync(scheduling.of, plan, bytes_max, allowance.advance_max)
    if steps_max is None:
        steps_max = max(sending.STEPS_MAX, len(schedule.steps) if schedule.fits else 0)
    sender = sending.Sender(client, bytes_max, resends=not is_indivisible)
    run = _Run(client, plan, schedule, sender, progress, _Rules(allowance, steps_max, merges))
    try:
        await run.acls.open(may_inherit=may_inherit)
        await run.advance_near_queues()
        await run.write(schedule.steps)
        await run.advance()
        return await run.close()
    except BaseException as error:
        with anyio.move_on_after(_ROLL_BACK_S, shield=True):
            await run.acls.roll_back(
                has_written=run.may_have_written, is_refused=isinstance(error, errors.RequestError)
            )
        if interim := run.acls.interim:
            named = first_few(sorted(interim), 1)
            error.add_note(
                f"until you finish, {named} may have a temporary ACL, which lets you write and can refuse other clients"
            )
        error.add_note(explain(run.stop_by(error)))
        raise


def _deletes_before_not_empty(steps: list[SubtreeWrite], error: errors.RequestError) -> int:
    """Return how many leading deletes to commit before the delete that failed with NotEmpty is tried again.

    This puts the NotEmpty after the successful deletes in the server's log. `zkstore.history` needs that order to
    distinguish an unfinished recursive delete from the deletes of a consumer that removes its finished jobs.
    """
    deleted = [step.path for step in takewhile(lambda step: step.verb is StepVerb.DELETE, steps)]
    return deleted.index(error.path) if isinstance(error, errors.NotEmptyError) and error.path in deleted else 0


class _Rules(NamedTuple):
    """The arguments of `execute` that have these names."""

    allowance: Allowance
    steps_max: int
    merges: bool


class _Run:
    """One execution of a plan. `execute` calls its phases in order."""

    def __init__(
        self, client: Client, plan: Plan, schedule: Schedule, sender: sending.Sender, progress: Progress, rules: _Rules
    ) -> None:
        self._client = client
        self._plan = plan
        self._schedule = schedule
        self._rules = rules
        self._goals = schedule.goals
        self._total = sum(step.verb not in (StepVerb.ADVANCE, StepVerb.SET_ACL) for step in plan.steps)
        self._sender = sender
        self._progress = progress
        self._written = 0
        self._is_advancing = False
        self._may_have_skipped_numbers = False
        self._omissions: list[Omission] = []
        self._warnings: list[str] = []
        self._already_gone: list[str] = []
        self.acls = AclSteps(client, plan, schedule.goals)
        self.may_have_written = False

    async def advance_near_queues(self) -> None:
        """Advance the counters of queues that are in use, before their old children are created again."""
        behind = await self._distances(self._schedule.near_queues)
        reachable = {path: count for path, count in behind.items() if count <= self._rules.allowance.advance_max}
        self._may_have_skipped_numbers = bool(reachable)
        # Errors are ignored here. The later phase `self.advance` tries again, and reports them.
        await counters.advance(self._sender, reachable, self._progress, lambda _: anyio.lowlevel.checkpoint())

    async def _distances(self, paths: Iterable[str]) -> dict[str, int]:
        return await counters.distances(self._client, {path: self._goals[path] for path in paths})

    async def write(self, writes: list[SubtreeWrite]) -> None:
        """Commit `writes`, and reopen each queue that they complete. A conflict changes the list."""
        done = 0
        count_max = steps_max = self._rules.steps_max
        while done < len(writes):
            steps = writes[done : done + count_max]
            if count_max < steps_max and self._schedule.fits and counters.unfinished_queues(steps, self._goals):
                # A shorter transaction would close this queue to producers, which the preview has not announced.
                steps = writes[done : done + steps_max]

            self.may_have_written = True
            try:
                sent = await self._sender.commit(steps, self.acls.adjust)
            except errors.RequestError as error:
                self.may_have_written = self._written > 0 or self._is_advancing or self._sender.has_lost_a_reply
                goes_on = self._rules.merges or self.may_have_written
                if goes_on and (count := _deletes_before_not_empty(steps, error)):
                    count_max = count
                    continue
                await self._resolve(error, writes, done, goes_on=goes_on)
                # If another program keeps writing here, a long transaction would meet a new conflict at every attempt.
                count_max = max(1, count_max // 2)
                continue

            complete_queues = self.acls.on_committed(steps, sent)
            done += len(sent)
            count_max = min(steps_max, 2 * count_max)
            self._written += sum(step.verb is not StepVerb.ADVANCE for step in sent)
            await self.acls.finish(complete_queues)
            self._progress(CountReport(self._written, self._total, "writes are made"))

    async def _resolve(
        self, error: errors.RequestError, steps: list[SubtreeWrite], start: int, *, goes_on: bool
    ) -> None:
        """Remove or replace the failed step, which is at or after `start`. Raise `error` if the run cannot go on."""
        index = next((at for at in range(start, len(steps)) if sending.written_path(steps[at]) == error.path), None)
        if index is None:
            raise error
        step = steps[index]
        if step.verb is StepVerb.ADVANCE:  # `advance` tries it again, and reports a failure.
            steps[index:] = [each for each in steps[index:] if each is not step]
        elif not goes_on or not isinstance(error, _CONFLICTS):
            raise error
        elif isinstance(error, errors.NodeExistsError):
            steps[index : index + 1] = await self._merge_into_existing(step.path)
        else:
            del steps[index]
            self._leave_out(step, error)

    def _leave_out(self, step: SubtreeWrite, error: errors.RequestError) -> None:
        self.acls.keep_old_acl(step.path)
        if step.verb is StepVerb.CREATE:
            reason = "it is not created, because its parent was deleted or replaced meanwhile"
        elif isinstance(error, errors.NotEmptyError):
            reason = NOT_EMPTY
        elif isinstance(error, errors.BadVersionError):
            reason = planner.CHANGED_MEANWHILE
        elif step.verb is StepVerb.SET:
            reason = planner.DELETED_MEANWHILE
        else:
            self._already_gone.append(step.path)
            return
        self._omissions.append(Omission(step.path, reason))

    async def _merge_into_existing(self, path: str) -> list[SubtreeWrite]:
        """Return what replaces the create of a znode that another client has created first."""
        await self._client.sync()
        with suppress(errors.NoAuthError, errors.BadVersionError):
            if (current := await subtrees.record(self._client, path)) is not None:
                merged = planner.merge([RecordChange(path.encode(), current, self._wanted[path.encode()])])
                for step in merged.steps:
                    if step.verb is StepVerb.SET_ACL:
                        await self.acls.set_early(step)
                self._omissions += [*merged.omissions, *containers.endangered(merged.changes, self._plan.changes)]
                return [step for step in merged.steps if step.verb is StepVerb.SET]
        self.acls.keep_old_acl(path)
        self._omissions.append(Omission(path, "another client has created it meanwhile, so it is not written"))
        return []

    @cached_property
    def _wanted(self) -> dict[bytes, bytes | None]:
        return {change.path: change.wanted for change in self._plan.changes}

    async def advance(self) -> None:
        """Advance the remaining counters. Finish each znode as soon as it waits for none."""
        self.may_have_written = self._is_advancing = True
        waiting = self._schedule.waiting
        created_later = {step.path for steps in waiting.values() for step in steps if step.path in self._goals}
        await self._advance_counters([path for path in self._goals if path not in created_later])
        await self._advance_counters(sorted(created_later))

    async def _finish(self, paths: list[str]) -> None:
        for path in paths:
            await self.write(self._schedule.waiting.pop(path, []))
        await self.acls.finish(paths)

    async def _advance_counters(self, paths: list[str]) -> None:
        behind = await self._distances(paths)
        for path in [path for path, count in behind.items() if count > self._rules.allowance.advance_max]:
            self._leave_behind(path, behind.pop(path))
        waiting = self._schedule.waiting.keys()
        await self._finish(sorted((waiting | self.acls.unfinished) - behind.keys()))
        behind = counters.by_urgency(behind, waiting | self.acls.closed_queues)
        for path, error in (await counters.advance(self._sender, behind, self._progress, self._finish)).items():
            reason = (
                f"its sequential names do not continue at {self._next_number(path)}: the server refused a child"
                f" ({error.name}). Fix that, and run it again"
            )
            self._omissions.append(Omission(path, reason))

    def _leave_behind(self, path: str, count: int) -> None:
        number, why = self._next_number(path), f"that takes {count:,} creates and deletes"
        if self._rules.allowance.allows_repeats or path in self._idle_containers:
            self._warnings.append(f"sequential names below {path} do not continue at {number}: {why}")
        else:  # The plan could not know it: another client has recreated the znode, or it is outside the plan.
            self._omissions.append(Omission(path, f"its sequential names do not continue at {number}: {why}"))

    @cached_property
    def _idle_containers(self) -> set[str]:
        return counters.idle_containers(self._plan)

    def _next_number(self, path: str) -> int:
        return self._goals[path].stored or self._goals[path].by_name

    async def close(self) -> Outcome:
        self._omissions += await self.acls.close()
        omitted = {omission.path for omission in self._omissions}
        written = sum(step.path not in omitted for step in self._plan.steps)
        return Outcome(written, [*self._plan.omissions, *self._omissions], self._warnings, self._already_gone)

    def stop_by(self, error: BaseException) -> Stop:
        return Stop(
            is_refused=isinstance(error, errors.RequestError) or self.acls.expects_refusal,
            may_have_written=self.may_have_written or not self.acls.are_untouched,
            may_have_skipped_numbers=self._may_have_skipped_numbers,
            written=self._written,
            total=len(self._plan.steps),
        )
