"""Builds the C extension: translates each compiled module, runs Cython and the C compiler in parallel, and links.

A *unit* is a group of modules that becomes one C file (see `units`).

There are two builds. The quick one keeps an installation short. The optimized one takes minutes, and runs faster.
"""

import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from functools import partial
from hashlib import sha256
from importlib import import_module
from pathlib import Path
from typing import Final

from zkstore import native
from zkstore.native import object_cache, translation, units
from zkstore.native.translation import PRIMITIVES, ROOT

_BINARY: Final = "_extension.so"  # Python can import it under this name.
_CYTHON: Final = (
    # Garbage collection, both while Cython runs and when it exits, would take much of Cython's time.
    "-c", "import gc, runpy; gc.disable(); runpy.run_module('cython', run_name='__main__'); gc.freeze()",
    "-3", "--force", "--no-docstrings", "-X", "emit_code_comments=False,optimize.unpack_method_calls=False",
    "-X", "annotation_typing=False,infer_types=True,nonecheck=True,binding=False,auto_pickle=False",
)  # fmt: skip
_FLAGS: Final = (
    "-fPIC", "-fwrapv", "-fvisibility=hidden", "-fno-plt", "-DNDEBUG",
    # These warnings mean that the generated C is wrong. Newer compilers reject it, so older ones must too.
    "-Werror=incompatible-pointer-types", "-Werror=int-conversion", "-Werror=implicit-function-declaration",
    "-Werror=implicit-int", "-Werror=return-type",
    "-DCYTHON_USE_TYPE_SPECS=1",  # `use_compiled` can add methods only to heap types.
    # This feature would skip an `__init__` that `use_compiled` adds.
    "-DCYTHON_VECTORCALL_TPNEW=0",
    "-DCYTHON_CLINE_IN_TRACEBACK=0", "-DCYTHON_COMPRESS_STRINGS=0",
)  # fmt: skip
_GCC_FLAGS: Final = (
    # These leave out work that costs gcc time and gains the server nothing.
    "-ftrack-macro-expansion=0", "--param=ggc-min-heapsize=262144",
)  # fmt: skip
_QUICK_FLAGS: Final = ("-Og",)  # -O1 takes 50% longer to build, and gains less than 10% in speed.
_QUICK_GCC_FLAGS: Final = (
    *_GCC_FLAGS,
    "-fira-region=one", "-fno-tree-copy-prop", "-fno-dce",  # These too save time, and cost little speed.
    # These are the cheap parts of -O2. They move the code for errors out of the way.
    "-freorder-blocks-algorithm=stc", "-freorder-blocks-and-partition", "-falign-functions=16",
)  # fmt: skip
_OPTIMIZED_FLAGS: Final = (
    "-O2", *_GCC_FLAGS,
    "-fno-strict-aliasing",  # Cython's code reaches one object through pointers to several structs.
)  # fmt: skip
_INSTRUMENTING_FLAGS: Final = ("-fprofile-generate",)
_PROFILE_FLAGS: Final = (
    "-fprofile-use",
    "-Werror=missing-profile",  # Otherwise gcc would go on without the profile, and give a slower build.
    "-fprofile-correction",  # Threads that have released the GIL can lose each other's counts.
    # gcc would optimize for size what the training runs never (the first flag) or seldom (the second).
    "-fprofile-partial-training", "--param=hot-bb-count-fraction=1000000000",
)  # fmt: skip
PROGRESS_INTERVAL_S: Final = 1.0


def check_compiler(compiler: list[str]) -> None:
    """Raise CalledProcessError or OSError unless the compiler can read Python's headers."""
    _run([*_command(compiler), "-fsyntax-only", "-x", "c", "-"], stdin="#include <Python.h>\n")


def check_profiling(compiler: list[str]) -> None:
    """Raise CalledProcessError or OSError unless the compiler takes gcc's flags for profiles, and has its library."""
    command = _command(compiler, (*_OPTIMIZED_FLAGS, *_INSTRUMENTING_FLAGS, "-fprofile-partial-training"))
    with tempfile.TemporaryDirectory() as scratch:
        _run([*command, "-shared", "-x", "c", "-", *_linker_flags()], Path(scratch), "int f(void) { return 0; }\n")


