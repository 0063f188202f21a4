"""Decides which fleets a push concerns, from the listings that it has read and from its options. It does no I/O."""

from collections.abc import Iterable

from zkstore.deploy.formats.fleets import Fleet, Fleets
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.errors import ClientError
from zkstore.model.text_paths import is_within


class PushFleets:
    """The fleets at and below a tree's top. `group` and `wait` are the user's options. Raises ClientError.

    Attributes:
        remembered: the top's fleet before the push, which may be that of a path above it.
        asked: the top's fleet as the options say, or None without them.
        named: the same, if the top's listing is to remember it.
    """

    def __init__(self, tree: PushedTree, group: str | None, wait: int | None) -> None:
        self._top = tree.top
        self._stored = Fleets(tree.above | tree.folders, tree.stale)
        self._stale = frozenset(tree.stale)
        self.remembered = self._stored.at(tree.top)
        self.asked = self._asked(group, wait)
        is_repeated = wait is None and self.asked == self.remembered
        self.named = self.asked if tree.has_listings and not is_repeated else None
        # --report asks for a host of the top, even if the remembered hosts follow other parts. A new top has none yet.
        self._repeated = Fleet(tree.top, group) if group and is_repeated and tree.top in tree.znodes else None

    def _asked(self, group: str | None, wait: int | None) -> Fleet | None:
        old = self.remembered
        if group is None and wait is None:
            return None
        if group is None:
            if old is None:
                raise ClientError(f"no push to {self._top} has named a group, so --wait needs --report GROUP")
            group = old.group
        if wait is not None:
            return Fleet(self._top, group, wait)
        if old and old.host_count and old.group == group:
            return old
        if old and old.host_count and old.path == self._top:
            return old._replace(group=group)
        return Fleet(self._top, group)

    @property
    def first(self) -> Fleet | None:
        """The named fleet, if the top has had none."""
        return self.named if self.remembered is None else None

    @property
    def replacement(self) -> Fleet | None:
        """The named fleet, if the top has had another."""
        return self.named if self.remembered not in (None, self.named) else None

    @property
    def changes_listing(self) -> bool:
        """Whether the top's listing lacks the named fleet. A listing without a number only counts as one host."""
        return bool(self.named) and (self.named != self.remembered or self._stored.has_copy_at(self._top))

    def at(self, path: str) -> Fleet | None:
        """Return the fleet that a path at or below the top has after the push."""
        stored = self._stored.at(path)
        return self.named if self.named and stored == self.remembered else stored

    def may_be_stale(self, fleet: Fleet) -> bool:
        """Return whether a fleet is a subfolder's, and known only from a copy of its group."""
        return fleet.path != self._top and is_within(fleet.path, self._top) and self._stored.has_copy_at(fleet.path)

    def needed(self, changed: Iterable[str]) -> set[Fleet]:
        """Return the fleets whose hosts must be there before these paths are written.

        The options count even if only a subfolder with its own fleet changes, since their hosts may follow it too.
        A replacement counts even if no file changes, or a mistyped option would block all later pushes.
        """
        found = {fleet for path in changed if (fleet := self.at(path))}
        if self.named and (found or self.replacement):
            found.add(self.named)
        elif self._repeated and found and all(each.path != self._top for each in found):
            found.add(self._repeated)
        return found

    def covered(self, paths: Iterable[str]) -> set[Fleet]:
        """Return the fleets in whose groups other pushes of these paths may wait, or will."""
        found = {fleet for path in paths for fleet in (self._stored.at(path), self.at(path)) if fleet}
        return found | self._stale
