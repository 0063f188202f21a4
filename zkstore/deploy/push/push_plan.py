"""Plans the one txn of a push, from the folder's content and the znodes on the server. It does no I/O.

Push replaces or deletes only files that their listing shows to be its own, unless the user has accepted the others'
writes up to some zxid. A rewritten listing claims each file that it names without a mark, so the txn checks the version
of each such file that it does not write.
"""

from collections import defaultdict
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple

from zkstore.client.recipes.mirror_copy import Znode
from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header
from zkstore.deploy.formats.trials import Change
from zkstore.deploy.push.push_fleets import PushFleets
from zkstore.deploy.push.pushed_tree import PushedTree
from zkstore.model.text_paths import ancestors, child_of, parent_of, split

Content = bytes | frozenset[str]
"""A file's bytes, or the names in a folder."""


class Choices(NamedTuple):
    """What the user allows.

    Attributes:
        overwrite_zxid: the last write of others that may be lost, or -1.
        shared: the paths of `--merge`.
        excluded: the paths of `--exclude`. None of them is among the wanted ones.
        own_zxid: the txn in which this push's trial has rewritten listings. That is nobody else's write.
        keep_zxid: the last write of others that stays in a shared file without a base, or -1. A base is the digest
            from the last push, which shows whether the local file has changed.
        repeated: the files to write even if they have the wanted value.
    """

    deletes: bool = False
    overwrite_zxid: int = -1
    has_listings: bool = True
    shared: Container[str] = ()
    excluded: Container[str] = ()
    own_zxid: int = -1
    keep_zxid: int = -1
    repeated: Container[str] = ()


class Stamp(NamedTuple):
    """What a push notes in each listing that it writes.

    Attributes:
        group, wait: the options `--report`, with any chroot, and `--wait`; see `push_fleets`.
        is_forced: the user has given `--at-once`, so the listings get the time even if no file changes.
    """

    label: str | None = None
    time_ms: int | None = None
    group: str | None = None
    wait: int | None = None
    is_forced: bool = False


_NO_STAMP: Final = Stamp()


class Verb(Enum):
    CREATE = "create"
    SET = "set"
    DELETE = "delete"
    CHECK = "check"


class Operation(NamedTuple):
    """One operation of the txn. `old` is the znode as it was read, unless it is to be created."""

    verb: Verb
    path: str
    old: Znode | None
    data: bytes | None = None


class Conflict(NamedTuple):
    """Somebody else's write that the txn would undo. An `overwrite_zxid` from `zxid` on accepts that.

    `text` follows the path, and precedes the time of that write, if it is known. With `may_merge`, sharing the file
    would keep the write instead. If it `lacks_base`, that also takes a `keep_zxid` from `zxid` on.
    """

    path: str
    text: str
    zxid: int
    time_ms: int | None = None
    may_merge: bool = False
    lacks_base: bool = False


class Kept(NamedTuple):
    """A shared file that stays as somebody else has left it.

    Attributes:
        time_ms: when they wrote it, or None if they have deleted it.
        is_compared: whether a digest shows that the local file has not changed since the last push.
    """

    path: str
    time_ms: int | None
    is_compared: bool


@dataclass(slots=True)
class Plan:
    """The operations in order, the reasons not to send them, and how the znodes will still differ from the folder.

    Attributes:
        upgrades: writes that may take the place of an unchanged folder's check: listing 2 for listing 1, a
            subfolder's mark, a new group for the copy of an old one, and the stamp for the top.
        released: the shared files that have left the folder, but stay, because somebody else has changed them.
        unpushed: the topmost other znodes that are not in the folder, without ephemerals.
    """

    steps: list[Operation] = field(default_factory=list)
    upgrades: dict[str, Operation] = field(default_factory=dict)
    conflicts: list[Conflict] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)
    kept: list[Kept] = field(default_factory=list)
    released: list[str] = field(default_factory=list)
    unpushed: list[str] = field(default_factory=list)

    @property
    def writes(self) -> list[Operation]:
        return [step for step in self.steps if step.verb is not Verb.CHECK]

    @property
    def is_refused(self) -> bool:
        return bool(self.conflicts or self.refusals)


