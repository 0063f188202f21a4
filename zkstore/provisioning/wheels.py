"""The program as wheels, for the servers' folders: packed from this installation, or built by `pip wheel`."""

import base64
import csv
import hashlib
import io
import re
import sys
import sysconfig
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from importlib import metadata
from pathlib import Path
from typing import Final

import packaging
from packaging.version import Version

from zkstore import native
from zkstore.errors import ConfigError
from zkstore.provisioning.changes import Changes
from zkstore.provisioning.unpack import Wheel, pythons_of
from zkstore.version import VERSION

type Wheels = Mapping[str, bytes]
"""The content of each wheel, by its file name."""

WHEELS: Final = "wheels"
FORMER_WHEELS: Final = "former-wheels"
HOW_TO_BUILD: Final = (
    "On a machine like the hosts, run `python3 -m pip wheel -w wheels .` in a clone, and give that folder to"
    " `zkstore init --wheels`"
)
_OLDEST_RELEASE: Final = Version("0.13.0")  # Servers roll back only to the previous release.
_PACKAGE: Final = Path(__file__).parents[1]
_TEMPLATES: Final = "zkstore/provisioning/files/"
# The files in a .dist-info folder that pip or uv writes when it installs a wheel. They are not copied.
_OF_THE_INSTALLER: Final = ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json", "uv_cache.json", "uv_build.json")


def installed() -> Wheels:
    """Pack this zkstore and its libraries, so that nothing is built or fetched twice. Raises ConfigError."""
    if not sysconfig.get_platform().startswith("linux"):
        raise ConfigError(f"this zkstore is not for Linux. {HOW_TO_BUILD}")
    try:
        own = metadata.distribution("zkstore")
        return dict([_pack_zkstore(own), *map(_pack_library, _libraries(own))])
    except (metadata.PackageNotFoundError, LookupError) as error:
        raise ConfigError(f"this installation cannot be packed: {error}. {HOW_TO_BUILD}") from None


def read(folder: Path) -> Wheels:
    """Return the wheels in a folder, which may be for several kinds of hosts. Raises ConfigError."""
    wheels = {file.name: file.read_bytes() for file in sorted(folder.glob("[!.]*.whl"))}
    needed: set[str] = set()
    for name, content in wheels.items():
        try:
            Wheel.named(name)
            with zipfile.ZipFile(io.BytesIO(content)) as archive:
                (listed,) = (each for each in archive.namelist() if re.fullmatch(r"[^/]+-info/METADATA", each))
                text = archive.read(listed).decode(errors="replace")
                if archive.testzip():
                    raise ValueError
        except ValueError, EOFError, zipfile.BadZipFile, zlib.error:
            raise ConfigError(f"{folder / name} is damaged, or no wheel. {HOW_TO_BUILD}") from None
        # Takes "trio" from "Requires-Dist: trio>=0.30", and skips requirements with a condition after a semicolon.
        needed.update(map(_normal, re.findall(r"^Requires-Dist: *([\w.-]+)[^;\n]*$", text, re.MULTILINE)))

    versions = sorted({str(each.version) for each in _own(wheels)})
    if len(versions) != 1:
        found = f"zkstore {' and '.join(versions)}; keep one release" if versions else "no wheel of zkstore"
        raise ConfigError(f"{folder} has {found}. {HOW_TO_BUILD}")
    if missing := sorted(needed - {_normal(Wheel.named(name).package) for name in wheels}):
        raise ConfigError(f"{folder} lacks {', '.join(missing)}. {HOW_TO_BUILD}")
    if Version(versions[0]) < _OLDEST_RELEASE:
        raise ConfigError(f"{folder} has zkstore {versions[0]}, but `zkstore init` needs {_OLDEST_RELEASE} or later")
    return wheels


def carried(files: Changes, folder: str = WHEELS) -> Wheels:
    """Return the wheels in a subfolder of the operator's folder."""
    return {name: files.read(f"{folder}/{name}") or b"" for name in files.names_in(folder) if name.endswith(".whl")}


def put(files: Changes, folder: str, wheels: Wheels) -> None:
    """Put these wheels into a subfolder, and delete all other wheels there."""
    for name in {**carried(files, folder), **wheels}:
        files.put(f"{folder}/{name}", wheels.get(name))


def unpacker() -> dict[str, bytes]:
    """Return the files that install wheels on a host: a script, and the library `packaging` that it needs.

    The library is packed separately, because the script needs it to choose among the wheels.
    """
    library = Path(packaging.__file__).parent
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for file in sorted(library.rglob("*.py")):
            archive.writestr(zipfile.ZipInfo(f"packaging/{file.relative_to(library)}"), file.read_bytes())
    return {"unpack.py": Path(__file__).with_name("unpack.py").read_bytes(), "packaging.zip": packed.getvalue()}


def describe(wheels: Wheels) -> str:
    """Return the release, the hosts that it fits, and whether it is the fast build."""
    tags = {tag for name in wheels for tag in Wheel.named(name).tags}
    pythons = pythons_of(map(Wheel.named, wheels))
    # The platform manylinux_2_17_x86_64 gives x86_64.
    platforms = " ".join(each.platform for each in tags)
    machines = sorted(set(re.findall(r"linux\d*(?:_\d+)*_(\w+)", platforms)))

    own = _own(wheels)
    fits = f" for Python {' or '.join(pythons)} on {' or '.join(machines)}" if pythons and machines else ""
    slow = "in Python alone, which is slower: it was built without the C extension (`zkstore manual configuration`)"
    speed = slow if any(tag.abi == "none" for each in own for tag in each.tags) else "with the C extension"
    return f"zkstore {own[0].version}{fits}, {speed}"


