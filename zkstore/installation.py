"""The build backend, and advice on faulty installations.

The backend wraps setuptools and builds the optional C extension. If the extension compiles, the wheel has it and is
tagged for this platform. Otherwise the wheel is pure. `python -m zkstore.installation` rebuilds the extension in a
checkout.

With ZKSTORE_BUILD=optimized, the extension is trained by `testing/training.py`, and is no longer optional: any failure
ends the installation.

This module may import only the standard library, `common.system` and `native`, because pip runs it before any
dependency is installed.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
import traceback
from collections.abc import Mapping
from contextlib import suppress
from importlib import import_module, util
from pathlib import Path
from typing import Any, Final, NoReturn
lazy import tomllib

from zkstore import native
from zkstore.common import system
from zkstore.native import build, object_cache
from zkstore.native.translation import ROOT

LMDB: Final = "lmdb>=3.1,<4"
_CYTHON: Final = "Cython~=3.3.2"  # 3.3.0 writes invalid C, and a feature release may change what `translation` uses.
_GET_COMPILER: Final = "install gcc and the C library's headers (Debian: apt install gcc libc6-dev)"
_GET_GCC: Final = "it needs gcc 10 or later with its library libgcov; install that, and name it in CC"
# The training imports the extension from the folder that is its first argument, and leaves an installed one alone.
# `pinned_modules` would take a `from` line here for a real import, and pin the whole server for each command.
_TRAINING: Final = """
import sys
from zkstore import native
native.__path__.insert(0, sys.argv[1])
import zkstore.testing.training
zkstore.testing.training.main(sys.argv[2])
"""
_TRAINING_S_MAX: Final = 900  # This leaves room for a slow disk, or an emulated processor.
_TRAINING_NEEDS: Final = "The training needs zkstore's dependencies, free ports on 127.0.0.1, and 1 GB in TMPDIR"
# An error of the compiler ("x.c:1:2: error: "), Python ("OSError: "), the linker ("ld: ") or Cython ("x.py:1:2: ").
_ERROR_LINE: Final = r"\berror: |Error: |\bld: (?!warning)|^\S+\.(py|pyx|pxd):\d+:\d+: "
_ERROR_CHARS_MAX: Final = 500
_OUT_OF_RESOURCES: Final = r"No space left|quota exceeded|Killed|exit code -9|MemoryError|(out of|allocate) memory"
_OPTIONAL_MODULES: Final = {"bz2": "libbz2-dev", "lzma": "liblzma-dev", "sqlite3": "libsqlite3-dev"}
# The newest Python for which lmdb has a wheel.
_NEWEST_WITH_WHEEL: Final = (3, 15)
_SKIP: Final = "SKIP_LMDB_CHECK"
_LMDB_ADVICE: Final = """\
lmdb has wheels for Python 3.15 with glibc or on macOS, and with the GIL.
Use such a Python, or install the tools that compile lmdb:
    Debian, Ubuntu:  apt install gcc libc6-dev patch
    Fedora, RHEL:    dnf install gcc patch
    Alpine:          apk add gcc musl-dev patch"""


def explain(error: BaseException) -> str | None:
    """Return advice for the user if `error` came from importing lmdb or an optional part of Python, else None.

    Without its C module, lmdb tries to compile one during the import, so the error can be of any class.
    """
    if isinstance(error, ImportError) and (module := (error.name or "").lstrip("_")) in _OPTIONAL_MODULES:
        return (
            f"this needs the module {module}, which {sys.executable} lacks. Use another Python, or build this one"
            f" again with that library's headers (Debian: apt install {_OPTIONAL_MODULES[module]})"
        )

    is_absent = isinstance(error, ImportError) and error.name == "lmdb"
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    # A module's top-level frame has `__name__` among its locals, so this finds an error during lmdb's import.
    if not is_absent and not any(frame.f_locals.get("__name__") == "lmdb" for frame in frames):
        return None

    cure = f"{_LMDB_ADVICE}\nThen run `{reinstall_command(LMDB)}`"
    return f"the Python package lmdb is missing, or its C module cannot be loaded ({error}).\n{cure}"


def reinstall_command(*arguments: str) -> str:
    """Return the command that installs one package again. It bypasses the cache, which may hold a faulty build."""
    if _recorded("INSTALLER").strip() == "uv":
        install = ["uv", "pip", "install", "--python", sys.executable]
    elif util.find_spec("pip"):  # In a pipx environment, this finds the pip that pipx shares.
        install = [sys.executable, "-m", "pip", "install"]
    else:  # Use the base Python's pip. Plain `python3` may be this environment's Python, which has no pip.
        install = [getattr(sys, "_base_executable", "python3"), "-m", "pip", "--python", sys.executable, "install"]
    return shlex.join([*install, "--force-reinstall", "--no-deps", "--no-cache-dir", *arguments])


def rebuild_advice() -> str:
    """Return advice on how to build zkstore again, from the source that it was installed from.

    The advice never uses a package index, where the name zkstore may belong to another project.
    """
    origin: dict[str, Any] = {}
    with suppress(OSError, ValueError):  # A missing or damaged record must not keep a server from starting.
        origin = json.loads(_recorded("direct_url.json"))
    url = origin.get("url")
    if not url or url.endswith(".whl"):
        return "build a new wheel in a clone, with `python3 -m pip wheel -w wheels .`, and install that"

    if vcs := origin.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    if "subdirectory" in origin:
        url += f"#subdirectory={origin['subdirectory']}"
    is_editable = origin.get("dir_info", {}).get("editable", False)
    arguments = ["-e", url] if is_editable else [url]
    return f"run `{reinstall_command(*arguments)}`"


def _recorded(name: str) -> str:
    """Return a file that the installer has kept about zkstore, or "".

    This avoids `importlib.metadata`, which is slow to import.
    """
    files = (file for folder in sys.path for file in Path(folder).glob(f"zkstore-*.dist-info/{name}"))
    return next((file.read_text("utf-8") for file in files), "")


def check_lmdb_can_be_installed() -> None:
    """Exit with advice if pip would have to compile lmdb and cannot. pip's own error does not say what to install."""
    if "musl" in (sysconfig.get_config_var("HOST_GNU_TYPE") or ""):
        kind = " with musl"
    elif "t" in getattr(sys, "abiflags", ""):
        kind = " without the GIL"
    else:
        kind = ""
    has_wheel = sys.version_info[:2] <= _NEWEST_WITH_WHEEL and not kind
    if has_wheel or os.environ.get(_SKIP) or Path(sysconfig.get_path("platlib"), "lmdb").is_dir():
        return

    obstacles = []
    if missing := [program for program in (_compiler()[0], "patch") if shutil.which(program) is None]:
        obstacles.append(f"this machine lacks {', '.join(missing)}.\n{_LMDB_ADVICE}")
    if why := _why_no_headers():
        obstacles.append(f"{why}.")
    if obstacles:
        python = f"Python {sys.version_info[0]}.{sys.version_info[1]}{kind}"
        raise SystemExit(
            f"zkstore needs the package lmdb, which has no wheel for {python}.\n"
            f"pip cannot compile it here, because {'\nBesides, '.join(obstacles)}\n"
            f"If you do have a wheel of lmdb for this Python, set {_SKIP}=1 and install again."
        )


