"""What a follower does on its host, without any server: check files, switch, run the command, heal, and go back."""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import anyio
from anyio.to_thread import run_sync as in_thread

from zkstore.common import file_status
from zkstore.deploy.follow import notes, programs
from zkstore.deploy.follow.applier_states import RUNNING, TABLE, Event, State, repeat_after_s
from zkstore.deploy.follow.contents import Files, FollowError
from zkstore.deploy.follow.versions import Versions
from zkstore.errors import StorageError

KILL_AFTER_S: Final = 300

_CLEAN_INTERVAL_S_MIN: Final = 1.0


class Programs(NamedTuple):
    """What runs before and after a switch, and for how long at most."""

    check: str | None = None
    command: Sequence[str] = ()
    kill_after_s: float = KILL_AFTER_S
    health: str | None = None


class Outcome(NamedTuple):
    """The result of a step or an attempt. `may_pass` says whether its problem can end without a new state."""

    problem: str = ""
    may_pass: bool = False

    def then(self, later: Outcome) -> Outcome:
        """Return the result of both steps."""
        problems = dict.fromkeys(filter(None, [self.problem, later.problem]))
        return Outcome("; ".join(problems), self.may_pass or later.may_pass)


class _WayBack(NamedTuple):
    """The files from before a turn, or None if the host had none."""

    files: Files | None


