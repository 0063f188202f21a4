"""Walks an LMDB file in a child process, because LMDB kills its process when it reads a corrupt page.

Every start checks the file's `structure`. Corruption that this check misses could still hit an assertion or a wild
pointer in LMDB, which then kills the child instead of the server. This probe takes as long as a start does, so the
store runs it only if the previous start did not complete. `verify` always runs it.

A child that is killed from outside, by the OOM killer or an operator, proves nothing. Neither does a single crash,
because a read error may be transient.
"""

import logging
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from zkstore.common import child_python, file_status
from zkstore.errors import DamageError

logger = logging.getLogger(__name__)

_CRASH_SIGNALS: Final = frozenset({signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGFPE, signal.SIGILL})
"""The signals with which a corrupt page kills a process."""

_ATTEMPTS: Final = 4
_CRASHES_NEEDED: Final = 2

# The child's script. It imports nothing from zkstore, and leaves ordinary LMDB errors for the parent to find.
_WALK: Final = """
import lmdb, sys
print("begun", flush=True)
try:
    env = lmdb.open(sys.argv[1], readonly=True, lock=False, max_dbs=8)
    with env.begin() as view:
        for name in list(view.cursor().iternext(values=False)):
            for item in view.cursor(db=env.open_db(name, txn=view, create=False)):
                pass
except lmdb.Error:
    pass
"""


def check_in_subprocess(path: Path) -> None:
    """Raise DamageError if walking the LMDB environment at `path` repeatedly crashes a child process."""
    if not file_status.exists(path / "data.mdb") or not sys.executable:
        return
    command = [sys.executable, "-c", _WALK, str(path)]
    crashes = 0
    reason = ""
    for _ in range(_ATTEMPTS):
        try:
            child = subprocess.run(command, capture_output=True, text=True, check=False, env=child_python.environment())
        except OSError as error:  # out of memory, or out of processes
            reason = str(error)
            continue
        if child.returncode == 0:
            return
        if child.returncode > 0:  # An exception, such as a failed import of lmdb, would only be raised again.
            reason = child.stderr.strip().rpartition("\n")[2] or f"exit code {child.returncode}"
            break
        first_lines = child.stderr.strip().splitlines()[:1]
        reason = first_lines[0] if first_lines else signal.Signals(-child.returncode).name
        # Output on stdout shows that the child has got past its imports.
        # Python itself also aborts when it runs out of memory, which says nothing about the file.
        if -child.returncode in _CRASH_SIGNALS and child.stdout and not reason.startswith("Fatal Python error"):
            crashes += 1
            if crashes == _CRASHES_NEEDED:
                raise DamageError(f"LMDB crashed while reading the file ({reason})", where=path)
    logger.warning(
        "%s: a child process could not check this file (%s); the server starts without that check", path, reason
    )
