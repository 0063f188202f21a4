"""An actor stalls at exactly the line where a fault asks it to."""

import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

TURNS = 30
THREAD = f"""
import os, pathlib, sys, threading
from tools.crash.torture.actor import STOP, RecipeActor, stall_file

def act(home):
    actor = RecipeActor(None, "/place", 0, 0, True, None, None, home)
    for _ in range({TURNS}):
        stall_file(home, 0).write_text(STOP)
        actor.stall()
        os.write(1, b"w")
        os.read(0, 1)

threading.Thread(target=act, args=[pathlib.Path(sys.argv[1])]).start()
"""


def test_a_thread_that_pauses_its_process_writes_nothing_before_it_is_resumed(
    tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    command, pipe = [sys.executable, "-c", THREAD, tmp_path], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0, cwd=pytestconfig.rootpath) as worker:
        early_writes = 0
        for _ in range(TURNS):
            os.waitpid(worker.pid, os.WUNTRACED)
            early_writes += len(select.select([worker.stdout], [], [], 0)[0])
            worker.send_signal(signal.SIGCONT)
            assert worker.stdout.read(1) == b"w"
            worker.stdin.write(b"!")
    assert early_writes == 0
