"""Installs the wheels beside this file on a host, without pip, a compiler or a network. `install.sh` runs a copy of it.

    python3 unpack.py RELEASES

Each set of wheels becomes a virtual environment of its own below RELEASES, so a running server keeps its files. This
prints that directory. It exits with 3 if the wheels are for another Python or machine. It imports no part of zkstore,
and finds the library `packaging` in a zip file beside it.
"""

import compileall
import email
import hashlib
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).with_name("packaging.zip")))

from packaging.specifiers import SpecifierSet
from packaging.tags import Tag, sys_tags
from packaging.utils import BuildTag, parse_wheel_filename
from packaging.version import Version

_DOES_NOT_FIT: Final = 3
_MAIN: Final = "from zkstore.cli.main import main\n\nraise SystemExit(main())\n"
_TRIAL_IMPORTS: Final = "import cryptography.x509, lmdb, zkstore.admin.side_services, zkstore.cli.serve.program"


class Wheel(NamedTuple):
    """What a wheel's file name says."""

    file_name: str
    package: str
    version: Version
    build: BuildTag
    tags: frozenset[Tag]

    @classmethod
    def named(cls, file_name: str) -> Wheel:
        """Parse a file name. Raises ValueError."""
        return cls(file_name, *parse_wheel_filename(file_name))


def pythons_of(wheels: Iterable[Wheel]) -> list[str]:
    """Return the versions of Python for which these wheels were compiled. The ABI cp315 gives 3.15."""
    return sorted({f"3.{tag.abi[3:]}" for each in wheels for tag in each.tags if tag.abi.startswith("cp3")})


def choose(folder: Path, supported: Iterable[Tag]) -> tuple[list[Wheel], list[Wheel]]:
    """Return the best wheel of each package that fits this Python, and one wheel of each package that does not.

    `supported` has the tags that this Python accepts, best first.
    """
    # A better tag has a higher rank. A wheel of rank 0 does not fit.
    by_tag = {tag: rank for rank, tag in enumerate(reversed(list(supported)), 1)}
    ranks = {
        wheel: max(by_tag.get(tag, 0) for tag in wheel.tags) if _takes_this_python(folder / wheel.file_name) else 0
        for wheel in (Wheel.named(file.name) for file in sorted(folder.glob("[!.]*.whl")))
    }
    ranked = sorted(ranks, key=lambda each: (ranks[each] > 0, each.version, ranks[each], each.build))
    best = sorted({each.package: each for each in ranked}.values())  # The dict keeps each package's last wheel.
    return [each for each in best if ranks[each]], [each for each in best if not ranks[each]]


@contextmanager
def _opened(file: Path) -> Iterator[zipfile.ZipFile]:
    try:
        with zipfile.ZipFile(file) as archive:
            yield archive
    except (zipfile.BadZipFile, EOFError, zlib.error) as error:
        raise SystemExit(f"{file.name} is damaged ({error}); copy the folder again") from None


def _takes_this_python(file: Path) -> bool:
    with _opened(file) as archive:
        names = [name for name in archive.namelist() if re.fullmatch(r"[^/]+-info/METADATA", name)]
        wanted = email.message_from_bytes(b"".join(map(archive.read, names))).get("Requires-Python", "")
    with suppress(ValueError):  # pip also ignores a malformed requirement.
        return ".".join(map(str, sys.version_info[:3])) in SpecifierSet(wanted)
    return True


def _link_python(home: Path) -> None:
    """Make `home` a virtual environment of the running Python.

    The link names the resolved file, because an upgrade of the system may point `python3` at another version.
    """
    python, link, draft = Path(sys.executable).resolve(), home / "bin/python", home / "bin/python.part"
    if not link.is_symlink() or link.readlink() != python:
        link.parent.mkdir(parents=True, exist_ok=True)
        (home / "pyvenv.cfg").write_text(f"home = {python.parent}\ninclude-system-site-packages = false\n")
        draft.unlink(missing_ok=True)
        draft.symlink_to(python)
        draft.replace(link)


def _why_not_running(home: Path) -> str:
    """Import the program in `home` as a trial. Return the last line of the error, or "" if the imports work."""
    trial = subprocess.run(
        [home / "bin/python", "-I", "-c", _TRIAL_IMPORTS], capture_output=True, text=True, check=False
    )
    return (trial.stderr.strip().rpartition("\n")[2] or "it crashes") if trial.returncode else ""


def _install(files: list[Path], home: Path) -> None:
    """Install the wheels beside `home`, and replace `home` only if they work, since a server may be running from it."""
    draft = home.with_name(f"{home.name}.part")
    shutil.rmtree(draft, ignore_errors=True)
    try:
        _link_python(draft)
        libraries = Path(sysconfig.get_path("purelib", "venv", {"base": str(draft)}))
        for file in files:
            with _opened(file) as archive:
                archive.extractall(libraries)
        # The service cannot write bytecode. So compile zkstore now; the trial below compiles the libraries it imports.
        compileall.compile_dir(libraries / "zkstore", quiet=2)
        if why := _why_not_running(draft):
            raise SystemExit(f"the program does not run: {why}")
        (draft / "bin/zkstore").write_text(f"#!{home}/bin/python\n{_MAIN}")
        (draft / "bin/zkstore").chmod(0o755)
        subprocess.run(["sync", "-f", draft], check=True)
        shutil.rmtree(home, ignore_errors=True)
        draft.rename(home)
        subprocess.run(["sync", home.parent], check=True)
    finally:
        shutil.rmtree(draft, ignore_errors=True)


def _main(releases: Path) -> int:
    folder = Path(__file__).parent
    chosen, unfit = choose(folder, sys_tags())
    if unfit:
        machine = f"Python {platform.python_version()} on {platform.machine()} with {' '.join(platform.libc_ver())}"
        needed = f", made for Python {' or '.join(pythons)}" if (pythons := pythons_of(unfit)) else ""
        sys.stderr.write(f"{machine} cannot use {', '.join(each.file_name for each in unfit)}{needed}\n")
        return _DOES_NOT_FIT
    files = [folder / each.file_name for each in chosen]
    digest = hashlib.sha256(str(sys.version_info[:2]).encode())
    for file in files:
        digest.update(file.read_bytes())
    version = "".join(str(each.version) for each in chosen if each.package == "zkstore")
    home = releases / f"{version}-{digest.hexdigest()[:12]}"
    command = home / "bin/zkstore"
    if is_complete := command.exists() and command.stat().st_size:
        _link_python(home)
    if not is_complete or _why_not_running(home):
        _install(files, home)
    sys.stdout.write(f"{home}\n")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(_main(Path(sys.argv[1])))
    except (OSError, ValueError) as failure:
        sys.exit(f"{sys.argv[1]}: {failure}")
