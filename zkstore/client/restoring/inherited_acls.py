"""Removes interim ACL entries from the znodes that have inherited them.

While a restore or undo (a "run") writes, znodes may have interim ACLs with temporary entries; see `interim_acls`.
A znode's lasting ACL is the one that it keeps after the run.

With zkstore.inheritAcl, a znode that another client creates during a run gets its parent's ACL of that moment. If the
writer may read the parent only by its temporary entry, it has to list the children before it removes that entry.
A child that is created between those two requests cannot be found, so its parent is reported.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field

from zkstore import errors
from zkstore.client.chroot import parent_of
from zkstore.client.client import Client
from zkstore.client.restoring import interim_acls, pipelining
from zkstore.model.acl import Acl
from zkstore.model.stat import Stat, children_created


@dataclass(slots=True)
class _Parent:
    """A znode with an interim ACL.

    Three fields say how many children had ever been created below the znode: `children_before` when it got the interim
    ACL, `children_at_listing` at `last_listing`, and `children_at_end` when it got its lasting ACL. `own_children` are
    the children that the run itself has created.
    """

    withholds_create: bool
    children_before: int | None
    own_children: set[str] = field(default_factory=set)
    last_listing: list[str] = field(default_factory=list)
    children_at_listing: int | None = None
    children_at_end: int | None = None


class InheritedAcls:
    """Tracks the znodes that have interim entries, so that `clean_up` looks only where others have added children."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._parents: dict[str, _Parent] = {}
        self._to_search: set[str] = set()
        self._being_cleaned: set[str] = set()  # If `clean_up` is interrupted, its next call visits these again.
        self.has_changed_acls = False
        self.unsearched: list[str] = []
        """The parents with children that `clean_up` could not find."""

    def track_if_interim(self, path: str, acl: tuple[Acl, ...], children_before: int | None) -> None:
        """Start tracking a znode if `acl` is an interim ACL.

        `children_before` is how many children had ever been created below it at that time, or None if that is unknown.
        """
        if acl != interim_acls.lasting(acl):
            self._parents.setdefault(path, _Parent(interim_acls.withholds_create(acl), children_before))

    def on_created(self, path: str) -> None:
        """Note a znode that the run itself has created."""
        if self._parents and (parent := self._parents.get(parent_of(path))):
            parent.own_children.add(path)

    async def list_once_more(self, path: str) -> None:
        """List a znode's children, before it gets an ACL that may forbid that."""
        if parent := self._parents.get(path):
            with suppress(errors.NoNodeError, errors.NoAuthError):
                parent.last_listing, stat = await self._client.children_and_stat(path)
                parent.children_at_listing = children_created(stat.cversion, stat.num_children)

    def on_lasting_acl_set(self, path: str, stat: Stat) -> None:
        """Note that a znode has its lasting ACL again."""
        parent = self._parents.get(path)
        if parent is None or not stat.num_children:
            return
        parent.children_at_end = children_created(stat.cversion, stat.num_children)
        may_others_have_created = parent.children_at_end - len(parent.own_children) != parent.children_before
        if may_others_have_created:
            self._to_search.add(path)

    def on_reply_missed(self, path: str) -> None:
        """Note that a znode may have its lasting ACL again. A later run would then not look at its children."""
        if path in self._parents:
            self._to_search.add(path)

    async def clean_up(self) -> None:
        """Remove the inherited interim entries below the znodes that have their lasting ACLs again."""
        async for _ in pipelining.subtrees(sorted(self._to_search), self._visit, self._may_have_inherited):
            pass
        self._to_search.clear()
        self._being_cleaned.clear()

    def _may_have_inherited(self, path: str) -> bool:
        if path in self._being_cleaned:
            return True
        return path not in self._parents and path not in self._parents[parent_of(path)].own_children

    async def _visit(self, path: str) -> tuple[None, list[str]] | None:
        """Clean one znode, and return None if the walk need not look below it.

        Otherwise return the pair that `pipelining.subtrees` expects: a value, which is unused here, and the names of
        the children.
        """
        with suppress(errors.NoNodeError, errors.NoAuthError, errors.BadVersionError):
            if path in self._being_cleaned:
                await self._remove_entries(path)
            if path in self._parents or await self._remove_entries(path):
                return None, await self._children_of(path)
        return None

    async def _children_of(self, path: str) -> list[str]:
        try:
            return await self._client.children(path)
        except errors.NoAuthError:
            parent = self._parents[path]
            if parent.children_at_listing != parent.children_at_end:
                self.unsearched.append(path)
            return parent.last_listing

    async def _remove_entries(self, path: str) -> bool:
        """Remove the interim entries that a znode has inherited, and return whether it had any.

        An inherited ACL is a copy of the parent's interim ACL. So it was never set after the create, and it withholds
        CREATE exactly if the parent's did. Any other ACL is left alone, because it may belong to another run. For
        example, a run withholds CREATE on a new queue until it has restored the queue's sequence counter.
        """
        acl, stat = await self._client.get_acl(path)
        is_like_parent = interim_acls.withholds_create(acl) == self._parents[parent_of(path)].withholds_create
        if stat.aversion or acl == interim_acls.lasting(acl) or not is_like_parent:
            return False
        self.track_if_interim(path, acl, None)
        self._being_cleaned.add(path)
        await self.list_once_more(path)
        self.has_changed_acls = True
        stat = await self._client.set_acl(path, interim_acls.lasting(acl), version=0)
        self._parents[path].children_at_end = children_created(stat.cversion, stat.num_children)
        return True
