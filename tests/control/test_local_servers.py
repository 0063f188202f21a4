"""Root finds another user's server also where it may not inspect that process, as under `docker exec`."""

import os
import subprocess
import sys
import tempfile

import pytest

from tests.trials import require
from zkstore.control.local_servers import running

SERVER = "exec 3> lock; echo token-of-1000 > owner-token; exec nc -lvnp 2181"
FIND = """
import os
from zkstore.control.local_servers import running
print([each.token for each in running()], os.geteuid(), os.getegid())
"""


def test_root_without_the_right_to_trace_finds_a_server_and_stays_root() -> None:
    require("nc", "setpriv")
    if os.geteuid() or subprocess.run(["unshare", "--net", "true"], check=False).returncode:
        pytest.skip("needs root, and a network of its own (unshare)")
    as_server = ["unshare", "--net", "setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "sh", "-c", SERVER]
    with tempfile.TemporaryDirectory() as data_dir:
        os.chown(data_dir, 1000, 1000)
        with subprocess.Popen(as_server, cwd=data_dir, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as server:
            try:
                assert server.stderr is not None and b"listening" in server.stderr.readline().lower()
                as_root = ["nsenter", f"--target={server.pid}", "--net", "setpriv", "--bounding-set=-sys_ptrace"]
                assert subprocess.check_output([*as_root, sys.executable, "-c", FIND]) == b"['token-of-1000'] 0 0\n"
            finally:
                server.kill()


def test_root_does_not_become_the_user_of_a_zombie(monkeypatch: pytest.MonkeyPatch) -> None:
    if os.geteuid():
        pytest.skip("needs root")
    users = []
    monkeypatch.setattr(os, "setegid", lambda _: None)
    monkeypatch.setattr(os, "seteuid", users.append)
    with subprocess.Popen(["true"], user=54321) as zombie:
        os.waitid(os.P_PID, zombie.pid, os.WEXITED | os.WNOWAIT)
        running()
    assert 54321 not in users