def needs_children(wanted: Mapping[str, Content], tree: PushedTree, choices: Choices, path: str) -> bool:
    """Return whether a plan depends on the children of a znode. It never does on a program's own subtree."""
    if isinstance(wanted.get(path), bytes):
        return tree.mark(path) is None
    return path in wanted or (tree.mark(path) is not None and path not in choices.excluded)


def plan(wanted: Mapping[str, Content], tree: PushedTree, choices: Choices, stamp: Stamp = _NO_STAMP) -> Plan:
    """Plan to make `tree` hold `wanted`, which has parents first. Raises ListingVersionError."""
    return _Planner(wanted, tree, choices, stamp).run()


def changes_of(wanted: Mapping[str, Content], tree: PushedTree, plan: Plan) -> dict[str, Change]:
    """Return the writes that change what a follower has. A folder's new listing is none."""
    changes = {}
    for verb, path, old, _ in plan.writes:
        if verb is Verb.DELETE:
            changes[path] = Change.GONE
        elif isinstance(wanted.get(path), bytes):
            changes[path] = Change.FILE
        elif old is None or _looks_like_file(tree, path):
            changes[path] = Change.FOLDER
    return changes


def _looks_like_file(tree: PushedTree, path: str) -> bool:
    data, stat = tree.znodes[path]
    if path == tree.top or listing.is_listing(data):
        return False
    return tree.is_listed_file(path) or not stat.num_children


def _with_folders_unmarked(marks: Mapping[str, str]) -> dict[str, str]:
    """Return the marks with `NO_MARK` for each subfolder, in order to compare two listings.

    A subfolder's mark alone is not worth a write: version 1 of the listing has no such mark, and may have to stay.
    """
    return {name: listing.NO_MARK if mark == listing.FOLDER else mark for name, mark in marks.items()}


@dataclass(slots=True)
class _Folder:
    """What the plan does to the children of one folder.

    Attributes:
        marks: those of its next listing, without the excluded names.
        is_changed: a file in it is written, or a folder in it is created or deleted.
        claims_a_file: the next listing makes a file push's, because it already has the wanted value.
        has_deletes, has_released: a znode at any depth below it is deleted, or is released.
    """

    marks: dict[str, str] = field(default_factory=dict)
    is_changed: bool = False
    claims_a_file: bool = False
    has_deletes: bool = False
    has_released: bool = False


