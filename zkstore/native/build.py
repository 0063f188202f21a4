"""Builds the C extension: translates each compiled module, runs Cython and the C compiler on all cores, and links.

Files that an earlier build has left in the same directory are reused if their input is unchanged.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import sysconfig
from concurrent.futures import ThreadPoolExecutor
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
    "-DCYTHON_CLINE_IN_TRACEBACK=0", "-DCYTHON_COMPRESS_STRINGS=0",
)  # fmt: skip


def build(compiler: list[str], directory: Path) -> Path:
    """Build in `directory`, and return the binary's path. Raises CalledProcessError, whose `stdout` has the reason."""
    directory = directory.absolute()
    sources = _write_sources(directory)
    headers = [f"-I{path}" for path in (directory, *map(sysconfig.get_path, ("include", "platinclude")))]
    command = [*compiler, *_FLAGS, *headers, *shlex.split(os.environ.get("CFLAGS", ""))]
    _write(directory / "command", shlex.join(command))
    inputs = [directory / "command", directory / "primitives.h", *directory.glob("**/*.pxd")]
    newest_ns = max(path.stat().st_mtime_ns for path in inputs)
    due = [each for each in sources if _is_older(each.with_suffix(".o"), max(newest_ns, each.stat().st_mtime_ns))]
    due.sort(key=lambda path: path.stat().st_size, reverse=True)
    cores = os.cpu_count() or 1

    def run(*words: str | Path) -> None:
        subprocess.run(words, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True)

    def translate(paths: list[Path]) -> None:
        run(sys.executable, *_CYTHON, *(path.relative_to(directory) for path in paths))

    def compile_one(path: Path) -> None:
        code = path.with_suffix(".c")
        # Tracebacks then show the real source, whose line numbers are the same.
        code.write_bytes(code.read_bytes().replace(bytes(path.relative_to(directory)), sources[path].encode()))
        run(*command, "-c", code, "-o", path.with_suffix(".o"))

    with ThreadPoolExecutor(cores) as pool:
        list(pool.map(translate, filter(None, (due[first::cores] for first in range(cores)))))
        list(pool.map(compile_one, due))
    binary = directory / "extension.so"
    objects = [path.with_suffix(".o") for path in sources]
    run(*command, "-shared", *objects, *shlex.split(os.environ.get("LDFLAGS", "")), "-o", binary)
    return binary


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


def _is_older(path: Path, than_ns: int) -> bool:
    return not path.exists() or path.stat().st_mtime_ns < than_ns
