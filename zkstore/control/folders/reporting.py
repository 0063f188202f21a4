"""Tells a follower's log and its group of each new result."""

import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

import anyio

from zkstore.client import Client
from zkstore.client.recipes import report_group
from zkstore.client.recipes.registration import Registration
from zkstore.control.folders.reports import Report
from zkstore.errors import RequestError

_REFUSED_RETRY_S: Final = 5.0
_PROBLEM_CHARACTERS_MAX: Final = 500


class Reporter:
    """Holds the newest report of the follower that copies `path` to `folder`."""

    def __init__(self, client: Client, path: str, folder: Path, say: Callable[[str], None]) -> None:
        self._client = client
        self._folder = folder
        self._say = say
        self._report = Report(client._chroot.to_server(path).decode(), 0, "", socket.gethostname())
        self._changed = anyio.Event()

    def note(self, zxid: int, problem: str, *, is_killed: bool = False) -> None:
        """Log and report the result of an attempt, if it is news. `is_killed`: only a killed command is wrong."""
        report = self._report._replace(zxid=zxid, problem=problem[:_PROBLEM_CHARACTERS_MAX])
        if report.problem != self._report.problem:
            outlook = "it runs again after the next switch" if is_killed else "still trying"
            self._say(f"{problem}; {outlook}" if problem else f"{self._folder} is current again")
        if report != self._report:
            self._report = report
            self._changed.set()

    async def keep_reporting(self, group: str) -> None:
        """Keep the newest report in the group. This is a task of its own, so that it never delays the files."""
        refusal = ""

        async def keep(member: Registration) -> None:
            nonlocal refusal
            while True:
                self._changed = anyio.Event()
                await member.update(self._report.encode())
                refusal = ""
                await self._changed.wait()

        while True:
            try:
                await self._client.session_lease()
                await report_group.join(self._client, group, self._report.encode(), keep)
            except RequestError as error:
                if str(error) != refusal:
                    refusal = str(error)
                    self._say(f"cannot report in {group}: {error}; still trying")
            await anyio.sleep(_REFUSED_RETRY_S)