def build(
    compiler: list[str], directory: Path, cores: int = 1, *, checks_overflow: bool = False, cache: Path | None = None
) -> Path:
    """Make the quick build in `directory`, and return the binary's path. Units in the `cache` are not built again.

    With `checks_overflow`, an `i64` that overflows raises OverflowError. That is slower, and meant for tests.
    Raises SyntaxError, or CalledProcessError, whose `stdout` has the reason.
    """
    cython = (*_CYTHON, "-X", f"overflowcheck={checks_overflow}")
    sources = _write_sources(directory, native.Build.QUICK)
    command = _command(compiler)

    # The preprocessor's output goes into the cache's keys. It covers Python's and the system's headers, and the macros
    # that describe the compiler and the processor.
    headers = _run([*command, "-E", "-dD", "-P", "-include", "units.h", "primitives.h"], directory)
    if "#define __clang__" not in headers:
        command += _QUICK_GCC_FLAGS
    tools = [command, _run([*compiler, "--version"], directory), headers, cython, cython_version(), sys.version]
    keys = _keys(directory, sources, repr(tools))

    def compile_one(path: Path) -> None:
        target = directory / path.with_suffix(".o")
        content = object_cache.read(cache / keys[path]) if cache else None
        if content:
            target.write_bytes(content)
            return
        _write_c(cython, directory, path, sources[path])
        _compile(command, directory, path)
        if cache:
            object_cache.write(cache / keys[path], target.read_bytes())

    _for_each(sources, compile_one, cores, "building the C extension")
    return _link(command, directory, sources)


def build_optimized(compiler: list[str], directory: Path, cores: int, train: Callable[[Path], None]) -> Path:
    """Make the optimized build in `directory`, and return the binary's path. Raises what `build` and `train` raise.

    The first pass gives a binary that counts which branches it takes. `train` must run that binary in a process that
    exits normally, because the counts are written only then. The second pass compiles the same C code with this
    profile. No two trainings give the same profile, so there is nothing to cache.
    """
    sources = _write_sources(directory, native.Build.OPTIMIZED)
    instrumenting = _command(compiler, (*_OPTIMIZED_FLAGS, *_INSTRUMENTING_FLAGS))
    optimizing = _command(compiler, (*_OPTIMIZED_FLAGS, *_PROFILE_FLAGS))

    def instrument(path: Path) -> None:
        (directory / path.with_suffix(".gcda")).unlink(missing_ok=True)  # The training would add to old counts.
        _write_c(_CYTHON, directory, path, sources[path])
        _compile(instrumenting, directory, path)

    _for_each(sources, instrument, cores, "building the C extension for its training")
    train(_link(instrumenting, directory, sources))
    _for_each(sources, partial(_compile, optimizing, directory), cores, "building the optimized C extension")
    return _link(optimizing, directory, sources)


def _for_each(paths: Collection[Path], work: Callable[[Path], None], cores: int, activity: str) -> None:
    """Do the work for all paths in parallel, and report the progress. Stop at the first error."""
    pool = ThreadPoolExecutor(cores)
    try:
        pending = {pool.submit(work, path) for path in paths}
        while pending:
            done, pending = wait(pending, PROGRESS_INTERVAL_S, FIRST_EXCEPTION)
            for each in done:
                each.result()
            # pip turns its spinner once for each line.
            sys.stderr.write(f"{activity}: {len(paths) - len(pending)} of {len(paths)} parts done\n")
    finally:
        pool.shutdown(cancel_futures=True)


def _write_c(cython: Sequence[str], directory: Path, path: Path, unit: units.Unit | None) -> None:
    _run([sys.executable, *cython, str(path)], directory)
    text = (directory / path.with_suffix(".c")).read_text("utf-8")
    _write(directory / path.with_suffix(".final.c"), text if unit is None else units.finish(text, unit))


def _compile(command: list[str], directory: Path, path: Path) -> None:
    _run([*command, "-c", str(path.with_suffix(".final.c")), "-o", str(path.with_suffix(".o"))], directory)


