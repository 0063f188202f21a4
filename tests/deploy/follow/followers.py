"""Runs a follower of /t within a test."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import anyio
import pytest

from tests.waiting import until
from zkstore.client import Client
from zkstore.client.recipes import deploy_target, mirror_sources
from zkstore.deploy.follow import applier_states, folder_follower, probation, version_applier, znode_tracker
from zkstore.deploy.follow.folder_follower import FolderFollower, Task
from zkstore.deploy.follow.version_applier import Programs
from zkstore.deploy.follow.versions import Versions
from zkstore.deploy.formats.reports import Report


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RETRY_S_MIN", "RETRY_S_MAX"):
        monkeypatch.setattr(znode_tracker, name, 0.02)
    monkeypatch.setattr(folder_follower, "_REFUSED_RETRY_S", 0.02)
    monkeypatch.setattr(deploy_target, "_REFUSED_RETRY_S", 0.02)
    monkeypatch.setattr(version_applier, "_CLEAN_INTERVAL_S_MIN", 0.02)
    # The tests that count health checks, or let one fail, must not depend on their speed. Others shorten these.
    for name in ("REPEAT_S", "REPEAT_SOON_S"):
        monkeypatch.setattr(applier_states, name, 1000)
    for name in ("PATIENCE_S", "WAIT_S_MIN"):
        monkeypatch.setattr(probation, name, 1000)
    monkeypatch.setattr(probation, "WAIT_S_MAX", 2000)
    monkeypatch.setattr(probation, "PATIENCE_FACTOR_MAX", 1)
    monkeypatch.setattr(mirror_sources, "_ACL_INTERVAL_S", 0.05)


class Running:
    """A follower of /t, as a test sees it."""

    def __init__(self, writer: Client, link: Path) -> None:
        self.writer, self.link = writer, link
        self.said: list[str] = []

    def files(self) -> dict[str, str]:
        return {path.name: path.read_text() for path in self.link.resolve().glob("[!.]*") if path.exists()}

    async def has(self, **files: str) -> None:
        await until(lambda: self.files() == files, lambda: self.said)

    async def says(self, text: str) -> None:
        await until(lambda: any(text in line for line in self.said), lambda: self.said)

    async def reports(self, zxid: int) -> Report:
        async with self.writer.group("/reports") as group:
            await until(lambda: any(Report.decode(data).zxid >= zxid for data in group.values()), lambda: self.said)
            (data,) = group.values()
            return Report.decode(data)


@asynccontextmanager
async def follower(writer: Client, reader: Client, folder: Path, **options: Any) -> AsyncIterator[Running]:
    running = Running(writer, folder / "live")
    programs = Programs(**{name: options.pop(name) for name in Programs._fields if name in options})
    task = Task(programs=programs, **{"path": "/t", "pause_s": 0, "group": "/reports"} | options)
    with Versions(running.link, 0o600) as versions:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(FolderFollower(reader, task, versions, running.said.append).follow)
            yield running
            tasks.cancel_scope.cancel()
