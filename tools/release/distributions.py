"""Builds a release's sdist, and from it a portable Linux wheel for each Python. It checks them, and publishes nothing.

zkstore has no pure wheel, because pip would prefer that to compiling the sdist on a Python without a wheel of its own.
zkstore-client has only a pure one, which must be small, and must work alone against the full package's server.

auditwheel checks that each wheel runs with glibc 2.28 and later, and gives it its manylinux tags. Each wheel must then
use the optimized build of its C extension, and pass the crash test in a new environment. twine checks the metadata.
"""

import argparse
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from tools.harness.old_releases import ROOT
from zkstore import native

_PLATFORM: Final = f"manylinux_2_28_{platform.machine()}"  # RHEL 8. auditwheel adds older tags if they fit too.
_USUAL_PYTHONS: Final = (sys.executable, *(f"python3.{minor}" for minor in range(15, 30)))
_LOCAL_VARIABLES: Final = ("CFLAGS", "LDFLAGS", "PYTHONPATH", "ZKSTORE_")  # auditwheel would not see a -march=native.
_PRINT_VERSION: Final = """
import sys
from zkstore.common.system import can_have_extension
print("%d.%d" % sys.version_info[:2]) if can_have_extension() else sys.exit("it cannot have the C extension")
"""
_REQUIRE_EXTENSION: Final = """
import sys
from zkstore import native
state, _, error = native.load()
if native.used_build() is not native.Build.OPTIMIZED:
    sys.exit("the wheel runs " + native.describe(state, error, native.used_build()))
"""
_WITH_SERVER: Final = """
import subprocess, sys
from zkstore.testing import Server
with Server() as server:
    sys.exit(subprocess.call([*sys.argv[1:], server.address]))
"""
_USE_CLIENT: Final = """
import sys
from zkstore.client import connect_blocking
with connect_blocking(sys.argv[1]) as client, client.lock("/lock"), client.setting("/n", int, default=1) as number:
    number.set(2)
    assert client.get("/n")[0] == b"2"
"""
_CLIENT_PACKAGES_MAX: Final = 4
_CLIENT_BYTES_MAX: Final = 5_000_000


class ReleaseError(Exception):
    """A step has failed, or cannot begin."""


def main(arguments: Sequence[str] = ()) -> int:
    parser = argparse.ArgumentParser(description="Builds and checks the sdist and the wheels of the last commit.")
    parser.add_argument(
        "pythons", nargs="*", metavar="PYTHON", help="default: this one, and each python3.N on the PATH"
    )
    parser.add_argument("--output", type=Path, default=Path("dist"), help="a new or empty folder (default: dist)")
    options = parser.parse_args(arguments)
    try:
        if options.output.exists() and any(options.output.iterdir()):
            raise ReleaseError(f"{options.output} is not empty; move it away, or choose another --output")
        pythons = find_pythons(options.pythons)
        if not all(map(find_spec, ("auditwheel", "build", "pip", "twine"))):
            raise ReleaseError(f"first run: python3 -m pip --python {sys.executable} install -e '.[release]'")
        # The release gate writes its results while it runs, and one of its tests builds a release.
        if _run("git", "status", "--porcelain", "--untracked-files=no", "--", ":/", ":!/.ci/results.md"):
            raise ReleaseError("the checkout has changes, which the release would lack; commit them first")
        options.output.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch:
            sdist = _build_sdist(Path(scratch))
            wheels = [_build_wheel(sdist, python, Path(scratch, version)) for version, python in pythons.items()]
            wheels.append(_build_client(Path(scratch), server_python=Path(scratch, min(pythons), "venv/bin/python")))
            _run_module("twine", "check", "--strict", sdist, *wheels)
            for path in (sdist, *wheels):
                print(shutil.copy(path, options.output))
    except (ReleaseError, OSError) as error:
        print(f"no release was built: {error}", file=sys.stderr)
        return 1
    print(f"The sdist, the client and the wheels for Python {', '.join(pythons)} have passed. Nothing was published.")
    return 0


