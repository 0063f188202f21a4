"""Removes interim ACL entries from the znodes that have inherited them.

While a restore or undo (a "run") writes, znodes may have interim ACLs with temporary entries; see `interim_acls`.
A znode's lasting ACL is the one that it keeps after the run.

With zkstore.inheritAcl, a znode that another client creates during a run gets its parent's ACL of that moment. If the
writer may read the parent only by its temporary entry, it has to list the children before it removes that entry.
A child that is created between those two requests cannot be found, so its parent is reported.

A run can die between a parent's final ACL and the cleaning of its children. That leaves only a raised ACL version,
which other setAcls leave too. So every run searches below such parents, at one request for each other child.
Such a child may be another run's, which still writes by its entry. So unless an unfinished run is certain, the search
cleans only a copy of the parent's ACL, or an ACL with the writer's own entry.
"""

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import anyio.to_thread

from zkstore import errors
from zkstore.client.client import Client
from zkstore.model.acl import ALL, Acl
from zkstore.model.record import children_ever, stat_of
from zkstore.model.stat import Stat, children_created
from zkstore.model.text_paths import parent_of
from zkstore.restoring import counters, interim_acls, pipelining
from zkstore.restoring.logins import Rights
from zkstore.restoring.planner import Omission, Plan, has_interim_acl, is_same_znode, own_acl

_UNSEARCHED: Final = (
    "you may no longer list its children. With inheritAcl, the newest may have kept your temporary ACL entry;"
    " check that as super"
)
_NOT_CLEANED: Final = "it has a temporary ACL that you may not change. Finish with the first run's login, or as super"


@dataclass(slots=True)
class _Parent:
    """A znode that has an interim ACL, or may have had one.

    Three fields say how many children had ever been created below the znode: `children_before` when it got the interim
    ACL, `children_at_listing` at `last_listing`, and `children_at_end` when it got its lasting ACL. `own_children` are
    the children that the run itself takes care of. `is_found` means that a search has found the znode.
    `doubtful_acl` is the znode's ACL, if it is only a guess that it has had an interim one.
    """

    may_withhold_create: bool
    children_before: int | None
    is_found: bool = False
    doubtful_acl: tuple[Acl, ...] | None = None
    own_children: set[str] = field(default_factory=set)
    last_listing: list[str] = field(default_factory=list)
    children_at_listing: int | None = None
    children_at_end: int | None = None


def _finished_earlier(plan: Plan) -> dict[str, _Parent]:
    """Return the parents to which an earlier run may have given their final ACLs."""
    is_certain = any(current and has_interim_acl(current) for _, current, _ in plan.changes)
    parents = {}
    counter_by_path = {}
    unfinished = set(plan.paths_with_new_acl)
    for name, current, wanted in plan.changes:
        if (
            current is None
            or wanted is None
            or not (stat := stat_of(current)).num_children
            or name.decode() in unfinished
        ):
            continue
        is_original = is_same_znode(current, wanted)
        # An interim ACL on an existing znode takes two changes: one to set it, and one to remove it.
        unsuspected_aversion = stat_of(wanted).aversion + (not has_interim_acl(wanted)) if is_original else 0
        if stat.aversion > unsuspected_aversion:
            parents[name.decode()] = _Parent(
                may_withhold_create=not is_original,
                children_before=None,
                doubtful_acl=None if is_certain else own_acl(current),
            )
            counter_by_path[name.decode()] = children_ever(wanted)
    if not parents:
        return {}

    for change in plan.changes:
        if parent := parents.get(parent_of(path := change.path.decode())):
            parent.own_children.add(path)
    for path, parent in parents.items():
        children = parent.own_children
        if counter_by_path[path] <= len(children) and all(counters.number_of(child) is None for child in children):
            parent.may_withhold_create = False  # It has never given a number.
    return parents


