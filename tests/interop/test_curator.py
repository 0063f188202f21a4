"""Curator's recipes work with applications on different servers, and when sessions move between servers."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.interop.conftest import Connect, Servers
from tests.interop.curator import JARS
from tests.interop.processes import ServerProcess
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS

pytestmark = pytest.mark.heavy

RECIPES = ["lock", "semaphore", "election", "counter", "shared count", "double barrier", "queue", "group", "cache"]


@pytest.mark.interop
@pytest.mark.skipif(
    shutil.which("javac") is None or not all(jar.exists() for jar in JARS),
    reason="needs a JDK and Debian's package libcurator-recipes-java",
)
def test_its_recipes_work_and_its_sessions_move(servers: ServerProcess | Servers, connect: Connect) -> None:
    connect(servers).create("/curator")
    program = Path(__file__).with_name("CuratorRecipes.java")
    command = ["java", *FAST_START_JAVA_OPTIONS, "-Xmx256m", "-cp", ":".join(map(str, JARS)), str(program), "/curator"]
    done = subprocess.run([*command, *servers.hosts.split(",")], capture_output=True, text=True, timeout=300)
    assert done.stdout.splitlines() == [*RECIPES, "move"], done.stderr