def find_pythons(named: Sequence[str]) -> dict[str, str]:
    """Return one program for each version. A named one must work; the PATH may have pyenv's stubs, which do not."""
    found: dict[str, str] = {}
    for name in named or filter(shutil.which, _USUAL_PYTHONS):
        if (path := shutil.which(name)) is None:
            raise ReleaseError(f"there is no program {name}")
        python = str(Path(path).absolute())
        try:
            found.setdefault(_run(python, "-Bc", _PRINT_VERSION).strip(), python)
        except ReleaseError:
            if named or name == sys.executable:
                raise
            print(f"ignoring {python}, which does not run or cannot have the C extension")
    return found


def _build_sdist(scratch: Path) -> Path:
    print("building the sdist", flush=True)
    _run("git", "checkout-index", "--all", f"--prefix={scratch}/source/")  # This leaves out the files that git lacks.
    _run_module("build", "--sdist", "--outdir", scratch, scratch / "source")
    [sdist] = scratch.glob("*.tar.gz")
    return sdist


def _build_wheel(sdist: Path, python: str, folder: Path) -> Path:
    """Build a wheel, give it its portable tag, install it in a new environment, and run the crash test there."""
    print(f"building and testing the wheel for {python}; this takes minutes", flush=True)
    _run(python, "-m", "venv", "--without-pip", folder / "venv")
    programs = folder / "venv/bin"
    pip = ("pip", "--python", programs / "python")
    _run_module(*pip, "wheel", "--no-deps", "--no-cache-dir", "--wheel-dir", folder, sdist)
    [wheel] = folder.glob("*.whl")
    _run_module("auditwheel", "repair", "--plat", _PLATFORM, "--wheel-dir", folder / "portable", wheel)
    [wheel] = folder.glob("portable/*.whl")
    _run_module(*pip, "install", "--no-compile", wheel)
    _run(programs / "python", "-c", _REQUIRE_EXTENSION, cwd=folder)
    _run(programs / "zkstore", "crash-test", ".", "--duration", "2s", cwd=folder)
    return wheel


def _build_client(scratch: Path, *, server_python: Path) -> Path:
    """Build zkstore-client, install it in a new environment, and use it there. `server_python` has the full package."""
    print("building and testing zkstore-client", flush=True)
    folder = scratch / "client"
    _run_module("build", "--wheel", "--outdir", folder, scratch / "source/tools/client")
    [wheel] = folder.glob("*.whl")
    _run(sys.executable, "-m", "venv", "--without-pip", folder / "venv")
    python = folder / "venv/bin/python"
    _run_module("pip", "--python", python, "install", "--no-compile", wheel)
    [packages] = folder.glob("venv/lib/*/site-packages")
    count = len(list(packages.glob("*.dist-info")))
    size_bytes = sum(each.stat().st_size for each in packages.rglob("*") if each.is_file())
    if count > _CLIENT_PACKAGES_MAX or size_bytes > _CLIENT_BYTES_MAX:
        raise ReleaseError(f"zkstore-client installs {count} packages and {size_bytes:,} bytes, which is too much")
    _run(server_python, "-c", _WITH_SERVER, python, "-c", _USE_CLIENT, cwd=folder)
    return wheel


def _run_module(*words: str | Path) -> None:
    _run(sys.executable, "-P", "-m", *words)


def _run(*command: str | Path, cwd: Path = ROOT) -> str:
    variables = {name: value for name, value in os.environ.items() if not name.startswith(_LOCAL_VARIABLES)}
    variables[native.BUILD_VARIABLE] = native.Build.OPTIMIZED
    variables["PATH"] = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])  # for patchelf
    done = subprocess.run(command, cwd=cwd, env=variables, capture_output=True, errors="replace", check=False)
    if done.returncode:
        shown = shlex.join("..." if "\n" in word else word for word in map(str, command))
        raise ReleaseError(f"{shown} failed:\n{(done.stdout + done.stderr).strip()}")
    return done.stdout
