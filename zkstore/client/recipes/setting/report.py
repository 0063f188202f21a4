"""Lets a setting take part in deploys: it reports in a group, and checks the values that a push offers.

Only the program's log may quote a value or an exception's text, since more users may read a report than the znode.
"""

import logging
from types import EllipsisType
from typing import Protocol

import anyio
from anyio.abc import TaskGroup

from zkstore.client.recipes.deploy_target import AbstainError, DeployTarget, OwnTurn, TargetClient
from zkstore.client.recipes.mirror import Mirror
from zkstore.client.recipes.mirror_copy import Znode
from zkstore.client.recipes.setting.cache import SettingCache
from zkstore.deploy.formats.reports import Kind, Verdict
from zkstore.deploy.formats.trials import Change
from zkstore.errors import InvalidSettingError, NoAuthError, ZkStoreError

_log = logging.getLogger("zkstore.client.recipes.setting")


class _Setting(Protocol):
    """The part of `LiveSetting` that its report needs."""

    _adopted: Znode | EllipsisType | None
    _cache: SettingCache | None

    @property
    def error(self) -> InvalidSettingError | None: ...

    def _objection_to(self, data: bytes | None) -> InvalidSettingError | None: ...


class SettingReport:
    """The report of one setting in one process."""

    def __init__(self, client: TargetClient, path: str, group: str) -> None:
        if not isinstance(group, str):
            raise TypeError(f"report is the path of a group, such as '/hosts', not {group!r}")
        client._chroot.to_server(group)  # This raises if the path is invalid.
        self._path = path
        self.target = DeployTarget(client, path, group, self._say, kind=Kind.PROGRAM)

    def _say(self, text: str) -> None:
        _log.warning("the setting of %s %s", self._path, text)

    async def run(self, setting: _Setting, mirror: Mirror) -> None:
        """Take part until the setting's mirror is closed."""
        try:
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._answer_turns, setting)
                await self._report_states(setting, mirror, tasks)
                tasks.cancel_scope.cancel()
        except* ZkStoreError:
            pass  # The client has ended, and the setting itself tells of that.

    async def _report_states(self, setting: _Setting, mirror: Mirror, tasks: TaskGroup) -> None:
        target, has_joined = self.target, False
        named: Znode | EllipsisType | None = ...  # the adopted znode whose version was last looked up
        while not mirror._is_closed:
            if setting._adopted is not named:
                named = setting._adopted
                await self._name_version(setting)
            znode, session_id = mirror._znodes.get(self._path), mirror._lease.session_id if mirror._lease else 0
            target.note_attempt(znode.stat.mzxid if znode else 0, _reason(setting.error, "stored"), session_id)
            if not has_joined:  # Only now, so that the first report of a new worker is complete.
                has_joined = True
                tasks.start_soon(target.run)
            if setting._adopted is named and not mirror._is_closed:
                await mirror._moved.wait()

    async def _name_version(self, setting: _Setting) -> None:
        adopted = setting._adopted
        found = await self.target.read_listings({self._path: adopted}) if isinstance(adopted, Znode) else None
        version = found.version_at(self._path) if found and setting._adopted is adopted else None
        self.target.note_runs(version)
        if version is not None and setting._cache is not None:
            setting._cache.store_version(version)

    async def _answer_turns(self, setting: _Setting) -> None:
        target = self.target
        while True:
            if turn := target.open_turn:
                target.answer(turn, *await self._judge(setting, turn), was_failing=setting.error is not None)
                continue
            if target.turn is None:
                target.clear_answer()
            await target.moved.wait()

    async def _judge(self, setting: _Setting, turn: OwnTurn) -> tuple[Verdict, str]:
        try:
            offer = await self.target.read_offer(turn)
        except AbstainError as error:
            return Verdict.ABSTAINS, str(error)
        match offer.changes.get(self._path):
            case None:
                return Verdict.ABSTAINS, f"the program reads only the value of {self._path}"
            case Change.FOLDER:
                return Verdict.FAILED, f"the program needs a value in {self._path}, not a folder"
        if (objection := setting._objection_to(offer.values.get(self._path))) is None:
            return Verdict.PASSED, ""
        _log.warning("%s; the setting refuses that push", objection)
        return Verdict.FAILED, _reason(objection, "offered")


def _reason(error: InvalidSettingError | None, which: str) -> str:
    if error is None:
        return ""
    if error.__cause__ is None:
        return "the program's setting is required, and has no value"
    if isinstance(error.__cause__, NoAuthError):
        return "the program may not read its znode"
    return f"the program rejects the {which} value ({type(error.__cause__).__name__}; its log has the reason)"
