"""Runs a push that its hosts try first. `trial_plan` decides, and `trial_znodes` writes.

    state       waits for                       then            or else
    PREPARING   the group and its `trials`      QUEUED          WRITING if it need not wait; STOPPED without rights
    QUEUED      the end of earlier pushes       GATHERING       STOPPED if a push with --at-once ends it
    GATHERING   enough hosts in the group       TRYING          WRITING if nobody follows it; STOPPED at the timeout
    TRYING      the answers of each round       WRITING         STOPPED if `trial_plan` says so, or a znode changes
    WRITING     the commit                      ENDED           STOPPED if the plan is no longer the tried one
    STOPPED     the hosts' way back, in waves   ENDED

From QUEUED on, a session of its own holds the trial. However that ends, all hosts follow PATH again at once.
"""

import math
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from enum import Enum, auto
from functools import partial
from itertools import batched
from typing import Final, Protocol

import anyio

from zkstore import errors
from zkstore.client import internals, new_acls, report_reading
from zkstore.client.client import Client
from zkstore.client.recipes import report_group
from zkstore.client.report_reading import LiveGroup
from zkstore.client.retrying import SESSION_ERRORS, TRANSIENT_ERRORS
from zkstore.client.session_lease import SessionLease
from zkstore.deploy.formats import trial_listing, trials
from zkstore.deploy.formats.fleets import Fleet
from zkstore.deploy.formats.reports import WENT_BACK, Report
from zkstore.deploy.formats.trials import Change, Record, TrialStep
from zkstore.deploy.push import push_sender
from zkstore.deploy.push.push_sender import Prepared, Push
from zkstore.deploy.push.push_txn import Pusher
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.deploy.trial import earlier_pushes, trial_plan
from zkstore.deploy.trial.trial_plan import AT_ONCE, Ask, Commit, Counts, Rounds, Stop, Wait
from zkstore.deploy.trial.trial_znodes import ENDED, StoppedError, TrialZnodes
from zkstore.model.text_paths import is_within, overlap

_QUIET_WAIT_S: Final = 2.0  # A follower that was started with the push needs about this long to report.
_TURNS_IN_TXN_MAX: Final = 500
_CHANGED: Final = "the znodes have changed during the trial; push again"
_PARTS_ADVICE: Final = "push each part by itself, or leave the others out with --exclude"
_FEWER_ADVICE: Final = "if that path has fewer hosts now, or another group, push to it with --wait or --report"
_UNREADABLE_ADVICE: Final = (
    "a report gets its group's readers when the host joins; if you were added later, restart each follower in turn"
)


class TrialState(Enum):
    PREPARING = auto()
    QUEUED = auto()
    GATHERING = auto()
    TRYING = auto()
    WRITING = auto()
    STOPPED = auto()
    ENDED = auto()


class TrialListener(Protocol):
    """Hears of a trial as it goes. Hosts have written parts of these texts."""

    def on_note(self, text: str) -> None: ...

    def on_round(self, step: TrialStep, targets: list[Report]) -> None: ...


def needs_trial(push: Push, prepared: Prepared, *, is_run: bool) -> bool:
    """Return whether a plan must go through `Trial`. A new path needs none, unless it `is_run` or has a fleet above."""
    is_new = push.top not in prepared.tree.znodes and push_sender.fleets_of(push, prepared).remembered is None
    if is_new and not is_run:
        return False
    return bool(push_sender.covered_fleets(push, prepared))


async def may_be_run(client: Client, push: Push) -> bool:
    """Return whether hosts in the group of `--report` may run the pushed path. They keep the files of a deleted one."""
    if push.stamp.group is None:
        return False
    chroot = internals.chroot_of(client)
    top = chroot.to_server(push.top).decode()
    try:
        await client.sync()
        if await client.exists(push.top):
            return True
        async with report_reading.watch_group(client, chroot.to_user(push.stamp.group.encode())) as live:
            is_run = any(each.runs and overlap(each.path, top) for each in live.targets.values())
            return is_run or bool(live.now.unreadable_count())
    except errors.NoAuthError:
        return True


async def has_hosts(client: Client, fleet: Fleet) -> bool:
    """Return whether a fleet's hosts are there now, as far as the user can see."""
    counts = {internals.chroot_of(client).to_server(fleet.path).decode(): fleet.host_count}
    with suppress(errors.NoAuthError):
        async with report_reading.watch_group(client, report_reading.group_of(client, fleet)) as live:
            return trial_plan.shortage(live.targets.values(), counts) is None
    return not fleet.host_count


