"""What a follower does on its host, without any server: check files, switch to them, run the command, and heal."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import anyio
from anyio.to_thread import run_sync as in_thread

from zkstore.control.folders import programs
from zkstore.control.folders.contents import Files, FollowError
from zkstore.control.folders.versions import Versions

KILL_AFTER_S: Final = 300

_CLEAN_INTERVAL_S_MIN: Final = 1.0


class Programs(NamedTuple):
    """What runs before and after a switch, and for how long at most."""

    check: str | None = None
    command: Sequence[str] = ()
    kill_after_s: float = KILL_AFTER_S


class Outcome(NamedTuple):
    """The result of a step or an attempt. `may_pass` says whether its problem can end without a new state."""

    problem: str = ""
    may_pass: bool = False
    needs_pause: bool = False  # A program may be reading the files now.

    def then(self, later: Outcome) -> Outcome:
        """Return the result of both steps."""
        problems = dict.fromkeys(filter(None, [self.problem, later.problem]))
        return Outcome("; ".join(problems), self.may_pass or later.may_pass, self.needs_pause or later.needs_pause)


class Applier:
    """Applies files to `versions`, one step at a time. `say` gets a line for each switch.

    Attributes:
        killed: why the command of the current version was killed, or "".
    """

    def __init__(self, versions: Versions, programs: Programs, say: Callable[[str], None]) -> None:
        self._versions = versions
        self._programs = programs
        self._say = say
        self._good: Files | None = None  # the last good copy
        self._is_command_due = True  # An earlier follower may have been killed between a switch and the command.
        self.killed = ""
        self._switched = anyio.Event()

    async def adopt(self) -> None:
        """Take the copy that an earlier follower has left for the last good one."""
        with suppress(FollowError, OSError):  # The first attempt tells of these.
            self._good = await in_thread(self._versions.current_files)
        await self.heal()

    async def update(self, files: Files, zxid: int) -> Outcome:
        """Check the files of a state, and switch to them, unless they are live already."""
        try:
            if await in_thread(self._versions.is_current, files):
                self._good = files
                return Outcome()
            await self._check(files)
            await self._switch(files)
        except (FollowError, OSError) as error:
            return self._failure(error)
        self._say(f"switched {self._versions.folder} to the state of zxid {zxid:#x}")
        return Outcome(needs_pause=True)

    def needs_healing(self) -> bool:
        try:
            return self._good is not None and not self._versions.is_in_place(self._good)
        except FollowError, OSError:
            return True

    async def heal(self) -> Outcome:
        """Write the last good copy again, if it needs that. It has passed its check before."""
        if self._good is None or not self.needs_healing():
            return Outcome()
        try:
            await self._switch(self._good)
        except (FollowError, OSError) as error:
            return self._failure(error)
        self._say(f"wrote the last good copy to {self._versions.folder} again")
        return Outcome(needs_pause=True)

    async def run_command(self) -> Outcome:
        """Run the command, if the live files still need it."""
        if not (self._is_command_due and self._programs.command and self._has_copy()):
            return Outcome(self.killed)
        self.killed = ""
        try:
            await self._run("the command", self._programs.command)
        except programs.KilledError as error:  # A restart that is too slow would be cut short for ever.
            self.killed = str(error)
        except FollowError as error:
            return self._failure(error)
        self._is_command_due = False
        return Outcome(self.killed, needs_pause=True)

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
        version = await in_thread(versions.add, files)
        try:
            with anyio.CancelScope(shield=True):  # An unused version would pass for the previous one.
                await in_thread(versions.switch_to, version)
        finally:
            if versions.current() == version:  # That is also so if only the last sync has failed.
                self._good = files
                self._is_command_due = True
                self._switched.set()

    async def _run(self, what: str, command: Sequence[str], folder: Path | None = None) -> None:
        await programs.run(what, command, folder=folder, limit_s=self._programs.kill_after_s, say=self._say)

    def _has_copy(self) -> bool:
        try:
            return (current := self._versions.current()) is not None and current.exists()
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
