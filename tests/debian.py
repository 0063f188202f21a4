"""Makes the root file system of a new Debian 13, whose compiler and libraries are newer than CI's."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

_NETWORK_FILES: Final = ("etc/hosts", "etc/pip.conf", "etc/ssl/certs/ca-certificates.crt")
"""With these, the new system reaches packages in the same way as this one."""


def can_bootstrap() -> bool:
    """Return whether this process is root's, finds debootstrap, and runs a Python that has a folder to itself."""
    return os.geteuid() == 0 and shutil.which("debootstrap") is not None and sys.base_prefix != "/usr"


def bootstrap(root: Path, *packages: str) -> None:
    """Install the smallest system and these packages. Debian's Python is too old, so copy the one that runs here."""
    # In a namespace of its own, an interrupted debootstrap leaves nothing mounted.
    subprocess.run(["unshare", "--mount", "debootstrap", "--variant=minbase", "trixie", root], check=True)
    run_as_root(root, "apt-get", "install", "-q", "--no-install-recommends", "ca-certificates", *packages)
    for name in _NETWORK_FILES:
        if Path("/", name).exists():
            shutil.copyfile(Path("/", name), root / name)
    python = Path(sys.base_prefix).resolve()
    shutil.copytree(python, root / python.relative_to("/"), symlinks=True)
    (root / "usr/local/bin/python3").symlink_to(python / "bin/python3")


def run_as_root(root: Path, *command: str) -> None:
    """Run a command in that system, and answer its question with yes."""
    variables = {"PATH": "/usr/sbin:/usr/bin", "DEBIAN_FRONTEND": "noninteractive"}
    subprocess.run(["chroot", root, *command], env=variables, input=b"y\n", check=True)
