"""Runs the request path as compiled code, if the optional C extension is built.

There is only one source, which is plain typed Python. A module marks its hot functions, methods and classes with
`@compiled`, and ends with `use_compiled(__name__)`. That call replaces them with what Cython made of them. Without the
extension, or with ZKSTORE_COMPILED=false, it does nothing. The choice holds for the whole process.

    primitives.py, primitives.h   the few routines on bytes, sockets and files that have a body in both languages
    translation.py                turns a module into Cython's input, and has the rules for compiled code
    checks.py                     finds the code that breaks those rules
    units.py, units.h             joins the translated modules into a few translation units, and shortens their C code
    build.py                      runs Cython and the C compiler, for the quick build or the optimized one
    object_cache.py               keeps the object files for the next install

Mark only what a profile shows to be hot, because compiling it lengthens every installation.

The extension stores a checksum of its sources: modules that call `use_compiled`, modules that define NamedTuples
created by compiled code, the translator and the primitives. Any edit to these files, even to a comment, disables the
whole extension until you run `python -m zkstore.installation`. A newly marked module also runs uncompiled until then.

Tracebacks from compiled code show the real file and line, but no local variables. To look further:

    step through code, or use cProfile   ZKSTORE_COMPILED=false; neither pdb nor cProfile sees into compiled code
    read Cython's input and output       bypass the cache by rebuilding with XDG_CACHE_HOME=/dev/null, and read the
                                         .py, .pxd and .c files below build/native
    find an overflow of an `i64`         pytest -m long tests/native/test_sanitized.py builds with overflow checks
    find a crash                         rebuild with CFLAGS='-O0 -g', and use gdb
    measure the request path             python -m tools bench-request-path lock insert
    find costs that outgrow a request    python -m tools bench-request-path --growth
    profile a server                     perf record -p PID; C symbols end with the function's name
"""

import os
import sys
import zlib
from collections.abc import Iterable
from enum import StrEnum
from functools import cache
from importlib import import_module
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from importlib.util import module_from_spec
from types import MemberDescriptorType, ModuleType
from typing import Final, NamedTuple

type i64 = int
"""An int that always fits into a signed 64-bit word. Compiled code does not check its arithmetic for overflow."""

EXTENSION: Final = f"{__name__}._extension"
VARIABLE: Final = "ZKSTORE_COMPILED"
BUILD_VARIABLE: Final = "ZKSTORE_BUILD"
FAILURE_FILE: Final = "build-failure.txt"
"""A failed build leaves this file in the binary's place, because pip hides the build's output.

The file holds an `ExtensionState` and the error message.
"""

_ROOT: Final = __file__.rsplit(os.sep, 3)[0]  # the directory that contains zkstore/


class ExtensionState(StrEnum):
    """Whether a server uses the extension, or why it does not. Metrics and `zkstore status --json` show the values."""

    USED = "used"
    SWITCHED_OFF = "switched_off"
    NOT_BUILT = "not_built"
    BUILD_FAILED = "build_failed"
    STALE = "stale"
    BROKEN = "broken"


class Build(StrEnum):
    """How the extension is compiled. These are the values of ZKSTORE_BUILD, which only an installation reads."""

    QUICK = "quick"
    OPTIMIZED = "optimized"


CURED_BY_INSTALLING: Final = (ExtensionState.NOT_BUILT, ExtensionState.STALE, ExtensionState.BROKEN)
AGAIN: Final = "install zkstore again, as the server's log shows"  # Only the server knows how it was installed.
STATE_DESCRIPTIONS: Final = {
    ExtensionState.USED: "with the C extension",
    ExtensionState.SWITCHED_OFF: "in Python alone: the C extension is switched off (zkstore.compiled)",
    ExtensionState.NOT_BUILT: "in Python alone: the C extension is not built; it needs Linux and a 64-bit Python with"
    " the GIL. For more speed there, install gcc (Debian: apt install gcc libc6-dev), use a Python with its headers,"
    f" leave {VARIABLE} unset, and {AGAIN}",
    ExtensionState.BUILD_FAILED: "in Python alone: the C extension failed to build, although the compiler works."
    " This is a bug in zkstore; please report it with the server's log",
    ExtensionState.STALE: f"in Python alone: the C extension is stale, built from other sources; {AGAIN}",
    ExtensionState.BROKEN: f"in Python alone: the C extension cannot be loaded; {AGAIN}",
}
"""A description of each state, worded to follow "it runs"."""


class Loaded(NamedTuple):
    """The extension's state, the module if it is used, and the error of its build or import."""

    state: ExtensionState
    extension: ModuleType | None = None
    error: str = ""


def is_allowed() -> bool:
    """Return whether the environment lets this process use the extension."""
    return os.environ.get(VARIABLE, "").strip().lower() not in ("false", "no", "off", "0", "f", "n")


