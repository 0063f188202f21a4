"""Which files a follower makes of a subtree, and when it refuses the subtree."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from zkstore.client.recipes.mirror_copy import Znode
from zkstore.deploy.formats import listing
from zkstore.errors import ClientError
from zkstore.model.text_paths import ancestors, child_of, parent_of

type Files = dict[bytes, bytes | None]
"""The content of each file by its relative path, parents first. None stands for a folder."""

NAME_BYTES_MAX: Final = 255
PATH_BYTES_MAX: Final = 1024  # Programs cannot open much longer paths, nor delete much deeper folders.

IS_MISSING: Final = "is missing, or you may not read it"


class FollowError(ClientError):
    """A follower cannot apply a state, or cannot start."""


class UnreadableError(FollowError):
    """Some children of `folders` are hidden from the follower."""

    def __init__(self, folders: frozenset[str]) -> None:
        super().__init__(f"you may not read a znode below {min(folders)}")
        self.folders = folders


class Contents(NamedTuple):
    """The files of one state.

    Attributes:
        missing: the paths that a listing names although they have no znode.
        lockable: the paths of the files that stay files whatever is created below them.
    """

    files: Files
    missing: frozenset[str] = frozenset()
    lockable: frozenset[str] = frozenset()

    def differ_only_in_locks(self, own: Mapping[str, Znode], later: Mapping[str, Znode]) -> bool:
        """Return whether a `later` state differs from the contents' `own` at most below the lockable files."""
        changed = [path for path, znode in later.items() if own.get(path) is not znode] + [*own.keys() - later.keys()]
        for path in changed:
            if path in self.lockable:
                if (
                    path not in later
                    or later[path].data != own[path].data
                    or later[path].stat.mzxid != own[path].stat.mzxid
                ):
                    return False
            elif self.lockable.isdisjoint(ancestors(path)):
                return False
        return True


class Offered(NamedTuple):
    """What a push would change, by the paths of the znodes. Among the `written` values, None stands for a folder."""

    written: Mapping[str, bytes | None] = frozendict()
    deleted: frozenset[str] = frozenset()


NO_OFFER: Final = Offered()


def contents_of(znodes: Mapping[str, Znode], top: str, *, is_file: bool, offered: Offered = NO_OFFER) -> Contents:
    """Return the files of the subtree at `top`, or with `is_file` one file with its value. Raises ClientError.

    With `offered`, they are the files that the subtree will give once that push is written.
    """
    if top in offered.deleted:
        raise FollowError(f"the push would delete {top}")
    if top not in znodes and not offered.written:
        raise FollowError(f"{top} {IS_MISSING}")
    if is_file:
        data = offered.written.get(top) if offered.written else znodes[top].data or b""
        if data is None or listing.is_listing(data):
            raise FollowError(f"{top} is a pushed folder; leave out --file")
        return Contents({_file_path(top, top.rpartition("/")[2]): data})

    values, listed = _values_of(znodes, top)
    if offered != NO_OFFER:
        values = _after_push(values, top, offered)
    prefix = child_of(top, "")
    files = {_file_path(path, path.removeprefix(prefix)): data for path, data in values.items() if path != top}
    if not files:
        is_pushed_folder = values.get(top) is None and top in znodes and listing.is_listing(znodes[top].data)
        if not is_pushed_folder:
            raise FollowError(f"{top} has no children; for its value, add --file")
    if all(data is None for data in files.values()):
        raise FollowError(f"{top} has no files")
    lockable = (path for path, mark in listed.items() if values.get(path) and mark != listing.FOLDER)
    return Contents(files, frozenset(listed.keys() - znodes.keys()), frozenset(lockable))


def _values_of(znodes: Mapping[str, Znode], top: str) -> tuple[dict[str, bytes | None], dict[str, str]]:
    """Return the value of each file and None for each folder, parents first, and the mark of each listed path."""
    values: dict[str, bytes | None] = {}
    listed: dict[str, str] = {}
    ignored: set[str] = set()  # Nothing below these counts: a lock on a pushed file does not make it a folder.
    unseen: Counter[str] = Counter()  # for each folder, the children that have not come up yet
    holders = _holders_of_values(znodes, top)
    for path in sorted(znodes):
        data, stat = znodes[path]
        parent = parent_of(path)
        if parent in ignored:
            ignored.add(path)
            continue
        found = listing.parse(path, data)
        # Listing 1 marks no folder. One has no value after `push --no-listing`, or if somebody has made it again.
        is_pushed_file = listing.is_listed_file(listed.get(path), data) and (bool(data) or path not in holders)
        is_folder = path == top or found is not None or (stat.num_children > 0 and not is_pushed_file)
        if found is not None:
            listed |= {child_of(path, name): mark for name, mark in found.marks.items()}
        if is_folder:
            unseen[path] = stat.num_children
        elif stat.num_children:
            ignored.add(path)
        if path != top:
            unseen[parent] -= 1
        values[path] = None if is_folder else data or b""

    if incomplete := +unseen:
        raise UnreadableError(frozenset(incomplete))
    return values, listed


def _after_push(values: Mapping[str, bytes | None], top: str, offered: Offered) -> dict[str, bytes | None]:
    after = {path: data for path, data in values.items() if path not in offered.deleted} | dict(offered.written)
    # Only a parent becomes a folder. A user who may lock a file can prove an offer below that lock.
    after |= {parent_of(path): None for path in offered.written if path != top}
    kept = {top: after.get(top)}
    for path in sorted(after.keys() - {top}):
        if kept.get(parent_of(path), b"") is None:  # Nothing counts below a file, or below what is deleted.
            kept[path] = after[path]
    return kept


def _holders_of_values(znodes: Mapping[str, Znode], top: str) -> set[str]:
    """Return the paths that have a persistent znode with a value below them. A lock leaves no such znode."""
    holders = {top}
    for path, (data, stat) in znodes.items():
        if data and not stat.ephemeral_owner and path != top:
            parent = parent_of(path)
            while parent not in holders:
                holders.add(parent)
                parent = parent_of(parent)
    return holders


def _file_path(path: str, relative: str) -> bytes:
    """Return the path of a znode's file. Servers forbid names such as `..`, but the disk must not depend on that."""
    encoded = relative.encode()
    for name in encoded.split(b"/"):
        if name in (b"", b".", b"..") or b"\0" in name:
            raise FollowError(f"no file can have the name of {path}")
        if len(name) > NAME_BYTES_MAX:
            raise FollowError(f"a file's name has at most {NAME_BYTES_MAX} bytes, so rename {path}")
    if len(encoded) > PATH_BYTES_MAX:
        raise FollowError(f"a file's path has at most {PATH_BYTES_MAX} bytes, so move {path}")
    return encoded
