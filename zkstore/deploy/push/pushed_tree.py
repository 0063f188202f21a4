"""The znodes of a pushed subtree as they were read, and what their listings say of each. It does no I/O."""

from collections import defaultdict
from functools import cached_property

from zkstore.client.recipes.mirror_copy import Znode
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.fleets import Fleet
from zkstore.deploy.formats.listing import Listing
from zkstore.deploy.formats.pushed_versions import Listings, PushedVersion
from zkstore.model.text_paths import parent_of, split


class PushedTree:
    """A subtree, or as much of it as its reader needed.

    Attributes:
        znodes: those that were read, parents first.
        folders: those of them that hold a listing.
        above: the readable ones above the top.
        unreadable: the paths of those that the user may not read.
        opened: the paths of those whose children were read.
        stale: the fleets of subfolders that do not count; see `stale_groups`.
    """

    def __init__(self, top: str, *, has_listings: bool = True) -> None:
        """Without `has_listings`, no name counts as listed."""
        self.top = top
        self.znodes: dict[str, Znode] = {}
        self.folders: dict[str, Znode] = {}
        self.above: dict[str, Znode] = {}
        self.unreadable: set[str] = set()
        self.opened: list[str] = []
        self.stale: set[Fleet] = set()
        self.has_listings = has_listings
        self._children: defaultdict[str, list[str]] = defaultdict(list)
        self._listings: dict[str, Listing | None] = {}

    def add(self, path: str, znode: Znode | None) -> None:
        """Add a znode after its parent. None stands for one that the user may not read."""
        if znode is None:
            self.unreadable.add(path)
        else:
            self.znodes[path] = znode
            if listing.is_listing(znode.data):
                self.folders[path] = znode
        if path != self.top:
            self._children[parent_of(path)].append(path)

    def children(self, path: str) -> list[str]:
        """Return the paths of the children that were added, also of unreadable ones."""
        return self._children.get(path, [])

    def listing(self, path: str) -> Listing | None:
        """Return the listing that a znode holds, if any. Raises ListingVersionError, as all methods below do."""
        if path not in self._listings:
            znode = self.znodes.get(path)
            self._listings[path] = listing.parse_to_rewrite(path, znode.data) if znode and self.has_listings else None
        return self._listings[path]

    @cached_property
    def versions(self) -> Listings:
        """Tells which push each part comes from. All znodes must have been added."""
        return Listings(self.znodes)

    @cached_property
    def last_push(self) -> PushedVersion | None:
        return self.versions.version_at(self.top)

    def has_label(self) -> bool:
        """Return whether any listing has the label of a push."""
        headers = (listing.header_in(data) for data, _ in self.folders.values())
        return any(header and header.label for header in headers)

    def mark(self, path: str) -> str | None:
        """Return a znode's mark in its parent's listing, or None if it is not listed."""
        parent, name = split(path)
        if path == self.top or (found := self.listing(parent)) is None:
            return None
        return found.marks.get(name)

    def is_listed_file(self, path: str) -> bool:
        return listing.is_listed_file(self.mark(path), self.znodes[path].data)

    def is_pushed(self, path: str) -> bool:
        """Return whether a file has the value that a push gave it."""
        parent, name = split(path)
        found = self.listing(parent)
        return found is not None and found.is_pushed(name, *self.znodes[path], self.znodes[parent].stat)

    def is_put_back(self, folder: str) -> bool:
        """Return whether a folder has a listing that something other than a push has written."""
        found = self.listing(folder)
        return found is not None and found.pushed_zxid(self.znodes[folder].stat) is None
