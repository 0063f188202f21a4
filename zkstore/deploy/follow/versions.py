"""A follower's versions on disk, in a hidden folder. `layouts` has the links that lead there.

    .live.zkstore/             the running follower holds an flock on it
      TIME-MODE-RANDOM/        a version: when it was made in ns, and the mode of its files
      TIME-MODE-RANDOM.digest  a hash of its names and bytes, which only the readers of its files may read
      TIME-MODE-RANDOM.deleted says that the version is being deleted
      back -> VERSION          in a trial's turn, the version to go back to; `nothing` if there was none
      runs                     with `--report`, the label and the digest that the host runs
      ran, good                the `notes` on the command and on the last good version
      check/                   a copy for the check, which shares no file with a version, and is never synced
      new/                     the next version, while it is written

A version is complete and durable before it gets its name, and is marked before its first file goes. So an unmarked one
that does not match its digest was changed by somebody else, and is never deleted. With `--hard-links`, versions share
their equal files, so an edit in place changes each version that has the file, but none that is made afterwards.

Until 0.11.0, the digest stood in the place of RANDOM, where every user could read it from the link. Such a version
has no `.digest`. A follower's folder may still hold one, so it is read, and written again if it is live.
"""

import fcntl
import os
import re
import secrets
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import batched, pairwise
from pathlib import Path
from typing import Final, Literal, Self

from zkstore.common import file_status
from zkstore.deploy.follow import copies
from zkstore.deploy.follow.contents import Files, FollowError
from zkstore.deploy.follow.layouts import layout_of
from zkstore.storage.durable_files import owner_only_opener, replace_file, sync_directory, sync_file

_KEEP_NS: Final = 10 * 10**9  # A program may still be reading a version for this long after a switch.
_VERSION: Final = re.compile(r"[0-9]+-[0-7]{3}-[0-9a-f]{32}")
_DIGEST: Final = ".digest"
_DELETED: Final = ".deleted"
_NOTHING: Final = "nothing"
_SYNC_THREADS_MAX: Final = 16
_SYNCS_PER_TASK: Final = 16

type Note = Literal["runs", "ran", "good"]