def _compiler() -> list[str]:
    """Return the compiler command: CC if set, else the one that built Python, else a common one that is installed."""
    usual = [shlex.split(sysconfig.get_config_var("CC") or "cc"), ["cc"], ["gcc"], ["clang"]]
    installed = (command for command in usual if shutil.which(command[0]))
    return shlex.split(os.environ.get("CC", "")) or next(installed, usual[0])


def _why_no_headers() -> str | None:
    """Return advice if this Python's headers are missing. A system's package fits only the system's own Python."""
    header = Path(sysconfig.get_path("include"), "Python.h")
    if header.exists():
        return None
    if sys.base_prefix == "/usr":
        python = f"python{sys.version_info[0]}.{sys.version_info[1]}"
        cure = f"install its development package, such as {python}-dev or {python}-devel"
    else:
        cure = f"install the Python in {sys.base_prefix} again, with its headers"
    return f"this Python lacks {header}; {cure}"


def _binary() -> Path:
    """Return the extension's path from the project's root, which is where an installer calls the hooks."""
    return Path(native.EXTENSION.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX"))


def _why_skipped() -> str | None:
    """Return why this installation is not meant to have the extension, or None if it is."""
    if not native.is_allowed():
        return f"{native.VARIABLE} switches it off"
    return None if system.can_have_extension() else "it needs Linux, and a 64-bit CPython with the GIL"


def _obstacle() -> str | None:
    """Return why the compiler cannot build any extension, or None if it can."""
    try:
        program = _compiler()[0]
        no_compiler = None if shutil.which(program) else f"this machine lacks {program}; {_GET_COMPILER}"
        if obstacles := [why for why in (no_compiler, _why_no_headers()) if why]:
            return ". Besides, ".join(obstacles)
        build.check_compiler(_compiler())
    except subprocess.CalledProcessError as error:
        return f"{_describe(error)}; {_GET_COMPILER}"
    except (OSError, ValueError) as error:  # ValueError means an unclosed quote in CC or the flags.
        return f"the compiler cannot be run ({error}); {_GET_COMPILER}"
    return None


def _describe(error: subprocess.CalledProcessError) -> str:
    program = "Cython" if error.cmd[0] == sys.executable else error.cmd[0]
    lines = error.stdout.strip().splitlines() or [f"exit code {error.returncode}"]
    error_lines = (line for line in lines if re.search(_ERROR_LINE, line))
    return f"{program} failed ({next(error_lines, lines[-1])})"


def _is_supported(cython_version: str) -> bool:
    """Return whether this version satisfies `_CYTHON`. In a build without isolation, the installer has not checked."""
    found = _version_numbers(cython_version)
    oldest = _version_numbers(_CYTHON)
    return found[:2] == oldest[:2] and found >= oldest


def _version_numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", text)[:3]]


def _why_cython_is_unfit() -> str | None:
    """Return why the installed Cython cannot build the extension, or None if it can."""
    version = build.cython_version()
    if _is_supported(version):
        return None
    installed = f"version {version}" if version else "none"
    return f"it needs {_CYTHON}, but {installed} is installed"


def _wanted_build() -> native.Build:
    """Return the build that the environment asks for. Exit if there is no such build."""
    text = os.environ.get(native.BUILD_VARIABLE, "")
    try:
        return native.Build(text.strip().lower() or native.Build.QUICK)
    except ValueError:
        raise SystemExit(f"{native.BUILD_VARIABLE} is {text!r}; set it to {' or '.join(native.Build)}") from None


def compile_extension(directory: Path, target: Path) -> bool:
    """Compile the extension in `directory`, and put it at `target`. Return whether that succeeded."""
    if _wanted_build() is native.Build.OPTIMIZED:
        _compile_optimized(directory, target)
        return True
    return _compile_quick(directory, target)


def _compile_quick(directory: Path, target: Path) -> bool:
    """On failure, say why, leave no binary, and return False."""
    failure_file = target.with_name(native.FAILURE_FILE)
    failure_file.unlink(missing_ok=True)
    target.unlink(missing_ok=True)

    why = _why_skipped()
    if why is None:
        state = native.ExtensionState.NOT_BUILT
        why = _obstacle() or _why_cython_is_unfit()
        if why is None:
            why = _try_build(directory, target)
            if why is None:
                return True
            if not re.search(_OUT_OF_RESOURCES, why):
                state = native.ExtensionState.BUILD_FAILED
        with suppress(OSError):
            failure_file.parent.mkdir(parents=True, exist_ok=True)
            failure_file.write_text(f"{state}\n{why[:_ERROR_CHARS_MAX]}\n", "utf-8", "replace")

    sys.stderr.write(f"zkstore will run in pure Python, without its C extension: {why}\n")
    return False


def _try_build(directory: Path, target: Path) -> str | None:
    """Build the extension, and return the error if that fails."""
    try:
        binary = build.build(_compiler(), directory, system.usable_cores(), cache=object_cache.directory())
        _put(binary, target)
    except subprocess.CalledProcessError as error:
        sys.stderr.write(error.stdout)
        return _describe(error)
    except SyntaxError as error:
        return str(error)
    except Exception as error:  # noqa: BLE001 - No fault of an optional part may prevent the installation.
        traceback.print_exc()
        return f"the build failed ({error!r})"
    return None


def _put(binary: Path, target: Path) -> None:
    """Never overwrite in place: that would crash a server that has the file mapped."""
    target.parent.mkdir(parents=True, exist_ok=True)
    Path(shutil.copy(binary, target.with_suffix(".new.so"))).replace(target)


def build_in_place() -> bool:
    """Rebuild the extension in a checkout, reusing what is unchanged. Return whether that succeeded."""
    return compile_extension(Path("build/native"), _binary())


# --- the optimized build --------------------------------------------------------------------------


def _compile_optimized(directory: Path, target: Path) -> None:
    """On failure, exit with the reason, and leave `target` as it is."""
    _require_profiling()
    if why := _why_cython_is_unfit():
        _give_up(why)
    try:
        _put(build.build_optimized(_compiler(), directory, system.usable_cores(), _train), target)
        target.with_name(native.FAILURE_FILE).unlink(missing_ok=True)
    except subprocess.CalledProcessError as error:
        sys.stderr.write(error.stdout)
        _give_up(_describe(error))
    except (SyntaxError, OSError) as error:
        _give_up(str(error))
    except KeyboardInterrupt:
        raise SystemExit("the optimized build of the C extension was interrupted") from None


def _require_profiling() -> None:
    """Exit unless this machine can make the optimized build."""
    if why := _why_skipped() or _obstacle():
        _give_up(why)
    try:
        build.check_profiling(_compiler())
    except subprocess.CalledProcessError as error:
        _give_up(f"{_describe(error)}; {_GET_GCC}")
    except (OSError, ValueError) as error:
        _give_up(f"the compiler cannot be run ({error})")


def _train(binary: Path) -> None:
    """Run the training on this binary, and exit if it fails.

    The servers are threads of one child process. The child exits when its input ends, so it cannot outlive this one.
    """
    # libgcov must write the profile beside the object files, and fail if it cannot.
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("ZKSTORE_", "GCOV_"))}
    variables["GCOV_EXIT_AT_ERROR"] = "1"
    variables.pop("PYTHONSAFEPATH", None)  # The child imports zkstore from its working directory.
    command = [sys.executable, "-B", "-c", _TRAINING, str(binary.parent)]
    input_end, own_end = os.pipe()
    with (
        tempfile.TemporaryDirectory(prefix="zkstore-training-") as data,
        os.fdopen(input_end, "rb") as stdin,
        os.fdopen(own_end, "wb"),
        subprocess.Popen(
            [*command, data], cwd=ROOT, env=variables, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as child,
    ):
        try:
            output = _await_training(child)
        finally:
            child.kill()
    if child.returncode:
        sys.stderr.write(output)
        _give_up(f"its training failed ({_training_error(child.returncode, output)}). {_TRAINING_NEEDS}")


def _await_training(child: subprocess.Popen[bytes]) -> str:
    """Report the progress until the training has ended, and return its output. Exit if it takes too long."""
    began_s = time.monotonic()
    while True:
        took_s = time.monotonic() - began_s
        if took_s > _TRAINING_S_MAX:
            _give_up(f"its training has not ended after {_TRAINING_S_MAX} s. {_TRAINING_NEEDS}")
        sys.stderr.write(f"training the C extension: {took_s:.0f} s\n")
        with suppress(subprocess.TimeoutExpired):
            return child.communicate(timeout=build.PROGRESS_INTERVAL_S)[0].decode(errors="replace")


def _training_error(exit_code: int, output: str) -> str:
    if exit_code < 0:
        return f"it was ended by signal {-exit_code}"
    return output.strip().rpartition("\n")[2] or f"exit code {exit_code}"


def _give_up(why: str) -> NoReturn:
    raise SystemExit(
        f"zkstore cannot make the optimized build of its C extension: {why}.\n"
        f"Fix that and try again, or set {native.BUILD_VARIABLE}={native.Build.QUICK} for a server that is slower."
    )


# --- the hooks of PEP 517 and PEP 660 -------------------------------------------------------------


def get_requires_for_build_wheel(config_settings: Mapping[str, Any] | None = None) -> list[str]:
    """Ask the installer for Cython, but only where the extension can be built.

    The installer stops if it cannot get Cython, because PEP 517 has no optional requirements. Fetching Cython here
    would bypass the index that the user named on the installer's command line, which a hook cannot see.

    The training of the optimized build runs servers, so it also needs zkstore's own dependencies.
    """
    if _wanted_build() is native.Build.OPTIMIZED:
        _require_profiling()
        project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
        return [_CYTHON, *project["dependencies"]]
    return [] if _why_skipped() or _obstacle() else [_CYTHON]


get_requires_for_build_editable = get_requires_for_build_wheel


def build_editable(
    wheel_directory: str, config_settings: Mapping[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    """Build an editable wheel. The extension is built next to its sources."""
    build_in_place()
    backend = import_module("setuptools.build_meta")
    return str(backend.build_editable(wheel_directory, config_settings, metadata_directory))


def _wheel_command() -> type:
    """Return the `bdist_wheel` that pyproject.toml names. It is made on demand, because a server has no setuptools."""

    class bdist_wheel(import_module("setuptools.command.bdist_wheel").bdist_wheel):  # type: ignore[misc]
        def run(self) -> None:
            contents = Path(self.get_finalized_command("build").build_lib)
            for left in (contents, self.bdist_dir):  # setuptools would pack whatever an earlier build has left there.
                shutil.rmtree(left, ignore_errors=True)
            with tempfile.TemporaryDirectory() as scratch:
                if compile_extension(Path(scratch), contents / _binary()):
                    self.root_is_pure = False
                    self.distribution.has_ext_modules = lambda: True
            super().run()

    return bdist_wheel


def __getattr__(hook: str) -> Any:
    """Return setuptools' implementation of a hook that this module does not define.

    An installer requests the metadata before it installs dependencies, so that hook runs the lmdb check.
    """
    if hook == "bdist_wheel":
        return _wheel_command()
    if not hook.startswith(("build_", "get_requires_for_build_", "prepare_metadata_for_build_")):
        raise AttributeError(hook)
    if hook.startswith("prepare_metadata"):
        check_lmdb_can_be_installed()
    return getattr(import_module("setuptools.build_meta"), hook)


if __name__ == "__main__":
    os.chdir(ROOT)
    sys.exit(0 if build_in_place() else 1)