class _Planner:
    def __init__(self, wanted: Mapping[str, Content], tree: PushedTree, choices: Choices, stamp: Stamp) -> None:
        self._wanted = wanted
        self._tree = tree
        self._choices = choices
        self._stamp = stamp
        self._fleets = PushFleets(tree, stamp.group, stamp.wait)
        self._plan = Plan()
        self._folders: defaultdict[str, _Folder] = defaultdict(_Folder)
        self._deleted: set[str] = set()

    def run(self) -> Plan:
        for path in reversed(self._gone()):
            self._remove(path)
        created = {}
        updated = []
        for path, content in self._wanted.items():
            if self._refuses(path):
                continue
            if isinstance(content, bytes):
                self._push_file(path, content)
                continue
            self._list(path, listing.FOLDER)
            if path in self._tree.znodes:
                updated.append(path)
            else:
                created[path] = len(self._plan.steps)
                self._create(path, None)
        # The listings come last, because the files decide them.
        for path, index in created.items():
            self._plan.steps[index] = Operation(
                Verb.CREATE, path, None, self._listing_of(path, self._folders[path].marks, self._stamp)
            )
        changed = {folder for path in changes_of(self._wanted, self._tree, self._plan) for folder in ancestors(path)}
        for path in updated:
            self._update_folder(path, keeps_files=path not in changed)
            self._plan.unpushed += filter(self._is_unpushed, self._tree.children(path))
        self._plan.unpushed.sort()
        return self._plan

    # --- what has left the folder -----------------------------------------------------------------

    def _gone(self) -> list[str]:
        """Return the pushed znodes that have left the folder, parents first.

        What another push has put below an unlisted znode is not among them.
        """
        gone: list[str] = []
        folders = [path for path, content in self._wanted.items() if isinstance(content, frozenset)]
        while folders:
            for path in self._tree.children(folders.pop()):
                if path not in self._wanted and self._tree.mark(path) is not None and not self._is_excluded(path):
                    gone.append(path)
                    folders.append(path)
        return gone

    def _remove(self, path: str) -> None:
        if self._refuses(path):
            return
        if self._tree.listing(path) is None:  # Even in a subfolder, any other value may be somebody else's.
            self._remove_file(path)
        else:
            self._remove_folder(path)
        parent = parent_of(path)
        if path in self._deleted or self._folders[path].has_deletes:
            self._folders[parent].has_deletes = True
            if not self._choices.deletes and parent in self._wanted:
                self._plan.refusals.append(f"{path} is no longer in the folder; to delete it, add --delete")

    def _remove_file(self, path: str) -> None:
        if not self._tree.is_pushed(path):
            if path in self._choices.shared:
                self._plan.released.append(path)
                self._folders[parent_of(path)].has_released = True
                return
            self._protect_file(path, may_merge=True)
        if children := self._tree.children(path):
            self._refuse_holder(path, children[0])
        self._delete(path)

    def _remove_folder(self, path: str) -> None:
        staying = [child for child in self._tree.children(path) if child not in self._deleted]
        foreign = [child for child in staying if self._tree.mark(child) is None and not self._is_excluded(child)]
        if foreign:
            self._refuse_holder(path, foreign[0])
        if foreign or not staying:
            self._protect_put_back(path)
            self._delete(path)
            return
        self._update_folder(path)
        if self._folders[path].has_released:  # If it stayed listed, the next push would try to delete it again.
            self._folders[parent_of(path)].has_released = True
        else:
            self._list(path, listing.FOLDER)

    def _delete(self, path: str) -> None:
        self._deleted.add(path)
        self._write(Operation(Verb.DELETE, path, self._tree.znodes[path]))

    # --- files ------------------------------------------------------------------------------------

    def _push_file(self, path: str, data: bytes) -> None:
        old = self._tree.znodes.get(path)
        if old is not None and self._is_folder(path):
            self._plan.refusals.append(f"{path} is a folder on the server, but a file here; delete the folder first")
            return
        is_shared = path in self._choices.shared
        parent, name = split(path)
        folder = self._folders[parent]
        folder.marks[name] = listing.digest_mark(data) if is_shared else listing.NO_MARK
        if old is not None and (old.data or b"") == data:
            if path in self._choices.repeated:
                self._plan.steps.append(Operation(Verb.SET, path, old, data))
                folder.claims_a_file = True
            elif not is_shared:  # A digest claims nothing, so a busy program need not make this push start again.
                self._plan.steps.append(Operation(Verb.CHECK, path, old))
                folder.claims_a_file |= not self._tree.is_pushed(path)
            return

        mark = self._tree.mark(path)
        is_changed_there = mark is not None if old is None else not self._tree.is_pushed(path)
        has_digest = mark is not None and listing.is_digest(mark)
        may_merge = not has_digest or mark == listing.digest_mark(data)
        if is_changed_there and may_merge and is_shared and (has_digest or self._may_keep(path)):
            mtime_ms = None if old is None else old.stat.mtime_ms
            self._plan.kept.append(Kept(path, mtime_ms, is_compared=has_digest))
        elif old is None:
            self._create(path, data, may_merge=may_merge)
        else:
            if is_changed_there:
                self._protect_file(path, may_merge=may_merge)
            self._write(Operation(Verb.SET, path, old, data))

    def _may_keep(self, path: str) -> bool:
        return self._changed_zxid(path) <= self._choices.keep_zxid

    def _changed_zxid(self, path: str) -> int:
        """Return the zxid of a znode's last write. No stat has that of a delete, so the parent's stands for it."""
        if path in self._tree.znodes:
            return self._tree.znodes[path].stat.mzxid
        return self._tree.znodes[parent_of(path)].stat.pzxid

    def _is_folder(self, path: str) -> bool:
        """Return whether a znode cannot be a file. A program's lock on it does not make it a folder."""
        if path in self._tree.folders:
            return True
        children = self._tree.children(path)
        return bool(children) and self._tree.mark(path) is None and not all(map(self._is_ephemeral, children))

    def _create(self, path: str, data: bytes | None, *, may_merge: bool = False) -> None:
        if self._tree.mark(path) is not None:
            self._protect(Conflict(path, "was deleted by somebody else", self._changed_zxid(path), may_merge=may_merge))
        self._write(Operation(Verb.CREATE, path, None, data))

    def _write(self, step: Operation) -> None:
        self._plan.steps.append(step)
        if step.path != self._tree.top:
            self._folders[parent_of(step.path)].is_changed = True

    # --- listings ---------------------------------------------------------------------------------

    def _list(self, path: str, mark: str) -> None:
        if path != self._tree.top:
            parent, name = split(path)
            self._folders[parent].marks[name] = mark

    def _update_folder(self, path: str, *, keeps_files: bool = False) -> None:
        old, folder, found = self._tree.znodes[path], self._folders[path], self._tree.listing(path)
        before = found.marks if found else {}
        excluded = {
            name: self._excluded_mark(child) for name in before if self._is_excluded(child := child_of(path, name))
        }
        write = Operation(Verb.SET, path, old, self._listing_of(path, folder.marks | excluded, self._stamp))
        if not self._choices.has_listings:
            is_written = listing.is_listing(old.data)  # An earlier push has left it.
        elif found is None:
            is_written = True
            if old.data:
                text = "has a value, which the folder's listing would replace; it was written"
                self._protect(Conflict(path, text, old.stat.mzxid, old.stat.mtime_ms))
        else:
            self._protect_put_back(path)
            included = {name: mark for name, mark in before.items() if name not in excluded}
            has_new_marks = _with_folders_unmarked(folder.marks) != _with_folders_unmarked(included)
            is_written = folder.is_changed or folder.claims_a_file or has_new_marks or self._tree.is_put_back(path)
            is_outdated = found.is_version_1 or path == self._tree.top or folder.marks != included
            has_old_group = found.header and found.header.group not in (None, self._fleet_fields(path)[0])
            if (is_outdated or has_old_group) and before and not is_written:
                self._plan.upgrades[path] = write
            if is_written and keeps_files and not self._stamp.is_forced:
                write = write._replace(data=self._listing_of(path, folder.marks | excluded, self._last_stamp(path)))
        self._plan.steps.append(write if is_written else Operation(Verb.CHECK, path, old))

    def _excluded_mark(self, path: str) -> str:
        """Return the next mark of a listed name that this push leaves alone. It must not make the file push's."""
        old, mark = self._tree.znodes.get(path), self._tree.mark(path)
        if mark == listing.FOLDER or (old is not None and listing.is_listing(old.data)):
            return listing.FOLDER
        if mark and listing.is_digest(mark) and not self._tree.is_put_back(parent_of(path)):
            return mark
        if old is None or mark != listing.NO_MARK or not self._tree.is_pushed(path):
            return listing.FOREIGN
        self._plan.steps.append(Operation(Verb.CHECK, path, old))
        return listing.NO_MARK

    def _last_stamp(self, path: str) -> Stamp:
        """Return this push's stamp with the time of the folder's last push, for a folder whose files do not change.

        Its hosts get no trial of this push. Those that went back from an edit would take a new time as the sign that
        the edit is final, and apply it untried.
        """
        last = self._tree.versions.version_at(path)
        return self._stamp if last is None else self._stamp._replace(time_ms=last.time_ms)

    def _listing_of(self, path: str, marks: Mapping[str, str], stamp: Stamp) -> bytes | None:
        if not self._choices.has_listings:
            return None
        old = self._tree.znodes.get(path)
        group, wait = self._fleet_fields(path)
        old_stat = None if old is None else old.stat
        header = Header.after_write(old_stat)._replace(label=stamp.label, time_ms=stamp.time_ms)
        return listing.encode_version_2(marks, header._replace(group=group, wait=wait))

    def _fleet_fields(self, path: str) -> tuple[str | None, int | None]:
        """Return the `group` and the `wait` of a folder's next listing."""
        fleet, found = self._fleets.at(path), self._tree.listing(path)
        if fleet is None:
            return None, None
        was_named = found and found.header and found.header.wait is not None
        if fleet.path == path and (was_named or fleet == self._fleets.named):
            return fleet.group, fleet.host_count
        return fleet.group, None

    # --- what belongs to others -------------------------------------------------------------------

    def _is_excluded(self, path: str) -> bool:
        return path in self._choices.excluded

    def _is_ephemeral(self, path: str) -> bool:
        return path in self._tree.znodes and bool(self._tree.znodes[path].stat.ephemeral_owner)

    def _is_unpushed(self, path: str) -> bool:
        is_known = path in self._wanted or self._tree.mark(path) is not None
        return not (is_known or self._is_excluded(path) or self._is_ephemeral(path))

    def _protect_file(self, path: str, *, may_merge: bool) -> None:
        stat, mark, parent = self._tree.znodes[path].stat, self._tree.mark(path), parent_of(path)
        if mark is None:
            text = "has another value, and is in no listing; it was written"
        elif mark == listing.FOREIGN or self._tree.is_put_back(parent):
            text = "may have somebody else's value; it was written"
        elif may_merge:
            text = "was written by somebody else"
        else:
            text = "has changed in the folder, but also was written by somebody else"
        self._protect(Conflict(path, text, stat.mzxid, stat.mtime_ms, may_merge))

    def _protect_put_back(self, path: str) -> None:
        """Keep a pipeline's next run from repeating a push that was undone."""
        if self._folders[path].is_changed and self._tree.is_put_back(path):
            stat = self._tree.znodes[path].stat
            text = "had its listing rewritten by an undo, a restore or by hand"
            self._protect(Conflict(path, text, stat.mzxid, stat.mtime_ms))

    def _protect(self, conflict: Conflict) -> None:
        if conflict.zxid > self._choices.overwrite_zxid and conflict.zxid != self._choices.own_zxid:
            may_merge = conflict.may_merge and self._choices.has_listings
            has_digest = listing.is_digest(self._tree.mark(conflict.path) or listing.NO_MARK)
            lacks_base = may_merge and conflict.path in self._wanted and not has_digest
            self._plan.conflicts.append(conflict._replace(may_merge=may_merge, lacks_base=lacks_base))

    def _refuses(self, path: str) -> bool:
        """Refuse a znode that push can neither write nor delete, and return whether it is one."""
        if path in self._tree.unreadable:
            self._plan.refusals.append(f"you may not read {path}; log in as a user of its ACL, or add --exclude")
        elif self._is_ephemeral(path):
            self._plan.refusals.append(f"{path} is ephemeral, so it belongs to a program's session")
        else:
            return False
        return True

    def _refuse_holder(self, path: str, child: str) -> None:
        self._plan.refusals.append(f"{path} holds {child}, which was not pushed; keep {path}, or delete that")