def _link(command: list[str], directory: Path, paths: Collection[Path]) -> Path:
    objects = [str(path.with_suffix(".o")) for path in paths]
    _run([*command, "-shared", *objects, *_linker_flags(), "-o", _BINARY], directory)
    return directory.absolute() / _BINARY


def cython_version() -> str:
    """Return the version of the installed Cython, or "" if there is none."""
    try:
        return str(import_module("Cython").__version__)
    except ImportError:
        return ""


def _command(compiler: list[str], optimization: Sequence[str] = _QUICK_FLAGS) -> list[str]:
    headers = [f"-I{path}" for path in (".", *map(sysconfig.get_path, ("include", "platinclude")))]
    return [*compiler, *optimization, *_FLAGS, *headers, *shlex.split(os.environ.get("CFLAGS", ""))]


def _linker_flags() -> list[str]:
    return shlex.split(os.environ.get("LDFLAGS", ""))


def _run(command: list[str], cwd: Path | None = None, stdin: str = "") -> str:
    english = os.environ | {"LANGUAGE": "en"}  # `installation` looks for the error in the output.
    return subprocess.check_output(
        command, cwd=cwd, env=english, input=stdin, stderr=subprocess.STDOUT, errors="replace"
    )


def _keys(directory: Path, sources: dict[Path, units.Unit | None], tools: str) -> dict[Path, str]:
    """Return a hash of all that each object file depends on. That includes the declarations of the earlier units."""
    shared = sha256(tools.encode())
    for path in sorted(Path(__file__).parent.glob("[!.]*")):  # all but hidden files
        if path.suffix in (".py", ".h"):
            shared.update(path.read_bytes())
    keys = {}
    for path, unit in sources.items():
        interface = None if unit is None else (unit.modules, unit.declarations)
        shared.update(repr(interface).encode())
        keys[path] = sha256(shared.digest() + (directory / path).read_bytes()).hexdigest()
    return keys


def _write_sources(directory: Path, kind: native.Build) -> dict[Path, units.Unit | None]:
    """Write Cython's input. Return the units by path. The last path is the entry module's, and maps to None.

    The paths are relative to `directory`, so that the binary does not depend on where it was built.
    """
    package = directory / "zkstore" / "native"
    package.mkdir(parents=True, exist_ok=True)
    _write(package / "__init__.py", "")
    _write(package.parent / "__init__.py", "")
    for header in ("primitives.h", "units.h"):
        _write(directory / header, Path(__file__).with_name(header).read_text("utf-8"))

    primitives = translation.translate_primitives()
    _write(directory / _path_of(PRIMITIVES, ".pxd"), primitives.declarations)
    translated = {module: translation.translate(module) for module in translation.compiled_modules()}
    sources: dict[Path, units.Unit | None] = {}
    homes: dict[str, int] = {}  # the index of each module's unit
    for index, unit in enumerate(units.join(translated)):
        path = _path_of(unit.name, ".py")
        _write(directory / path, unit.code)
        _write(directory / path.with_suffix(".pxd"), unit.declarations)
        sources[path] = unit
        homes |= dict.fromkeys(unit.modules, index)

    # The entry module records which unit has each module, and a checksum by which `load` detects a stale build.
    used = primitives.paths.union(*(each.paths for each in translated.values()))
    used |= {Path(translation.__file__), Path(units.__file__), Path(units.__file__).with_suffix(".h")}
    names = sorted(path.relative_to(ROOT).as_posix() for path in used)
    facts = {"BUILD": kind.value, "UNITS": homes, "SOURCES": names, "SOURCE_CRC": native.source_crc(names)}
    entry = _path_of(native.EXTENSION, ".pyx")
    _write(directory / entry, primitives.code + "".join(f"{name} = {value!r}\n" for name, value in facts.items()))
    return sources | {entry: None}


def _path_of(module: str, suffix: str) -> Path:
    return Path(module.replace(".", "/") + suffix)


def _write(path: Path, text: str) -> None:
    path.write_text(text, "utf-8")
