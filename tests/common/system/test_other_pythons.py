"""Portability: zkstore runs on Pythons without Linux's features, and only `common.system` refers to those."""

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S

HERE = Path(__file__).parent
ROOT = HERE.parents[2]

NAMES = re.compile(
    r"epoll|EPOLL\w+|kqueue|eventfd\w*|EFD_\w+|memfd_create|MFD_\w+|fdatasync|fsync|F_FULLFSYNC|O_(DIRECT|PATH|TMPFILE)"
    r"|posix_f\w+|sync_file_range|pipe2|waitid|sched_[gs]etaffinity|EUCLEAN|EREMOTEIO|TIOCOUTQ|CLOCK_BOOTTIME|ru_maxrss"
    r"|TCP_(KEEP\w+|INFO|USER_TIMEOUT|NOTSENT_LOWAT|CORK|QUICKACK)|SOCK_(CLOEXEC|NONBLOCK)|SO_PEERCRED|POLLRDHUP"
)
PATHS = re.compile(r"/proc(/\S*)?|/dev/shm\S*|\0zkstore.*")


def named(node: ast.AST) -> str:
    """What a node names that differs between systems; "" if nothing."""
    match node:
        case ast.Attribute(value=ast.Name(id="sys"), attr="platform"):
            return "sys.platform"
        case ast.Attribute(attr=name) | ast.alias(name=name) | ast.Constant(value=str(name)):
            return name if NAMES.fullmatch(name) or PATHS.fullmatch(name) else ""
    return ""


@pytest.mark.thorough
def test_one_module_names_what_differs_between_systems() -> None:
    found = {
        (path.relative_to(ROOT).as_posix(), name)
        for path in (ROOT / "zkstore").rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if (name := named(node))
    }
    assert ("zkstore/common/system.py", "epoll") in found
    assert {place for place in found if place[0] != "zkstore/common/system.py"} == set()


def passes_as(kind: str, *arguments: str) -> None:
    """Run tests in a child that looks like that kind of Python, as do the servers that it starts."""
    variables = {"IMITATE": kind, "PYTHONPATH": str(HERE / "imitation")}
    gone = "import os; assert not hasattr(os, 'memfd_create'); import sys, pytest; sys.exit(pytest.main())"
    command = [sys.executable, "-c", gone, "-q", "-n0", "--noconftest", "-p", "no:cacheprovider", *arguments]
    # The imitation claims ports by files, which other tests do not heed. So it gets a network of its own if it may.
    alone = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if shutil.which("unshare") and not subprocess.run([*alone, "true"], capture_output=True, check=False).returncode:
        command = [*alone, *command]
    done = subprocess.run(
        command, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, timeout=4 * DEADLINE_S
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.thorough
@pytest.mark.heavy
@pytest.mark.parametrize("kind", ["conda", "darwin", pytest.param("bare", marks=pytest.mark.long)])
def test_the_fixtures_an_ensemble_with_tls_and_the_commands_work(kind: str) -> None:
    passes_as(kind, str(HERE / "tour.py"), "-k", "tls" if kind == "conda" else "")


@pytest.mark.thorough
def test_the_fallbacks_do_what_linux_does() -> None:
    passes_as("bare", str(HERE / "test_system.py"))
