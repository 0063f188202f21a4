"""The manual's advice for followers on real hosts: the systemd unit, a reader that is another user, and a container."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.processes import run_zkstore
from tests.trials import require
from zkstore import manual
from zkstore.testing.servers import Server

pytestmark = pytest.mark.heavy
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user, and mount")

_PAGE = manual.source("folders-details")
_NOBODY = 65534


def deploy(server: Server, home: Path, value: str, *options: str) -> None:
    (home / "app/sub").mkdir(parents=True, exist_ok=True)
    (home / "app/sub/file").write_text(value)
    for arguments in (
        ["push", str(home / "app"), "/shop/app", "--apply"],
        ["follow", "/shop/app", str(home / "shop/live"), "--once", *options],
    ):
        done = run_zkstore(*arguments, "--server", server.address)
        assert done.returncode == 0, done.stderr


def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    require("systemd-analyze")
    unit = tmp_path / "follow-nginx.service"
    text = re.findall(r"(?ms)^```ini\n(.*?)^```", _PAGE)[0]
    unit.write_text(text.replace("/usr/local/bin/zkstore", f"{sys.executable} -m zkstore"))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, unit.name in done.stderr) == (0, False), done.stderr


@needs_root
def test_the_parents_group_can_read_every_version_and_nobody_else_can(zk_server: Server, tmp_path: Path) -> None:
    def read_as(group: int) -> str:
        command = ["cat", "live/sub/file"]
        user = {"user": _NOBODY, "group": group, "extra_groups": []}
        return subprocess.run(
            command, cwd=tmp_path / "shop", capture_output=True, text=True, check=False, **user
        ).stdout

    ((install, mode),) = re.findall(r"(?m)^(install -d .*) /etc/shop\n.* (--mode \d+)$", _PAGE)
    subprocess.run([*shlex.split(install.replace("shop", str(_NOBODY))), tmp_path / "shop"], check=True)
    for value in ("one", "two"):
        deploy(zk_server, tmp_path, value, *mode.split())
        assert (read_as(_NOBODY), read_as(_NOBODY - 1)) == (value, "")


@needs_root
def test_a_mount_of_the_parent_shows_each_switch_and_a_mount_of_the_link_does_not(
    zk_server: Server, tmp_path: Path
) -> None:
    deploy(zk_server, tmp_path, "one")
    script = """
        mkdir parent link && mount --bind -o ro shop parent && mount --bind shop/live link && mount -t tmpfs hidden shop
        echo mounted && read _ && cat parent/live/sub/file link/sub/file
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script], cwd=tmp_path, **pipes) as container:
        assert container.stdout.readline() == "mounted\n"
        deploy(zk_server, tmp_path, "two")
        assert container.communicate("\n")[0] == "twoone"
