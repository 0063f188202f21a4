"""What `ps` shows of a secret that somebody has written on a command line."""

import subprocess
import sys

from zkstore.testing import environment

_PROGRAM = """
import sys
from pathlib import Path
from zkstore.cli.serve.hide_arguments import hide
hide(["hunter2", "", "not there"])
print(Path("/proc/self/cmdline").read_text().replace(chr(0), " "), sys.argv[1:])
"""


def test_secrets_are_written_over_and_the_rest_stays() -> None:
    words = ["--password", "hunter2", "--password=hunter2", "hunter22", "--my-hunter2"]
    shown = subprocess.run(
        [sys.executable, "-c", _PROGRAM, *words],
        env=environment.for_servers(),
        capture_output=True,
        text=True,
        check=True,
    ).stdout.strip()
    assert shown.endswith(f"--password xxxxxxx --password=xxxxxxx hunter22 --my-hunter2  {words}")
