"""`zkstore follow` as a process: its arguments, its exit status and its end."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.processes import run_zkstore
from tests.waiting import DEADLINE_S, wait_until
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server


def test_once_writes_a_file_and_runs_the_command_or_exits_with_1(zk_server: Server, tmp_path: Path) -> None:
    with connect_blocking(zk_server.address) as client:
        client.create("/shop/.env", b"A=1", makepath=True)
    follow = ("follow", "--server", zk_server.address, "--once")
    live = tmp_path / "live"
    done = run_zkstore(*follow, "/shop/.env", str(live), "--file", "--", "cat", "--", f"{live}/.env")
    assert (done.returncode, done.stdout, (live / ".env").stat().st_mode & 0o777) == (0, "A=1", 0o600)

    for arguments, problem in {
        ("/shop/.env", str(live)): "for its value, add --file",
        ("/missing/", str(live)): "/missing is missing",
        ("/shop", str(live), "--", "no-such-program"): "the command cannot be run: no-such-program",
        ("/shop", str(live), "--kill-after", "10ms", "--", "sleep", "1000"): "was killed, because it ran for 0.01 s",
        ("/shop", str(tmp_path)): f"name {live}",
    }.items():
        done = run_zkstore(*follow, *arguments)
        assert (done.returncode, (live / ".env").read_text()) == (1, "A=1")
        assert problem in done.stderr


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["/a", "live", "nginx"], "then --, then the command"),
        (["/a", "live", "--"], "then --, then the command"),
        (["a", "live"], "A path looks like"),
        (["/", "live", "--file"], "has no name"),
        (["/a", "live", "--check", ""], "--check is empty"),
        (["/a", "live", "--health", " "], "--health is empty"),
        (["/a", "live", "--mode", "040"], "lets the owner read"),
        (["/a", "live", "--pause", "-1"], "not a number of seconds"),
        (["/a", "live", "--kill-after", "0"], "would kill every program"),
        (["/a", "live", "--report", "/a/reports"], "a group outside it"),
        (["/a", "live", "--report", "/reports", "--once"], "not allowed with"),
    ],
)
def test_wrong_usage_is_explained(arguments: list[str], problem: str) -> None:
    done = run_zkstore("follow", *arguments)
    assert (done.returncode, problem in done.stderr) == (2, True), done.stderr


def test_sigterm_ends_a_follower_and_its_report_at_once(zk_server: Server, tmp_path: Path) -> None:
    options = ["--server", zk_server.address, "--report", "/reports"]
    with connect_blocking(zk_server.address) as client:
        client.create("/shop/a", b"1", makepath=True)
        client.create("/reports")
        command = [sys.executable, "-m", "zkstore", "follow", *options, "/shop", tmp_path / "live"]
        with subprocess.Popen([*command, "--", "sleep", "1000"]) as follower:
            try:
                wait_until(lambda: (tmp_path / "live/a").exists() and client.children("/reports"))
            finally:
                follower.terminate()
            assert follower.wait(DEADLINE_S) == 0
        assert client.children("/reports") == []


def test_a_follower_goes_on_although_its_log_cannot_be_written(zk_server: Server, tmp_path: Path) -> None:
    reader, log = os.pipe()
    os.close(reader)
    applied = tmp_path / "applied"
    applied.touch()
    command = [sys.executable, "-m", "zkstore", "follow", "--server", zk_server.address, "--pause", "0"]
    command += ["/shop", str(tmp_path / "live"), "--", "cp", str(tmp_path / "live/a"), str(applied)]
    with connect_blocking(zk_server.address) as client:
        client.create("/shop/a", b"1", makepath=True)
        with subprocess.Popen(command, stderr=log) as follower:
            os.close(log)
            try:
                wait_until(lambda: applied.read_text() == "1")
                client.set("/shop/a", b"2")
                wait_until(lambda: applied.read_text() == "2")
            finally:
                follower.terminate()
