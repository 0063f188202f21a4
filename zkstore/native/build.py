"""Builds the C extension: translates each compiled module, runs Cython and the C compiler in parallel, and links.

Files that an earlier build has left in the same directory are reused if their input is unchanged.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Final

from zkstore import native
from zkstore.native import translation, units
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


def check_compiler(compiler: list[str]) -> None:
    """Raise CalledProcessError or OSError unless the compiler can read Python's headers."""
    _run([*_command(compiler), "-fsyntax-only", "-x", "c", "-"], stdin="#include <Python.h>\n")


def build(compiler: list[str], directory: Path, cores: int = 1, *, checks_overflow: bool = False) -> Path:
    """Build in `directory`, and return the binary's path.

    With `checks_overflow`, a word that overflows raises OverflowError. That is slower, and meant for tests.
    Raises SyntaxError, or CalledProcessError, whose `stdout` has the reason.
    """
    cython = (*_CYTHON, "-X", f"overflowcheck={checks_overflow}")
    directory = directory.absolute()
    sources, command = _write_sources(directory), _command(compiler)
    options = directory / "options"
    _write(options, shlex.join([*command, *cython, cython_version(), sys.version]))
    declarations = [options, *directory.glob("**/*.pxd")]

    def run(*words: str | Path) -> None:
        # With relative paths, the binary does not depend on where it was built.
        _run([str(each.relative_to(directory)) if isinstance(each, Path) else each for each in words], directory)

    def compile_one(path: Path) -> None:
        generated, code, target = path.with_suffix(".c"), path.with_suffix(".final.c"), path.with_suffix(".o")
        if _is_outdated(generated, path, *declarations):
            run(sys.executable, *cython, path)
        text, unit = generated.read_text("utf-8"), sources[path]
        _write(code, text if unit is None else units.with_real_lines(text, unit))
        if _is_outdated(target, code, options, directory / "primitives.h"):
            run(*command, "-c", code, "-o", target)

    pool = ThreadPoolExecutor(cores)
    try:
        list(pool.map(compile_one, sources))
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


def _write_sources(directory: Path) -> dict[Path, units.Unit | None]:
    """Write Cython's input. Return the path of each unit, and last that of the extension's own small module."""
    package = directory / "zkstore" / "native"
    package.mkdir(parents=True, exist_ok=True)
    _write(package / "__init__.py", "")
    _write(package.parent / "__init__.py", "")
    _write(directory / "primitives.h", Path(__file__).with_name("primitives.h").read_text("utf-8"))
    primitives = translation.translate_primitives()
    _write(directory / _path_of(PRIMITIVES, ".pxd"), primitives.declarations)
    translated = {module: translation.translate(module) for module in translation.compiled_modules()}
    sources: dict[Path, units.Unit | None] = {}
    homes: dict[str, int] = {}
    for index, unit in enumerate(units.join(translated)):
        path = directory / _path_of(unit.name, ".py")
        _write(path, unit.code)
        _write(path.with_suffix(".pxd"), unit.declarations)
        sources[path] = unit
        homes |= dict.fromkeys(unit.modules, index)
    used = primitives.paths.union(*(each.paths for each in translated.values()))
    used |= {Path(translation.__file__), Path(units.__file__)}
    names = sorted(path.relative_to(ROOT).as_posix() for path in used)
    entry = directory / _path_of(native.EXTENSION, ".pyx")
    _write(entry, f"{primitives.code}UNITS = {homes}\nSOURCES = {names}\nSOURCE_CRC = {native.source_crc(names)}\n")
    return sources | {entry: None}


def _path_of(module: str, suffix: str) -> str:
    return module.replace(".", "/") + suffix


def _write(path: Path, text: str) -> None:
    if not path.exists() or path.read_text("utf-8") != text:
        path.write_text(text, "utf-8")


def _is_outdated(target: Path, *inputs: Path) -> bool:
    return not target.exists() or any(target.stat().st_mtime_ns < each.stat().st_mtime_ns for each in inputs)
