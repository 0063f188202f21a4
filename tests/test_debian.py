"""The README's two commands, run by an ordinary user on a new Debian 13. `tools/image/` tests the image there."""

import re
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tests import debian
from tests.waiting import DEADLINE_S

ROOT: Final = Path(__file__).parents[1]

ENTER: Final = """
mount --bind "$0" "$0" && cd "$0" && mount -t proc proc proc && mount --rbind /dev dev && mount --rbind /sys sys &&
exec chroot --userspec=you:you . env -i -C /home/you/zkstore HOME=/home/you PATH=/usr/local/bin:/usr/bin \
    LANG=C.UTF-8 bash -ec "$1"
"""
NEAR_THE_SYSTEM: Final = "tests/common tests/native tests/net tests/storage tests/testing tests/client/threads"
"""The tests that depend most on the Python version, the system's libraries and the user."""
AWAIT_SERVER: Final = f"timeout {DEADLINE_S} sh -c 'until .venv/bin/zkstore status 127.0.0.1:2181; do sleep 1; done'"


def run_in(root: Path, script: str, *, is_online: bool) -> None:
    """Run a script in the clone. Its mounts and processes end with it. Offline, it has all ports to itself."""
    unshare = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
    shell = ["sh", "-c", ENTER] if is_online else ["--net", "sh", "-c", f"ip link set lo up && {ENTER}"]
    # `exit` keeps bash as the first process, which reaps orphans.
    subprocess.run([*unshare, *shell, root, f"{script}\nexit"], check=True)


def while_serving(root: Path, serve: str, script: str) -> str:
    """Run a script beside the server, and return the server's log."""
    run_in(root, f"{serve} &> ../log &\n{AWAIT_SERVER}\n{script}\nkill $! && wait $!", is_online=False)
    return (root / "home/you/log").read_text()


@pytest.mark.long
@pytest.mark.skipif(not debian.can_bootstrap(), reason="needs root, debootstrap, and a Python to copy")
@pytest.mark.parametrize("tests", [pytest.param(NEAR_THE_SYSTEM, id="some"), pytest.param("", id="all")])
def test_the_readmes_commands_serve_and_pass_the_tests_in_a_clone_of_the_last_commit(
    disk_path: Path, tests: str
) -> None:
    root = disk_path / "debian"
    clone = root / "home/you/zkstore"
    debian.bootstrap(root, "git")
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", ROOT, clone], check=True)
    subprocess.run(["chroot", root, "sh", "-c", "useradd you && chown -R you: /home/you"], check=True)
    commands = re.findall(r"(?m)^(python3 -m venv .*) && (.*)$", (clone / "README.md").read_text())
    (install, serve), (install_for_tests, run_tests) = commands

    run_in(root, install, is_online=True)
    log = while_serving(root, serve, ".venv/bin/zkstore shell create /threads 8")
    # The system has no compiler yet, so the server says how to get its C extension.
    debian.run_as_root(root, *re.findall(r"Debian: (apt install [^)]+)", log)[0].split())
    run_in(root, re.findall("to install zkstore again, run `(.*)`", log)[0], is_online=True)
    assert "runs with the C extension" in while_serving(root, serve, ".venv/bin/zkstore shell get /threads | grep -x 8")
    run_in(root, install_for_tests, is_online=True)
    run_in(root, f"{run_tests} {tests}", is_online=False)
