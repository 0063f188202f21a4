"""The links through which programs reach a follower's current version. Methods raise FollowError or OSError.

If DIR does not exist, it becomes the link:

    live            -> .live.zkstore/VERSION

If DIR is an empty folder, it is laid out like the mount of a Kubernetes ConfigMap, which file watchers know:

    live/..data     -> ..zkstore/VERSION
    live/app.conf   -> ..data/app.conf
"""

import os
from collections.abc import Set
from pathlib import Path
from typing import Final, override

from zkstore.common import file_status
from zkstore.deploy.follow import copies
from zkstore.deploy.follow.contents import FollowError
from zkstore.storage.durable_files import sync_directory

_DATA: Final = "..data"
_HOME: Final = "..zkstore"


def layout_of(folder: Path) -> Layout:
    """Return the layout that DIR has, or will get."""
    folder = folder.absolute()
    if file_status.is_dir(folder) and not file_status.is_symlink(folder):
        layout = _FolderLayout(folder, folder / _DATA, folder / _HOME)
        names = {each.name for each in folder.iterdir()}
        if names <= {"lost+found"} or _HOME in names or layout.target() is not None:
            return layout
    return Layout(folder, folder, folder.parent / f".{folder.name}.zkstore")


class Layout:
    """One link to a version.

    Attributes:
        folder: DIR, where programs read.
        link: the link that switches all files at once.
        home: the hidden folder with the versions, beside `link`.
    """

    def __init__(self, folder: Path, link: Path, home: Path) -> None:
        self.folder = folder
        self.link = link
        self.home = home

    def target(self) -> Path | None:
        """Return what `link` points to, if that is in `home`."""
        if file_status.is_symlink(self.link) and (target := self.link.readlink()).parent == Path(self.home.name):
            return self.home / target.name
        return None

    def shows(self, names: Set[str]) -> bool:
        """Return whether the links are in place for a version with these top names."""
        return self.target() is not None

    def check_room(self, names: Set[str]) -> None:
        """Raise FollowError if these top names cannot be shown without replacing what is somebody else's."""

    def point_to(self, version: Path) -> None:
        """Switch to a version, durably."""
        sync_directory(self.home)
        self._replace_links(version)
        sync_directory(self.link.parent)

    def point_to_nothing(self) -> None:
        """Durably remove the links, as before the first version."""
        for link in self._links():
            link.unlink(missing_ok=True)
        sync_directory(self.link.parent)

    def _links(self) -> list[Path]:
        return [self.link]

    def _replace_links(self, version: Path) -> None:
        self._replace(self.link, version.relative_to(self.link.parent))  # Relative, so that a container can mount it.

    def _replace(self, link: Path, target: Path) -> None:
        new_link = self.home / "link"
        new_link.unlink(missing_ok=True)
        new_link.symlink_to(target)
        new_link.rename(link)


class _FolderLayout(Layout):
    """A real folder, with the link to a version, and a link through that one for each top name."""

    @override
    def shows(self, names: Set[str]) -> bool:
        return super().shows(names) and self._linked_names() == names

    @override
    def check_room(self, names: Set[str]) -> None:
        for name in sorted(names - self._linked_names()):
            if name in (_DATA, _HOME):
                raise FollowError(f"follow needs the name {name} in {self.folder} for itself, so rename that znode")
            if os.path.lexists(self.folder / name):
                raise FollowError(f"{self.folder / name} is in the way, and follow has not made it; move it away")

    @override
    def _replace_links(self, version: Path) -> None:
        names, linked = {each.name for each in version.iterdir()}, self._linked_names()
        previous = self.target()
        # A watcher that waits for an event with a file's name hears nothing of `..data`.
        changed = names if previous is None else copies.differing_names(previous, version)
        super()._replace_links(version)
        for name in sorted(names - (linked - changed)):
            self._replace(self.folder / name, Path(_DATA, name))
        for name in linked - names:
            (self.folder / name).unlink(missing_ok=True)

    @override
    def _links(self) -> list[Path]:
        return [self.link, *(self.folder / name for name in self._linked_names())]

    def _linked_names(self) -> set[str]:
        links = filter(file_status.is_symlink, self.folder.iterdir())
        return {link.name for link in links if link.readlink().parts == (_DATA, link.name)}
