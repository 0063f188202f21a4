"""The manual's advice for followers on real hosts: systemd, nginx, a reader that is another user, and a container."""

import os
import re
import shlex
import shutil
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

_PAGE = manual.source("push-and-follow")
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
def test_the_units_check_passes_debians_files_only_with_relative_includes(tmp_path: Path) -> None:
    require("nginx")
    if not Path("/etc/nginx/sites-enabled/default").exists():
        pytest.skip("this machine lacks Debian's files for nginx")
    (line,) = re.findall(r"(?m)^    --check '(.*)' \\$", _PAGE)
    (steps,) = re.findall(r"(?ms)^cp -rL /etc/nginx .*?(?=^```)", _PAGE)
    site = tmp_path / "config/sites-enabled/default"

    def passes(folder: Path) -> bool:
        # `nginx -t` opens its logs, pid file and ports, so it gets its own.
        mounts = "for each in /run /var/log/nginx /var/lib/nginx; do mount -t tmpfs tmpfs $each || exit; done"
        script = f"{mounts}; {line.replace('$$', '$')}"
        return (
            subprocess.run(["unshare", "--mount", "--net", "sh", "-c", script], cwd=folder, check=False).returncode == 0
        )

    assert not passes(Path(shutil.copytree("/etc/nginx", tmp_path / "unchanged")))
    subprocess.run(["sh", "-ec", steps], cwd=tmp_path, check=True)
    assert passes(tmp_path / "config")
    for text, is_good in {
        "# include /etc/nginx/x;\nserver { root /usr/include/x; include ./proxy_params; include */none*; }": True,
        "server { retrun 200; }": False,
        'server { include "/etc/nginx/live/*.conf"; }': False,
        "server { include\t../live/*.conf; }": False,
    }.items():
        site.write_text(text)
        assert passes(tmp_path / "config") == is_good, text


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


@needs_root
def test_a_mount_of_a_folder_that_was_empty_shows_each_switch(zk_server: Server, tmp_path: Path) -> None:
    (tmp_path / "shop/live").mkdir(parents=True)
    script = """
        mkdir mount && mount --bind -o ro shop/live mount && mount -t tmpfs hidden shop
        echo mounted && read _ && cat mount/sub/file
    """
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script], cwd=tmp_path, **pipes) as container:
        assert container.stdout.readline() == "mounted\n"
        for value in ("one", "two"):
            deploy(zk_server, tmp_path, value)
        assert container.communicate("\n")[0] == "two"
