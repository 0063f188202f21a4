"""The limit on a follower's programs, and what it logs of slow ones."""

from pathlib import Path

import anyio
import pytest

from zkstore.deploy.follow import programs


def test_a_slow_program_is_logged_once_and_may_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said: list[str] = []

    def say(line: str) -> None:
        said.append(line)
        (tmp_path / "logged").touch()

    async def main() -> None:
        monkeypatch.setattr(programs, "_SLOW_S", 1000)
        await programs.run("the check", ["true"], limit_s=300, say=say)
        monkeypatch.setattr(programs, "_SLOW_S", 0.01)
        command = ["sh", "-c", "until test -e logged; do sleep 0.01; done"]
        await programs.run("the command", command, folder=tmp_path, limit_s=300, say=say)

    anyio.run(main)
    assert said == ["the command has run for 0.01 s, and may take 300 s"]
