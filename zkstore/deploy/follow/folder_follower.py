"""Puts a follower together, and runs it. `znode_tracker` applies each state, and `trial_responder` adds trials."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from random import Random
from typing import Final, NamedTuple

import anyio

from zkstore.client import Client, internals
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.protected import in_any_session, retry
from zkstore.deploy.follow.probation import Probation
from zkstore.deploy.follow.reporter import Reporter
from zkstore.deploy.follow.version_applier import Applier, Programs
from zkstore.deploy.follow.versions import Versions
from zkstore.deploy.follow.znode_tracker import Tracker, while_healing
from zkstore.errors import NoAuthError
lazy from zkstore.client.recipes.deploy_target import DeployTarget
lazy from zkstore.deploy.follow.trial_responder import TrialResponder
lazy from zkstore.deploy.formats.reports import Kind

_REFUSED_RETRY_S: Final = 5.0  # No server says when a client that it has refused may come back.
_PATIENCE_S: Final = 1.0


class Task(NamedTuple):
    """What to follow, and what to do with each state. The fields are the options of `zkstore follow`."""

    path: str
    is_file: bool = False
    programs: Programs = Programs()
    pause_s: float = 1.0
    group: str | None = None


class FolderFollower:
    """Keeps the folder of `versions` current. `say` gets a line for each switch and each new problem."""

    def __init__(self, client: Client, task: Task, versions: Versions, say: Callable[[str], None]) -> None:
        self._client = client
        self._task = task
        self._folder = versions.folder
        self._say = say
        self._applier = Applier(versions, task.programs, task.pause_s, say)
        self._target = None
        if task.group is not None:
            self._target = DeployTarget(
                client, task.path, task.group, say, kind=Kind.FOLLOWER, folder=str(versions.folder)
            )
        self._reporter = Reporter(self._target, versions, self._applier, say)

    async def apply_once(self) -> str:
        """Apply the current state. Return the problem, or "" after a success."""
        await self._applier.adopt()
        async with self._mirror() as mirror:
            tracker = self._tracker_of(mirror, None)
            await mirror.sync()
            _, problem = await tracker.attempt()
        await self._applier.clean()
        return problem

    async def follow(self) -> None:
        """Apply each new state until cancelled. Raises ZkStoreError only if the client ends, as at a rejected login."""
        await self._applier.adopt()
        await self._applier.inherit_command()
        await self._reporter.adopt()
        probation = None
        if self._target is not None and self._task.programs.health is not None:
            probation = Probation(await self._reporter.read_good(), is_file=self._task.is_file, random=Random())
        async with anyio.create_task_group() as tasks, AsyncExitStack() as stack:
            tasks.start_soon(self._applier.keep_clean)
            if self._target is not None:
                tasks.start_soon(self._target.run)
            mirror = await while_healing(lambda: self._open_mirror(stack), self._applier.heal)
            tracker = self._tracker_of(mirror, probation)
            if probation is not None:
                tasks.start_soon(self._applier.keep_checking, tracker.wake)
            if self._target is not None:
                await TrialResponder(
                    self._client, self._target, tracker, self._applier, self._reporter, self._say
                ).run()
            while True:
                await tracker.wait()
                await tracker.apply_path()

    def _mirror(self) -> Mirror:
        # A report is judged by the newest zxid at or below its path, so a follower that reports needs all levels.
        if self._task.is_file and self._target is None:
            return internals.mirror_down_to(self._client, self._task.path, 0)
        return self._client.mirror(self._task.path)

    def _tracker_of(self, mirror: Mirror, probation: Probation | None) -> Tracker:
        return Tracker(
            mirror, self._applier, self._reporter, self._say, is_file=self._task.is_file, probation=probation
        )

    async def _open_mirror(self, stack: AsyncExitStack) -> Mirror:
        client = self._client
        with anyio.move_on_after(_PATIENCE_S) as patience:
            await client.session_lease()
        if patience.cancelled_caught:
            self._say(f"no server has answered yet; {self._folder} stays as it is until one does")
        while True:
            # A server that lags must not replace the files of the last run with older ones.
            await in_any_session(client, lambda session: retry(session.sync), is_patient=True)
            try:
                return await stack.enter_async_context(self._mirror())
            except NoAuthError:
                self._reporter.note_problem(f"you may not read {self._task.path}")
            await anyio.sleep(_REFUSED_RETRY_S)
