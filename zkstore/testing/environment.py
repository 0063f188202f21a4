"""The environment of a server that a test or a tool starts: no variables that configure it, and no harmful patches.

The patches are those of pyfakefs, gevent and eventlet, which break a server that runs inside the test's process.
"""

import os
import sys
from pathlib import Path

import zkstore
from zkstore import native
from zkstore.client.background import green
from zkstore.common import system

_SERVER_PREFIXES = ("ZKSTORE_", "ZOO_", "NOTIFY_", "KAFKA_", "EXTRA_ARGS")


def inherited() -> dict[str, str]:
    """Return ZKSTORE_COMPILED if set. It switches the C extension on or off.

    Of the variables that configure a server, test servers inherit only this, so that a suite can run in pure Python.
    """
    return {name: value for name, value in os.environ.items() if name == native.VARIABLE}


def harmful_patch() -> str:
    """Return why no server can run inside this process, and what to do; or "" if one can."""
    if type(os).__module__.startswith("pyfakefs"):
        return (
            "pyfakefs has replaced the files that a test server needs; run `zkstore serve` in a process of its own,"
            " as `zkstore manual tune-tests` shows, and start it before the fixture `fs`"
        )
    # Patched sockets alone do no harm, but trio needs real threads, and a poller.
    if green.is_patched("_thread") or (green.is_patched("select") and not system.has_kernel_poller()):
        name = "gevent" if getattr(sys.modules.get("gevent.monkey"), "saved", None) else "eventlet"
        return (
            f"{name} has monkey-patched the threads and sockets that a test server needs; run `zkstore serve` in a"
            " process of its own, as `zkstore manual tune-tests` shows"
        )
    return ""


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