class Versions:
    """The versions behind DIR, which is `folder`. Entering takes the lock. Methods raise FollowError or OSError."""

    def __init__(self, folder: Path, mode: int, *, has_hard_links: bool = False) -> None:
        self._has_hard_links = has_hard_links
        self._layout = layout_of(folder)
        self.folder = self._layout.folder
        self._home = self._layout.home
        self._mode = mode
        self._previous: Path | None = None
        self._left_ns: dict[Path, int] = {}  # when the links left each version
        self._changed: set[Path] = set()  # the old versions that somebody has changed
        self._stuck: set[Path] = set()  # those that it could not delete, and has said so
        self._lock = -1

    def __enter__(self) -> Self:
        self.current()
        self._lock = self._take_lock()
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._lock)

    def _renew_lock(self) -> None:
        """Make and lock the hidden folder again, if somebody has deleted or moved it."""
        if not self._has_lock():
            lost, self._lock = self._lock, self._take_lock()
            os.close(lost)

    def _has_lock(self) -> bool:
        return file_status.exists(self._home) and os.path.samestat(self._home.stat(), os.fstat(self._lock))

    def _take_lock(self) -> int:
        folder_mode = copies.folder_mode(self._mode)
        for parent in reversed(self._home.parents):
            if not file_status.exists(parent):
                parent.mkdir(exist_ok=True)
                copies.set_folder_mode(parent, parent.stat().st_mode & 0o777 | folder_mode)
                sync_directory(parent.parent)
        self._home.mkdir(folder_mode, exist_ok=True)
        lock = os.open(self._home, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise FollowError(f"another `zkstore follow` keeps {self.folder} current") from None
            if os.fstat(lock).st_uid != os.geteuid():
                raise FollowError(f"{self._home} belongs to another user; run as that user, or name another DIR")
            copies.set_folder_mode(self._home, folder_mode)
        except BaseException:
            os.close(lock)
            raise
        return lock

    # --- what is live -----------------------------------------------------------------------------

    def current(self) -> Path | None:
        """Return the version that the link points to, or None without a link. Refuses anything else in its place."""
        link, target = self._layout.link, self._layout.target()
        if target is not None and _VERSION.fullmatch(target.name):
            return target
        if not os.path.lexists(link):
            return None
        if link != self.folder:
            raise FollowError(f"{link} is in the way, and follow has not made it; move it away")
        if file_status.is_dir(link):
            raise FollowError(f"{link} is a folder that follow has not laid out; name {link / 'live'}")
        raise FollowError(f"{link} exists, and follow has not made it; name a path that does not exist yet")

    def current_files(self) -> Files | None:
        """Return the files of the current version, unless there is none, or somebody has changed it."""
        current = self.current()
        return None if current is None else _intact_files(current)

    def files_of(self, name: str) -> Files | None:
        """Return the files of the version with this name, unless it is gone, or somebody has changed it."""
        return _intact_files(self._home / name) if _VERSION.fullmatch(name) else None

    def has_unwanted_links(self) -> bool:
        """Return whether the current version has hard links, although plain copies are wanted. cron ignores those."""
        current = self.current()
        return current is not None and not self._has_hard_links and copies.has_hard_links(current)

    def current_digest(self) -> str | None:
        current = self.current()
        return None if current is None else _digest_of(current)

    def is_current(self, files: Files, *, is_verified: bool = False) -> bool:
        """Return whether the links lead to exactly these files. `is_verified` skips reading them, and so any edit."""
        current = self.current()
        return (
            current is not None
            and _mode_of(current) == self._mode
            and self.is_in_place(files)
            and _digest_of(current) == copies.digest(files)
            and (is_verified or copies.read(current) == files)
        )

    def is_in_place(self, files: Files) -> bool:
        """Return whether the version of these files needs no rewriting. This is quick, and overlooks an edit."""
        current = self.current()
        return (
            current is not None
            and self._has_lock()
            and file_status.is_dir(current)
            and any(current.iterdir())
            and file_status.exists(_digest_file(current))
            and self._layout.shows(_top_names(files))
        )

    # --- new versions -----------------------------------------------------------------------------

    def check_room(self, files: Files) -> None:
        """Refuse files whose links would replace what is somebody else's."""
        self.current()
        self._layout.check_room(_top_names(files))

    def write_scratch(self, files: Files) -> Path:
        """Write a copy that a check may change, and return its folder."""
        self._prepare(files)
        copies.write(self._home / "check", files, self._mode)
        return self._home / "check"

    def delete_scratch(self) -> None:
        if self._has_lock():  # Otherwise the folder may be another follower's.
            copies.delete(self._home / "check")

    def add(self, files: Files) -> Path:
        """Make a complete and durable version of the files, and return it."""
        current = self._prepare(files)
        staged = self._home / "new"
        copies.delete(staged)
        try:
            source = copies.Source(current, _time_ns(current)) if current and self._has_hard_links else None
            unsynced = copies.write(staged, files, self._mode, source)
            # A file system commits the syncs that wait at the same time together. A few files need only one thread.
            with ThreadPoolExecutor(_SYNC_THREADS_MAX) as threads:
                list(threads.map(_sync_each, batched(unsynced, _SYNCS_PER_TASK, strict=False)))
            time_ns = max([time.time_ns(), *(_time_ns(each) + 1 for each in self._all()[-1:])])
            return self._name(staged, time_ns, copies.digest(files))
        finally:
            copies.delete(staged)

    def switch_to(self, version: Path) -> None:
        """Point the links to a version."""
        previous = self.current()
        self._layout.check_room({each.name for each in version.iterdir()})
        self._previous = previous
        self.delete_note("ran")  # The service may load other files before the links return to that version.
        self._layout.point_to(version)
        if previous is not None:
            self._left_ns[previous] = time.time_ns()

    def _prepare(self, files: Files) -> Path | None:
        """Refuse files that could not go live, before any is written. Return the current version."""
        current = self.current()
        self._renew_lock()
        self._layout.check_room(_top_names(files))
        self.delete_scratch()
        return current

    def _name(self, copy: Path, time_ns: int, digest: str) -> Path:
        """Store the digest of a copy, and then give it the name of a version."""
        version = self._home / f"{time_ns}-{self._mode:03o}-{secrets.token_hex(16)}"
        try:
            with open(_digest_file(version), "x", opener=owner_only_opener, encoding="ascii") as file:
                # A reader of the files learns nothing from it, and may want to copy the whole folder.
                os.fchmod(file.fileno(), 0o600 | self._mode & 0o044)
                file.write(digest)
            sync_file(_digest_file(version))
            return copy.rename(version)
        except OSError:
            _digest_file(version).unlink(missing_ok=True)
            raise

    # --- the way back, and the notes --------------------------------------------------------------

    def way_back(self) -> Path | None:
        """Return the target of the way back, which need not exist, or None without one."""
        with suppress(OSError):
            return self._home / (self._home / "back").readlink().name
        return None

    def keep_way_back(self) -> None:
        """Durably note the current version as the one to go back to. The note of a turn that failed stays."""
        current = self.current()
        self._renew_lock()
        if self.way_back() is None:
            (self._home / "back").symlink_to(_NOTHING if current is None else current.name)
        sync_directory(self._home)

    def drop_way_back(self) -> None:
        if self.way_back() is not None and self._has_lock():
            (self._home / "back").unlink()
            sync_directory(self._home)

    def go_back(self) -> bool:
        """Point the links to the noted version, which writes no file. Return False if that version is gone."""
        self.current()
        self._renew_lock()
        target = self.way_back()
        if target is not None and target.name == _NOTHING:
            self._layout.point_to_nothing()
        elif target is not None and _VERSION.fullmatch(target.name) and file_status.is_dir(target):
            self.switch_to(target)
        else:
            return False
        return True

    def read_note(self, name: Note) -> bytes:
        with suppress(FileNotFoundError):
            return (self._home / name).read_bytes()
        return b""

    def write_note(self, name: Note, content: bytes) -> None:
        """Write a note. The readers of the files may read `runs`, but no other. Raises StorageError too."""
        if self._has_lock() and content != self.read_note(name):
            current = self.current()
            like = _digest_file(current) if current and name == "runs" else None
            replace_file(self._home / name, content, like=like)

    def delete_note(self, name: Note) -> None:
        if self._has_lock() and file_status.exists(self._home / name):
            (self._home / name).unlink()

    # --- old versions -----------------------------------------------------------------------------

    def clean(self, say: Callable[[str], None]) -> float | None:
        """Delete the old versions that are due. Return the seconds until the next one is, or None."""
        if not self._has_lock():
            return None
        versions = self._all()
        in_use = self.way_back(), self.current()  # In this order, a host that goes back meanwhile loses nothing.
        newest_two = versions[-2:]
        kept = {*in_use, self._previous, *newest_two, *self._changed}
        self._delete_strays(versions)
        for version, successor in pairwise(versions):
            if version in kept:
                continue
            unused_ns = self._left_ns.get(version, _time_ns(successor))  # A host may have gone back to it since.
            if (left_ns := unused_ns + _KEEP_NS - time.time_ns()) > 0:
                return left_ns / 1e9
            self._left_ns.pop(version, None)
            try:
                self._delete_unless_changed(version, say)
            except OSError as error:  # The others must still go, since they may hold old secrets.
                if version not in self._stuck:
                    say(f"the old version {version} stays for now: {error.strerror or error}")
                self._stuck.add(version)
        return None

    def _delete_unless_changed(self, version: Path, say: Callable[[str], None]) -> None:
        """Delete a version in place, because overlayfs cannot rename a folder that comes from a container's image."""
        mark = version.with_suffix(_DELETED)
        if file_status.exists(mark) or _intact_files(version) is not None:
            mark.touch()
            copies.delete(version)
            _digest_file(version).unlink(missing_ok=True)
            mark.unlink()
        else:
            self._changed.add(version)
            say(f"the old version {version} stays, because somebody has changed it; delete it when you are done")

    def _delete_strays(self, versions: list[Path]) -> None:
        """Delete the digests and marks of versions that are gone. One newer than all may be getting its name."""
        for file in [*self._home.glob(f"*{_DIGEST}"), *self._home.glob(f"*{_DELETED}")]:
            is_old = _VERSION.fullmatch(file.stem) and versions and _time_ns(file) < _time_ns(versions[-1])
            if is_old and not file_status.exists(file.with_suffix("")):
                file.unlink(missing_ok=True)

    def _all(self) -> list[Path]:
        return sorted((each for each in self._home.iterdir() if _VERSION.fullmatch(each.name)), key=_time_ns)


def _sync_each(paths: Iterable[Path]) -> None:
    for path in paths:
        (sync_directory if file_status.is_dir(path) else sync_file)(path)


def _time_ns(version: Path) -> int:
    return int(version.name.partition("-")[0])


def _mode_of(version: Path) -> int:
    return int(version.name.split("-")[1], 8)


def _top_names(files: Files) -> set[str]:
    return {os.fsdecode(name) for name in files if b"/" not in name}


def _digest_file(version: Path) -> Path:
    return version.with_suffix(_DIGEST)


def _digest_of(version: Path) -> str:
    try:
        return _digest_file(version).read_text("ascii", "replace").strip()  # An editor may have added a newline.
    except FileNotFoundError:  # The digest is in its name.
        return version.name.rpartition("-")[2]


def _intact_files(version: Path) -> Files | None:
    files = copies.read(version)
    return files if files is not None and copies.digest(files) == _digest_of(version) else None
