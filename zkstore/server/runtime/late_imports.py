"""Lets a server import the rest of its own release later, even if an upgrade has replaced the files by then.

At its start, a server reads the files that it may still need into memory, which takes far less time and memory than
importing them. A late import of zkstore then opens no file. Libraries are still imported from the disk, using the file
descriptors that `descriptors` reserves. zkstore itself is also imported from the disk if it is installed as a zip file,
or without its sources.
"""

import os
import struct
import sys
from contextlib import suppress
from importlib import import_module, resources
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, spec_from_file_location
from io import FileIO
from types import ModuleType
from typing import Any, Final

import trio

import zkstore

RESTART_ADVICE: Final = "If the installation has changed since this server started, restart the server"
_UNUSED_FOLDERS: Final = {"__pycache__", "cli", "control", "files", "manual", "native", "provisioning", "testing"}
_PYC_HEADER: Final = struct.Struct("<4s4xII")  # The magic number, no flags, the source's time and its size (PEP 552).

_loaders: dict[str, _PinnedLoader] = {}
_static_files: dict[str, bytes] = {}
_loaded: dict[str, ModuleType] = {}


def pin_release() -> None:
    """Read the modules that are not imported yet, and the web UI's files. All later imports use these copies."""
    root = zkstore.__path__[0]
    for folder, subfolders, names in os.walk(root):
        subfolders[:] = set(subfolders) - _UNUSED_FOLDERS
        package = "zkstore" + folder.removeprefix(root).replace("/", ".")
        for name in names:
            module = f"{package}.{name.removesuffix('.py')}".removesuffix(".__init__")
            with suppress(OSError):  # A stray file must not prevent the start.
                if package == "zkstore.web.static":
                    _static_files[name] = _read(f"{folder}/{name}")
                elif name.endswith(".py") and module not in sys.modules:
                    _loaders[module] = _PinnedLoader(module, f"{folder}/{name}")
    sys.meta_path.insert(0, _PinnedLoader)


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


class _PinnedLoader(SourceFileLoader):
    """A loader that serves one module's files from memory, as they were when the server started."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._stats = super().path_stats(path)
        self._files: dict[str, bytes] = {}
        cache = cache_from_source(path)
        with suppress(OSError):
            self._files[cache] = _read(cache)

        # The source is needed only if the bytecode is missing or stale.
        # The bytecode's header has the low 32 bits of the source's modification time.
        current = _PYC_HEADER.pack(MAGIC_NUMBER, int(self._stats["mtime"]) & 0xFFFFFFFF, self._stats["size"])
        if not self._files.get(cache, b"").startswith(current):
            self._files[path] = _read(path)

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        loader = _loaders.get(name)
        if loader is None:
            return None
        # The stubs still ask a loader for `load_module`, which Python 3.15 has removed.
        return spec_from_file_location(name, loader.path, loader=loader)  # type: ignore[arg-type]

    def path_stats(self, path: str) -> Any:
        return self._stats

    def get_data(self, path: str) -> bytes:
        if path not in self._files:
            raise FileNotFoundError(path)
        return self._files[path]

    def set_data(self, path: str, data: Any, **options: Any) -> None:
        """Cache the bytecode, unless an upgrade has replaced the source file."""
        with suppress(OSError):
            if super().path_stats(self.path) == self._stats:
                super().set_data(path, data, **options)

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        self._files.clear()
        del _loaders[self.name]


def _read(path: str) -> bytes:
    with FileIO(path) as file:
        return file.readall()