async def with_repeats(client: Client, push: Push, prepared: Prepared) -> Push:
    """If a push changes nothing, let it write one file of each host that went back again, with its present value.

    So these hosts try the stored files, and need not sit out their wait. This needs a trial: the files may hold
    somebody's bad edit, which the write would make final.
    """
    if push_sender.changes_of(push, prepared):
        return push
    chroot, paths = internals.chroot_of(client), set[str]()
    for group in {each.group.encode() for each in push_sender.covered_fleets(push, prepared)}:
        if chroot.contains(group):
            with suppress(errors.NoAuthError):
                async with report_reading.watch_group(client, chroot.to_user(group)) as live:
                    back = (each for each in live.targets.values() if each.problem.startswith(WENT_BACK))
                    paths |= {chroot.to_user(each.path.encode()) for each in back}
    repeated = {file for top in paths if (file := _own_last_edit(push, prepared.tree, top))}
    return push._replace(choices=push.choices._replace(repeated=repeated))


def _own_last_edit(push: Push, tree: PushedTree, top: str) -> str | None:
    """Return the file at or below `top` that was written last, if the push has its value.

    Otherwise, or if the push leaves out a folder there, the hosts may have gone back from somebody else's edit.
    """
    stats = {path: stat for path, (_, stat) in tree.znodes.items() if is_within(path, top) and not stat.ephemeral_owner}
    if top not in stats or any(stat.num_children and path in push.choices.excluded for path, stat in stats.items()):
        return None
    files = (
        path for path in stats if tree.is_listed_file(path) or not (stats[path].num_children or path in tree.folders)
    )
    last = max(files, key=lambda path: stats[path].mzxid, default=None)
    return last if last and push.wanted.get(last) == (tree.znodes[last].data or b"") else None


async def make_group(client: Client, group: str, path: str) -> bool:
    """Create what is missing of a group for `path`. Return whether the group itself was. Raises StoppedError."""
    try:
        return await client.retry(report_group.make_for_push, client, group, path)
    except errors.NoAuthError, errors.InvalidAclError, new_acls.AclNeededError:
        raise StoppedError(
            f"a trial needs {trials.place_of(group)}, which you cannot create from the ACL of {path}",
            "name a group below a znode in which you may create, or let an admin push once with --report",
            AT_ONCE,
        ) from None


