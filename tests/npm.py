"""Installs the packages that tests need from npm, and skips those tests within seconds where it cannot."""

import subprocess
from pathlib import Path

import pytest

from tests.trials import NEEDS_ALL, missing, require

_ANSWER_S = 60 if NEEDS_ALL else 8
_INSTALL_S = 120
_NODE_MIN = 26


def install(config: pytest.Config, package: str) -> Path:
    """Return a node_modules folder with `package` (NAME@VERSION). pytest's cache keeps it between runs."""
    require("node", "npm")
    version = subprocess.check_output(["node", "--version"], text=True).strip()  # such as v26.1.0
    if int(version.removeprefix("v").partition(".")[0]) < _NODE_MIN:
        missing(f"this needs Node.js {_NODE_MIN} or later, not {version}")
    home = config.cache.mkdir(package.replace("@", "-"))
    modules = home / "node_modules"
    if not (modules / ".package-lock.json").exists():  # npm writes this file last.
        # Left to itself, npm tries an unreachable registry for minutes.
        _run(_ANSWER_S, "view", "--fetch-retries=0", package, "name")
        _run(_INSTALL_S, "install", "--no-audit", "--no-fund", "--prefix", str(home), package)
    return modules


def _run(timeout_s: float, *arguments: str) -> None:
    command = ["npm", *arguments]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired:
        missing(f"npm's registry has not answered `{' '.join(command)}` within {timeout_s} s")
    if done.returncode:
        missing(f"`{' '.join(command)}` has failed: {done.stderr.strip()[:300]}")