def templates(wheels: Wheels) -> dict[str, str]:
    """Return the units and scripts in zkstore's wheel.

    The units and scripts of another release might use command-line flags that this wheel's program does not know.
    """
    with zipfile.ZipFile(io.BytesIO(wheels[_own(wheels)[0].file_name])) as archive:
        names = [name for name in archive.namelist() if name.startswith(_TEMPLATES) and not name.endswith("/")]
        return {name.removeprefix(_TEMPLATES): archive.read(name).decode() for name in names}


def _own(wheels: Wheels) -> list[Wheel]:
    """Return the wheels of zkstore itself, without its libraries."""
    return [each for each in map(Wheel.named, wheels) if each.package == "zkstore"]


def _normal(package: str) -> str:
    return re.sub(r"[-_.]+", "_", package).lower()


def _libraries(own: metadata.Distribution) -> Iterator[metadata.Distribution]:
    """Yield the libraries that zkstore needs.

    A library that only some systems need is included if it is installed here.
    """
    waiting = list(own.requires or ())
    seen = set()
    while waiting:
        requirement, _, condition = waiting.pop().partition(";")
        # The name ends where the version or the extras begin, as in "trio>=0.30".
        name = _normal(re.split(r"[^\w.-]", requirement)[0])
        if name in seen or re.search(r"\bextra\b", condition):
            continue
        try:
            library = metadata.distribution(name)
        except metadata.PackageNotFoundError:
            if condition:
                continue
            raise
        seen.add(name)
        waiting += library.requires or ()
        yield library


def _pack_library(library: metadata.Distribution) -> tuple[str, bytes]:
    # A line such as "Tag: py3-none-any" has the Python, the ABI and the platform.
    tags = re.findall(r"^Tag: *([\w.]+)-([\w.]+)-([\w.]+)", library.read_text("WHEEL") or "", re.MULTILINE)
    listed = [row[0] for row in csv.reader((library.read_text("RECORD") or "").splitlines()) if row]
    # A library from conda or a system package may need other packages' C libraries, so a copy of it might not run.
    if not tags or not listed or library.read_text("INSTALLER") in ("conda", "conda\n", "rpm\n"):
        raise LookupError(f"{library.name} was not installed from a wheel")

    places = {name: Path(str(library.locate_file(name))) for name in listed if not name.startswith(("..", "/"))}
    # A file name lists the Pythons, the ABIs and the platforms of all tags, as in py2.py3-none-any.
    tag = "-".join(".".join(dict.fromkeys(parts)) for parts in zip(*tags, strict=True))
    return _pack(f"{_normal(library.name)}-{library.version}-{tag}.whl", _contents(places))


def _pack_zkstore(own: metadata.Distribution) -> tuple[str, bytes]:
    """Take the package from where it was imported, because an editable installation does not list its files."""
    places = {f"zkstore/{path.relative_to(_PACKAGE)}": path for path in _PACKAGE.rglob("[!.]*")}
    extension = native.EXTENSION.replace(".", "/") + sysconfig.get_config_var("EXT_SUFFIX")
    places = {name: path for name, path in places.items() if name == extension or not name.endswith(".so")}

    python = f"cp3{sys.version_info.minor}"
    machine = _normal(sysconfig.get_platform())
    is_compiled = extension in places and (native.is_used() or native.is_switched_off())
    tag = f"{python}-{python}{sys.abiflags}-{machine}" if is_compiled else "py3-none-any"
    if not is_compiled:
        places.pop(extension, None)

    described = own.read_text("METADATA") or own.read_text("PKG-INFO") or ""
    about = {
        "METADATA": re.sub(r"(?m)^Version: .*", f"Version: {VERSION}", described, count=1),
        "WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: {str(not is_compiled).lower()}\nTag: {tag}\n",
        "entry_points.txt": own.read_text("entry_points.txt") or "",
    }
    files = _contents(places) | {f"zkstore-{VERSION}.dist-info/{name}": text.encode() for name, text in about.items()}
    return _pack(f"zkstore-{VERSION}-{tag}.whl", files)


def _contents(places: Mapping[str, Path]) -> dict[str, bytes]:
    return {
        name: path.read_bytes()
        for name, path in places.items()
        if "__pycache__/" not in name and name.partition(".dist-info/")[2] not in _OF_THE_INSTALLER and path.is_file()
    }


def _pack(file_name: str, files: Mapping[str, bytes]) -> tuple[str, bytes]:
    """Return the name and the content of a wheel with these files.

    The same files always give the same bytes, so a host can tell that it has this release already.
    """
    record = io.StringIO()
    packed = io.BytesIO()
    record_name = next(name for name in files if re.fullmatch(r"[^/]+-info/WHEEL", name)).replace("/WHEEL", "/RECORD")
    rows = csv.writer(record, lineterminator="\n")

    with zipfile.ZipFile(packed, "w") as archive:
        for name, content in sorted(files.items()):
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
            rows.writerow((name, f"sha256={digest}", len(content)))
            archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED, compresslevel=1)
        rows.writerow((record_name, "", ""))
        archive.writestr(zipfile.ZipInfo(record_name), record.getvalue())
    return file_name, packed.getvalue()
