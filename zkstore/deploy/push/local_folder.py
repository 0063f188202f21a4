"""Reads the folder that `push` loads. A file's bytes are never interpreted."""

import os
import stat
from collections.abc import Container
from io import FileIO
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
        closed_files: the files that other users may not read, although the umask would let them. The mode of the top
            folder closes no file, because every temporary folder is closed.
        is_top_closed: whether other users may not enter the folder itself.
        executables: the files that their owner may execute.
        left_out: the topmost files and folders that are excluded.
    """

    wanted: dict[str, Content]
    closed_files: frozenset[str]
    is_top_closed: bool
    executables: frozenset[str]
    left_out: frozenset[str]

    def secrets(self, *, has_login: bool) -> frozenset[str]:
        """Return the files that must not be published, which are the closed ones.

        There is one exception: a closed top folder, pushed without a login. Tools such as `mktemp` close everything
        that they make, so there a file's mode is a weak sign of a secret. And a user without a login has no identity
        to close a znode to, so a refusal would only stop an ordinary push to an open server.
        """
        if self.is_top_closed and not has_login:
            return frozenset()
        return self.closed_files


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
    below_top = child_of(top, "")
    path_bytes = file_bytes = 0
    # Links in the path are resolved once, because `follow` may switch one meanwhile.
    has_link = any(map(file_status.is_symlink, (folder, *folder.parents)))
    folders = [(top, Path(os.path.realpath(folder, strict=True)) if has_link else folder)]
    while folders:
        parent, directory = folders.pop()
        entries = {}
        with os.scandir(directory) as found:
            for entry in found:
                name = _name_of(entry)
                path = child_of(parent, name)
                if path in excluded:
                    left_out.add(path)
                elif name != ".git":
                    entries[name] = path, entry
        wanted[parent] = frozenset(entries)
        for name, (path, entry) in sorted(entries.items()):
            _require_valid_path(entry, name, path.removeprefix(below_top))
            path_bytes += len(path)
            status = entry.stat(follow_symlinks=False)
            if stat.S_ISDIR(status.st_mode):
                needed = stat.S_IXOTH
                folders.append((path, Path(entry)))
            else:
                needed = stat.S_IROTH
                wanted[path] = data = _data_of(entry, status, txn_bytes_max)
                file_bytes += len(data)
                if status.st_mode & stat.S_IXUSR:
                    executables.add(path)
            if parent in closed or not (status.st_mode | umask) & needed:
                closed.add(path)
            # Every push names all files in its txn.
            if path_bytes > txn_bytes_max or file_bytes > _TXNS_MAX * txn_bytes_max:
                raise ConfigError(f"{folder} is far too large for one txn of {txn_bytes_max:,} bytes (--max-bytes)")
    if not any(isinstance(content, bytes) for content in wanted.values()):  # as after a clone without its submodules
        raise ConfigError(f"{folder} has no files, so there is nothing to push")
    files = frozenset(path for path in closed if isinstance(wanted[path], bytes))
    is_top_closed = not folder.stat().st_mode & stat.S_IXOTH
    return Folder(wanted, files, is_top_closed, frozenset(executables), frozenset(left_out))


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
    if entry.name.isascii():
        return entry.name
    return os.fsencode(entry.name).decode(errors="surrogateescape")  # The locale must not decide a znode's name.


def _require_valid_path(entry: os.DirEntry[str], name: str, relative: str) -> None:
    """Raise ConfigError unless both a server and a follower accept a file's path below the folder."""
    encoded = name.encode(errors="surrogateescape")
    if paths.invalid_reason(b"/" + encoded):
        raise ConfigError(
            f"{entry.path!r} is no valid name for a znode; rename it, in UTF-8 without control characters or emoji"
        )
    if len(encoded) > NAME_BYTES_MAX or len(relative.encode()) > PATH_BYTES_MAX:
        raise ConfigError(
            f"{entry.path} is too long for `zkstore follow`, which takes {NAME_BYTES_MAX} bytes in a name, and"
            f" {PATH_BYTES_MAX:,} in a path below the folder; rename or move it"
        )


def _advice_on(link: Path) -> str:
    if (current := link.with_name("..data")).is_symlink():  # Kubernetes and `follow` lay a mount out like this.
        return f"push {current} instead"
    return "push a copy from `cp -rL`, or leave the link out with --exclude"


def _data_of(entry: os.DirEntry[str], status: os.stat_result, bytes_max: int) -> bytes:
    if stat.S_ISLNK(status.st_mode):
        raise ConfigError(f"{entry.path} is a link, which push does not follow; {_advice_on(Path(entry))}")
    if not stat.S_ISREG(status.st_mode):
        raise ConfigError(f"{entry.path} is a socket, a pipe or a device; move it out of the folder")
    if (size := status.st_size) > bytes_max:
        raise ConfigError(f"{entry.path} has {size:,} bytes, and one txn may have {bytes_max:,} (--max-bytes)")
    with FileIO(entry.path) as file:  # A Path for each file would double the time.
        data = file.read()
    if listing.is_listing(data):
        raise ConfigError(f"{entry.path} would be taken for a folder's listing; change its first line")
    return data
