"""Builds the C extension: translates each compiled module, runs Cython and the C compiler in parallel, and links.

A *unit* is a group of modules that becomes one C file (see `units`).
"""

import os
import shlex
import subprocess
import sys
import sysconfig
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from hashlib import sha256
from importlib import import_module
from pathlib import Path
from typing import Final

from zkstore import native
from zkstore.native import object_cache, translation, units
from zkstore.native.translation import PRIMITIVES, ROOT

_CYTHON: Final = (
    # Garbage collection, both while Cython runs and when it exits, would take much of Cython's time.
    "-c", "import gc, runpy; gc.disable(); runpy.run_module('cython', run_name='__main__'); gc.freeze()",
    "-3", "--force", "--no-docstrings", "-X", "emit_code_comments=False,optimize.unpack_method_calls=False",
    "-X", "annotation_typing=False,infer_types=True,nonecheck=True,binding=False,auto_pickle=False",
)  # fmt: skip
_FLAGS: Final = (
    "-Og",  # -O1 takes 50% longer to build, and gains less than 10% in speed.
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
    "-fira-region=one", "-fno-tree-copy-prop", "-fno-dce",
    # These are the cheap parts of -O2. They move the code for errors out of the way.
    "-freorder-blocks-algorithm=stc", "-freorder-blocks-and-partition", "-falign-functions=16",
)  # fmt: skip
_PROGRESS_INTERVAL_S: Final = 1.0


def check_compiler(compiler: list[str]) -> None:
    """Raise CalledProcessError or OSError unless the compiler can read Python's headers."""
    _run([*_command(compiler), "-fsyntax-only", "-x", "c", "-"], stdin="#include <Python.h>\n")


def build(
    compiler: list[str], directory: Path, cores: int = 1, *, checks_overflow: bool = False, cache: Path | None = None
) -> Path:
    """Build in `directory`, and return the binary's path. Units that are in the `cache` are not built again.

    With `checks_overflow`, an `i64` that overflows raises OverflowError. That is slower, and meant for tests.
    Raises SyntaxError, or CalledProcessError, whose `stdout` has the reason.
    """
    cython = (*_CYTHON, "-X", f"overflowcheck={checks_overflow}")
    directory = directory.absolute()
    sources = _write_sources(directory)
    command = _command(compiler)

    def run(*words: str | Path) -> str:
        # With relative paths, the binary does not depend on where it was built.
        relative = [str(each.relative_to(directory)) if isinstance(each, Path) else each for each in words]
        return _run(relative, directory)

    # The preprocessor's output goes into the cache's keys. It covers Python's and the system's headers, and the macros
    # that describe the compiler and the processor.
    headers = run(*command, "-E", "-dD", "-P", "-include", "units.h", "primitives.h")
    if "#define __clang__" not in headers:
        command += _GCC_FLAGS
    tools = [command, run(*compiler, "--version"), headers, cython, cython_version(), sys.version]
    keys = _keys(sources, repr(tools))

    def compile_one(path: Path) -> None:
        code = path.with_suffix(".final.c")
        target = path.with_suffix(".o")
        content = object_cache.read(cache / keys[path]) if cache else None
        if content:
            target.write_bytes(content)
            return
        run(sys.executable, *cython, path)
        text = path.with_suffix(".c").read_text("utf-8")
        unit = sources[path]
        _write(code, text if unit is None else units.finish(text, unit))
        run(*command, "-c", code, "-o", target)
        if cache:
            object_cache.write(cache / keys[path], target.read_bytes())

    pool = ThreadPoolExecutor(cores)
    try:
        pending = {pool.submit(compile_one, path) for path in sources}
        while pending:
            done, pending = wait(pending, _PROGRESS_INTERVAL_S, FIRST_EXCEPTION)
            for each in done:
                each.result()
            # pip turns its spinner once for each line.
            sys.stderr.write(f"building the C extension: {len(sources) - len(pending)} of {len(sources)} parts done\n")
    finally:
        pool.shutdown(cancel_futures=True)
    binary = directory / "extension.so"
    objects = [path.with_suffix(".o") for path in sources]
    run(*command, "-shared", *objects, *shlex.split(os.environ.get("LDFLAGS", "")), "-o", binary)
    return binary


def cython_version() -> str:
    """Return the version of the installed Cython, or "" if there is none."""
    try:
        return str(import_module("Cython").__version__)
    except ImportError:
        return ""


def _command(compiler: list[str]) -> list[str]:
    headers = [f"-I{path}" for path in (".", *map(sysconfig.get_path, ("include", "platinclude")))]
    return [*compiler, *_FLAGS, *headers, *shlex.split(os.environ.get("CFLAGS", ""))]


def _run(command: list[str], cwd: Path | None = None, stdin: str = "") -> str:
    english = os.environ | {"LANGUAGE": "en"}  # `installation` looks for the error in the output.
    return subprocess.check_output(
        command, cwd=cwd, env=english, input=stdin, stderr=subprocess.STDOUT, errors="replace"
    )


def _keys(sources: dict[Path, units.Unit | None], tools: str) -> dict[Path, str]:
    """Return a hash of all that each object file depends on. That includes the declarations of the earlier units."""
    shared = sha256(tools.encode())
    for path in sorted(Path(__file__).parent.glob("[!.]*")):  # all but hidden files
        if path.suffix in (".py", ".h"):
            shared.update(path.read_bytes())
    keys = {}
    for path, unit in sources.items():
        interface = None if unit is None else (unit.modules, unit.declarations)
        shared.update(repr(interface).encode())
        keys[path] = sha256(shared.digest() + path.read_bytes()).hexdigest()
    return keys


def _write_sources(directory: Path) -> dict[Path, units.Unit | None]:
    """Write Cython's input. Return the units by path. The last path is the entry module's, and maps to None."""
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
        path = directory / _path_of(unit.name, ".py")
        _write(path, unit.code)
        _write(path.with_suffix(".pxd"), unit.declarations)
        sources[path] = unit
        homes |= dict.fromkeys(unit.modules, index)

    # The entry module records which unit has each module, and a checksum by which `load` detects a stale build.
    used = primitives.paths.union(*(each.paths for each in translated.values()))
    used |= {Path(translation.__file__), Path(units.__file__), Path(units.__file__).with_suffix(".h")}
    names = sorted(path.relative_to(ROOT).as_posix() for path in used)
    entry = directory / _path_of(native.EXTENSION, ".pyx")
    _write(entry, f"{primitives.code}UNITS = {homes}\nSOURCES = {names}\nSOURCE_CRC = {native.source_crc(names)}\n")
    return sources | {entry: None}


def _path_of(module: str, suffix: str) -> str:
    return module.replace(".", "/") + suffix


def _write(path: Path, text: str) -> None:
    path.write_text(text, "utf-8")
