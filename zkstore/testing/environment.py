"""The environment for a server process that a test or a tool starts, without variables that would configure it."""

from __future__ import annotations

import os
from pathlib import Path

import zkstore
from zkstore import native

_SERVER_PREFIXES = ("ZKSTORE_", "ZOO_", "NOTIFY_")


def inherited() -> dict[str, str]:
    """Return ZKSTORE_COMPILED if set. Test servers inherit only this, so that a suite can run in pure Python."""
    return {name: value for name, value in os.environ.items() if name == native.VARIABLE}


def for_servers() -> dict[str, str]:
    """Return this process's environment without server settings, and with this zkstore on the import path.

    Bytecode caching is enabled, as for an installed package. Otherwise each start would take seconds to compile.
    """
    found = {name: value for name, value in os.environ.items() if not name.startswith(_SERVER_PREFIXES)} | inherited()
    found.pop("PYTHONDONTWRITEBYTECODE", None)
    # Test servers cannot share port 8080. JVMFLAGS has the lowest precedence, so a test can override this.
    found["JVMFLAGS"] = "-Dzookeeper.admin.enableServer=false"
    found["PYTHONPATH"] = str(Path(zkstore.__file__).parents[1])
    return found
