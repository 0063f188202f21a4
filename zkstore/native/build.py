"""Builds the C extension: translates each compiled module, runs Cython and the C compiler in parallel, and links.

Files that an earlier build has left in the same directory are reused if their input is unchanged.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor, as_completed
from importlib import import_module
from pathlib import Path
from typing import Final

from zkstore import native
from zkstore.native import translation
from zkstore.native.translation import PRIMITIVES, ROOT

_CYTHON: Final = (
    "-m", "cython", "-3", "--no-docstrings",
    "-X", "annotation_typing=False,infer_types=True,nonecheck=True,binding=False,auto_pickle=False",
)  # fmt: skip
_FLAGS: Final = (
    "-O1",  # -O2 takes a third longer to build, and gains less than a tenth.
    "-fPIC", "-fwrapv", "-fvisibility=hidden", "-fno-plt", "-DNDEBUG", "-w",
    "-DCYTHON_USE_TYPE_SPECS=1",  # `use_compiled` can add methods only to heap types.
    "-DCYTHON_VECTORCALL_TPNEW=0",  # From Python 3.14 on, it would skip the `__init__` that is added there.
    "-DCYTHON_CLINE_IN_TRACEBACK=0", "-DCYTHON_COMPRESS_STRINGS=0",
)  # fmt: skip
_PYTHON_H: Final = "#define PY_SSIZE_T_CLEAN\n#include <Python.h>\n"
_JOBS_MAX: Final = 8  # Each takes over 100 MB, and a container may see many more cores than its quota allows.


def check_compiler(compiler: list[str]) -> None:
    """Raise CalledProcessError or OSError unless the compiler can read Python's headers."""
    _run([*_command(compiler), "-fsyntax-only", "-x", "c", "-"], stdin=_PYTHON_H)


def build(compiler: list[str], directory: Path, cores: int = 1) -> Path:
    """Build in `directory`, and return the binary's path. Raises CalledProcessError, whose `stdout` has the reason."""
    directory = directory.absolute()
    sources, command = _write_sources(directory), _command(compiler)
    options, header = directory / "options", directory / "python.h"
    _write(options, shlex.join([*command, *_CYTHON, cython_version(), sys.version]))
    _write(header, _PYTHON_H)
    declarations = [options, *directory.glob("**/*.pxd")]
    by_size = sorted(sources, key=lambda path: path.stat().st_size, reverse=True)
    jobs = min(cores, _JOBS_MAX)

    def run(*words: str | Path) -> None:
        # With relative paths, the binary does not depend on where it was built.
        _run([str(each.relative_to(directory)) if isinstance(each, Path) else each for each in words], directory)

    def translate(paths: list[Path]) -> list[Path]:
        if due := [each for each in paths if _is_outdated(each.with_suffix(".c"), each, *declarations)]:
            run(sys.executable, *_CYTHON, *due)
        return paths

    def compile_one(path: Path) -> None:
        # Tracebacks then show the real source, whose line numbers are the same.
        text = path.with_suffix(".c").read_text("utf-8").replace(str(path.relative_to(directory)), sources[path])
        code, target = path.with_suffix(".final.c"), path.with_suffix(".o")
        _write(code, text)
        if _is_outdated(target, code, options, directory / "primitives.h"):
            run(*command, "-include", header, "-c", code, "-o", target)

    run(*command, header, "-o", header.with_suffix(".h.gch"))  # The compiler reads this in place of the header.
    pool = ThreadPoolExecutor(jobs)
    try:
        batches = [pool.submit(translate, by_size[first::jobs]) for first in range(jobs)]
        compiling = [pool.submit(compile_one, path) for batch in as_completed(batches) for path in batch.result()]
        for each in compiling:
            each.result()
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


def _run(command: list[str], directory: Path | None = None, stdin: str = "") -> None:
    pipe, same = subprocess.PIPE, subprocess.STDOUT
    subprocess.run(command, cwd=directory, input=stdin, stdout=pipe, stderr=same, errors="replace", check=True)


def _write_sources(directory: Path) -> dict[Path, str]:
    """Write Cython's input. Return the path of each module in it, and that of the source which it was made from."""
    package = directory / "zkstore" / "native"
    package.mkdir(parents=True, exist_ok=True)
    _write(package / "__init__.py", "")
    _write(package.parent / "__init__.py", "")
    _write(directory / "primitives.h", Path(__file__).with_name("primitives.h").read_text("utf-8"))
    primitives = translation.translate_primitives()
    _write(directory / _path_of(PRIMITIVES, ".pxd"), primitives.declarations)
    sources, used = {}, set(primitives.paths)
    for module in translation.compiled_modules():
        translated = translation.translate(module)
        path = directory / _path_of(native.compiled_name(module), ".py")
        _write(path, translated.code)
        _write(path.with_suffix(".pxd"), translated.declarations)
        sources[path] = _path_of(module, ".py")
        used |= translated.paths
    names = sorted(path.relative_to(ROOT).as_posix() for path in used)
    entry = directory / _path_of(native.EXTENSION, ".pyx")
    _write(entry, f"{primitives.code}SOURCES = {names}\nSOURCE_CRC = {native.source_crc(names)}\n")
    return sources | {entry: _path_of(native.EXTENSION, ".pyx")}


def _path_of(module: str, suffix: str) -> str:
    return module.replace(".", "/") + suffix


def _write(path: Path, text: str) -> None:
    if not path.exists() or path.read_text("utf-8") != text:
        path.write_text(text, "utf-8")


def _is_outdated(target: Path, *inputs: Path) -> bool:
    return not target.exists() or any(target.stat().st_mtime_ns < each.stat().st_mtime_ns for each in inputs)