class InheritedAcls:
    """Tracks the znodes that have interim entries, so that `clean_up` looks only where others have added children."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._parents: dict[str, _Parent] = {}
        self._to_search: set[str] = set()
        self._rights = Rights(identities=())
        self.has_changed_acls = False
        self.omissions: list[Omission] = []
        """The znodes that `clean_up` could not clean, or whose children it could not find."""

    async def clean_up_after_earlier_runs(self, plan: Plan, rights: Rights) -> None:
        """Remove the inherited entries that an interrupted run of this plan has left. Call this first."""
        self._rights = rights
        self._parents = await anyio.to_thread.run_sync(_finished_earlier, plan)
        self._to_search = set(self._parents)
        await self.clean_up()
        self._parents.clear()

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

    async def before_lasting_acl(self, path: str, *, stays_readable: bool) -> None:
        """Note that a znode is about to get its lasting ACL. It is searched unless the reply shows no need for that."""
        if not stays_readable:
            await self._list_once_more(path)
        if path in self._parents:
            self._to_search.add(path)

    async def _list_once_more(self, path: str) -> None:
        """List a znode's children, before it gets an ACL that may forbid that."""
        if parent := self._parents.get(path):
            with suppress(errors.NoNodeError, errors.NoAuthError):
                parent.last_listing, stat = await self._client.children_and_stat(path)
                parent.children_at_listing = children_created(stat.cversion, stat.num_children)

    def on_lasting_acl_set(self, path: str, stat: Stat) -> None:
        """Note that a znode has its lasting ACL again."""
        self._to_search.discard(path)
        parent = self._parents.get(path)
        if parent is None or not stat.num_children:
            return
        parent.children_at_end = children_created(stat.cversion, stat.num_children)
        may_others_have_created = parent.children_at_end - len(parent.own_children) != parent.children_before
        if may_others_have_created:
            self._to_search.add(path)

    async def clean_up(self) -> None:
        """Remove the inherited interim entries below the znodes that have their lasting ACLs again."""
        async for _ in pipelining.subtrees(sorted(self._to_search), self._visit, self._may_have_inherited):
            pass
        self._to_search.clear()

    def _may_have_inherited(self, path: str) -> bool:
        return not self._is_of_run(path) and path not in self._parents[parent_of(path)].own_children

    def _is_of_run(self, path: str) -> bool:
        return path in self._parents and not self._parents[path].is_found

    async def _visit(self, path: str) -> tuple[None, list[str]] | None:
        """Clean one znode, and return None if the walk need not look below it.

        Otherwise return the pair that `pipelining.subtrees` expects: a value, which is unused here, and the names of
        the children.
        """
        with suppress(errors.NoNodeError, errors.BadVersionError):
            if not self._is_of_run(path):
                with suppress(errors.NoAuthError):  # The writer's entry would allow the read.
                    await self._remove_entries(path)
            if path in self._parents:
                return None, await self._children_of(path)
        return None

    async def _children_of(self, path: str) -> list[str]:
        try:
            return await self._client.children(path)
        except errors.NoAuthError:
            parent = self._parents[path]
            if parent.children_at_listing != parent.children_at_end:
                self.omissions.append(Omission(path, _UNSEARCHED))
            return parent.last_listing

    def _looks_inherited(self, acl: tuple[Acl, ...], parent_acl: tuple[Acl, ...]) -> bool:
        """Return whether an interim ACL is a copy of `parent_acl`, or has the writer's own temporary entry."""
        if interim_acls.lasting(acl)[: len(parent_acl)] == parent_acl:  # The creator's logins may follow.
            return True
        temporary = tuple(entry for entry in acl if entry.perms == interim_acls.OPENING_PERMS)
        return bool(temporary) and not self._rights.is_super and self._rights.allow(temporary, ALL)

    async def _remove_entries(self, path: str) -> None:
        """Remove the interim entries that a znode has inherited. Track it if its children may have inherited them too.

        An inherited ACL is a copy of the parent's interim ACL. So it was never set after the create, and it withholds
        CREATE only if the parent's did. Any other ACL is left alone, because it may belong to another run. For
        example, a run withholds CREATE on a new queue until it has restored the queue's sequence counter.
        """
        acl, stat = await self._client.get_acl(path)
        parent = self._parents[parent_of(path)]
        found = _Parent(
            parent.may_withhold_create, children_before=None, is_found=True, doubtful_acl=parent.doubtful_acl
        )
        if acl == interim_acls.lasting(acl):
            if stat.aversion == 1 and stat.num_children and parent.children_before is None:
                self._parents.setdefault(path, found)  # An earlier run may have cleaned it, but not its children.
            return
        if stat.aversion or (interim_acls.withholds_create(acl) and not parent.may_withhold_create):
            return
        if parent.doubtful_acl is not None and not self._looks_inherited(acl, parent.doubtful_acl):
            return

        self._parents.setdefault(path, found)
        await self._list_once_more(path)
        self.has_changed_acls = True
        try:
            stat = await self._client.set_acl(path, interim_acls.lasting(acl), version=0)
        except errors.NoAuthError:
            self.omissions.append(Omission(path, _NOT_CLEANED))
        self._parents[path].children_at_end = children_created(stat.cversion, stat.num_children)
