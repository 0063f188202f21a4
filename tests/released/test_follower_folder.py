"""A follower's folder upgrades in place. Versions had their digest in their names in 0.11.0, and links in 0.12.0."""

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

_WITH_DIGESTS = "3ff02fdb"
_WITH_HARD_LINKS = "62caa91b"


@pytest.mark.heavy
def test_a_reader_meets_no_gap_and_no_name_keeps_its_digest(
    zk_server: Server, released_code: Callable[[str], Path], tmp_path: Path
) -> None:
    live, home = tmp_path / "live", tmp_path / ".live.zkstore"
    follow = [sys.executable, "-m", "zkstore", "follow", "--server", zk_server.address, "/shop", str(live)]
    released = programs.environment_for(released_code(_WITH_DIGESTS))
    is_over = Event()

    def keep_reading() -> set[str]:
        seen = set()
        while not is_over.is_set():
            seen.add((live / "sub/password").read_text())
        return seen

    with connect_blocking(zk_server.address) as client, ThreadPoolExecutor() as threads:
        client.create("/shop/sub/password", makepath=True)
        for value in (b"1", b"2"):
            client.set("/shop/sub/password", value)
            subprocess.run([*follow, "--once"], env=released, check=True)
        digests = [version.name.rpartition("-")[2] for version in home.iterdir()]
        assert len(digests) == 2

        reader = threads.submit(keep_reading)
        try:
            with subprocess.Popen(follow) as follower:
                try:
                    wait_until(lambda: not any(digest in each.name for each in home.iterdir() for digest in digests))
                    assert [each.read_text() for each in home.glob("*/sub/password")] == ["2", "2"]
                    client.set("/shop/sub/password", b"3")
                    wait_until(lambda: (live / "sub/password").read_text() == "3")
                finally:
                    follower.terminate()
            client.set("/shop/sub/password", b"4")
            subprocess.run([*follow, "--once"], env=released, check=True)  # One can also go back.
        finally:
            is_over.set()
        assert {"2", "3"} <= reader.result() <= {"2", "3", "4"}
        assert (live / "sub/password").read_text() == "4"


@pytest.mark.heavy
@pytest.mark.parametrize("is_folder", [False, True])
def test_a_reader_meets_no_gap_while_the_live_files_lose_their_hard_links(
    zk_server: Server, released_code: Callable[[str], Path], tmp_path: Path, is_folder: bool
) -> None:
    live = tmp_path / "live"
    if is_folder:
        live.mkdir()
    follow = [sys.executable, "-m", "zkstore", "follow", "--server", zk_server.address, "/shop", str(live)]
    released = programs.environment_for(released_code(_WITH_HARD_LINKS))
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
            subprocess.run([*follow, "--once"], env=released, check=True)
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
            subprocess.run([*follow, "--once"], env=released, check=True)  # It ignores the new notes.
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
