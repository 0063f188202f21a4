"""Keeps a follower's files equal to PATH: takes the newest state, has it applied, and knows when to try again."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

import anyio

from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.readings import Reading, Readings
from zkstore.common.abridging import first_few
from zkstore.deploy.follow.contents import NO_OFFER, Contents, Offered, UnreadableError, contents_of
from zkstore.deploy.follow.probation import Probation, Release
from zkstore.deploy.follow.reporter import Reporter
from zkstore.deploy.follow.settling import Settling
from zkstore.deploy.follow.version_applier import Applier, Outcome
from zkstore.errors import ClientError, RequestError
from zkstore.model.text_paths import parent_of
lazy from zkstore.deploy.formats.pushed_versions import PushedVersion
lazy from zkstore.deploy.formats.reports import WENT_BACK

RETRY_S_MIN: Final = 1
RETRY_S_MAX: Final = 60
HEAL_INTERVAL_S: Final = 5.0

_NAMING_S: Final = 1.0
_GRACE_S_MIN: Final = 2.0


class _OutdatedError(Exception):
    """Newer files have cut a health check short, so the attempt has no result."""


async def while_healing[T](wait: Callable[[], Awaitable[T]], heal: Callable[[], Awaitable[object]]) -> T:
    """Await something that needs a server, and call `heal` now and then. That call is never cut short."""
    end = anyio.Event()

    async def keep_healing() -> None:
        while not end.is_set():
            with anyio.move_on_after(HEAL_INTERVAL_S):
                await end.wait()
            if not end.is_set():
                await heal()

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(keep_healing)
        result = await wait()
        end.set()
    return result


class Tracker:
    """Applies the states of an open mirror. Methods that return a text return the problem, or "" after a success.

    With a `probation`, the host goes back from an edit that fails.

    Attributes:
        is_due: whether it is time for another attempt.
    """

    def __init__(
        self,
        mirror: Mirror,
        applier: Applier,
        reporter: Reporter,
        say: Callable[[str], None],
        *,
        is_file: bool,
        probation: Probation | None,
    ) -> None:
        self._mirror = mirror
        self._applier = applier
        self._reporter = reporter
        self._say = say
        self._is_file = is_file
        self._probation = probation
        self._readings = Readings(mirror)
        self._reading: Reading | None = None
        self._computed: tuple[Reading, Contents] | None = None  # the last state that gave files without an offer
        self._settling = Settling()
        self._told_missing: frozenset[str] = frozenset()
        self._retry_s: float = RETRY_S_MIN
        self._retry_at_s = math.inf
        self._grace_s = _GRACE_S_MIN
        self._waiting = anyio.CancelScope()
        self.is_due = False

    @property
    def is_going_back(self) -> bool:
        return self._probation is not None and self._probation.is_going_back

    # --- waiting ----------------------------------------------------------------------------------

    async def wait(self) -> None:
        """Wait until there is a new state, or it is time to retry or to heal. Cancelling this loses nothing."""
        while not self.is_due:
            with anyio.move_on_after(min(self._retry_at_s - anyio.current_time(), HEAL_INTERVAL_S)) as self._waiting:
                self._take(await anext(self._readings))
                return
            self.is_due |= anyio.current_time() >= self._retry_at_s or self._applier.needs_healing()

    def wake(self) -> None:
        """Make an attempt due, and end any `wait`."""
        self.is_due = True
        self._waiting.cancel()

    async def sync(self) -> None:
        """Wait until the next attempt has all that was written before this call, however long no server answers."""
        self._take(await self.while_healing(self._readings.sync))

    async def while_healing[T](self, wait: Callable[[], Awaitable[T]]) -> T:
        async def heal() -> None:
            await self._applier.heal()
            await self._applier.run_command()

        return await while_healing(wait, heal)

    def _take(self, reading: Reading | None) -> None:
        if reading is not None:
            self._reading, self._retry_s, self.is_due = reading, RETRY_S_MIN, True

    async def _settled(self, offered: Offered) -> tuple[Reading, Contents | ClientError]:
        """Return the newest state and its contents, once no recursive delete seems to be under way."""
        self._take(self._readings.take())
        while self._reading is None:
            self._take(await anext(self._readings))
        while True:
            contents = self._contents(self._reading, offered)
            missing = contents.missing if isinstance(contents, Contents) else frozenset()
            if not (left_s := self._settling.left_s(missing, anyio.current_time())):
                break
            with anyio.move_on_after(left_s):
                self._take(await anext(self._readings))
        if news := missing - self._told_missing:
            self._say(f"going on without {first_few(sorted(news), 1)}, which somebody has deleted since the push")
        if isinstance(contents, Contents):
            self._told_missing = missing
        return self._reading, contents

    async def _next_to_apply(self, offered: Offered) -> tuple[Reading, Contents | ClientError]:
        """Like `_settled`, but other files wait for the pause, and newer ones may arrive during that."""
        reading, contents = await self._settled(offered)
        if self._applier.is_pausing and isinstance(contents, Contents) and contents.files != self._applier.files:
            await self._applier.pause()
            reading, contents = await self._settled(offered)
        self.is_due = False
        return reading, contents

    def _contents(self, reading: Reading, offered: Offered) -> Contents | ClientError:
        """Return the files of a reading, as they would be after the offered push, or the error that prevents this.

        If only locks have changed, the result is the same object as last time, which spares an attempt most work.
        """
        znodes = reading.snapshot.znodes
        earlier, contents = self._computed if self._computed and offered == NO_OFFER else (None, None)
        if not (earlier and contents and contents.differ_only_in_locks(earlier.snapshot.znodes, znodes)):
            try:
                contents = contents_of(znodes, self._mirror.path, is_file=self._is_file, offered=offered)
            except ClientError as error:
                return error
        if offered == NO_OFFER:
            self._computed = reading, contents
        return contents

    # --- attempts ---------------------------------------------------------------------------------

    async def attempt(self) -> tuple[Reading, str]:
        """Apply the newest state. Return it with the problem."""
        while True:
            reading, contents = await self._next_to_apply(NO_OFFER)
            with suppress(_OutdatedError):
                return reading, await self._apply(reading, contents)

    async def _apply(self, reading: Reading, contents: Contents | ClientError) -> str:
        is_applied = isinstance(contents, Contents) and contents.files is self._applier.files
        known = self._reporter.pushed if is_applied else None  # It is None too if no server has told it in time.
        path, listings = self._mirror.path, None if known else await self._reporter.listings_of(reading)
        pushed = listings.version_at(path) if listings else known
        name = f"the state of zxid {reading.snapshot.zxid:#x}"
        if self._probation is None:
            return await self._finish(await self._update(contents, name, pushed))
        if isinstance(contents, Contents):
            self._probation.note_path(
                Release(contents.files, pushed),
                has_listing=listings is None or listings.has_any_in(parent_of(path) if self._is_file else path),
                names_hosts=listings is not None and listings.names_hosts(path),
            )
        return await self._apply_on_probation(self._probation, contents, name, pushed)

    async def _apply_on_probation(
        self, probation: Probation, contents: Contents | ClientError, name: str, pushed: PushedVersion | None
    ) -> str:
        """Apply a state or else the last good files, and have the result judged. Any way back is the next attempt's."""
        if (fallback := probation.fallback) is None:
            outcome = await self._update(contents, name, pushed)
        else:
            outcome = await self._update_to(fallback, "its last good files", is_checked=True)
            if not isinstance(contents, Contents):
                outcome = outcome.then(Outcome(await self._refusal(contents)))
        if probation.is_failing:  # The failure must still be there.
            self._applier.want_health_check()
        outcome, service = await self._serve(outcome)
        outcome = outcome.then(service)
        self._plan_retry(outcome)
        # A copy that has vanished got no health check.
        if (files := self._applier.files) is not None and not self._applier.needs_healing():
            live, checked_at_s = Release(files, self._reporter.pushed), self._applier.checked_at_s
            if self._applier.is_in_trial:
                probation.postpone_edit(anyio.current_time())
            if probation.note_result(live, service.problem, anyio.current_time(), checked_at_s=checked_at_s):
                self._retry_s, self.is_due = RETRY_S_MIN, True
            self._retry_at_s = min(self._retry_at_s, probation.due_s)
            await self._reporter.note_good(probation.good)
        if probation.fallback is not None and not outcome.problem:
            return f"{WENT_BACK} {probation.reason}"
        return outcome.problem

    async def apply_path(self) -> str:
        """Apply the newest state, and log and report the result."""
        reading, problem = await self.attempt()
        self._reporter.note_attempt(reading, problem)
        return problem

    async def apply_with_offer(self, offered: Offered, pushed: PushedVersion) -> str:
        """Apply the newest state as the offered push would leave it. This is not PATH, so the report's zxid stays."""
        problem = ""
        with suppress(_OutdatedError):  # The trial may have ended, so the caller decides what comes next.
            problem = await self._finish(await self._update_to_offer(offered, pushed))
            self._reporter.note_problem(problem)
        return problem

    async def check(self, offered: Offered) -> str:
        """Check the files that the offered push would give, and switch nothing."""
        _, contents = await self._settled(offered)
        if isinstance(contents, Contents):
            return (await self._applier.check(contents.files)).problem
        return await self._refusal(contents)

    async def switch_to_offer(self, offered: Offered, pushed: PushedVersion) -> str:
        """Switch to the files that the offered push would give, and run the command. Nothing is repeated."""
        self._retry_at_s = math.inf
        if self._probation is not None:
            self._probation.note_trial()
        problem = (await self._update_to_offer(offered, pushed)).problem or (await self._applier.run_command()).problem
        await self._reporter.note_runs()
        return problem

    async def _update_to_offer(self, offered: Offered, pushed: PushedVersion) -> Outcome:
        _, contents = await self._next_to_apply(offered)
        return await self._update(contents, f"the trial of {pushed.text}", pushed)

    async def _update(self, contents: Contents | ClientError, name: str, pushed: PushedVersion | None) -> Outcome:
        if not isinstance(contents, Contents):
            return Outcome(await self._refusal(contents))
        return await self._update_to(Release(contents.files, pushed), name)

    async def _update_to(self, release: Release, name: str, *, is_checked: bool = False) -> Outcome:
        outcome = await self._applier.update(release.files, name, is_checked=is_checked)
        if self._applier.files is release.files:
            self._reporter.pushed = release.pushed
        return outcome

    async def _finish(self, update: Outcome) -> str:
        update, service = await self._serve(update)
        outcome = update.then(service)
        self._plan_retry(outcome)
        return outcome.problem

    async def _serve(self, update: Outcome) -> tuple[Outcome, Outcome]:
        """Run what is due after an update. Return the result for the files, and that for the service."""
        # Even if this state was refused, the last good copy may have vanished, or may still need its command.
        if update.problem:
            update = update.then(await self._applier.heal())
        await self._unless_outdated(self._applier.check_inherited)
        service = await self._applier.run_command()
        await self._reporter.note_runs()
        service = service.then(await self._unless_outdated(self._applier.check_health))
        self._grace_s = _GRACE_S_MIN
        return update, service

    async def _unless_outdated(self, check: Callable[[], Awaitable[Outcome]]) -> Outcome:
        """Run a health check, but raise _OutdatedError if it is slow and PATH has other files by now.

        The next check gets twice the time, or a busy file would keep a slow one from ever ending.
        """

        async def cancel_at_new_files() -> None:
            await self._applier.pause()
            await anyio.sleep(self._grace_s)
            old = self._computed and self._computed[1].files
            async for reading in self._readings:
                self._take(reading)
                if isinstance(new := self._contents(reading, NO_OFFER), Contents) and new.files != old:
                    tasks.cancel_scope.cancel()

        outcome = None
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(cancel_at_new_files)
            outcome = await check()
            tasks.cancel_scope.cancel()
        if outcome is None:
            self._grace_s *= 2
            raise _OutdatedError
        return outcome

    def _plan_retry(self, outcome: Outcome) -> None:
        self._retry_at_s = anyio.current_time() + self._retry_s if outcome.may_pass else math.inf
        self._retry_s = min(2 * self._retry_s, RETRY_S_MAX)

    async def _refusal(self, error: ClientError) -> str:
        paths = []
        if isinstance(error, UnreadableError):
            with anyio.move_on_after(_NAMING_S), suppress(ClientError, RequestError):
                paths = [path for path in await self._mirror.unreadable() if {path, parent_of(path)} & error.folders]
        return f"you may not read {first_few(paths, 1)}" if paths else str(error)
