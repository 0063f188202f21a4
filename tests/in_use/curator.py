"""Runs the programs of CuratorProgram.java."""

import atexit
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path

from tests.interop.curator import JARS
from tests.trials import missing, require
from tests.waiting import DEADLINE_S
from tools.harness.servers.under_test import FAST_START_JAVA_OPTIONS


@cache
def curator_command() -> tuple[str, ...]:
    """Compile the programs, and return the command that runs them."""
    require("javac")
    if not all(jar.exists() for jar in JARS):
        missing("this test needs Debian's package libcurator-recipes-java")
    classes = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, classes)
    class_path = ":".join([classes, *map(str, JARS)])
    source = Path(__file__).with_name("CuratorProgram.java")
    subprocess.run(["javac", "-cp", class_path, "-d", classes, source], check=True, timeout=DEADLINE_S)
    return ("java", *FAST_START_JAVA_OPTIONS, "-Xmx128m", "-cp", class_path, "CuratorProgram")


class CuratorHolder:
    """A `LockHolder` with Curator's defaults. `-DnoEnsembleTracker=true` makes it keep its connect string."""

    def __init__(self, address: str, resources: ExitStack, java_options: Sequence[str] = ()) -> None:
        java, *arguments = curator_command()
        process = subprocess.Popen(
            [java, *java_options, *arguments, "hold"],
            env={**os.environ, "ZK_ADDRESS": address},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self._process = resources.enter_context(process)
        resources.callback(process.kill)
        session_id, self.path = process.stdout.readline().split()
        self.session_id = int(session_id)

    def is_holding(self) -> bool:
        print(file=self._process.stdin, flush=True)
        return self._process.stdout.readline() == "true\n"