class Applier:
    """Applies files to `versions`, one step at a time. `say` gets a line for each switch.

    Attributes:
        files: the last good copy.
        is_in_trial: whether the host is in a trial, in which the health check is repeated more often.
    """

    def __init__(self, versions: Versions, programs: Programs, pause_s: float, say: Callable[[str], None]) -> None:
        self._versions = versions
        self._programs = programs
        self._say = say
        self._pause_s = pause_s
        self._pause_ends_s = -math.inf
        self.files: Files | None = None
        self.is_in_trial = False
        self._way_back: _WayBack | None = None  # Its note on disk is only for the next follower.
        self._state = State.COMMAND_DUE
        self._problem = ""  # why it is KILLED or SICK
        self._repetition: anyio.CancelScope | None = None
        self._checked_at_s = -math.inf
        self._switched = anyio.Event()
        self._want_command()

    async def adopt(self) -> None:
        """Take the copy that an earlier follower has left for the last good one. If it ended in a turn, go back."""
        # The earlier one may have switched back, but ended before the command.
        if self._versions.way_back() is not None and await self._switch_back(None):
            await self.run_command()
            await self.drop_way_back()
        with suppress(FollowError, OSError):  # The first attempt tells of these.
            self.files = await in_thread(self._versions.current_files)
            if self.files is not None and await in_thread(self._versions.has_unwanted_links):
                await self._switch(self.files)
                self._say(f"switched {self._versions.folder} to a copy without hard links")
        await self.heal()

    async def update(self, files: Files, name: str, *, is_checked: bool = False) -> Outcome:
        """Check the files of a state, and switch to them, unless they are live already."""
        try:
            if await in_thread(partial(self._versions.is_current, files, is_verified=files is self.files)):
                self.files = files
            else:
                if not is_checked:
                    await self._check(files)
                await self._switch(files)
                self._say(f"switched {self._versions.folder} to {name}")
            if not self.has_way_back:  # A failure may have left one behind, and a restart must not take it.
                await in_thread(self._versions.drop_way_back)
        except (FollowError, OSError) as error:
            return self._failure(error)
        return Outcome()

    async def check(self, files: Files) -> Outcome:
        """Check files, and switch nothing."""
        try:
            await in_thread(self._versions.check_room, files)
            await self._check(files)
        except (FollowError, OSError) as error:
            return self._failure(error)
        return Outcome()

    def needs_healing(self) -> bool:
        try:
            return self.files is not None and not self._versions.is_in_place(self.files)
        except FollowError, OSError:
            return True

    async def heal(self) -> Outcome:
        """Write the last good copy again, if it needs that. It has passed its check before."""
        if self.files is None or not self.needs_healing():
            return Outcome()
        try:
            await self._switch(self.files)
        except (FollowError, OSError) as error:
            return self._failure(error)
        self._say(f"wrote the last good copy to {self._versions.folder} again")
        return Outcome()

    # --- the command and the health check ---------------------------------------------------------

    @property
    def is_running_the_files(self) -> bool:
        """Whether the live files have had their command, if they need one."""
        return self._state in RUNNING

    @property
    def checked_at_s(self) -> float | None:
        """When the last health check began, or None while the live files still need their command."""
        return self._checked_at_s if self.is_running_the_files else None

    @property
    def killed(self) -> str:
        """Why the command of the live files was killed, or ""."""
        return self._problem if self._state is State.KILLED else ""

    async def inherit_command(self) -> None:
        """After `adopt`, spare a healthy service the command, if an earlier follower has run it for the live files."""
        if self._state is State.COMMAND_DUE and self._programs.health is not None and self.files is not None:
            with suppress(FollowError, OSError):
                if notes.Ran.decode(await in_thread(self._versions.read_note, "ran")) == self._ran():
                    self._note(Event.RUN_FOUND)

    def _ran(self) -> notes.Ran:
        current = self._versions.current()
        return notes.Ran(current.name if current else "", notes.run_digest(self._programs.command))

    async def check_inherited(self) -> Outcome:
        """Ask the health check whether the command that an earlier follower has run is enough."""
        if self._state is State.INHERITED and self._has_copy():
            if problem := await self._run_health_check(self._say):
                self._say(f"the command runs again, because {problem}")
            else:
                self._say(f"the command has run for {self._versions.folder} already, and the service is well")
            self._note_health(problem)
        return Outcome()

    async def run_command(self) -> Outcome:
        """Run the command, if the live files still need it."""
        if self._state is not State.COMMAND_DUE or not self._has_copy():
            return Outcome(self.killed)
        with suppress(OSError):  # This run may fail, or be cut short.
            self._versions.delete_note("ran")
        try:
            await self._run("the command", self._programs.command)
        except programs.KilledError as error:
            self._note(Event.COMMAND_KILLED, str(error))
        except FollowError as error:
            return self._failure(error)
        else:
            self._note(Event.COMMAND_SUCCEEDED)
            with suppress(FollowError, OSError, StorageError):  # Without the note, the next follower runs it again.
                await in_thread(self._versions.write_note, "ran", self._ran().encode())
        finally:
            self._begin_pause()
        return Outcome(self.killed)

    def want_health_check(self) -> None:
        self._note(Event.HEALTH_WANTED, self._problem)

    async def check_health(self) -> Outcome:
        """Run the health check after the pause. Once it has passed, return what its repetitions have found."""
        if self._state is State.SICK:
            return Outcome(self._problem)
        if self._programs.health is None or self._state is not State.HEALTH_DUE or not self._has_copy():
            return Outcome()
        await self.pause()
        problem = await self._run_health_check(self._say)
        self._note_health(problem)
        return Outcome(problem, may_pass=bool(problem))

    async def keep_checking(self, on_news: Callable[[], None]) -> None:
        """Repeat a health check that has passed, until cancelled. Call `on_news` when `check_health` has a new result.

        This delays nothing, since any other event cuts a repetition short.
        """
        while True:
            with anyio.CancelScope() as self._repetition:
                state = self._state
                await anyio.sleep(repeat_after_s(state, is_in_trial=self.is_in_trial) or math.inf)
                # The log needs the output of the one failure that counts.
                problem = await self._run_health_check(None, is_quiet=state is not State.SUSPECT)
            if not self._repetition.cancel_called:
                self._note_health(problem)
                if (state is State.SICK) != (self._state is State.SICK):
                    on_news()

    async def _run_health_check(self, say: Callable[[str], None] | None, *, is_quiet: bool = False) -> str:
        """Return the problem, or "" if it passes."""
        assert self._programs.health is not None
        line = ["/bin/sh", "-c", self._programs.health]
        self._checked_at_s = anyio.current_time()
        try:
            await programs.run(
                "the health check", line, limit_s=self._programs.kill_after_s, say=say, is_quiet=is_quiet
            )
        except FollowError as error:
            return str(error)
        return ""

    def _note_health(self, problem: str) -> None:
        self._note(Event.HEALTH_FAILED if problem else Event.HEALTH_PASSED, problem)

    def _want_command(self) -> None:
        self._note(Event.SWITCHED)
        if not self._programs.command:
            self._note(Event.COMMAND_SUCCEEDED)

    def _note(self, event: Event, problem: str = "") -> None:
        self._state, self._problem = TABLE[self._state, event], problem
        if self._repetition is not None:
            self._repetition.cancel()

    @property
    def is_pausing(self) -> bool:
        """Whether a program may still be reading the files."""
        return anyio.current_time() < self._pause_ends_s

    async def pause(self) -> None:
        await anyio.sleep_until(self._pause_ends_s)

    def _begin_pause(self) -> None:
        self._pause_ends_s = anyio.current_time() + self._pause_s

    # --- the way back -----------------------------------------------------------------------------

    @property
    def has_way_back(self) -> bool:
        """Whether the host is in a turn, and would go back after a restart."""
        return self._way_back is not None

    async def keep_way_back(self) -> Outcome:
        """Begin a turn: note on disk that the live files are the ones to go back to."""
        if (outcome := await self.heal()).problem:
            return outcome
        try:
            await in_thread(self._versions.keep_way_back)
        except (FollowError, OSError) as error:
            return self._failure(error)
        self._way_back = _WayBack(self.files)
        return Outcome()

    async def drop_way_back(self) -> None:
        self._way_back = None
        with suppress(OSError):  # The next update tries again, and tells.
            await in_thread(self._versions.drop_way_back)

    async def go_back(self) -> None:
        """Switch to the files from before the turn, and run the command. The next attempt repeats what fails."""
        assert self._way_back is not None
        before = self._way_back.files
        if self.files == before or await self._switch_back(before):
            await self.run_command()
            await self.drop_way_back()
        self._way_back = None

    async def _switch_back(self, before: Files | None) -> bool:
        """Switch to the version that is noted on disk, or else write `before` again. Return whether that has worked."""
        await self.pause()
        try:
            if await in_thread(self._versions.go_back):
                self._note_switch(before)
            elif before is not None:
                await self._switch(before)
            else:
                raise FollowError("somebody has deleted the version from before the trial")
        except (FollowError, OSError) as error:
            self._say(f"cannot go back: {self._failure(error).problem}")
            return False
        self._say(f"switched {self._versions.folder} back to what it was before the trial")
        return True

    def leave_turn(self) -> None:
        """Switch back at once, as the follower ends. The way back stays, so that the next one runs the command."""
        if self.has_way_back:
            with suppress(FollowError, OSError):
                self._versions.go_back()

    # --- steps ------------------------------------------------------------------------------------

    async def _check(self, files: Files) -> None:
        if self._programs.check is None:
            return
        try:
            folder = await in_thread(self._versions.write_scratch, files)
            await self._run("the check", ["/bin/sh", "-c", self._programs.check], folder)
        finally:
            with suppress(OSError), anyio.CancelScope(shield=True):
                await in_thread(self._versions.delete_scratch)

    async def _switch(self, files: Files) -> None:
        versions = self._versions
        await self.pause()
        version = await in_thread(versions.add, files)
        try:
            with anyio.CancelScope(shield=True):  # An unused version would pass for the previous one.
                await in_thread(versions.switch_to, version)
        finally:
            if versions.current() == version:  # That is also so if only the last sync has failed.
                self._note_switch(files)

    def _note_switch(self, files: Files | None) -> None:
        self.files = files
        self._want_command()
        self._begin_pause()
        self._switched.set()

    async def _run(self, what: str, command: Sequence[str], folder: Path | None = None) -> None:
        await programs.run(what, command, folder=folder, limit_s=self._programs.kill_after_s, say=self._say)

    def _has_copy(self) -> bool:
        try:
            return (current := self._versions.current()) is not None and file_status.exists(current)
        except FollowError, OSError:
            return False

    def _failure(self, error: FollowError | OSError) -> Outcome:
        if isinstance(error, OSError):
            return Outcome(f"{self._versions.folder} cannot be written: {error.strerror or error}", may_pass=True)
        return Outcome(str(error), may_pass=True)

    async def clean(self) -> float | None:
        """Delete the old versions that are due. Return the seconds until the next one is, or None."""
        try:
            return await in_thread(self._versions.clean, self._say)
        except (FollowError, OSError) as error:
            self._say(f"old versions stay until the next switch: {error}")
            return None

    async def keep_clean(self) -> None:
        while True:
            self._switched = anyio.Event()
            due_in_s = await self.clean()
            if due_in_s is None:
                await self._switched.wait()
            await anyio.sleep(max(due_in_s or 0, _CLEAN_INTERVAL_S_MIN))