def source_crc(paths: Iterable[str]) -> int:
    """Return the CRC of these source files, whose paths begin with `zkstore/`."""
    crc = 0
    for path in paths:
        with open(f"{_ROOT}/{path}", "rb") as file:  # noqa: PTH123 - pathlib would slow the client's import.
            crc = zlib.crc32(file.read(), crc)
    return crc


@cache
def load() -> Loaded:
    """Load the extension, once per process, unless it is switched off or was built from other sources."""
    if not is_allowed():
        return Loaded(ExtensionState.SWITCHED_OFF)
    try:
        extension = import_module(EXTENSION)
        if getattr(extension, "SOURCES", None) is None:
            return Loaded(ExtensionState.STALE)
        # A package stripped to its bytecode has nothing to compare, and nobody edits it.
        has_sources = os.access(f"{_ROOT}/zkstore/native/__init__.py", os.F_OK)
        if has_sources and source_crc(extension.SOURCES) != extension.SOURCE_CRC:
            return Loaded(ExtensionState.STALE)
    except ModuleNotFoundError:
        return _read_failure()
    except FileNotFoundError:
        return Loaded(ExtensionState.STALE)
    except Exception as error:  # noqa: BLE001 - A foreign binary can raise anything, and zkstore runs without it.
        return Loaded(ExtensionState.BROKEN, None, str(error))
    # Compiled code keeps the classes that it saw first, so it cannot serve a second import of the package.
    # The first import leaves its `load` function in the extension, and a second import has another one.
    if vars(extension).setdefault("loaded_by", load) is not load:
        return Loaded(ExtensionState.BROKEN, None, "zkstore was imported twice in this process")
    return Loaded(ExtensionState.USED, extension)


def _read_failure() -> Loaded:
    try:
        with open(f"{_ROOT}/zkstore/native/{FAILURE_FILE}", encoding="utf-8") as file:  # noqa: PTH123
            state = ExtensionState(file.readline().strip())
            return Loaded(state, error=file.readline().strip())
    except OSError, ValueError:
        return Loaded(ExtensionState.NOT_BUILT)


def describe(state: ExtensionState, error: str | None, build: Build | None = None) -> str:
    """Return a state's description with its error or its build, worded to follow "it runs"."""
    if build:
        return f"{STATE_DESCRIPTIONS[state]} ({build} build)"
    if error and state is ExtensionState.NOT_BUILT:
        return f"in Python alone: the C extension is not built, because {error}. Once that is fixed, {AGAIN}"
    return f"{STATE_DESCRIPTIONS[state]}. The error: {error}" if error else STATE_DESCRIPTIONS[state]


def is_used() -> bool:
    """Return whether this process runs the request path as compiled code."""
    return load().extension is not None


def used_build() -> Build | None:
    """Return which build of the extension this process uses, or None if it runs in Python alone."""
    extension = load().extension
    if extension is None:
        return None
    return Build(getattr(extension, "BUILD", Build.QUICK))


def is_switched_off() -> bool:
    """Return whether the environment forbade the extension when this process made its choice."""
    return load().state is ExtensionState.SWITCHED_OFF


def compiled[Marked](marked: Marked) -> Marked:
    """Mark a function, method or class for compilation. `translation` has the rules."""
    return marked


def unit_name(index: int) -> str:
    """Return the name under which the extension holds one of its translation units."""
    return f"{__name__}._unit{index}"


def binder_name(module: str) -> str:
    """Return the name of the function in a unit that hands out a module's compiled parts."""
    return f"bind_{module.replace('.', '_')}"


def use_compiled(module: str) -> None:
    """Replace a module's marked functions and classes with the compiled ones, if the extension is used."""
    extension = load().extension
    if extension is None or module not in extension.UNITS:  # A module may have been marked after the build.
        return
    bind = getattr(_load_unit(extension.UNITS[module], str(extension.__file__)), binder_name(module))
    namespace = vars(sys.modules[module])
    for name, replacement in bind(sys.modules[module]).items():
        if isinstance(replacement, type):
            _copy_interpreted(namespace[name], replacement)
        namespace[name] = replacement


@cache
def _load_unit(index: int, path: str) -> ModuleType:
    if index:
        _load_unit(index - 1, path)  # A unit may use the units before it.
    name = unit_name(index)
    loader = ExtensionFileLoader(name, path)
    unit = sys.modules[name] = module_from_spec(ModuleSpec(name, loader, origin=path))
    loader.exec_module(unit)
    return unit


def _copy_interpreted(source: type, target: type) -> None:
    """Give a compiled class the methods and class attributes that were not compiled, and let it be pickled."""
    target.__name__ = target.__qualname__ = source.__name__
    for name, value in vars(source).items():
        is_compiled = name in vars(target) or isinstance(value, MemberDescriptorType)
        if name in ("__module__", "__doc__") or not is_compiled:
            setattr(target, name, value)
    # Python refuses to pickle or copy a C struct by default. Here the slots are all of its state.
    setattr(target, "__getstate__", lambda self: object.__getstate__(self))  # noqa: B010
