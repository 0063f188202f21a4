"""Lets a child process of `sys.executable` import the same packages as this one."""

import os
import sys
from collections.abc import Mapping


def environment(given: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return the environment with this process's import path.

    A PEX file or a zipapp adds to that path at run time, so the child needs it in PYTHONPATH. PYTHONSAFEPATH keeps the
    child from looking in the working directory first, where it may find a clone of zkstore without the C extension.
    """
    return {**given, "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), "PYTHONSAFEPATH": "1"}
