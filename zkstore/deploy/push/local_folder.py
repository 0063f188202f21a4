"""Reads the folder that `push` loads. A file's bytes are never interpreted."""

import os
import stat
from collections.abc import Container
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import file_status
from zkstore.deploy.follow.contents import NAME_BYTES_MAX, PATH_BYTES_MAX
from zkstore.deploy.formats import listing
from zkstore.deploy.push import globs
from zkstore.deploy.push.push_plan import Content
from zkstore.errors import ConfigError
from zkstore.model import paths
from zkstore.model.text_paths import child_of

_TXNS_MAX: Final = 100
"""A folder can outgrow one txn over many pushes. One that would fill this many is a mistake, and is not read."""


class Folder(NamedTuple):
    """A folder's content, by the paths of its znodes.

    Attributes:
        wanted: what each znode should hold, parents first.
        closed: the files that other users may not read, although the umask would let them. The mode of the folder
            itself does not count here, because every temporary folder is closed.
        is_closed: whether other users may not enter the folder itself.
        executables: the files that their owner may execute.
        left_out: the topmost files and folders that are excluded.
    """

    wanted: dict[str, Content]
    closed: frozenset[str]
    is_closed: bool
    executables: frozenset[str]
    left_out: frozenset[str]

    def secrets(self, *, has_login: bool) -> frozenset[str]:
        """Return the files that must not be published. Without a login, a folder that is closed as a whole has none."""
        return self.closed if has_login or not self.is_closed else frozenset()


def read(folder: Path, top: str, txn_bytes_max: int, excluded: Container[str] = ()) -> Folder:
    """Read the folder for the znodes at and below `top`. Raises ConfigError."""
    try:
        return _read(folder, top, txn_bytes_max, excluded)
    except OSError as error:
        if error.filename is None:  # The current directory is gone, or the disk has failed.
            raise
        raise ConfigError(f"{error.filename}: {error.strerror}") from None


def _read(folder: Path, top: str, txn_bytes_max: int, excluded: Container[str]) -> Folder:
    if file_status.is_file(folder):
        raise ConfigError(f"{folder} is a file; push takes a folder. For one file, use `zkstore put PATH --file FILE`")
    wanted: dict[str, Content] = {}
    closed: set[str] = set()
    executables = set()
    left_out: set[str] = set()
    umask = _umask()
    path_bytes = file_bytes = 0
    # Links in the path are resolved once, because `follow` may switch one meanwhile.
    has_link = any(map(file_status.is_symlink, (folder, *folder.parents)))
    folders = [(top, Path(os.path.realpath(folder, strict=True)) if has_link else folder)]
    while folders:
        parent, directory = folders.pop()
        with os.scandir(directory) as found:
            entries = {name: entry for entry in found if (name := _name_of(entry)) != ".git"}
        left_out.update(path for name in entries if (path := child_of(parent, name)) in excluded)
        entries = {name: entry for name, entry in entries.items() if child_of(parent, name) not in left_out}
        wanted[parent] = frozenset(entries)
        for name, entry in sorted(entries.items()):
            path = child_of(parent, name)
            _require_valid_path(entry, path.removeprefix(child_of(top, "")))
            path_bytes += len(path)
            mode = entry.stat(follow_symlinks=False).st_mode
            needed = stat.S_IXOTH if entry.is_dir(follow_symlinks=False) else stat.S_IROTH
            if parent in closed or not (mode | umask) & needed:
                closed.add(path)
            if entry.is_dir(follow_symlinks=False):
                folders.append((path, Path(entry)))
            else:
                wanted[path] = _data_of(entry, txn_bytes_max)
                file_bytes += len(wanted[path])
                if mode & stat.S_IXUSR:
                    executables.add(path)
            # Every push names all files in its txn.
            if path_bytes > txn_bytes_max or file_bytes > _TXNS_MAX * txn_bytes_max:
                raise ConfigError(f"{folder} is far too large for one txn of {txn_bytes_max:,} bytes (--max-bytes)")
    if not any(isinstance(content, bytes) for content in wanted.values()):  # as after a clone without its submodules
        raise ConfigError(f"{folder} has no files, so there is nothing to push")
    files = frozenset(path for path in closed if isinstance(wanted[path], bytes))
    is_closed = not folder.stat().st_mode & stat.S_IXOTH
    return Folder(wanted, files, is_closed, frozenset(executables), frozenset(left_out))


def meant_pattern(pattern: str, folder: Path, top: str) -> str | None:
    """Return what a pattern should be if it names files only with DIR or PATH before them, as tab completion does."""
    whole = pattern.removeprefix("./")
    for start in (f"{folder}/", f"{top}/"):
        rest = whole.removeprefix(start).rstrip("/")
        if whole.startswith(start) and _has_match(folder, [f"/{rest}"]) and not _has_match(folder, [pattern]):
            return f"/{rest}"
    return None


def meant_patterns(pattern: str, folder: Path) -> list[str]:
    """Return the patterns in one that names files only if it is read as a list, with commas or braces."""
    listed = globs.alternatives(pattern)
    if listed and _has_match(folder, listed) and not _has_match(folder, [pattern]):
        return listed
    return []


def _has_match(folder: Path, patterns: list[str]) -> bool:
    matching = globs.Globs("/", patterns)
    return any(f"/{each.relative_to(folder)}" in matching for each in folder.rglob("*"))


def _umask() -> int:
    umask = os.umask(0o077)  # It can only be read by setting it.
    os.umask(umask)
    return umask


def _name_of(entry: os.DirEntry[str]) -> str:
    return os.fsencode(entry.name).decode(errors="surrogateescape")  # The locale must not decide a znode's name.


def _require_valid_path(entry: os.DirEntry[str], relative: str) -> None:
    """Raise ConfigError unless both a server and a follower accept a file's path below the folder."""
    name = os.fsencode(entry.name)
    if paths.invalid_reason(b"/" + name):
        raise ConfigError(
            f"{entry.path!r} is no valid name for a znode; rename it, in UTF-8 without control characters or emoji"
        )
    if len(name) > NAME_BYTES_MAX or len(relative.encode()) > PATH_BYTES_MAX:
        raise ConfigError(
            f"{entry.path} is too long for `zkstore follow`, which takes {NAME_BYTES_MAX} bytes in a name, and"
            f" {PATH_BYTES_MAX:,} in a path below the folder; rename or move it"
        )


def _advice_on(link: Path) -> str:
    if (current := link.with_name("..data")).is_symlink():  # Kubernetes and `follow` lay a mount out like this.
        return f"push {current} instead"
    return "push a copy from `cp -rL`, or leave the link out with --exclude"


def _data_of(entry: os.DirEntry[str], bytes_max: int) -> bytes:
    if entry.is_symlink():
        raise ConfigError(f"{entry.path} is a link, which push does not follow; {_advice_on(Path(entry))}")
    if not entry.is_file():
        raise ConfigError(f"{entry.path} is a socket, a pipe or a device; move it out of the folder")
    if (size := entry.stat().st_size) > bytes_max:
        raise ConfigError(f"{entry.path} has {size:,} bytes, and one txn may have {bytes_max:,} (--max-bytes)")
    with open(entry, "rb", buffering=0) as file:  # noqa: PTH123  # A Path for each file would double the time.
        data = file.read()
    if listing.is_listing(data):
        raise ConfigError(f"{entry.path} would be taken for a folder's listing; change its first line")
    return data
