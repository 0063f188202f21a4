"""Lets a process import the rest of its own release later, even if an upgrade has replaced the files by then.

To pin a module is to read its files into memory, which takes far less time and memory than importing it. Its import
then opens no file. Libraries are still imported from the disk. So is zkstore itself, if it is installed as a zip file
or without its sources.
"""

import os
import re
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER, cache_from_source, spec_from_file_location
from io import FileIO
from types import ModuleType
from typing import Any, Final

import zkstore
lazy from zkstore import native

_PYC_HEADER: Final = struct.Struct("<4s4xII")  # The magic number, no flags, the source's time and its size (PEP 552).
_IMPORT: Final = re.compile(rb"(zkstore[\w.]*) import (\([^)]*\)|.*)")

_loaders: dict[str, _PinnedLoader] = {}


def pin(module: str, path: str) -> None:
    """Pin the module whose source is at `path`, unless it is imported or pinned already. Raises OSError."""
    if module not in sys.modules and module not in _loaders:
        _loaders[module] = _PinnedLoader(module, path)
    if _PinnedLoader not in sys.meta_path:
        sys.meta_path.insert(0, _PinnedLoader)


def pin_lazy_imports() -> None:
    """Pin each module of zkstore that a `lazy import` has left for later, and all that those import in turn."""
    waiting = [name for name in sys.lazy_modules if name.startswith("zkstore.")]
    seen = set(sys.modules)
    while waiting:
        module = waiting.pop()
        if module in seen:
            continue
        seen.add(module)
        waiting.append(module.rpartition(".")[0])
        with suppress(OSError):  # The name may be that of a class, or of a function.
            path = _source_of(module)
            waiting.extend(_imported_by(read_file(path)))
            pin(module, path)
    if "zkstore.native" in seen:
        native.load()  # Later, it might find another release's C extension.


def _source_of(module: str) -> str:
    if _is_package(module):
        return f"{_stem_of(module)}/__init__.py"
    return f"{_stem_of(module)}.py"


def _is_package(module: str) -> bool:
    return os.access(f"{_stem_of(module)}/", os.F_OK)


def _stem_of(module: str) -> str:
    return zkstore.__path__[0] + module.removeprefix("zkstore").replace(".", "/")


def _imported_by(source: bytes) -> Iterator[str]:
    """Yield the names of zkstore's modules that a source imports with `from`, and some names that are no modules."""
    for origin, names in _IMPORT.findall(source):
        module = origin.decode()
        yield module
        if _is_package(module):
            yield from (f"{module}.{name.decode()}" for name in re.findall(rb"\w+", names))


class _PinnedLoader(SourceFileLoader):
    """A loader that serves one module's files from memory, as they were when it was pinned."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._stats = super().path_stats(path)
        self._files: dict[str, bytes] = {}
        cache = cache_from_source(path)
        with suppress(OSError):
            self._files[cache] = read_file(cache)

        # The source is needed only if the bytecode is missing or stale.
        # The bytecode's header has the low 32 bits of the source's modification time.
        current = _PYC_HEADER.pack(MAGIC_NUMBER, int(self._stats["mtime"]) & 0xFFFFFFFF, self._stats["size"])
        if not self._files.get(cache, b"").startswith(current):
            self._files[path] = read_file(path)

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


def read_file(path: str) -> bytes:
    """Return a file's content. This is quicker than pathlib for hundreds of small files."""
    with FileIO(path) as file:
        return file.readall()
