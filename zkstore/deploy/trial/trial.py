"""Runs a push that its hosts try first. `trial_plan` decides, and `trial_znodes` writes.

    state       waits for                       then            or else
    GATHERING   enough hosts in the group       QUEUED          WRITING if nobody can try it; STOPPED at the timeout
    QUEUED      the end of earlier pushes       TRYING          as for GATHERING, since hosts may have left
    TRYING      the answers of each round       WRITING         STOPPED if `trial_plan` says so, or a znode changes
    WRITING     the commit                      ENDED           STOPPED if the plan is no longer the tried one
    STOPPED     the hosts' way back             ENDED

From QUEUED on, a session of its own holds the trial. However that ends, the hosts follow PATH again.
"""

import math
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from enum import Enum, auto
from itertools import batched
from typing import Final, NamedTuple, Protocol

import anyio

from zkstore import errors
from zkstore.client import internals, report_reading
from zkstore.client.client import Client
from zkstore.client.report_reading import LiveGroup
from zkstore.client.retrying import SESSION_ERRORS
from zkstore.deploy.formats import reports, trials
from zkstore.deploy.formats.reports import Report
from zkstore.deploy.formats.trials import Change, TrialStep
from zkstore.deploy.push import push_sender
from zkstore.deploy.push.push_sender import Prepared, Push
from zkstore.deploy.push.push_txn import Pusher
from zkstore.deploy.trial import trial_plan, trial_znodes
from zkstore.deploy.trial.trial_plan import Ask, Commit, Rounds, Stop, Wait
from zkstore.deploy.trial.trial_znodes import AT_ONCE, ENDED, StoppedError, TrialZnodes

_QUIET_WAIT_S: Final = 2.0  # A follower that was started with the push needs about this long to report.
_TURNS_IN_TXN_MAX: Final = 500
_UNREADABLE_ADVICE: Final = (
    "a report gets its group's readers when the host joins; if you were added later, restart each follower in turn"
)


class TrialState(Enum):
    GATHERING = auto()
    QUEUED = auto()
    TRYING = auto()
    WRITING = auto()
    STOPPED = auto()
    ENDED = auto()


class TrialOptions(NamedTuple):
    """The group that tries a push, how many targets it must have, and the time for each round."""

    group: str
    count_min: int
    timeout_s: float


class TrialListener(Protocol):
    """Hears of a trial as it goes. Hosts have written parts of these texts."""

    def on_note(self, text: str) -> None: ...

    def on_round(self, step: TrialStep, targets: list[Report]) -> None: ...