class Trial:
    """One push with a trial. `new_client` returns a client that is not open yet, and never renews its session.

        async with Trial(...) as trial:
            try:
                prepared = await trial.run(first_plan)
            except StoppedError:
                stragglers = await trial.go_back()

    `timeout_s` is the time for the hosts to gather, and for each round.

    Attributes:
        tried: after `run`, the changed paths that a target has tried.
    """

    def __init__(
        self, client: Client, new_client: Callable[[], Client], push: Push, timeout_s: float, progress: TrialListener
    ) -> None:
        self._client = client
        self._new_client = new_client
        self._push = push
        self._timeout_s = timeout_s
        self._progress = progress
        self._top = self._on_server(push.top)
        self._stack = AsyncExitStack()
        self._session = AsyncExitStack()
        self._znodes: TrialZnodes
        self._group: LiveGroup
        self._group_path = ""  # as the client names it; "" while the push needs no group
        self._is_group_new = False
        self._outage = anyio.CancelScope()
        self._rounds: Rounds | None = None
        self._stop_reason = ""
        self.state = TrialState.PREPARING
        self.tried: set[str] = set()

    async def __aenter__(self) -> Trial:
        self._client.in_background(partial(push_sender.cancel_in_long_outage, self._client, self._outage))
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.aclose()
        await self._stack.aclose()

    async def run(self, first: Prepared) -> Prepared:
        """Try the push, and write it unless it is refused. Raises StoppedError, and as `push_sender.run` does."""
        try:
            prepared = await self._run(first)
        except StoppedError:
            self.state = TrialState.STOPPED
            raise
        except errors.RequestError as error:
            if self._rounds is None:
                raise
            self.state = TrialState.STOPPED  # The user must still learn whether the hosts are back.
            raise StoppedError(str(error)) from None
        if prepared.plan.is_refused:
            self.state = TrialState.STOPPED
            return prepared
        self.state = TrialState.ENDED
        await self._session.aclose()
        if self._rounds:
            tried = self._changed(prepared).difference(self._rounds.untried())
            self.tried = {internals.chroot_of(self._client).to_user(path.encode()) for path in tried}
        return prepared

    def stop(self, reason: str) -> None:
        """Make `run` raise StoppedError, unless the trial has passed."""
        self._stop_reason = self._stop_reason or reason
        self._group.wake()

    async def go_back(self) -> list[str] | None:
        """After a stop or a refusal, bring back the followers that have switched. Describe those that are not well.

        Return None if no server tells.
        """
        rounds = self._rounds
        assert rounds is not None
        # Without its session, its record or the right to delete, the trial can only end all turns at once.
        with self._znodes.while_alive(), suppress(errors.ClientError, errors.RequestError):
            await self._end_turns_in_waves(rounds)
        await self._session.aclose()
        with self._outage:
            await self._until(lambda: rounds.are_back(self._group.targets), self._timeout_s)
        self.state = TrialState.ENDED
        if not (self._client.state.is_connected or rounds.are_back(self._group.targets)):
            return None
        return rounds.stragglers(self._group.targets)

    def excluded_count(self) -> int:
        """Return how many hosts follow only what the push excludes, so that it cannot tell what they have applied."""
        if not self._group_path:
            return 0
        to_user = internals.chroot_of(self._client).to_user
        below = (each for each in self._group.targets.values() if is_within(each.path, self._top))
        excluded = (each for each in below if to_user(each.path.encode()) in self._push.choices.excluded)
        return trial_plan.head_count(excluded, self._top)

    async def _run(self, first: Prepared) -> Prepared:
        async with push_sender.failing_in_long_outage(self._client):
            await self._store_first_fleet(first)
            must_queue = await self._open_group(first)
        if not must_queue:
            prepared = await self._write_unqueued()
            if self._group_path:
                await earlier_pushes.outdate_stopped(self._new_client, self._push, prepared, self._group_path)
            return prepared
        self._znodes = TrialZnodes(await self._open_session(), self._group_path, self._push.top)
        planned = await self._queue_and_try()
        return planned if planned.plan.is_refused else await self._commit(planned)

    async def _queue_and_try(self) -> Prepared:
        """Do all that the end of the trial's session cuts short. A commit that was sent must be seen through."""
        with self._znodes.while_alive(), suppress(*SESSION_ERRORS):
            await self._queue()
            planned, is_offered = await self._offer()
            if is_offered:
                await self._go_through_rounds(planned)
            return planned
        raise StoppedError(ENDED)

    # --- PREPARING --------------------------------------------------------------------------------

    async def _store_first_fleet(self, prepared: Prepared) -> None:
        """Before the first trial, write the group and the number of hosts into the top's listing.

        If only the commit stored them, a failed trial would leave none, and the next push would go out untried.
        """
        top = self._push.top
        for _ in range(push_sender.ATTEMPTS_MAX):
            fleet = push_sender.fleets_of(self._push, prepared).first
            if fleet is None or top not in prepared.tree.znodes or not self._changed(prepared):
                return
            data, stat = prepared.tree.znodes[top]
            value = trial_listing.with_first_fleet(top, data, stat, fleet.group, fleet.host_count)
            if value == data:  # It is somebody's own value, which only the commit may replace.
                return
            try:
                stat = await self._client.set(top, value, version=stat.version)
            except errors.NoAuthError:  # A user who may write only in subfolders still gets a trial.
                return
            except (*push_sender.RACES, *TRANSIENT_ERRORS):
                prepared = await push_sender.run(self._client, self._push, applies=False)
            else:
                self._note_own_write(stat.mzxid)
                return
        raise StoppedError(f"others kept changing {top}, or the connection kept failing")

    async def _open_group(self, prepared: Prepared) -> bool:
        """Watch the push's group, and return whether the push needs a place in its queue."""
        fleet = await self._fleet_to_queue_in(prepared)
        if fleet is None:
            return False
        group = self._group_path = report_reading.group_of(self._client, fleet)
        lack = None
        try:
            self._is_group_new = await make_group(self._client, group, fleet.path) and bool(self._changed(prepared))
        except StoppedError as error:
            lack = error
        try:
            self._group = await self._stack.enter_async_context(report_reading.watch_group(self._client, group))
        except errors.NoAuthError:
            raise StoppedError(f"you may not read the group {group}", AT_ONCE) from None
        # Even a push that changes nothing queues, or an earlier one would replace it afterwards.
        must_queue = self._is_group_new or not self._needs_no_trial(prepared) or bool(self._earlier_pushes(math.inf))
        if must_queue and lack:
            raise lack
        return must_queue

    async def _fleet_to_queue_in(self, prepared: Prepared) -> Fleet | None:
        """Return the fleet in whose group this push queues, if any. Raises StoppedError if it would need two groups.

        A push waits in one queue only, and must not overtake an earlier push of its files that waits in another.
        """
        needed = sorted(push_sender.needed_fleets(self._push, prepared))
        if len({each.group for each in needed}) > 1:
            parts = ", and ".join(f"those of {each.path} in {each.group}" for each in needed)
            raise StoppedError(
                f"a trial has one group, but the hosts report in several: {parts}", _PARTS_ADVICE, AT_ONCE
            )
        own = needed[0] if needed else push_sender.fleets_of(self._push, prepared).at(self._push.top)
        by_group = {each.group: each for each in push_sender.covered_fleets(self._push, prepared)}
        for group, fleet in sorted(by_group.items()):
            if own and own.group == group:
                continue
            if earlier := await earlier_pushes.find(self._client, self._push, group):
                if own:
                    reason = f"the push to {earlier[0].path} is under way in {group}; push again when it has ended"
                    raise StoppedError(reason, AT_ONCE)
                own = fleet
        return own

    async def _open_session(self) -> SessionLease:
        try:
            own = await self._session.enter_async_context(self._new_client())
        except errors.ConnectionLossError:
            if not self._client.state.is_connected:
                raise
            reason = "a trial needs a second connection, which no server accepts; see their maxClientCnxns and maxCnxns"
            raise StoppedError(reason, AT_ONCE) from None
        return await own.session_lease()

    # --- QUEUED and GATHERING ---------------------------------------------------------------------

    async def _queue(self) -> None:
        self.state = TrialState.QUEUED
        await self._znodes.join_queue(self._push.stamp.label)
        await self._group.sync()
        if earlier := self._earlier_pushes(self._require_record()):
            label = earlier[0].pushed.label
            self._progress.on_note(f"waiting for the push to {earlier[0].path}" + (f" ({label})" if label else ""))
            await self._until(lambda: not self._earlier_pushes(self._require_record()), math.inf)
        if self._is_group_new:  # Its hosts have waited for it, and there may be more of them than the push requires.
            await anyio.sleep(min(_QUIET_WAIT_S, self._timeout_s))
            await self._group.sync()

    async def _wait_for_hosts(self, prepared: Prepared) -> None:
        counts = self._counts(prepared)

        def are_there() -> bool:
            self._require_record()
            return not self._shortage(counts)

        quiet_s = min(_QUIET_WAIT_S, self._timeout_s)
        if await self._until(are_there, quiet_s):
            return
        if quiet_s < self._timeout_s:
            self._progress.on_note(f"waiting, because {self._shortage(counts)}")
        if not await self._until(are_there, self._timeout_s - quiet_s):
            advice = _UNREADABLE_ADVICE if self._group.now.unreadable_count() else _FEWER_ADVICE
            raise StoppedError(self._shortage(counts), advice, AT_ONCE)

    def _shortage(self, counts: Counts) -> str:
        if counts and (unreadable := self._group.now.unreadable_count()):
            return f"you may not read {unreadable} of the reports in {self._group_path}"
        if short := trial_plan.shortage(self._group.targets.values(), counts):
            path = internals.chroot_of(self._client).to_user(short.path.encode())
            return f"{self._group_path} has {short.present} of {short.needed} hosts for {path}"
        return ""

    def _earlier_pushes(self, czxid: float) -> list[Record]:
        earlier = (record for record, stat in self._group.now.records() if stat.czxid < czxid)
        return [each for each in earlier if trial_plan.must_queue(self._top, each.path, self._group.targets)]

    def _require_record(self) -> int:
        """Return the czxid of the trial's record."""
        record = self._group.now.znodes.get(self._on_server(self._znodes.record_path))
        if record is None:
            raise StoppedError(ENDED)
        _, stat = record
        return stat.czxid

    # --- TRYING -----------------------------------------------------------------------------------

    async def _offer(self) -> tuple[Prepared, bool]:
        """Plan again, since the wait may have been long. Return the plan, and whether it was offered to the hosts.

        It is not offered if it is refused, or if nobody follows it.
        """
        self.state = TrialState.GATHERING
        self._push = self._push._replace(stamp=self._push.stamp._replace(time_ms=time.time_ns() // 1_000_000))
        pusher = await self._client.retry(Pusher.of, self._client)
        last_pushes = set()
        for _ in range(push_sender.ATTEMPTS_MAX):
            prepared = await push_sender.run(self._client, self._push, applies=False)
            if prepared.plan.is_refused:
                return prepared, False
            last_pushes.add(prepared.replaced and prepared.replaced._replace(is_edited=False))
            if len(last_pushes) > 1 or self._needs_another_group(prepared):
                raise StoppedError("another push has written these files meanwhile; to replace them, push again")
            await self._wait_for_hosts(prepared)
            if not self._is_followed(prepared):
                return prepared, False
            try:
                mzxids = await self._znodes.offer(self._push, prepared, pusher)
            except push_sender.RACES as error:
                self._require_record()
                failure = error
                continue
            self.state = TrialState.TRYING
            self._note_own_write(max(filter(None, mzxids.values())))
            await self._znodes.watch(mzxids, lambda path: self.stop(f"somebody has changed {path}"))
            return prepared, True
        raise StoppedError(f"others kept changing the znodes ({failure})")

    def _note_own_write(self, zxid: int) -> None:
        self._push = self._push._replace(choices=self._push.choices._replace(own_zxid=zxid))

    async def _go_through_rounds(self, offered: Prepared) -> None:
        rounds = self._rounds = Rounds(self._changed(offered), self._counts(offered))
        deadline_s = math.inf
        told: set[str] = set()
        while True:
            self._require_record()
            if self._stop_reason:
                raise StoppedError(self._stop_reason)
            decision = rounds.decide(self._group.targets, is_overdue=anyio.current_time() >= deadline_s)
            for text in sorted(set(rounds.left_out.values()) - told):
                self._progress.on_note(text)
                told.add(text)
            match decision:
                case Ask(step, targets):
                    self._progress.on_round(step, targets)
                    for batch in batched(targets, _TURNS_IN_TXN_MAX, strict=False):
                        rounds.note_turns(batch, await self._znodes.give_turns(batch, step))
                    deadline_s = anyio.current_time() + self._timeout_s
                case Wait():
                    with anyio.CancelScope(deadline=deadline_s):
                        await self._group.wait()
                case Stop(reasons):
                    raise StoppedError(*reasons)
                case Commit():
                    return

    async def _end_turns_in_waves(self, rounds: Rounds) -> None:
        deadline_s = math.inf
        while True:
            self._require_record()
            due = rounds.next_to_go_back(self._group.targets, is_overdue=anyio.current_time() >= deadline_s)
            if due is None:
                return
            for batch in batched(due, _TURNS_IN_TXN_MAX, strict=False):
                await self._znodes.end_turns(batch)
                deadline_s = anyio.current_time() + self._timeout_s
            if not due:
                with anyio.CancelScope(deadline=deadline_s):
                    await self._group.wait()

    # --- WRITING ----------------------------------------------------------------------------------

    async def _write_unqueued(self) -> Prepared:
        async def guard(prepared: Prepared) -> None:
            if not self._needs_no_trial(prepared):
                prepared.plan.refusals.append("the znodes have changed meanwhile; push again")

        self.state = TrialState.WRITING
        return await push_sender.run(self._client, self._push, applies=True, guard=guard)

    async def _commit(self, tried: Prepared) -> Prepared:
        """Plan again, and commit only the tried files, for the same fleets, and only while the hosts still run them."""
        needed = partial(push_sender.needed_fleets, self._push)

        async def guard(prepared: Prepared) -> None:
            if self._files_of(prepared) != self._files_of(tried) or needed(prepared) != needed(tried):
                prepared.plan.refusals.append(_CHANGED)
            elif await self._client.exists(self._znodes.record_path) is None:
                prepared.plan.refusals.append(ENDED)
            prepared.txn.transaction.check(self._znodes.record_path)

        self.state = TrialState.WRITING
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

    def _changed(self, prepared: Prepared) -> set[str]:
        return set(map(self._on_server, push_sender.changes_of(self._push, prepared)))

    def _counts(self, prepared: Prepared) -> Counts:
        return {self._on_server(each.path): each.host_count for each in push_sender.needed_fleets(self._push, prepared)}

    def _is_followed(self, prepared: Prepared) -> bool:
        return bool(trial_plan.concerned(self._group.targets.values(), self._changed(prepared)))

    def _needs_another_group(self, prepared: Prepared) -> bool:
        own = self._group_path and self._on_server(self._group_path)
        return any(each.group != own for each in push_sender.needed_fleets(self._push, prepared))

    def _needs_no_trial(self, prepared: Prepared) -> bool:
        if self._needs_another_group(prepared):
            return False
        return not self._group_path or not (self._shortage(self._counts(prepared)) or self._is_followed(prepared))

    async def _until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        with anyio.move_on_after(timeout_s):
            while not condition():
                await self._group.wait()
        return condition()
