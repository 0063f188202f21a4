"""Lets a server load the rest of its own release later, even if an upgrade has replaced the files by then.

A server names some modules only in strings, so it pins whole folders (see `common.pinned_modules`), and the web UI's
files too. Libraries are imported from the disk, using the file descriptors that `descriptors` reserves.
"""

import os
from contextlib import suppress
from importlib import import_module, resources
from types import ModuleType
from typing import Final

import trio

import zkstore
from zkstore.common import pinned_modules

RESTART_ADVICE: Final = "If the installation has changed since this server started, restart the server"
_UNUSED_FOLDERS: Final = {"__pycache__", "cli", "control", "files", "manual", "native", "provisioning", "testing"}
_DEPLOY_COMMANDS: Final = {"follow", "push", "trial"}  # Of `deploy`, a server uses only the formats.

_static_files: dict[str, bytes] = {}
_loaded: dict[str, ModuleType] = {}


def pin_release() -> None:
    """Read the modules that are not imported yet, and the web UI's files. All later imports use these copies."""
    root = zkstore.__path__[0]
    for folder, subfolders, names in os.walk(root):
        subfolders[:] = set(subfolders) - _UNUSED_FOLDERS - _DEPLOY_COMMANDS
        package = "zkstore" + folder.removeprefix(root).replace("/", ".")
        for name in names:
            module = f"{package}.{name.removesuffix('.py')}".removesuffix(".__init__")
            with suppress(OSError):  # A stray file must not prevent the start.
                if package == "zkstore.web.static":
                    _static_files[name] = pinned_modules.read_file(f"{folder}/{name}")
                elif name.endswith(".py"):
                    pinned_modules.pin(module, f"{folder}/{name}")


async def load(name: str) -> ModuleType:
    """Import a large module in a thread, so that clients need not wait.

    Any failure becomes an ImportError, since an upgraded library that does not fit the loaded ones can raise anything.
    """
    if name not in _loaded:  # `sys.modules` also lists a module that another thread is still importing.
        try:
            _loaded[name] = await trio.to_thread.run_sync(import_module, name, abandon_on_cancel=True)
        except Exception as error:
            raise ImportError(f"{name} cannot be loaded: {error!r}") from error
    return _loaded[name]


def static_file(name: str) -> bytes:
    """Return the content of one of the web UI's files."""
    return _static_files.get(name) or resources.files(zkstore).joinpath(f"web/static/{name}").read_bytes()