class Trial:
    """One push with a trial. `new_client` returns a client that is not open yet, and never renews its session.

        async with Trial(...) as trial:
            try:
                prepared = await trial.run()
            except StoppedError:
                stragglers = await trial.wait_until_back()

    Attributes:
        untried: after `run`, the changed files that no target has tried.
    """

    def __init__(
        self, client: Client, new_client: Callable[[], Client], push: Push, hosts: TrialOptions, progress: TrialListener
    ) -> None:
        self._client = client
        self._new_client = new_client
        self._push = push
        self._hosts = hosts
        self._progress = progress
        self._top = self._on_server(push.top)
        self._stack = AsyncExitStack()
        self._group: LiveGroup
        self._rounds: Rounds | None = None
        self._changed_by_others: list[str] = []
        self.state = TrialState.GATHERING
        self.untried: list[str] = []

    async def __aenter__(self) -> Trial:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def run(self) -> Prepared:
        """Try the push, and write it unless its plan is refused. Raises StoppedError, and as `pushing.run` does."""
        try:
            prepared = await self._run()
        except StoppedError:
            self.state = TrialState.STOPPED
            raise
        except errors.RequestError as error:
            if self._rounds is None:
                raise
            self.state = TrialState.STOPPED  # The user must still learn whether the hosts are back.
            raise StoppedError(str(error)) from None
        self.state = TrialState.STOPPED if prepared.plan.is_refused else TrialState.ENDED
        if not self._is_new(prepared):
            self.untried = self._untried_files(prepared)
        return prepared

    async def wait_until_back(self) -> list[str]:
        """After a stop or a refusal, wait for the followers that have switched. Describe those that are not well."""
        stragglers = []
        if (rounds := self._rounds) and rounds.waves:
            await self._until(lambda: rounds.are_back(self._group.targets), self._hosts.timeout_s)
            stragglers = rounds.stragglers(self._group.targets)
        self.state = TrialState.ENDED
        return stragglers

    async def _run(self) -> Prepared:
        prepared = await push_sender.run(self._client, self._push, applies=False)
        if prepared.plan.is_refused:
            return prepared
        if self._is_new(prepared) or not await self._gather(prepared):
            return await self._write()
        async with self._new_client() as own:
            lease = await own.session_lease()
            znodes = TrialZnodes(lease, self._hosts.group, self._push.top)
            with anyio.CancelScope() as session, suppress(*SESSION_ERRORS):
                lease.on_end(session.cancel)
                await self._queue(znodes)
                offered = await self._offer(znodes)
                if offered and offered.plan.is_refused:
                    return offered
                if offered:
                    await self._go_through_rounds(znodes, offered)
                self.state = TrialState.WRITING
            if self.state is not TrialState.WRITING:
                raise StoppedError(ENDED)
            # Outside the scope, because a commit that was sent must be seen through.
            return await self._commit(znodes, offered) if offered else await self._write()

    # --- GATHERING and QUEUED ---------------------------------------------------------------------

    async def _gather(self, prepared: Prepared) -> bool:
        """Wait for enough hosts, and return whether the push needs a place in the queue."""
        group = self._hosts.group
        async with push_sender.failing_in_long_outage(self._client):
            try:
                self._group = await self._stack.enter_async_context(report_reading.watch_group(self._client, group))
            except errors.NoAuthError:
                raise StoppedError(f"you may not read the group {group}", AT_ONCE) from None
            if push_sender.changes_of(self._push, prepared):
                await self._wait_for_hosts()
            # Even a push that changes nothing queues, or an earlier one would replace it afterwards.
            if not self._can_be_tried(prepared) and not self._earlier_pushes(math.inf):
                return False
            if await trial_znodes.has_place(self._client, group):
                return True
        self._progress.on_note(
            f"there is no trial until {trials.place_of(group)} exists with all rights for you, and the right to read"
            " for the hosts"
        )
        return False

    async def _wait_for_hosts(self) -> None:
        quiet_s = min(_QUIET_WAIT_S, self._hosts.timeout_s)
        if await self._until(lambda: not self._shortage(), quiet_s):
            return
        if quiet_s < self._hosts.timeout_s:
            self._progress.on_note(f"waiting, because {self._shortage()}")
        if not await self._until(lambda: not self._shortage(), self._hosts.timeout_s - quiet_s):
            advice = [_UNREADABLE_ADVICE] if self._group.now.unreadable_count() else []
            raise StoppedError(self._shortage(), *advice, AT_ONCE)

    def _shortage(self) -> str:
        group, count, _ = self._hosts
        if unreadable := self._group.now.unreadable_count():
            return f"you may not read {unreadable} of the reports in {group}"
        present = reports.head_count(trial_plan.related(self._group.targets, self._top))
        return f"{group} has {present} of {count} hosts for {self._push.top}" if present < count else ""

    async def _queue(self, znodes: TrialZnodes) -> None:
        self.state = TrialState.QUEUED
        await znodes.join_queue()
        await self._group.sync()
        czxid = self._require_record(znodes)
        if earlier := self._earlier_pushes(czxid):
            self._progress.on_note(f"waiting for the push to {earlier[0]}")
            await self._until(lambda: not self._earlier_pushes(czxid), math.inf)

    def _earlier_pushes(self, czxid: float) -> list[str]:
        earlier = (record.path for record, stat in self._group.now.records() if stat.czxid < czxid)
        return [top for top in earlier if trial_plan.must_queue(self._top, top, self._group.targets)]

    def _require_record(self, znodes: TrialZnodes) -> int:
        """Return the czxid of the trial's record."""
        record = self._group.now.znodes.get(self._on_server(znodes.record_path))
        if record is None:
            raise StoppedError(ENDED)
        return record[1].czxid

    # --- TRYING -----------------------------------------------------------------------------------

    async def _offer(self, znodes: TrialZnodes) -> Prepared | None:
        """Plan again, since the wait may have been long, and offer that plan. Return None if nobody can try it.

        A refused plan is returned, but not offered.
        """
        self._push = self._push._replace(stamp=self._push.stamp._replace(time_ms=time.time_ns() // 1_000_000))
        pusher = await self._client.retry(Pusher.of, self._client)
        for _ in range(push_sender.ATTEMPTS_MAX):
            prepared = await push_sender.run(self._client, self._push, applies=False)
            if prepared.plan.is_refused:
                return prepared
            if push_sender.changes_of(self._push, prepared):
                await self._wait_for_hosts()  # They may have left while it was queued.
            if not self._can_be_tried(prepared):
                return None
            try:
                mzxids = await znodes.offer(self._push, prepared, pusher)
            except push_sender.RACES as error:
                self._require_record(znodes)
                failure = error
                continue
            choices = self._push.choices._replace(own_zxid=max(filter(None, mzxids.values())))
            self._push = self._push._replace(choices=choices)
            await znodes.watch(mzxids, self._on_change)
            return prepared
        raise StoppedError(f"others kept changing the znodes ({failure})")

    def _on_change(self, path: str) -> None:
        self._changed_by_others.append(path)
        self._group.wake()

    async def _go_through_rounds(self, znodes: TrialZnodes, offered: Prepared) -> None:
        self.state = TrialState.TRYING
        rounds = self._rounds = Rounds(self._top, self._changed(offered), self._hosts.count_min)
        deadline_s = math.inf
        told: set[str] = set()
        while True:
            self._require_record(znodes)
            if self._changed_by_others:
                raise StoppedError(f"somebody has changed {self._changed_by_others[0]}")
            decision = rounds.decide(self._group.targets, is_overdue=anyio.current_time() >= deadline_s)
            for text in sorted(set(rounds.left_out.values()) - told):
                self._progress.on_note(text)
                told.add(text)
            match decision:
                case Ask(step, targets):
                    self._progress.on_round(step, targets)
                    for batch in batched(targets, _TURNS_IN_TXN_MAX, strict=False):
                        rounds.note_turns(batch, await znodes.give_turns(batch, step))
                    deadline_s = anyio.current_time() + self._hosts.timeout_s
                case Wait():
                    with anyio.CancelScope(deadline=deadline_s):
                        await self._group.wait()
                case Stop(reasons):
                    raise StoppedError(*reasons)
                case Commit():
                    return

    # --- WRITING ----------------------------------------------------------------------------------

    async def _write(self) -> Prepared:
        self.state = TrialState.WRITING
        return await push_sender.run(self._client, self._push, applies=True)

    async def _commit(self, znodes: TrialZnodes, offered: Prepared) -> Prepared:
        """Plan again, and commit only the tried files, and only while the hosts still run them."""

        async def guard(prepared: Prepared) -> None:
            if self._files_of(prepared) != self._files_of(offered):
                prepared.plan.refusals.append("the znodes have changed during the trial; push again")
            elif await self._client.exists(znodes.record_path) is None:
                prepared.plan.refusals.append(ENDED)
            prepared.txn.transaction.check(znodes.record_path)

        return await push_sender.run(self._client, self._push, applies=True, guard=guard)

    def _files_of(self, prepared: Prepared) -> dict[str, tuple[Change, int | None]]:
        """Return each change, with a zxid of the file that it replaces. The new values are always the folder's."""
        found: dict[str, tuple[Change, int | None]] = {}
        for path, change in push_sender.changes_of(self._push, prepared).items():
            old = prepared.tree.znodes.get(path)
            if old is None or change is Change.GONE:
                found[path] = (change, None)
            elif change is Change.FILE:
                found[path] = (change, old.stat.mzxid)
            else:  # A child, such as a lock, voids the offer's proof, and the hosts would abstain.
                found[path] = (change, old.stat.pzxid)
        return found

    # --- helpers ----------------------------------------------------------------------------------

    def _on_server(self, path: str) -> str:
        return internals.chroot_of(self._client).to_server(path).decode()

    def _is_new(self, prepared: Prepared) -> bool:
        return self._push.top not in prepared.tree.znodes

    def _changed(self, prepared: Prepared) -> set[str]:
        return set(map(self._on_server, push_sender.changes_of(self._push, prepared)))

    def _can_be_tried(self, prepared: Prepared) -> bool:
        return not self._is_new(prepared) and bool(trial_plan.concerned(self._group.targets, self._changed(prepared)))

    def _untried_files(self, prepared: Prepared) -> list[str]:
        untried = set(self._rounds.untried()) if self._rounds else self._changed(prepared)
        changes = push_sender.changes_of(self._push, prepared)
        return [
            path for path, kind in changes.items() if kind is not Change.FOLDER and self._on_server(path) in untried
        ]

    async def _until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        with anyio.move_on_after(timeout_s):
            while not condition():
                await self._group.wait()
        return condition()
