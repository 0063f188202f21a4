"""The build backend: wraps setuptools, checks that lmdb is installable, and builds the optional C extension.

setuptools builds the pure wheel. If the extension compiles, it is added, and the wheel is tagged for this platform.
`python -m zkstore.installation` rebuilds the extension in a checkout.

This module may import only the standard library and `common.system`, because pip runs it before any dependency
is installed.
"""

from __future__ import annotations

import base64
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import traceback
import zipfile
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from zkstore.common import system
from zkstore.native import build

_NATIVE: Final = Path("zkstore/native")  # An installer calls the hooks in the project's root.
_GET_COMPILER: Final = "install gcc and Python's headers (Debian: apt install gcc libc6-dev python3-dev)"
_NEWEST_WITH_WHEEL: Final = (3, 14)
_SKIP: Final = "SKIP_LMDB_CHECK"
_LMDB_ADVICE: Final = """\
lmdb has wheels for Python 3.11 to 3.14 with glibc or on macOS, and with the GIL.
Use one of those, or install the tools that compile lmdb:
    Debian, Ubuntu:  apt install gcc libc6-dev patch python3-dev
    Fedora, RHEL:    dnf install gcc patch python3-devel
    Alpine:          apk add gcc musl-dev patch python3-dev"""


def explain(error: BaseException) -> str | None:
    """Return advice for the user if `error` came from importing lmdb, else None.

    Without its C module, lmdb tries to compile one during the import, so the error can be of any class.
    """
    is_absent = isinstance(error, ImportError) and error.name == "lmdb"
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    if not is_absent and not any(frame.f_locals.get("__name__") == "lmdb" for frame in frames):
        return None
    return (
        f"the Python package lmdb is missing, or its C module cannot be loaded ({error}).\n{_LMDB_ADVICE}\n"
        f"Then run: python3 -m pip --python {sys.executable} install --force-reinstall 'lmdb>=3,<4'"
    )


def check_lmdb_can_be_installed() -> None:
    """Exit with advice if pip would have to compile lmdb and cannot. pip's own error does not say what to install."""
    is_musl = "musl" in (sysconfig.get_config_var("HOST_GNU_TYPE") or "")
    kind = " with musl" if is_musl else " without the GIL" if "t" in sys.abiflags else ""
    has_wheel = sys.version_info[:2] <= _NEWEST_WITH_WHEEL and not kind
    if has_wheel or os.environ.get(_SKIP) or Path(sysconfig.get_path("platlib"), "lmdb").is_dir():
        return
    missing = _missing(_compiler()[0], "patch")
    if missing:
        python = f"Python {sys.version_info[0]}.{sys.version_info[1]}{kind}"
        raise SystemExit(
            f"zkstore needs the package lmdb, which has no wheel for {python}.\n"
            f"pip cannot compile it here, because this machine lacks {', '.join(missing)}.\n{_LMDB_ADVICE}\n"
            f"If you do have a wheel of lmdb for this Python, set {_SKIP}=1 and install again."
        )


def _compiler() -> list[str]:
    """Return the compiler command: CC if set, else the one that built Python, else a common one that is installed."""
    usual = [shlex.split(sysconfig.get_config_var("CC") or "cc"), ["cc"], ["gcc"], ["clang"]]
    return shlex.split(os.environ.get("CC", "")) or next((each for each in usual if shutil.which(each[0])), usual[0])


def _missing(*programs: str) -> list[str]:
    missing = [program for program in programs if shutil.which(program) is None]
    return missing if Path(sysconfig.get_path("include"), "Python.h").exists() else [*missing, "Python's headers"]


def _binary() -> Path:
    return _NATIVE / f"_extension{sysconfig.get_config_var('EXT_SUFFIX')}"


def compile_extension(scratch: Path) -> bytes | None:
    """Compile the extension in `scratch` and return it. On failure, print the reason to stderr and return None."""
    try:
        if not system.can_have_extension():
            why = "it needs Linux, and CPython with the GIL"
        elif missing := _missing(_compiler()[0]):
            why = f"this machine lacks {' and '.join(missing)}; {_GET_COMPILER}"
        else:
            return _compile(scratch)
    except subprocess.CalledProcessError as error:
        first_error = next(
            (line for line in error.stdout.splitlines() if "error" in line), f"exit code {error.returncode}"
        )
        why = f"{error.cmd[0]} failed ({first_error}); {_GET_COMPILER}"
    except (OSError, ValueError) as error:  # ValueError means an unclosed quote in CC or the flags.
        why = f"the compiler cannot be run ({error}); {_GET_COMPILER}"
    sys.stderr.write(f"zkstore will run in pure Python, without its C extension: {why}\n")
    return None


