"""A follower's folder upgrades in place from the previous release, and goes back to it."""

import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

from tests.waiting import wait_until
from tools.bench import programs
from tools.harness.old_releases import RELEASES
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server


@pytest.mark.heavy
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_reader_meets_no_gap_while_the_live_files_lose_their_hard_links(
    zk_server: Server, released_code: Callable[[str], Path], tmp_path: Path, is_folder: bool
) -> None:
    live = tmp_path / "live"
    if is_folder:
        live.mkdir()
    follow = [sys.executable, "-m", "zkstore", "follow", "--server", zk_server.address, "/shop", str(live)]
    released = programs.environment_for(released_code(RELEASES[-1]))
    is_over = Event()

    def keep_reading() -> set[str]:
        seen = set()
        while not is_over.wait(0.0001):
            seen.add((live / "crontab").read_text())
        return seen

    with connect_blocking(zk_server.address) as client, ThreadPoolExecutor() as threads:
        client.create("/shop/crontab", b"jobs", makepath=True)
        for name in ("a", "b"):
            client.create(f"/shop/{name}", bytes(600_000))
            subprocess.run([*follow, "--once", "--hard-links"], env=released, check=True)
        assert (live / "crontab").stat().st_nlink == 2

        reader = threads.submit(keep_reading)
        try:
            with subprocess.Popen([*follow, "--report", "/hosts", "--health", "true", "--", "true"]) as follower:
                try:
                    wait_until(lambda: any(tmp_path.rglob("good")))
                    assert (live / "crontab").stat().st_nlink == 1
                finally:
                    follower.terminate()
            client.set("/shop/a", b"2")
            subprocess.run([*follow, "--once"], env=released, check=True)
        finally:
            is_over.set()
        assert (reader.result(), (live / "a").read_text()) == ({"jobs"}, "2")


@pytest.mark.heavy
def test_the_command_that_the_last_release_has_run_is_spared(
    zk_server: Server, released_code: Callable[[str], Path], tmp_path: Path
) -> None:
    reloads, log = tmp_path / "reloads", tmp_path / "log"
    follow = [sys.executable, "-m", "zkstore", "follow", "--server", zk_server.address, "/shop", str(tmp_path / "live")]
    command = ["--", "sh", "-c", 'echo reload >> "$0"', str(reloads)]
    with connect_blocking(zk_server.address) as client:
        client.create("/shop/site.conf", makepath=True)
    released = programs.environment_for(released_code(RELEASES[-1]))
    subprocess.run([*follow, "--once", *command], env=released, check=True)

    with log.open("w") as errors, subprocess.Popen([*follow, "--health", "true", *command], stderr=errors) as follower:
        try:
            wait_until(lambda: "the command has run" in log.read_text(), log.read_text)
        finally:
            follower.terminate()
    assert reloads.read_text() == "reload\n"
