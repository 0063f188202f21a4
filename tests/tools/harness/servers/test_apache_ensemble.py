"""The Apache ensemble for tests starts, takes signals, and leaves no process behind."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.offline.backup.apache_server import require_apache
from tests.waiting import wait_until
from tools.harness.servers import apache_ensemble

STARTER = """
import subprocess, sys
from tools.harness.servers import apache_ensemble
process = subprocess.Popen([*apache_ensemble.server_program("tail -f").command, sys.argv[1]])
print(process.pid, flush=True)
process.wait()
"""


def test_a_server_ends_with_the_process_that_started_it(tmp_path: Path) -> None:
    followed = tmp_path / "zoo.cfg"
    followed.touch()
    with subprocess.Popen([sys.executable, "-c", STARTER, followed], stdout=subprocess.PIPE) as starter:
        assert starter.stdout is not None
        server = Path("/proc", starter.stdout.readline().decode().strip())
        wait_until(lambda: (server / "comm").read_text() == "tail\n")
        starter.kill()
    wait_until(lambda: not server.exists() or ") Z" in (server / "stat").read_text())


@pytest.mark.heavy
@pytest.mark.interop
def test_the_ensemble_replaces_a_paused_leader_and_lets_it_rejoin(tmp_path: Path) -> None:
    require_apache()
    with apache_ensemble.ensemble(tmp_path) as servers:
        first = servers.wait_until_serving()
        servers.kill(first, signal.SIGSTOP)
        wait_until(lambda: servers.leader() not in (None, first))
        servers.kill(first, signal.SIGCONT)
        second = servers.wait_until_serving()
        assert second != first
        servers.kill(second, signal.SIGKILL)
        servers.wait_for_exit(second)
        wait_until(lambda: servers.leader() not in (None, second))
        servers.start(second)
        assert servers.wait_until_serving() != second