def _compile(scratch: Path) -> bytes:
    return build.build(_compiler(), scratch).read_bytes()


def build_wheel(
    wheel_directory: str, config_settings: Mapping[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """Build a wheel (PEP 517). It is platform-specific if the extension compiles, and pure otherwise (CC=false)."""
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor() as pool:
        scratch = Path(name)
        compiling = pool.submit(compile_extension, scratch)
        for left in (*Path("build").glob("lib"), *Path("build").glob("bdist.*")):
            shutil.rmtree(left)  # setuptools would pack whatever an earlier build has left there.
        pure = scratch / _setuptools().build_wheel(name, config_settings, metadata_directory)
        binary = compiling.result()
        wheel = pure if binary is None else _with_extension(pure, binary)
        Path(wheel_directory).mkdir(parents=True, exist_ok=True)
        shutil.copyfile(wheel, Path(wheel_directory, wheel.name))
    return wheel.name


def _with_extension(pure: Path, binary: bytes) -> Path:
    """Return a copy of the wheel `pure` with the extension added, tagged for this Python and platform."""
    python = f"cp{sys.version_info[0]}{sys.version_info[1]}"
    tag = f"{python}-{python}{sys.abiflags}-{_platform()}"
    wheel = pure.with_name(pure.name.replace("py3-none-any", tag))
    rows = []
    with zipfile.ZipFile(pure) as source, zipfile.ZipFile(wheel, "w") as target:
        [record] = [entry for entry in source.infolist() if entry.filename.endswith(".dist-info/RECORD")]
        added = zipfile.ZipInfo(_binary().as_posix(), record.date_time)
        added.external_attr = 0o100755 << 16
        files = [(added, binary), *((entry, source.read(entry)) for entry in source.infolist() if entry is not record)]
        for entry, content in files:
            if entry.filename.endswith(".dist-info/WHEEL"):
                content = content.replace(b"Purelib: true", b"Purelib: false").replace(b"py3-none-any", tag.encode())
            target.writestr(entry, content, zipfile.ZIP_DEFLATED)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            rows.append(f"{entry.filename},sha256={digest},{len(content)}\n")
        target.writestr(record, "".join(rows) + f"{record.filename},,\n")
    return wheel


def _platform() -> str:
    """Return pip's platform tag. sysconfig reports the kernel's architecture, even for a 32-bit Python."""
    name = sysconfig.get_platform().replace("-", "_").replace(".", "_")
    return name if sys.maxsize > 1 << 32 else name.replace("x86_64", "i686").replace("aarch64", "armv7l")


def build_editable(
    wheel_directory: str, config_settings: Mapping[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """Build an editable wheel (PEP 660). The extension is built next to its sources."""
    build_in_place()
    return str(_setuptools().build_editable(wheel_directory, config_settings, metadata_directory))


def build_in_place() -> bool:
    """Rebuild the extension in a checkout, and return whether that succeeded."""
    _binary().unlink(missing_ok=True)  # Never overwrite in place: that would crash a server that has the file mapped.
    binary = compile_extension(Path("build/native"))
    if binary is not None:
        unfinished = _binary().with_suffix(".new.so")
        unfinished.write_bytes(binary)
        unfinished.replace(_binary())
    return binary is not None


def _setuptools() -> Any:
    return import_module("setuptools.build_meta")


def __getattr__(hook: str) -> Any:
    """Delegate the other hooks to setuptools.

    An installer requests the metadata before it installs dependencies, so that hook runs the lmdb check.
    """
    if not hook.startswith(("build_", "get_requires_for_build_", "prepare_metadata_for_build_")):
        raise AttributeError(hook)
    if hook.startswith("prepare_metadata"):
        check_lmdb_can_be_installed()
    return getattr(_setuptools(), hook)


if __name__ == "__main__":
    os.chdir(Path(__file__).parents[1])
    sys.exit(0 if build_in_place() else 1)
