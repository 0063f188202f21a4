"""Tells a follower's log of each new result, and with `--report` also its group."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
lazy import json

from anyio.to_thread import run_sync as in_thread

from zkstore.client.recipes.readings import Reading
from zkstore.deploy.follow import notes
from zkstore.deploy.follow.contents import FollowError
from zkstore.deploy.follow.probation import Release
from zkstore.deploy.follow.version_applier import Applier
from zkstore.deploy.follow.versions import Versions
from zkstore.errors import StorageError
lazy from zkstore.client.recipes.deploy_target import DeployTarget
lazy from zkstore.deploy.formats.json_values import fields_of
lazy from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion
lazy from zkstore.deploy.formats.reports import WENT_BACK, newest_zxid


class Reporter:
    """Logs results. With a `target` it also reports them, and keeps on disk which version the host runs.

    Attributes:
        pushed: the version of the live files, if it is known. The host runs it once the command has succeeded.
    """

    def __init__(
        self, target: DeployTarget | None, versions: Versions, applier: Applier, say: Callable[[str], None]
    ) -> None:
        self._target = target
        self._versions = versions
        self._applier = applier
        self._say = say
        self._problem = ""
        self._last_read: tuple[Reading, Listings | None] | None = None
        self.pushed: PushedVersion | None = None

    # --- results ----------------------------------------------------------------------------------

    def note_attempt(self, reading: Reading, problem: str) -> None:
        """Log and report the result of an attempt to apply a state of PATH."""
        self._log(problem)
        if self._target is not None:
            snapshot = reading.snapshot
            # A refused state may lack the very znodes that have the newest zxid.
            zxid = snapshot.zxid if problem else newest_zxid(stat for _, stat in snapshot.znodes.values())
            self._target.note_attempt(zxid, problem, reading.session_id)

    def note_problem(self, problem: str) -> None:
        """Log and report a result that belongs to no state of PATH."""
        self._log(problem)
        if self._target is not None:
            self._target.note_attempt(self._target.report.zxid, problem, self._target.report.session_id)

    def _log(self, problem: str) -> None:
        if problem != self._problem:
            self._problem = problem
            self._say(
                f"{problem}; {self._outlook(problem)}" if problem else f"{self._versions.folder} is current again"
            )

    def _outlook(self, problem: str) -> str:
        if problem == self._applier.killed:
            return "it runs again after the next switch"
        if problem.startswith(WENT_BACK):
            return "it tries the stored files again later, and when they change or a push comes"
        return "still trying"

    # --- the version that the host runs -----------------------------------------------------------

    async def listings_of(self, reading: Reading) -> Listings | None:
        """Return the listings of a state, if known. That may need requests, so a repeated attempt reuses them."""
        if self._target is None:
            return None
        if self._last_read is None or self._last_read[0] is not reading:
            self._last_read = reading, await self._target.read_listings(reading.snapshot.znodes)
        return self._last_read[1]

    async def adopt(self) -> None:
        """Report the version that an earlier follower has run. If this one refuses PATH, nothing else tells."""
        if self._target is not None:
            with suppress(FollowError, OSError):
                fields = fields_of(await in_thread(self._versions.read_note, "runs"))
                self._target.note_runs(runs := PushedVersion.from_json(fields.get("runs")))
                if fields.get("digest") == self._versions.current_digest():
                    self.pushed = runs

    async def note_runs(self) -> None:
        """Report the version of the live files, if their command has succeeded."""
        if self._target is None or not self._applier.is_running_the_files:
            return
        self._target.note_runs(self.pushed)
        if not self._applier.has_way_back:  # After a restart, the host would run the files from before its turn.
            with suppress(FollowError, OSError, StorageError):  # The next switch tells of a full or broken disk.
                fields = {"digest": self._versions.current_digest(), "runs": self.pushed and self.pushed.to_json()}
                await in_thread(self._versions.write_note, "runs", json.dumps(fields).encode())

    # --- the last good version --------------------------------------------------------------------

    async def read_good(self) -> Release | None:
        """Return what an earlier follower was last well on, if that version is still there."""
        with suppress(OSError):
            note = notes.Good.decode(await in_thread(self._versions.read_note, "good"))
            if note and (files := await in_thread(self._versions.files_of, note.name)):
                return Release(files, note.pushed)
        return None

    async def note_good(self, good: Release | None) -> None:
        """Keep on disk what the host may go back to. If that is not live, it was noted when it was."""
        with suppress(FollowError, OSError, StorageError):  # The next switch tells of a full or broken disk.
            if good is None:
                await in_thread(self._versions.delete_note, "good")
            elif good.files == self._applier.files and (current := self._versions.current()):
                await in_thread(self._versions.write_note, "good", notes.Good(current.name, good.pushed).encode())
